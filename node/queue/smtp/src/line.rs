//! Splits input into command lines.
//!
//! A line ends with CRLF. A bare LF ends it too, because small programs and monitors send that, and Postfix also
//! accepts it. This cannot smuggle commands, because the end of a message is checked strictly (`server/body.rs`).

use crate::limits::COMMAND_BYTES_MAX;

/// Bytes that have arrived and were not used yet. The buffer stays small: used bytes are removed, and the caller
/// reads more only if less than a command line is left.
#[derive(Default)]
pub(crate) struct Input {
    bytes: Vec<u8>,
    start: usize,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Line {
    Incomplete,
    /// The line without its end.
    Whole(Vec<u8>),
    /// No end within [`COMMAND_BYTES_MAX`].
    TooLong,
    /// A bare CR or a NUL. The input after it cannot be trusted.
    Broken,
}

impl Input {
    pub(crate) fn push(&mut self, bytes: &[u8]) {
        // Removes the used bytes, or the buffer of a client that never stops between two commands would grow for
        // ever.
        self.bytes.drain(..self.start);
        self.start = 0;
        self.bytes.extend_from_slice(bytes);
    }

    /// An empty buffer with this capacity. If all input is used, its memory is used again or freed.
    pub(crate) fn take_buffer(&mut self, capacity: usize) -> Vec<u8> {
        if self.is_empty() {
            self.clear();
            let used = std::mem::take(&mut self.bytes);
            if used.capacity() == capacity {
                return used;
            }
        }
        Vec::with_capacity(capacity)
    }

    /// Like [`Self::push`], but copies nothing if all earlier input is used.
    pub(crate) fn push_buffer(&mut self, bytes: Vec<u8>) {
        if self.is_empty() {
            *self = Self { bytes, start: 0 };
        } else {
            self.push(&bytes);
        }
    }

    pub(crate) fn rest(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.start == self.bytes.len()
    }

    pub(crate) fn consume(&mut self, count: usize) {
        self.start = self.bytes.len().min(self.start + count);
    }

    pub(crate) fn clear(&mut self) {
        self.bytes.clear();
        self.start = 0;
    }

    /// Takes the next line. The result depends only on the bytes of the line, not on how they were split into
    /// reads. The first fault counts.
    pub(crate) fn line(&mut self) -> Line {
        let rest = self.rest();
        let window = &rest[..rest.len().min(COMMAND_BYTES_MAX)];
        let full = window.len() == COMMAND_BYTES_MAX;
        match memchr::memchr3(b'\r', b'\n', 0, window) {
            None if full => Line::TooLong,
            None => Line::Incomplete,
            Some(end) if window[end] == b'\n' => self.take(end, 1),
            Some(end) if window[end] == 0 => Line::Broken,
            Some(end) => match window.get(end + 1) {
                Some(b'\n') => self.take(end, 2),
                Some(_) => Line::Broken,
                None if full => Line::TooLong,
                None => Line::Incomplete,
            },
        }
    }

    /// Takes the line up to `end`, and its line end of `bytes` bytes.
    fn take(&mut self, end: usize, bytes: usize) -> Line {
        let line = self.rest()[..end].to_vec();
        self.consume(end + bytes);
        Line::Whole(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(bytes: &[u8], cut: usize) -> Vec<Line> {
        let mut input = Input::default();
        let mut found = Vec::new();
        for part in bytes.chunks(cut) {
            let mut buffer = input.take_buffer(cut);
            buffer.extend_from_slice(part);
            input.push_buffer(buffer);
            loop {
                match input.line() {
                    Line::Incomplete => break,
                    fault @ (Line::Broken | Line::TooLong) => {
                        found.push(fault);
                        return found;
                    }
                    line => found.push(line),
                }
            }
        }
        found
    }

    #[test]
    fn crlf_or_lf_ends_a_line_however_the_bytes_arrive() {
        for cut in 1..20 {
            assert_eq!(
                lines(b"NOOP\r\n\r\nRSET\n\nQUIT\r\nrest", cut),
                [
                    Line::Whole(b"NOOP".into()),
                    Line::Whole(b"".into()),
                    Line::Whole(b"RSET".into()),
                    Line::Whole(b"".into()),
                    Line::Whole(b"QUIT".into())
                ]
            );
            for broken in [&b"a\rQUIT\r\n"[..], b"a\0\r\nQUIT\r\n", b"a\r\r\nQUIT\r\n"] {
                assert_eq!(lines(broken, cut), [Line::Broken], "{broken:?} cut {cut}");
            }
        }
    }

    #[test]
    fn a_line_is_too_long_from_one_byte_on_however_the_bytes_arrive() {
        let longest = COMMAND_BYTES_MAX - 2;
        for cut in [1, 7, 1000, 2047, 2048, 2049, 100_000] {
            let mut bytes = vec![b'x'; longest];
            bytes.extend_from_slice(b"\r\nNOOP\r\n");
            let whole = [
                Line::Whole(vec![b'x'; longest]),
                Line::Whole(b"NOOP".into()),
            ];
            assert_eq!(lines(&bytes, cut), whole, "{cut}");
            bytes.insert(0, b'x');
            assert_eq!(lines(&bytes, cut), [Line::TooLong], "{cut}");
            // A fault beyond the limit is ignored.
            bytes[COMMAND_BYTES_MAX] = 0;
            assert_eq!(lines(&bytes, cut), [Line::TooLong], "{cut}");
            bytes[COMMAND_BYTES_MAX - 1] = 0;
            assert_eq!(lines(&bytes, cut), [Line::Broken], "{cut}");
        }
    }

    #[test]
    fn a_client_that_never_pauses_between_commands_does_not_fill_memory() {
        let mut input = Input::default();
        let stream: Vec<u8> = b"NOOP\r\n".repeat(10_000);
        for part in stream.chunks(4095) {
            input.push(part);
            while input.line() != Line::Incomplete {}
            assert!(input.bytes.len() <= 4095 + COMMAND_BYTES_MAX);
        }
    }
}
