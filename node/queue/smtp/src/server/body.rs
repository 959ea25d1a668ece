//! Reads message content: removes dot-stuffing and repairs line ends.
//!
//! Content after DATA ends only at CRLF "." CRLF, or at "." CRLF at its very beginning. All other sequences that
//! some server takes for a line end are repaired, as Postfix does by default (`smtpd_forbid_bare_newline =
//! normalize`, `cleanup_replace_stray_cr_lf = yes`):
//!
//! | received | stored |
//! |---|---|
//! | a bare LF | CRLF |
//! | a bare CR, a NUL | a space |
//! | a lone dot with a bare LF before or after it | nothing |
//!
//! So CRLF is the only line end in stored content. No other server can find the end of a message inside it, neither
//! after DATA, where dots are doubled, nor after BDAT.

use holdfast_mail::mutant;

/// Reads content piece by piece.
#[derive(Debug)]
pub(super) struct Content {
    state: State,
    /// Content after DATA, where dots have a meaning. After BDAT the length ends the content.
    has_dots: bool,
    /// A bare CR or a NUL was replaced.
    pub(super) is_repaired: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// After a line end, or at the start. `after_crlf`: the line end was not a bare LF.
    LineStart {
        after_crlf: bool,
    },
    /// After the first dot of a line, which is not content.
    Dot {
        after_crlf: bool,
    },
    /// After a dot and CR.
    DotCr {
        after_crlf: bool,
    },
    Line,
    /// After a CR, which is kept until the next byte shows what it is.
    Cr,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Progress {
    /// All input is used, and the content continues.
    More,
    /// The content ended. This many bytes of the input were consumed, including the final dot's line.
    End(usize),
}

impl Content {
    pub(super) fn until_dot() -> Self {
        Self {
            state: State::LineStart { after_crlf: true },
            has_dots: true,
            is_repaired: false,
        }
    }

    /// For BDAT, from the first chunk to the last.
    pub(super) fn by_length() -> Self {
        Self {
            state: State::Line,
            has_dots: false,
            is_repaired: false,
        }
    }

    /// Adds the content in `input` to `out`: at most `2 * input.len() + 1` bytes.
    pub(super) fn read(&mut self, input: &[u8], out: &mut Vec<u8>) -> Progress {
        if !self.has_dots && mutant("chunks-are-not-repaired") {
            out.extend_from_slice(input);
            return Progress::More;
        }
        let mut at = 0;
        while at < input.len() {
            let byte = input[at];
            match self.state {
                State::LineStart { after_crlf } if byte == b'.' => {
                    self.state = State::Dot { after_crlf };
                    at += 1;
                }
                State::Dot { after_crlf } if byte == b'\r' => {
                    self.state = State::DotCr { after_crlf };
                    at += 1;
                }
                // A lone dot between a bare LF and another line end: some servers take it for the end, others for a
                // line.
                State::Dot { .. } if byte == b'\n' => {
                    at += 1;
                    if mutant("bare-lf-ends-a-message") {
                        return Progress::End(at);
                    }
                    self.state = State::LineStart { after_crlf: false };
                }
                State::DotCr { after_crlf } if byte == b'\n' => {
                    at += 1;
                    if after_crlf || mutant("bare-lf-ends-a-message") {
                        return Progress::End(at);
                    }
                    self.state = State::LineStart { after_crlf: true };
                }
                State::Cr if byte == b'\n' => {
                    at += 1;
                    self.end_line(true, out);
                }
                // The line continues, so the CR before was a bare one.
                State::DotCr { .. } | State::Cr => {
                    self.blank(out);
                    self.state = State::Line;
                }
                // The line continues after its first dot, so the dot was stuffing.
                State::LineStart { .. } | State::Dot { .. } => self.state = State::Line,
                State::Line => {
                    let rest = &input[at..];
                    let Some(position) = memchr::memchr3(b'\r', b'\n', 0, rest) else {
                        out.extend_from_slice(rest);
                        return Progress::More;
                    };
                    out.extend_from_slice(&rest[..position]);
                    at += position + 1;
                    match rest[position] {
                        b'\r' => self.state = State::Cr,
                        b'\n' => self.end_line(false, out),
                        _ => self.blank(out),
                    }
                }
            }
        }
        Progress::More
    }

    fn blank(&mut self, out: &mut Vec<u8>) {
        self.is_repaired = true;
        out.push(b' ');
    }

    /// Ends the content after the last chunk.
    pub(super) fn finish(&mut self, out: &mut Vec<u8>) {
        if self.state == State::Cr {
            self.blank(out);
            self.state = State::Line;
        }
    }

    fn end_line(&mut self, after_crlf: bool, out: &mut Vec<u8>) {
        out.extend_from_slice(b"\r\n");
        self.state = if self.has_dots {
            State::LineStart { after_crlf }
        } else {
            State::Line
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads the input in pieces of `cut` bytes. Returns the content and what follows its end.
    fn read(bytes: &[u8], cut: usize) -> (Vec<u8>, Option<Vec<u8>>) {
        let mut content = Content::until_dot();
        let mut out = Vec::new();
        for (count, part) in bytes.chunks(cut).enumerate() {
            if let Progress::End(used) = content.read(part, &mut out) {
                return (out, Some(bytes[count * cut + used..].to_vec()));
            }
        }
        (out, None)
    }

    #[test]
    fn content_ends_at_the_lone_dot_between_crlf_however_it_arrives() {
        for (bytes, content, rest) in [
            (&b".\r\nQUIT"[..], &b""[..], &b"QUIT"[..]),
            (b"a\r\n.\r\n", b"a\r\n", b""),
            (b"..\r\n...\r\n.a\r\n.\r\n", b".\r\n..\r\na\r\n", b""),
            (b"\r\n.\r\n", b"\r\n", b""),
            (b"a.\r\n.\r\n.\r\n", b"a.\r\n", b".\r\n"),
            (b"a\n.\r\nb\r\n.\r\n", b"a\r\nb\r\n", b""),
            (b"a\r\n.\nb\n\r\n.\r\n", b"a\r\nb\r\n\r\n", b""),
            (b"a\n..b\r.\0\r\r\n.\r\n", b"a\r\n.b .  \r\n", b""),
            (b".\r\r\n.\r\n", b" \r\n", b""),
        ] {
            for cut in 1..=bytes.len() {
                let expected = (content.to_vec(), Some(rest.to_vec()));
                assert_eq!(read(bytes, cut), expected, "{bytes:?} cut {cut}");
            }
        }
    }

    #[test]
    fn chunks_are_repaired_across_their_seams() {
        for (parts, kept) in [
            (&[&b"a\r"[..], b"\nb"][..], &b"a\r\nb"[..]),
            (&[b"a\r", b"b"], b"a b"),
            (&[b"a\n", b".\n"], b"a\r\n.\r\n"),
            (&[b"a\0", b"\r"], b"a  "),
        ] {
            let mut content = Content::by_length();
            let mut out = Vec::new();
            for part in parts {
                assert_eq!(content.read(part, &mut out), Progress::More);
            }
            content.finish(&mut out);
            assert_eq!(out, kept, "{parts:?}");
        }
    }
}
