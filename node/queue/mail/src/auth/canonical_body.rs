//! DKIM body canonicalization (RFC 6376 section 3.4).
//!
//! Input and output are streamed, so that a long message is never in memory.

/// Pending empty lines are written in blocks, because there may be millions when text follows them.
static LINE_ENDS: [[u8; 2]; 1024] = [*b"\r\n"; 1024];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// Only empty lines at the end are ignored.
    Simple,
    /// Changes of spaces and tabs are ignored too.
    Relaxed,
}

/// Reads one body, whose lines end with CRLF.
#[derive(Clone, Copy, Debug)]
pub struct CanonicalBody {
    form: Form,
    /// Line ends that count only if text follows.
    line_ends: usize,
    /// A space that counts only if text follows on its line.
    is_spaced: bool,
    has_text: bool,
}

impl CanonicalBody {
    pub fn new(form: Form) -> Self {
        Self {
            form,
            line_ends: 0,
            is_spaced: false,
            has_text: false,
        }
    }

    pub fn read(&mut self, piece: &[u8], mut out: impl FnMut(&[u8])) {
        let is_relaxed = self.form == Form::Relaxed;
        let mut rest = piece;
        while let Some((first, behind)) = rest.split_first() {
            match first {
                b'\r' => rest = behind,
                b'\n' => {
                    self.line_ends += 1;
                    self.is_spaced = false;
                    rest = behind;
                }
                b' ' | b'\t' if is_relaxed => {
                    self.is_spaced = true;
                    rest = behind;
                }
                _ => {
                    let is_end = |byte: &u8| match byte {
                        b'\r' | b'\n' => true,
                        b' ' | b'\t' => is_relaxed,
                        _ => false,
                    };
                    let end = rest.iter().position(is_end).unwrap_or(rest.len());
                    while self.line_ends > 0 {
                        let count = self.line_ends.min(LINE_ENDS.len());
                        out(LINE_ENDS[..count].as_flattened());
                        self.line_ends -= count;
                    }
                    if std::mem::take(&mut self.is_spaced) {
                        out(b" ");
                    }
                    out(&rest[..end]);
                    self.has_text = true;
                    rest = &rest[end..];
                }
            }
        }
    }

    pub fn finish(self, mut out: impl FnMut(&[u8])) {
        if self.has_text || self.form == Form::Simple {
            out(b"\r\n");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_empty_lines_are_given_out_in_few_pieces() {
        let body = "\r\n".repeat(100_000) + "a";
        let mut pieces = Vec::new();
        CanonicalBody::new(Form::Simple).read(body.as_bytes(), |it| pieces.push(it.to_vec()));
        assert!(pieces.len() <= 100, "{}", pieces.len());
        assert!(pieces.concat() == body.as_bytes());
    }

    /// The example of RFC 6376 section 3.4.5, and what it leaves open.
    #[test]
    fn a_body_has_its_form_wherever_it_is_cut() {
        for (body, simple, relaxed) in [
            (
                " C \r\nD \t E\r\n\r\n\r\n",
                " C \r\nD \t E\r\n",
                " C\r\nD E\r\n",
            ),
            ("", "\r\n", ""),
            ("\r\n\r\n", "\r\n", ""),
            ("a", "a\r\n", "a\r\n"),
            ("a \r\n\t\r\n", "a \r\n\t\r\n", "a\r\n"),
            (" \r\n", " \r\n", ""),
            ("a\r\n\r\n b", "a\r\n\r\n b\r\n", "a\r\n\r\n b\r\n"),
        ] {
            for (form, expected) in [(Form::Simple, simple), (Form::Relaxed, relaxed)] {
                for cut in 0..=body.len() {
                    let mut out = Vec::new();
                    let mut canonical = CanonicalBody::new(form);
                    let (head, tail) = body.as_bytes().split_at(cut);
                    for piece in [head, tail] {
                        canonical.read(piece, |part| out.extend_from_slice(part));
                    }
                    canonical.finish(|part| out.extend_from_slice(part));
                    let out = String::from_utf8(out).unwrap();
                    assert_eq!(out, expected, "{form:?} {body:?} cut at {cut}");
                }
            }
        }
    }
}
