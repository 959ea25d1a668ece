//! The third MIME part of a notification: the original message, or its header section.

use super::{ANY_LINE_BYTES_MAX, HEADER_BYTES_MAX, Returned};
use crate::Envelope;
use crate::content::quoted_printable::Quoted;

/// Writes the part. For a message that is returned whole, writes what comes before it. Returns whether the part has
/// bytes above 127.
pub(super) fn write(
    original: &Envelope,
    returned: Returned<'_>,
    global: bool,
    out: &mut Vec<u8>,
) -> bool {
    let mut begin = |kind: &str, description: &str, encoding: &str| {
        out.extend_from_slice(
            format!(
                "Content-Type: {kind}\r\n\
                 Content-Description: {description}\r\n\
                 Content-Transfer-Encoding: {encoding}\r\n\r\n"
            )
            .as_bytes(),
        );
    };
    match returned {
        Returned::Whole { is_ascii } => {
            let kind = if original.smtputf8 {
                "message/global"
            } else {
                "message/rfc822"
            };
            begin(kind, "Your message", if is_ascii { "7bit" } else { "8bit" });
            !is_ascii
        }
        Returned::Header(header) => {
            let header = section(header);
            let kind = if original.smtputf8 {
                "message/global-headers"
            } else {
                "text/rfc822-headers"
            };
            let description = "The header of your message";
            let lines = has_valid_lines(header);
            let is_ascii = header.is_ascii();
            if lines && (is_ascii || global && std::str::from_utf8(header).is_ok()) {
                begin(kind, description, if is_ascii { "7bit" } else { "8bit" });
                out.extend_from_slice(header);
                !is_ascii
            } else {
                begin(kind, description, "quoted-printable");
                out.extend_from_slice(quoted_printable(header).as_bytes());
                false
            }
        }
    }
}

/// Whether the lines can be sent without an encoding (RFC 2045 sections 2.7 and 2.8): 998 bytes at most, and CR
/// and LF only together.
fn has_valid_lines(text: &[u8]) -> bool {
    text.split_inclusive(|byte| *byte == b'\n').all(|line| {
        line.strip_suffix(b"\r\n").is_some_and(|line| {
            line.len() <= ANY_LINE_BYTES_MAX && !line.iter().any(|byte| matches!(byte, b'\r' | 0))
        })
    })
}

/// All complete lines before the first empty line.
fn section(message: &[u8]) -> &[u8] {
    let message = &message[..message.len().min(HEADER_BYTES_MAX)];
    let mut end = 0;
    for line in message.split_inclusive(|byte| *byte == b'\n') {
        if line == b"\r\n" || line == b"\n" || !line.ends_with(b"\n") {
            break;
        }
        end += line.len();
    }
    &message[..end]
}

/// Every line of the result ends with CRLF.
pub(super) fn quoted_printable(text: &[u8]) -> String {
    let mut quoted = Quoted::default();
    let mut out = Vec::new();
    for line in text.split_inclusive(|byte| *byte == b'\n') {
        let content = line
            .strip_suffix(b"\n")
            .map_or(line, |l| l.strip_suffix(b"\r").unwrap_or(l));
        quoted.text(content, &mut out);
        quoted.line_end(&mut out);
    }
    String::from_utf8_lossy(&out).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_lines_of_the_header_section_are_returned() {
        assert_eq!(section(b"A: 1\r\n b\r\n\r\nbody\r\n"), b"A: 1\r\n b\r\n");
        assert_eq!(section(b"A: 1\r\nB: cut"), b"A: 1\r\n");
        assert_eq!(section(b"\r\nbody"), b"");
    }
}
