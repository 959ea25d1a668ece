//! Converts a message for a server without 8BITMIME (RFC 6152 section 3), while it is being sent.
//!
//! ```text
//!   header section ─► multipart, message/rfc822   must not be encoded: their parts are converted
//!                  ─► text                        quoted-printable
//!                  ─► other content               base64
//! ```
//!
//! Bytes that are 7-bit already stay unchanged. So does everything that has no valid 7-bit form or is ambiguous:
//! bytes above 127 in header fields and between parts, an invalid header section, and one that names its type
//! twice.
//!
//! At most [`HELD_BYTES_MAX`] bytes of the message are in memory at a time. A longer part that is 7-bit up to there
//! is encoded only if its header announces 8 bits, and it is not signed.

mod encoder;
mod header;

use encoder::Encoder;
use header::{Content, Encoding, Header};

/// Bytes of a part, with its header section, that are buffered to see whether it is 7-bit.
pub const HELD_BYTES_MAX: usize = 128 << 10;

/// A longer line is read in pieces of this many bytes. No boundary is longer.
const PIECE_BYTES: usize = 2048;

/// Bytes of a line without its end (RFC 5322 section 2.1.1).
const LINE_BYTES_MAX: usize = 998;

/// How deeply multiparts may be nested. The boundaries of deeper ones are not kept.
const DEPTH_MAX: usize = 100;

/// The state of a message that is being converted.
#[derive(Debug)]
pub struct SevenBit {
    /// The current line, or a piece of it.
    piece: Vec<u8>,
    /// Whether `piece` is not the first one of its line.
    is_within_line: bool,
    /// The open multiparts, the innermost last.
    open: Vec<Multipart>,
    state: State,
    /// The current part from its beginning, until it is known whether it needs an encoding.
    buffered: Vec<u8>,
}

#[derive(Debug)]
struct Multipart {
    boundary: Vec<u8>,
    /// Parts without a type are messages (RFC 2046 section 5.1.5).
    is_digest: bool,
    /// A signature covers its first part (RFC 1847).
    is_signed: bool,
}

#[derive(Debug)]
enum State {
    /// In the header section of a message or a part.
    Header {
        of_message: bool,
    },
    /// In content that was 7-bit so far.
    Unsure(Header),
    Encoding(Encoder),
    Verbatim,
}

impl Default for SevenBit {
    fn default() -> Self {
        Self {
            piece: Vec::with_capacity(PIECE_BYTES),
            is_within_line: false,
            open: Vec::new(),
            state: State::Header { of_message: true },
            buffered: Vec::new(),
        }
    }
}

impl SevenBit {
    /// Takes the next bytes of the message, in pieces of any size.
    pub fn push(&mut self, mut bytes: &[u8], out: &mut Vec<u8>) {
        while !bytes.is_empty() {
            let room = (PIECE_BYTES - self.piece.len()).min(bytes.len());
            let end = memchr::memchr(b'\n', &bytes[..room]).map_or(room, |at| at + 1);
            self.piece.extend_from_slice(&bytes[..end]);
            bytes = &bytes[end..];
            if self.piece.ends_with(b"\r\n") || self.piece.len() == PIECE_BYTES {
                self.flush_piece(out);
            }
        }
    }

    pub fn end(&mut self, out: &mut Vec<u8>) {
        while !self.piece.is_empty() {
            self.flush_piece(out);
        }
        self.end_part(false, out);
    }

    fn flush_piece(&mut self, out: &mut Vec<u8>) {
        let mut piece = std::mem::take(&mut self.piece);
        // The CR may be the first half of a line end.
        let is_cut = piece.len() == PIECE_BYTES && piece.ends_with(b"\r");
        piece.truncate(piece.len() - usize::from(is_cut));
        self.take(&piece, out);
        piece.clear();
        piece.extend(is_cut.then_some(b'\r'));
        self.piece = piece;
    }

    fn take(&mut self, piece: &[u8], out: &mut Vec<u8>) {
        let begins = !self.is_within_line;
        self.is_within_line = !piece.ends_with(b"\r\n");
        if begins && let Some(closes) = self.boundary(piece) {
            self.end_part(true, out);
            out.extend_from_slice(piece);
            if !closes {
                self.state = State::Header { of_message: false };
            }
            return;
        }
        match &mut self.state {
            State::Verbatim => out.extend_from_slice(piece),
            State::Encoding(encoder) => encoder.push(piece, out),
            State::Unsure(header) => {
                self.buffered.extend_from_slice(piece);
                let is_long = self.buffered.len() > HELD_BYTES_MAX;
                if !is_seven_bit(piece) || is_long && !header.is_seven_bit && !self.is_signed() {
                    self.encode(out);
                } else if is_long {
                    self.end_part(false, out);
                }
            }
            State::Header { of_message } => {
                let of_message = *of_message;
                self.buffered.extend_from_slice(piece);
                if begins && piece == b"\r\n" {
                    self.end_header(of_message, out);
                } else if begins && !header::is_line(piece) || self.buffered.len() > HELD_BYTES_MAX
                {
                    self.end_part(false, out);
                }
            }
        }
    }

