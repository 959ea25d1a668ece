//! Finds phrases in an answer.
//!
//! Phrases may make a decision quicker, but mail must be safe without them. To show that, a build with the feature
//! `mutants` can empty all tables: in a process that has the environment variable `HOLDFAST_NO_PHRASES`, or in a thread
//! that owns a `NoPhrases`.

use crate::Status;

/// Whether one of the phrases occurs in `words`, which come from [`words`] or [`prose`].
pub(super) fn has_any(words: &str, phrases: &[&str]) -> bool {
    #[cfg(feature = "mutants")]
    if switch::are_tables_empty() {
        return false;
    }
    phrases.iter().any(|phrase| words.contains(phrase))
}

/// The words in lower case, with one space around each. Addresses are left out, because a sender could choose one
/// whose words change the result. So are status codes: each line of an answer begins with one, and a phrase may go
/// over the end of a line.
pub(super) fn words(text: &str) -> String {
    let mut words = String::with_capacity(text.len() + 2);
    words.push(' ');
    let is_text = |word: &&str| !word.contains('@') && Status::leading(word).is_none();
    for word in text.split_whitespace().filter(is_text) {
        for part in word.split(|c: char| !c.is_alphanumeric()) {
            if !part.is_empty() {
                words.push_str(&part.to_lowercase());
                words.push(' ');
            }
        }
    }
    words
}

/// The [`words`] without host names and links. The name of a filter's host or of its help page gives no reason.
pub(super) fn prose(text: &str) -> String {
    let is_prose = |word: &&str| !word.trim_end_matches('.').contains('.');
    let prose: Vec<&str> = text.split_whitespace().filter(is_prose).collect();
    words(&prose.join(" "))
}

#[cfg(feature = "mutants")]
pub(super) mod switch {
    use std::cell::Cell;

    thread_local!(static IN_THREAD: Cell<bool> = const { Cell::new(false) });

    /// All tables of phrases are empty until this is dropped. Drop it in the thread that has made it.
    #[derive(Debug)]
    pub struct NoPhrases {
        were_empty: bool,
    }

    impl NoPhrases {
        pub fn in_this_thread() -> Self {
            let were_empty = IN_THREAD.replace(true);
            Self { were_empty }
        }
    }

    impl Drop for NoPhrases {
        fn drop(&mut self) {
            IN_THREAD.set(self.were_empty);
        }
    }

    pub(super) fn are_tables_empty() -> bool {
        crate::mutant::is_without_phrases() || IN_THREAD.get()
    }

    #[cfg(test)]
    mod tests {
        use crate::answer::{NoPhrases, names_unknown_mailbox};

        #[test]
        fn without_phrases_no_mailbox_is_certainly_unknown() {
            let understood =
                || ["550 No such user", "550 5.1.1 Unknown"].map(names_unknown_mailbox);
            let no_phrases = NoPhrases::in_this_thread();
            assert_eq!(understood(), [false, false]);
            drop(no_phrases);
            assert_eq!(understood(), [true, true]);
        }
    }
}
