//! Quoted-printable (RFC 2045 section 6.7), written piece by piece.

/// Bytes of a line, its soft line break included.
pub const LINE_BYTES_MAX: usize = 76;

/// Writes the lines of a text. A line may come in several pieces.
#[derive(Debug, Default)]
pub struct Quoted {
    /// Bytes in the current line.
    column: usize,
}

impl Quoted {
    /// Writes the next piece of a line, without the line's end.
    pub fn text(&mut self, piece: &[u8], out: &mut Vec<u8>) {
        const DIGITS: &[u8; 16] = b"0123456789ABCDEF";
        for (at, byte) in piece.iter().enumerate() {
            let mut is_plain = match byte {
                // A decoder removes a blank at the end of a line as padding.
                b' ' | b'\t' => at + 1 < piece.len(),
                b'=' => false,
                _ => byte.is_ascii_graphic(),
            };
            let width = |is_plain| if is_plain { 1 } else { 3 };
            if self.column + width(is_plain) >= LINE_BYTES_MAX {
                out.extend_from_slice(b"=\r\n");
                self.column = 0;
                // A line that begins with `--` could be the boundary of a multipart.
                is_plain &= *byte != b'-';
            }
            self.column += width(is_plain);
            if is_plain {
                out.push(*byte);
            } else {
                let (high, low) = (usize::from(byte >> 4), usize::from(byte & 15));
                out.extend_from_slice(&[b'=', DIGITS[high], DIGITS[low]]);
            }
        }
    }

    pub fn line_end(&mut self, out: &mut Vec<u8>) {
        out.extend_from_slice(b"\r\n");
        self.column = 0;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_soft_line_break_makes_no_boundary() {
        for before in 0..2 * LINE_BYTES_MAX {
            let mut quoted = Quoted::default();
            let mut out = Vec::new();
            quoted.text(format!("x{}--b", "x".repeat(before)).as_bytes(), &mut out);
            assert!(!String::from_utf8(out).unwrap().contains("\n-"), "{before}");
        }
    }

    /// RFC 2045 section 6.7: "encoded lines must not be longer than 76 characters, not counting
    /// the trailing CRLF".
    #[test]
    fn lines_are_short_and_keep_their_trailing_blanks() {
        let mut quoted = Quoted::default();
        let mut out = Vec::new();
        quoted.text("ü".repeat(60).as_bytes(), &mut out);
        quoted.text(b" ", &mut out);
        quoted.line_end(&mut out);
        quoted.text(b"X=", &mut out);
        quoted.line_end(&mut out);
        let text = String::from_utf8(out).unwrap();
        assert!(text.lines().all(|line| line.len() <= LINE_BYTES_MAX));
        assert!(text.ends_with("=20\r\nX=3D\r\n"), "{text}");
    }
}
