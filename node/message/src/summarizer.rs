//! What a list shows of a message, found while the message passes.

use holdfast_mail::Summary;

use crate::fields::Name;
use crate::structure::Structure;
use crate::{header, line};

/// Takes a message in pieces of any size, in bounded memory.
#[derive(Default)]
pub struct Summarizer(Structure);

impl Summarizer {
    pub fn read(&mut self, piece: &[u8]) {
        // Once both are known, the rest changes nothing.
        if !self.0.has_attachments || self.0.charset.is_empty() {
            self.0.read(piece);
        }
    }

    #[must_use]
    pub fn finish(mut self) -> Summary {
        self.0.finish();
        let list = |name| header::list(&self.0, name);
        let from = list(Name::From).into_iter().next().unwrap_or_default();
        let to = [Name::To, Name::Cc].into_iter().flat_map(list);
        let to: Vec<String> = to.map(|it| it.to_string()).collect();
        Summary {
            from_name: field(&from.name),
            from_address: field(&from.address),
            to: field(&to.join(", ")),
            subject: field(&header::subject(&self.0)),
            has_attachments: self.0.has_attachments,
        }
    }
}

fn field(text: &str) -> String {
    let text = line::cut(text, Summary::FIELD_OCTETS_MAX);
    text.trim_end().to_owned()
}
