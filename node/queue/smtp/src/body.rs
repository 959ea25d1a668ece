//! Checks that CRLF is the only line end in stored content.
//!
//! `server/body.rs` repairs a message when it arrives. This is a second check before the message leaves: content
//! with a bare CR, a bare LF or a NUL can be used to smuggle mail.

use holdfast_mail::mutant;

/// Looks for a bare CR, a bare LF and a NUL.
#[derive(Debug, Default)]
pub(crate) struct Bytes {
    after_cr: bool,
}

impl Bytes {
    /// Whether all line ends in `input` are CRLF. A CR may be its last byte.
    pub(crate) fn check(&mut self, mut input: &[u8]) -> bool {
        if mutant("chunks-are-not-strict") {
            return true;
        }
        if self.after_cr {
            match input.first() {
                Some(b'\n') => input = &input[1..],
                Some(_) => return false,
                None => return true,
            }
            self.after_cr = false;
        }
        while let Some(position) = memchr::memchr3(b'\r', b'\n', 0, input) {
            match (input[position], input.get(position + 1)) {
                (b'\r', Some(b'\n')) => input = &input[position + 2..],
                (b'\r', None) => {
                    self.after_cr = true;
                    return true;
                }
                _ => return false,
            }
        }
        true
    }

    /// Whether content may end here, that is, not after a CR.
    pub(crate) fn whole(&self) -> bool {
        !self.after_cr
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pieces_keep_to_crlf_across_their_seams() {
        for (parts, good) in [
            (&[&b"a\r"[..], b"\nb"][..], true),
            (&[b"a\r", b"b"], false),
            (&[b"a\n"], false),
            (&[b"a\0"], false),
            (&[b"a\r\r\n"], false),
        ] {
            let mut bytes = Bytes::default();
            assert_eq!(
                parts.iter().all(|part| bytes.check(part)),
                good,
                "{parts:?}"
            );
        }
        let mut bytes = Bytes::default();
        assert!(bytes.check(b"a\r") && !bytes.whole());
    }
}