    /// Whether the line is a boundary of an open multipart, and if so, whether it closes it. RFC 2046 section
    /// 5.1.1: "it is sufficient that the boundary appear in its entirety following the CRLF." If two boundaries
    /// match, the longer one counts.
    fn boundary(&mut self, line: &[u8]) -> Option<bool> {
        let line = line.strip_prefix(b"--")?;
        let open = self.open.iter().enumerate();
        let (at, found) = open
            .filter(|(_, multipart)| line.starts_with(&multipart.boundary))
            .max_by_key(|(_, multipart)| multipart.boundary.len())?;
        let closes = line[found.boundary.len()..].starts_with(b"--");
        self.open.truncate(at + usize::from(!closes));
        Some(closes)
    }

    /// Handles a complete header section in `buffered`, with its empty line.
    fn end_header(&mut self, of_message: bool, out: &mut Vec<u8>) {
        let in_digest = !of_message && self.open.last().is_some_and(|outer| outer.is_digest);
        let default = if in_digest {
            Content::Message
        } else {
            Content::Text
        };
        let is_signed = self.is_signed();
        let header = Header::read(&self.buffered, of_message, default);
        self.state = match &header.content {
            Content::Text | Content::Data => return self.state = State::Unsure(header),
            Content::Message => State::Header { of_message: true },
            Content::Multipart { boundary, .. }
                if self.open.len() == DEPTH_MAX || boundary.len() > PIECE_BYTES / 2 =>
            {
                return self.end_part(false, out);
            }
            Content::Multipart {
                boundary,
                is_digest,
                is_signed,
            } => {
                self.open.push(Multipart {
                    boundary: boundary.clone(),
                    is_digest: *is_digest,
                    is_signed: *is_signed,
                });
                State::Verbatim
            }
            Content::Fixed => return self.end_part(false, out),
        };
        if is_signed {
            out.extend_from_slice(&self.buffered);
        } else {
            header.write(&self.buffered, Encoding::SevenBit, out);
        }
        self.buffered.clear();
    }

    fn is_signed(&self) -> bool {
        self.open.iter().any(|outer| outer.is_signed)
    }

    fn encode(&mut self, out: &mut Vec<u8>) {
        let State::Unsure(header) = std::mem::replace(&mut self.state, State::Verbatim) else {
            return;
        };
        let (encoding, mut encoder) = match header.content {
            Content::Text => (Encoding::QuotedPrintable, Encoder::text()),
            _ => (Encoding::Base64, Encoder::data()),
        };
        let content = header.write(&self.buffered, encoding, out);
        for line in content.split_inclusive(|byte| *byte == b'\n') {
            encoder.push(line, out);
        }
        self.buffered.clear();
        self.state = State::Encoding(encoder);
    }

    /// Ends the current part, at a boundary or at the end of the message. Also called if the rest of the part must
    /// stay unchanged.
    fn end_part(&mut self, at_boundary: bool, out: &mut Vec<u8>) {
        match std::mem::replace(&mut self.state, State::Verbatim) {
            // A signature also covers a `Content-Transfer-Encoding: 8bit` on 7-bit content, so the field must stay.
            State::Unsure(_) if self.is_signed() => {
                out.extend_from_slice(&self.buffered);
            }
            State::Unsure(header) => {
                let content = header.write(&self.buffered, Encoding::SevenBit, out);
                out.extend_from_slice(content);
            }
            State::Encoding(encoder) => encoder.end(at_boundary, out),
            State::Header { .. } => out.extend_from_slice(&self.buffered),
            State::Verbatim => {}
        }
        self.buffered.clear();
    }
}

/// Whether a line, or a piece of one, is 7-bit data (RFC 2045 section 2.7).
fn is_seven_bit(piece: &[u8]) -> bool {
    let text = piece.strip_suffix(b"\r\n").unwrap_or(piece);
    text.len() <= LINE_BYTES_MAX
        && text.is_ascii()
        && memchr::memchr3(b'\r', b'\n', 0, text).is_none()
}
