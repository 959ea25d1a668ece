//! Parses the replies of a primary: bytes go in, one [`Reply`] at a time comes out.
//!
//! The primary may be broken or hostile. Its replies cannot use more memory than the limits below. Control
//! characters are removed and the length is cut before a reply reaches a log or the ledger.

use std::fmt::Write as _;

use holdfast_mail::answer::{Context, Subject};
use holdfast_mail::printable::controls;

use super::Violation;

/// The longest line of a reply with its end, bytes. RFC 5321 section 4.5.3.1.5 allows 512. Four times that is
/// enough for a refusal with a URL and a ticket number.
pub const REPLY_LINE_BYTES_MAX: usize = 2048;

/// The longest reply over all its lines, bytes. A long EHLO answer has about 1 KiB, and a legal notice in a banner
/// a few KiB. A longer reply is an attempt to keep the client busy.
pub const REPLY_BYTES_MAX: usize = 32 * 1024;

/// How much of a reply is stored with a message: bytes of UTF-8, with the code.
pub const RECORDED_BYTES_MAX: usize = 512;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Reply {
    pub(super) code: u16,
    /// The text of each line, without code and control characters.
    pub(super) lines: Vec<String>,
}

/// Splits the byte stream of a primary into replies.
#[derive(Debug, Default)]
pub(super) struct Replies {
    buffer: Vec<u8>,
    /// The number of bytes at the start of `buffer` that contain no line end.
    scanned: usize,
    /// The first lines of a reply that is not complete yet.
    partial: Option<Reply>,
    /// Bytes of the lines in `partial`.
    partial_bytes: usize,
}

impl Reply {
    pub(super) fn severity(&self) -> Severity {
        match self.code / 100 {
            2 => Severity::Done,
            3 => Severity::GoOn,
            4 => Severity::Later,
            _ => Severity::Never,
        }
    }

    /// RFC 5321 section 4.2.2: the server has not understood the command.
    pub(super) fn is_about_syntax(&self) -> bool {
        (500..=504).contains(&self.code)
    }

    pub(super) fn subject(&self, context: Context) -> Subject {
        Subject::classify(context, self.code, &self.lines.join(" "))
    }

    /// The reply for people to read, on one line of at most [`RECORDED_BYTES_MAX`] bytes.
    pub(super) fn recorded(&self) -> String {
        let mut text = String::with_capacity(64);
        let _ = write!(text, "{}", self.code);
        for line in self.lines.iter().filter(|line| !line.is_empty()) {
            text.push(' ');
            text.push_str(line);
            if text.len() > RECORDED_BYTES_MAX {
                break;
            }
        }
        recordable(&text)
    }
}

/// The first digit of a reply code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Severity {
    Done,
    GoOn,
    Later,
    Never,
}

impl Replies {
    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.buffer.extend_from_slice(bytes);
    }

    /// Whether no bytes have arrived after the last returned reply.
    pub(super) fn is_empty(&self) -> bool {
        self.buffer.is_empty() && self.partial.is_none()
    }

    pub(super) fn next(&mut self) -> Result<Option<Reply>, Violation> {
        while let Some(end) = self.line_end()? {
            // A bare LF ends a line here too. A reply carries no mail, so nothing can be smuggled, and a refusal
            // would only delay mail.
            let line = &self.buffer[..end];
            let line = line.strip_suffix(b"\r").unwrap_or(line);
            let (code, last, text) = parts(line)?;
            let text = printable(text);
            self.partial_bytes += end + 1;
            self.buffer.drain(..=end);
            self.scanned = 0;
            if self.partial_bytes > REPLY_BYTES_MAX {
                return Err(Violation::ReplyTooLong);
            }
            let reply = self.partial.get_or_insert_with(|| Reply {
                code,
                lines: Vec::new(),
            });
            if reply.code != code {
                return Err(Violation::MixedCodes);
            }
            reply.lines.push(text);
            if last {
                self.partial_bytes = 0;
                return Ok(self.partial.take());
            }
        }
        Ok(None)
    }

    fn line_end(&mut self) -> Result<Option<usize>, Violation> {
        let found = self.buffer[self.scanned..]
            .iter()
            .position(|byte| *byte == b'\n')
            .map(|at| at + self.scanned);
        self.scanned = self.buffer.len();
        if found.map_or(self.buffer.len(), |end| end + 1) > REPLY_LINE_BYTES_MAX {
            return Err(Violation::LineTooLong);
        }
        Ok(found)
    }
}

