//! Writes a message's content to the connection: dot-stuffed after DATA, unchanged after BDAT, and converted to 7
//! bits for a primary without 8BITMIME.
//!
//! The end of the data is written only after every byte that the envelope promised, because half a message with a
//! final dot would be delivered as a complete one. It is also not written after content that two servers could read
//! differently. Port 25 repairs a bare CR, a bare LF and a NUL; this is a second check, for content that reached
//! the store in another way.

use holdfast_mail::mutant;

use crate::body::Bytes;
use crate::seven_bit::SevenBit;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    /// RFC 5321 section 4.5.2: a line that begins with a dot gets a second dot, and `.` ends the content.
    Dot,
    /// RFC 3030: the length comes before the content.
    Chunk,
}

#[derive(Debug)]
pub(super) struct Content {
    framing: Framing,
    /// The length that the envelope promises, bytes.
    len: u64,
    fed: u64,
    /// The last two bytes fed. At the start CRLF, because a line begins there.
    last: [u8; 2],
    bytes: Bytes,
    converter: Option<SevenBit>,
}

/// Why the content is not sent completely.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Fault {
    #[error("it is longer than its envelope says")]
    Longer,
    #[error("it is shorter than its envelope says")]
    Shorter,
    #[error("it contains a bare CR, a bare LF or a NUL, which can be used to smuggle mail")]
    LineEnds,
}

impl Content {
    pub(super) fn new(framing: Framing, len: u64) -> Self {
        Self {
            framing,
            len,
            fed: 0,
            last: *b"\r\n",
            bytes: Bytes::default(),
            converter: None,
        }
    }

    /// For DATA only, because the length of converted content is not known before its end.
    pub(super) fn in_seven_bits(len: u64) -> Self {
        Self {
            converter: Some(SevenBit::default()),
            ..Self::new(Framing::Dot, len)
        }
    }

    /// Whether the content is complete. After a BDAT header, this is so with the last byte; after DATA, only after
    /// [`Content::end`].
    pub(super) fn is_complete(&self) -> bool {
        self.framing == Framing::Chunk && self.fed == self.len
    }

    pub(super) fn push(&mut self, chunk: &[u8], out: &mut Vec<u8>) -> Result<(), Fault> {
        let fed = self.fed + chunk.len() as u64;
        if fed > self.len {
            return Err(Fault::Longer);
        }
        // The last byte completes a chunk, so it must not be a CR that waits for its LF.
        if !self.bytes.check(chunk) || (fed == self.len && !self.bytes.whole()) {
            return Err(Fault::LineEnds);
        }
        self.fed = fed;
        match (self.framing, &mut self.converter) {
            (Framing::Chunk, _) => out.extend_from_slice(chunk),
            (Framing::Dot, None) => self.stuff(chunk, out),
            (Framing::Dot, Some(converter)) => {
                let mut converted = Vec::with_capacity(chunk.len());
                converter.push(chunk, &mut converted);
                self.stuff(&converted, out);
            }
        }
        Ok(())
    }

    pub(super) fn end(&mut self, out: &mut Vec<u8>) -> Result<(), Fault> {
        if self.fed != self.len {
            return Err(Fault::Shorter);
        }
        if let Some(mut converter) = self.converter.take() {
            let mut rest = Vec::new();
            converter.end(&mut rest);
            self.stuff(&rest, out);
        }
        if self.framing == Framing::Dot {
            // RFC 5321 section 4.1.1.4: the mail data ends with <CRLF>.<CRLF>. The first CRLF is the end of the
            // last line. Content from BDAT may lack it.
            if self.last != *b"\r\n" {
                out.extend_from_slice(b"\r\n");
            }
            out.extend_from_slice(b".\r\n");
        }
        Ok(())
    }

    /// Doubles a dot after CRLF only. Content with a bare CR or LF never gets here, so the primary sees the same
    /// line beginnings as this client.
    fn stuff(&mut self, chunk: &[u8], out: &mut Vec<u8>) {
        out.reserve(chunk.len() + 16);
        let mut from = 0;
        for at in memchr::memchr_iter(b'.', chunk) {
            let before = match at {
                0 => self.last,
                1 => [self.last[1], chunk[0]],
                _ => [chunk[at - 2], chunk[at - 1]],
            };
            if before == *b"\r\n" && !mutant("dots-are-not-stuffed") {
                out.extend_from_slice(&chunk[from..at]);
                out.push(b'.');
                from = at;
            }
        }
        out.extend_from_slice(&chunk[from..]);
        self.last = match chunk {
            [] => self.last,
            [one] => [self.last[1], *one],
            [.., a, b] => [*a, *b],
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stuffed(chunks: &[&[u8]]) -> Vec<u8> {
        let len = chunks.iter().map(|chunk| chunk.len() as u64).sum();
        let mut content = Content::new(Framing::Dot, len);
        let mut out = Vec::new();
        for chunk in chunks {
            content.push(chunk, &mut out).unwrap();
        }
        content.end(&mut out).unwrap();
        out
    }

    #[test]
    fn a_dot_at_the_beginning_of_a_line_is_doubled_however_the_content_is_cut() {
        // RFC 5321 section 4.5.2: "Before sending a line of mail text, the SMTP client checks
        // the first character of the line. If it is a period, one additional period is
        // inserted at the beginning of the line."
        for (content, wire) in [
            (&b""[..], &b".\r\n"[..]),
            (b".", b"..\r\n.\r\n"),
            (b".\r\n", b"..\r\n.\r\n"),
            (b"a.b\r\n..c\r\n.\r\n", b"a.b\r\n...c\r\n..\r\n.\r\n"),
            (b"no end", b"no end\r\n.\r\n"),
        ] {
            assert_eq!(stuffed(&[content]), wire);
            for cut in 0..=content.len() {
                let (head, tail) = content.split_at(cut);
                assert_eq!(stuffed(&[head, tail]), wire, "cut at {cut}");
            }
            let bytes: Vec<_> = content.chunks(1).collect();
            assert_eq!(stuffed(&bytes), wire, "byte by byte");
        }
    }

    #[test]
    fn content_of_another_length_than_promised_never_gets_its_end() {
        for framing in [Framing::Dot, Framing::Chunk] {
            let mut out = Vec::new();
            let mut short = Content::new(framing, 3);
            short.push(b"ab", &mut out).unwrap();
            assert_eq!(short.end(&mut out), Err(Fault::Shorter));
            assert_eq!(short.push(b"cd", &mut out), Err(Fault::Longer));
            assert_eq!(out, b"ab");
        }
    }
}
