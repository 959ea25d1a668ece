//! Encodes content as ASCII (RFC 2045 sections 6.7 and 6.8).

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use holdfast_mail::content::quoted_printable::Quoted;

/// Bytes in one base64 line of 76 characters.
const BASE64_LINE_BYTES: usize = 57;

#[derive(Debug)]
pub(super) enum Encoder {
    Text(Quoted),
    Data {
        /// Bytes that do not fill a line yet.
        rest: Vec<u8>,
        /// The last line had a line end. Before a boundary, that line end belongs to the boundary.
        owes_line_end: bool,
    },
}

impl Encoder {
    pub(super) fn text() -> Self {
        Self::Text(Quoted::default())
    }

    pub(super) fn data() -> Self {
        Self::Data {
            rest: Vec::new(),
            owes_line_end: false,
        }
    }

    /// Takes a line, or a piece of one.
    pub(super) fn push(&mut self, piece: &[u8], out: &mut Vec<u8>) {
        let text = piece.strip_suffix(b"\r\n");
        match self {
            Self::Text(quoted) => {
                quoted.text(text.unwrap_or(piece), out);
                if text.is_some() {
                    quoted.line_end(out);
                }
            }
            Self::Data {
                rest,
                owes_line_end,
            } => {
                if std::mem::replace(owes_line_end, text.is_some()) {
                    rest.extend_from_slice(b"\r\n");
                }
                rest.extend_from_slice(text.unwrap_or(piece));
                let whole = rest.len() - rest.len() % BASE64_LINE_BYTES;
                base64_lines(&rest[..whole], out);
                rest.drain(..whole);
            }
        }
    }

    pub(super) fn end(self, at_boundary: bool, out: &mut Vec<u8>) {
        if let Self::Data {
            mut rest,
            owes_line_end,
        } = self
        {
            if owes_line_end && !at_boundary {
                rest.extend_from_slice(b"\r\n");
            }
            base64_lines(&rest, out);
        }
    }
}

fn base64_lines(data: &[u8], out: &mut Vec<u8>) {
    for line in data.chunks(BASE64_LINE_BYTES) {
        out.extend_from_slice(STANDARD.encode(line).as_bytes());
        out.extend_from_slice(b"\r\n");
    }
}
