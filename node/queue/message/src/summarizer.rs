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

    pub fn finish(mut self) -> Summary {
        self.step(summary).unwrap_or_default()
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
        from_name: field(&from.name),
        from_address: field(&from.address),
        to: field(&to.join(", ")),
        subject: field(&header::subject(structure)),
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
    fn a_fault_of_the_reader_costs_only_the_summary() {
        let mut summarizer = Summarizer::default();
        summarizer.read(b"Subject: hi\r\n");
        summarizer.step::<()>(|_| panic!("a fault"));
        summarizer.read(b"\r\ntext\r\n");
        assert_eq!(summarizer.finish(), Summary::default());
    }
}