/// The code, whether it is the last line, and the text. A line may be a bare code (RFC 5321 section 4.2: "any text,
/// including no text at all … MUST be acceptable").
fn parts(line: &[u8]) -> Result<(u16, bool, &[u8]), Violation> {
    let (digits, rest) = line.split_at_checked(3).ok_or(Violation::NotAReply)?;
    if !(b'2'..=b'5').contains(&digits[0]) || !digits.iter().all(u8::is_ascii_digit) {
        return Err(Violation::NotAReply);
    }
    let code = digits
        .iter()
        .fold(0, |code, digit| code * 10 + u16::from(digit - b'0'));
    match rest.split_first() {
        None => Ok((code, true, rest)),
        Some((b' ', text)) => Ok((code, true, text)),
        Some((b'-', text)) => Ok((code, false, text)),
        Some(_) => Err(Violation::NotAReply),
    }
}

/// The text with control characters and invalid UTF-8 replaced, because replies are shown in logs, terminals and
/// web pages.
fn printable(text: &[u8]) -> String {
    String::from_utf8_lossy(text)
        .chars()
        .map(|c| match c {
            '\t' => ' ',
            c if controls(c) => '?',
            c => c,
        })
        .collect()
}

/// The first [`RECORDED_BYTES_MAX`] bytes of `text`, cut between two characters.
pub(super) fn recordable(text: &str) -> String {
    let end = text.floor_char_boundary(RECORDED_BYTES_MAX);
    text[..end].trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<Option<Reply>, Violation> {
        let mut replies = Replies::default();
        replies.push(bytes);
        replies.next()
    }

    #[test]
    fn any_text_including_no_text_at_all_is_acceptable() {
        // RFC 5321 section 4.2: "in the general case, any text, including no text at all
        // (although senders SHOULD NOT send bare codes), MUST be acceptable."
        for (bytes, recorded) in [
            (&b"250\r\n"[..], "250"),
            (b"250 \r\n", "250"),
            (b"250 ok\n", "250 ok"),
            (
                "554 a\u{202e}b\u{2028}\u{2067}ü\r\n".as_bytes(),
                "554 a?b??ü",
            ),
            (b"250-\r\n250-a\r\n250 b\r\n", "250 a b"),
            (b"550 \x1b[2J\x00\xff\r\n", "550 ?[2J?\u{fffd}"),
        ] {
            let reply = read(bytes).unwrap().unwrap();
            assert_eq!(reply.recorded(), recorded);
        }
    }

    #[test]
    fn what_is_no_reply_is_a_violation() {
        // RFC 5321 section 4.2: "SMTP servers MUST NOT send reply codes whose first digits are
        // other than 2, 3, 4, or 5."
        for (bytes, why) in [
            (&b"\r\n"[..], Violation::NotAReply),
            (b"25\r\n", Violation::NotAReply),
            (b"2500 ok\r\n", Violation::NotAReply),
            (b"150 ok\r\n", Violation::NotAReply),
            (b"650 ok\r\n", Violation::NotAReply),
            (b"HTTP/1.1 400 Bad Request\r\n", Violation::NotAReply),
            (b"250-a\r\n550 b\r\n", Violation::MixedCodes),
            (&[b'2'; REPLY_LINE_BYTES_MAX + 1], Violation::LineTooLong),
            (
                &b"250-x\r\n".repeat(REPLY_BYTES_MAX / 7 + 1),
                Violation::ReplyTooLong,
            ),
        ] {
            assert_eq!(read(bytes), Err(why));
        }
    }

    #[test]
    fn a_recorded_reply_is_cut_between_characters() {
        let reply = Reply {
            code: 550,
            lines: vec!["ü".repeat(400)],
        };
        assert_eq!(reply.recorded().len(), RECORDED_BYTES_MAX);
        let odd = Reply {
            code: 550,
            lines: vec![format!("x{}", "ü".repeat(400))],
        };
        assert_eq!(odd.recorded().len(), RECORDED_BYTES_MAX - 1);
    }
}
