//! Matches search words against a message's text, ignoring case and accents.

use holdfast_ledger::customers::inbox::CATCH_ALL;
use holdfast_mail::Summary;
use holdfast_mail::address::to_unicode;
use holdfast_mail::typed::{AddressPattern, bare, field_value, without_mailto};
use holdfast_message::search::{lines, without_accents};

/// Words of a customer's search. More are ignored, which only finds more.
const WORDS_MAX: usize = 12;

const QUOTES: &str = "'‘’‚“”„«»";

/// Each word must be somewhere in the text, in any order, in any case, and with or without accents.
#[derive(Clone, Debug, Default)]
pub struct Words {
    words: Vec<Word>,
    /// The words were pasted with the name of a header field, and must be in that field.
    field: Option<Field>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Field {
    From,
    /// To, Cc, or a recipient of the envelope. Finished mail without content has only the envelope.
    To,
    Subject,
}

const FIELDS: [(&str, Field); 4] = [
    ("from:", Field::From),
    ("to:", Field::To),
    ("cc:", Field::To),
    ("subject:", Field::Subject),
];

#[derive(Clone, Debug)]
struct Word {
    text: String,
    /// Set if the word is an address or a domain. It then matches no address that only contains it.
    address: Option<AddressPattern>,
}

/// The searchable text of a message, in lower case and without accents.
pub struct Text {
    /// From, To and Subject. `None`: the message has no summary.
    header: Option<Box<str>>,
    /// Where To and Subject begin in `header`.
    to_at: usize,
    subject_at: usize,
    /// The addresses of the envelope, which may be blind copies.
    envelope: Box<str>,
    /// Where the sender begins in `envelope`.
    sender_at: usize,
}

/// People paste `To: "Lee, Kim" <kim@example.org>`.
pub fn split(typed: &str) -> impl Iterator<Item = &str> {
    split_all(typed).take(WORDS_MAX)
}

fn split_all(typed: &str) -> impl Iterator<Item = &str> {
    let value = match pasted_field(typed) {
        Some((Field::Subject, subject)) => subject,
        Some((_, value)) => without_display_name(value),
        // In `invoice <bob@example.org>`, the first word is no name. Without it, an action would change too much mail.
        None => typed,
    };
    let words = value.split(is_separator).map(without_mailto);
    // Mail programs and phones change the shape of quotes. In an address, an apostrophe is a letter.
    let parts = words.flat_map(|word| {
        let is_address = word.contains('@');
        word.split(move |c| !is_address && QUOTES.contains(c))
    });
    parts.filter(|word| !word.is_empty())
}

/// The address in `Name <address>`. The name in a person's address book often differs from that in the message.
fn without_display_name(value: &str) -> &str {
    let address = bare(value);
    let name = value
        .strip_suffix('>')
        .and_then(|it| it.strip_suffix(address));
    let is_name = name.is_some_and(|it| it.ends_with('<') && !it.contains(['@', ':']));
    if is_name && address.contains('@') {
        address
    } else {
        value
    }
}

/// Whether the text looks like `Name <address>`, and the name must match too.
pub(super) fn requires_display_name(typed: &str) -> bool {
    let typed = typed.trim();
    pasted_field(typed).is_none() && !typed.starts_with('<') && without_display_name(typed) != typed
}

fn pasted_field(typed: &str) -> Option<(Field, &str)> {
    let mut fields = FIELDS.into_iter();
    fields.find_map(|(name, field)| Some((field, field_value(typed, name)?)))
}

fn is_separator(c: char) -> bool {
    c.is_whitespace() || "\"<>,;".contains(c)
}

impl Word {
    fn new(typed: &str) -> Self {
        let text = without_accents(&to_unicode(&typed.to_lowercase())).into_owned();
        let address = Some(AddressPattern::new(&text));
        // An address literal is split at its brackets, and is found as plain text.
        let address = address.filter(|it| it.names_a_domain() && !text.contains('['));
        Self { text, address }
    }

    fn is_in(&self, text: &str) -> bool {
        let Some(address) = &self.address else {
            return text.contains(&self.text);
        };
        // A subject can have an address in brackets, or at the end of a sentence.
        let is_match = |token: &str| {
            if token.contains('@') {
                address.matches(token.trim_matches(['\'', '.', '!', '?']))
            } else {
                token.contains(&self.text)
            }
        };
        let mut tokens = text.split(|c| is_separator(c) || "()[]:".contains(c));
        text.contains(self.text.trim_matches(['@', '.'])) && tokens.any(is_match)
    }
}

impl Words {
    pub fn new(typed: &str) -> Self {
        let mut words = Self::all(typed);
        words.words.truncate(WORDS_MAX);
        words
    }

