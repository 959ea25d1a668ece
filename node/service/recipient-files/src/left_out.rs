//! The lines of a file that have no recipient, sorted by the reason.

use std::collections::BTreeMap;

use holdfast_mail::readable::count;

use crate::records::Record;

/// Letters of a line that are shown.
const SHOWN_MAX: usize = 60;

/// The most ranges of line numbers that a sentence names.
const RUNS_MAX: usize = 8;

/// Why a line, or an address in it, was left out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Why {
    NoAddress,
    OtherDomain,
    /// A name without a domain, in a file that is no list of names.
    NameOnly,
    /// A name without a domain, in a column that may have mailboxes or only logins.
    #[strum(serialize = "name_only")]
    MayBeMailbox,
    /// The title of a column, which looks like a name.
    Title,
    Comment,
    /// A Postfix map says that mail is refused there.
    Refused,
    /// An address with a prefix such as `sip:` or `xmpp:`.
    NotForMail,
    Pattern,
    /// `@example.org` where it need not be a catch-all.
    BareDomain,
    CutOff,
    /// The address has an escape sequence, and the file does not say of which kind.
    Escaped,
    /// No mail server has such an address.
    Invalid,
    /// Users that aliases lead to.
    AliasTarget,
}

impl Why {
    /// The word that programs read.
    pub fn word(self) -> &'static str {
        self.into()
    }

    /// Describes such lines. The text follows their count, as in "2 lines without an address".
    fn text(self) -> &'static str {
        match self {
            Self::NoAddress => "without an address",
            Self::OtherDomain => "with addresses of other domains",
            Self::NameOnly => {
                "with a name alone (counts only in a list of names; else write the address)"
            }
            Self::MayBeMailbox => {
                "with a name that may be a mailbox (write the address, or call its column local_part)"
            }
            Self::Title => "read as a column's title",
            Self::Comment => "with an address in a comment",
            Self::Refused => "with an address whose mail the file refuses",
            Self::NotForMail => "with an address for calls or chat",
            Self::Pattern => "with a pattern (write each name, or * for all)",
            Self::BareDomain => "with a domain alone (for a catch-all, write *@ and the domain)",
            Self::CutOff => "with an address that is cut off",
            Self::Escaped => {
                "with an escape such as \\u00fc or %27 in an address (write the letter itself)"
            }
            Self::Invalid => "with an address that is not valid",
            Self::AliasTarget => "with users who are no aliases (add those who get mail)",
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Lines {
    /// The line numbers, counted from 1, in order.
    pub numbers: Vec<usize>,
    /// The beginning of the first of these lines.
    pub first: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeftOut(BTreeMap<Why, Lines>);

impl LeftOut {
    pub(crate) fn add(&mut self, why: Why, record: &Record<'_>) {
        let lines = self.0.entry(why).or_default();
        if lines.numbers.is_empty() {
            lines.first = shown(record.shown.as_deref().unwrap_or(&record.text));
        }
        if lines.numbers.last() != Some(&record.line) {
            lines.numbers.push(record.line);
        }
    }

    /// Sorts the line numbers, which several passes over a file have added.
    pub(crate) fn sort(&mut self) {
        for lines in self.0.values_mut() {
            lines.numbers.sort_unstable();
        }
    }

    /// Appends the lines that were left out of a later text.
    pub fn extend(&mut self, other: Self) {
        for (why, lines) in other.0 {
            let own = self.0.entry(why).or_default();
            if own.numbers.is_empty() {
                own.first = lines.first;
            }
            own.numbers.extend(lines.numbers);
        }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn iter(&self) -> impl Iterator<Item = (Why, &Lines)> {
        self.0.iter().map(|(why, lines)| (*why, lines))
    }

    /// The sentence about lines that probably have a recipient, which could not be read.
    pub(crate) fn about_recipients(&self) -> Option<String> {
        let is_loss = |why: &Why| {
            matches!(
                why,
                Why::MayBeMailbox | Why::Pattern | Why::CutOff | Why::Escaped
            )
        };
        self.sentences().nth(self.0.keys().position(is_loss)?)
    }

    /// One for each reason: `2 lines without an address: lines 1, 7 ("Name,E-mail")`.
    pub fn sentences(&self) -> impl Iterator<Item = String> {
        self.iter().map(|(why, lines)| {
            let count = count(lines.numbers.len() as u64, "line");
            let what = why.text();
            let which = runs(&lines.numbers);
            let label = if lines.numbers.len() == 1 {
                "line"
            } else {
                "lines"
            };
            format!("{count} {what}: {label} {which} (\"{}\")", lines.first)
        })
    }
}

/// `1, 4-9 and 12 more`.
fn runs(numbers: &[usize]) -> String {
    let mut runs: Vec<(usize, usize)> = Vec::new();
    let mut named = 0;
    for number in numbers {
        let is_full = runs.len() == RUNS_MAX;
        match runs.last_mut() {
            Some((_, last)) if *last + 1 == *number => *last = *number,
            _ if is_full => break,
            _ => runs.push((*number, *number)),
        }
        named += 1;
    }
    let texts: Vec<String> = runs
        .into_iter()
        .map(|(first, last)| {
            if first == last {
                first.to_string()
            } else {
                format!("{first}-{last}")
            }
        })
        .collect();
    match numbers.len() - named {
        0 => texts.join(", "),
        more => format!("{} and {more} more", texts.join(", ")),
    }
}

fn shown(text: &str) -> String {
    let line = text.trim().lines().next().unwrap_or_default();
    let line = line.replace('\t', " ");
    let is_end = |(count, (at, _)): &(usize, (usize, char))| {
        *count == SHOWN_MAX || begins_with_hash(&line[*at..])
    };
    match line.char_indices().enumerate().find(is_end) {
        Some((_, (end, _))) => format!("{}…", &line[..end]),
        None => line,
    }
}

/// Whether a password hash begins here, as crypt(5) and Dovecot write it: `$6$…`, `{SHA512-CRYPT}…`.
fn begins_with_hash(text: &str) -> bool {
    let is_of_scheme = |letter: char| letter.is_ascii_alphanumeric() || "-.".contains(letter);
    [('$', '$'), ('{', '}')].iter().any(|(open, close)| {
        let scheme = text.strip_prefix(*open);
        scheme.is_some_and(|it| it.trim_start_matches(is_of_scheme).starts_with(*close))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_lines_are_told_in_few_words() {
        assert_eq!(runs(&[1]), "1");
        assert_eq!(runs(&[1, 4, 5, 6, 9]), "1, 4-6, 9");
        let odd: Vec<usize> = (0..100).map(|n| 2 * n + 1).collect();
        assert_eq!(runs(&odd), "1, 3, 5, 7, 9, 11, 13, 15 and 92 more");
    }
}
