//! Matches search words against a message's text, ignoring case and accents.

use holdfast_ledger::customers::inbox::CATCH_ALL;
use holdfast_mail::Summary;
use holdfast_mail::address::to_unicode;
use holdfast_message::search::{lines, without_accents};

/// Words of one search. More are ignored, which only finds more.
const WORDS_MAX: usize = 12;

/// Each word must be somewhere in the text, in any order, in any case, and with or without accents.
#[derive(Clone, Debug, Default)]
pub struct Words(Vec<String>);

/// The searchable text of a message, in lower case and without accents.
pub struct Text {
    /// From, To and Subject. `None`: the message has no summary.
    header: Option<Box<str>>,
    /// The addresses of the envelope, which may be blind copies.
    envelope: Box<str>,
}

/// People paste `"Lee, Kim" <kim@example.org>`.
pub fn split(typed: &str) -> impl Iterator<Item = &str> {
    let words = typed.split(|c: char| c.is_whitespace() || "\"<>,;".contains(c));
    words.filter(|word| !word.is_empty()).take(WORDS_MAX)
}

impl Words {
    pub fn new(typed: &str) -> Self {
        Self(
            split(typed)
                .map(|word| without_accents(&to_unicode(&word.to_lowercase())).into_owned())
                .collect(),
        )
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The words that are not in From, To or Subject. A decoder can look for them in the content.
    pub fn missing_in(&self, summary: &Summary) -> Vec<String> {
        let header = lines(summary.texts());
        let missing = self.0.iter().filter(|word| !header.contains(word.as_str()));
        missing.cloned().collect()
    }

    /// Whether `text` has all words. A message without a summary always matches, because its header is unknown.
    pub fn are_in(&self, text: &Text) -> bool {
        let Some(header) = &text.header else {
            return true;
        };
        let has = |word: &String| header.contains(word) || text.envelope.contains(word);
        self.0.iter().all(has)
    }
}

impl Text {
    pub fn new<'a>(
        summary: Option<&Summary>,
        addresses: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        Self {
            header: summary.map(|it| lines(it.texts())),
            envelope: lines(addresses),
        }
    }

    /// A prefilter by substring. If it returns false, no address of the envelope has the local part `name`.
    pub(super) fn may_be_for(&self, name: &str) -> bool {
        name == CATCH_ALL || self.envelope.contains(&*without_accents(name))
    }

    /// The text's size in memory.
    pub(super) fn bytes(&self) -> usize {
        size_of::<Self>() + self.header.as_deref().map_or(0, str::len) + self.envelope.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_words_of_sender_recipient_and_subject_find_a_message() {
        let summary = Summary {
            from_name: "Riverside Shipyard".to_owned(),
            from_address: "orders@xn--mller-kva.example".to_owned(),
            to: "Kim Lee <kim@example.org>".to_owned(),
            subject: "Angebot f\u{fc}r die F\u{e4}hre".to_owned(),
            has_attachments: false,
        };
        let text = Text::new(
            Some(&summary),
            ["bounce@mailer.example", "boss@example.org"],
        );
        assert_eq!(Words::new("Fahre M\u{e4}rz").missing_in(&summary), ["marz"]);
        for (typed, is_found) in [
            ("F\u{c4}HRE riverside", true),
            ("\"Lee, Kim\" <kim@example.org>", true),
            ("orders@m\u{fc}ller.example", true),
            ("orders@xn--mller-kva.example", true),
            ("fahre muller", true),
            ("shipyard invoice", false),
            ("shipyardorders", false),
            ("boss@", true),
        ] {
            assert_eq!(Words::new(typed).are_in(&text), is_found, "{typed}");
        }
    }
}