    /// Ignores no word, so that an action changes no more mail than was described.
    pub(super) fn all(typed: &str) -> Self {
        let words = split_all(typed).map(Word::new);
        Self {
            // A word that has only accents would match every text.
            words: words.filter(|word| !word.text.is_empty()).collect(),
            field: pasted_field(typed).map(|(field, _)| field),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.words.is_empty()
    }

    pub(super) fn is_only_subject(&self) -> bool {
        self.field == Some(Field::Subject)
    }

    pub(super) fn may_be_in_subject(&self) -> bool {
        self.field.is_none_or(|field| field == Field::Subject)
    }

    /// The words that are neither in the summary nor in the addresses. A decoder can look for them in the content.
    pub fn missing_in(&self, summary: &Summary, addresses: &[&str]) -> Vec<String> {
        let header = lines(summary.texts().into_iter().chain(addresses.iter().copied()));
        let missing = self.words.iter().filter(|word| !word.is_in(&header));
        missing.map(|word| word.text.clone()).collect()
    }

    /// Whether `text` has all words. A message without a summary always matches, because its header is unknown.
    pub fn are_in(&self, text: &Text) -> bool {
        let Some(header) = text.header.as_deref() else {
            return true;
        };
        let (header, envelope) = match self.field {
            None => (header, &*text.envelope),
            Some(Field::From) => (&header[..text.to_at], ""),
            Some(Field::To) => (
                &header[text.to_at..text.subject_at],
                &text.envelope[..text.sender_at],
            ),
            Some(Field::Subject) => (&header[text.subject_at..], ""),
        };
        let has = |word: &Word| word.is_in(header) || word.is_in(envelope);
        self.words.iter().all(has)
    }
}

impl Text {
    pub fn new<'a>(
        summary: Option<&Summary>,
        recipients: impl IntoIterator<Item = &'a str>,
    ) -> Self {
        let parts = summary.map(|summary| {
            let [name, address, to, subject] = summary.texts();
            [lines([name, address]), lines([to]), lines([subject])]
        });
        let [from, to, _] = parts
            .as_ref()
            .map_or([0; 3], |it| it.each_ref().map(|it| it.len()));
        let envelope = lines(recipients);
        Self {
            header: parts.map(|it| it.concat().into()),
            to_at: from,
            subject_at: from + to,
            sender_at: envelope.len(),
            envelope,
        }
    }

    /// Adds the envelope's sender.
    pub(super) fn with_sender(mut self, sender: &str) -> Self {
        self.envelope = [self.envelope, lines([sender])].concat().into();
        self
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
        let text =
            Text::new(Some(&summary), ["boss@example.org"]).with_sender("bounce@mailer.example");
        assert_eq!(
            Words::new("Fahre M\u{e4}rz boss@").missing_in(&summary, &["boss@example.org"]),
            ["marz"]
        );
        for (typed, is_found) in [
            ("F\u{c4}HRE riverside", true),
            ("\"Lee, Kim\" <kim@example.org>", true),
            ("orders@m\u{fc}ller.example", true),
            ("orders@xn--mller-kva.example", true),
            ("fahre muller", true),
            ("shipyard invoice", false),
            ("shipyardorders", false),
            ("boss@", true),
            ("From: Riverside <orders@m\u{fc}ller.example>", true),
            ("Subject: Angebot", true),
            ("Subject: Riverside", false),
            ("To: Kimberly <kim@example.org>", true),
            ("Kimberly <kim@example.org>", false),
            ("invoice boss@ <kim@example.org>", false),
            ("Subject: Angebot <kim@example.org>", false),
            ("„Angebot für“ Kim’s", true),
            ("From: kim@example.org", false),
            ("From: Angebot", false),
            ("To: Kim boss@example.org", true),
            ("To: bounce@mailer.example", false),
            ("Reply-To: kim@example.org", false),
            ("mailto:kim@example.org?subject=Hi", true),
            ("@example.org", true),
            ("example.org", true),
            ("@example.or", false),
            ("ample.org", false),
            ("im@example.org", false),
        ] {
            assert_eq!(Words::new(typed).are_in(&text), is_found, "{typed}");
        }
    }
}
