//! Builds the [`Summary`] of a message while the message is received.

use std::panic::{AssertUnwindSafe, catch_unwind};

use holdfast_mail::Summary;

use crate::fields::Name;
use crate::structure::Structure;
use crate::{header, line};

/// Takes a message in pieces of any size, in bounded memory.
///
/// It runs while a node accepts mail. If it panics, the summary is empty, and the message is still accepted.
pub struct Summarizer(Option<Structure>);

impl Default for Summarizer {
    fn default() -> Self {
        Self(Some(Structure::default()))
    }
}

impl Summarizer {
    pub fn read(&mut self, piece: &[u8]) {
        self.step(|structure| {
            // Once both are known, the rest changes nothing.
            if !structure.has_attachments || structure.charset.is_empty() {
                structure.read(piece);
            }
        });
    }

    pub fn finish(self) -> Summary {
        let whole = self.finish_uncut();
        Summary {
            from_name: field(&whole.from_name),
            from_address: field(&whole.from_address),
            to: field(&whole.to),
            subject: field(&whole.subject),
            has_attachments: whole.has_attachments,
        }
    }

    /// For a search. The texts may be too long to be stored.
    pub fn finish_uncut(mut self) -> Summary {
        self.step(summary).unwrap_or_default()
    }

    /// Whether [`Self::finish`] may have cut a text of this summary.
    pub fn may_have_cut(summary: &Summary) -> bool {
        /// A cut also removes a split character, and the blanks before it.
        const SLACK_BYTES: usize = 8;
        let is_full = |text: &str| text.len() + SLACK_BYTES >= Summary::FIELD_BYTES_MAX;
        summary.texts().into_iter().any(is_full)
    }

    fn step<T>(&mut self, step: impl FnOnce(&mut Structure) -> T) -> Option<T> {
        let structure = self.0.as_mut()?;
        let result = catch_unwind(AssertUnwindSafe(|| step(structure))).ok();
        self.0.take_if(|_| result.is_none());
        result
    }
}

fn summary(structure: &mut Structure) -> Summary {
    structure.finish();
    let list = |name| header::list(structure, name);
    let from = list(Name::From).into_iter().next().unwrap_or_default();
    let to = [Name::To, Name::Cc].into_iter().flat_map(list);
    let to: Vec<String> = to.map(|it| it.to_string()).collect();
    Summary {
        from_name: from.name,
        from_address: from.address,
        to: to.join(", "),
        subject: header::subject(structure),
        has_attachments: structure.has_attachments,
    }
}

fn field(text: &str) -> String {
    let text = line::cut(text, Summary::FIELD_BYTES_MAX);
    text.trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cut_summary_is_recognised_wherever_the_cut_falls() {
        for letters in 240..270 {
            let subject = format!("{} \u{1f6a2} ferry", "a".repeat(letters));
            let [cut, whole] = [Summarizer::finish, Summarizer::finish_uncut].map(|finish| {
                let mut summarizer = Summarizer::default();
                summarizer.read(format!("Subject: {subject}\r\n\r\n").as_bytes());
                finish(summarizer)
            });
            assert_eq!(whole.subject, subject);
            assert!(cut == whole || Summarizer::may_have_cut(&cut), "{letters}");
        }
        assert!(!Summarizer::may_have_cut(&Summary::default()));
    }

    #[test]
    fn a_fault_of_the_reader_costs_only_the_summary() {
        let mut summarizer = Summarizer::default();
        summarizer.read(b"Subject: hi\r\n");
        summarizer.step::<()>(|_| panic!("a fault"));
        summarizer.read(b"\r\ntext\r\n");
        assert_eq!(summarizer.finish(), Summary::default());
    }
}
