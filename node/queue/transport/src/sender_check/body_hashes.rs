//! The hashes of a body that the signatures of its message need. They are computed while the body arrives, so that it
//! is never in memory.
//!
//! `mail-auth` counts a signed length (`l=`) in the bytes that it reads, but RFC 6376 section 3.5 counts the canonical
//! body. So the library reads the canonical body, which a second canonicalization does not change.

use holdfast_mail::auth::canonical_body::{CanonicalBody, Form};
use mail_auth::dkim::Canonicalization;
use mail_auth::stream::{MessageStream, StreamedMessage};

use super::signatures::{IS_STRICT, Signatures};

/// One entry for each canonicalization that a signature uses.
#[derive(Default)]
pub struct BodyHashes(Vec<(CanonicalBody, Body<MessageStream>)>);

pub(super) struct Body<Message = StreamedMessage> {
    pub(super) form: Canonicalization,
    /// The header, and the hashes.
    pub(super) message: Message,
    /// The length of the canonical body, in bytes.
    pub(super) len: u64,
}

impl BodyHashes {
    pub fn for_signatures_in(header: &[u8]) -> Self {
        let signatures = Signatures::parse(header);
        let forms = [
            (Canonicalization::Simple, Form::Simple),
            (Canonicalization::Relaxed, Form::Relaxed),
        ];
        let needed = forms.into_iter().filter(|(form, _)| signatures.need(*form));
        let start = |(form, ours)| {
            let mut message = MessageStream::new().strict(IS_STRICT);
            message.write(header);
            (
                CanonicalBody::new(ours),
                Body {
                    form,
                    message,
                    len: 0,
                },
            )
        };
        Self(needed.map(start).collect())
    }

    pub fn read(&mut self, piece: &[u8]) {
        for (canonical, body) in &mut self.0 {
            canonical.read(piece, |part| body.write(part));
        }
    }

    pub(super) fn finish(self) -> Vec<Body> {
        let finish = |(canonical, mut body): (CanonicalBody, Body<MessageStream>)| {
            canonical.finish(|part| body.write(part));
            Some(Body {
                form: body.form,
                // It fails only for a header without fields, which has no signature.
                message: body.message.finish().ok()?,
                len: body.len,
            })
        };
        self.0.into_iter().filter_map(finish).collect()
    }
}

impl Body<MessageStream> {
    fn write(&mut self, part: &[u8]) {
        self.message.write(part);
        self.len += part.len() as u64;
    }
}
