//! What the cluster writes between its `Received` field and the content of a message.

use crate::{MessageId, Timestamp};

/// The text that keeps the first line of the content out of the trace line, as in Postfix.
pub fn guard(content: &[u8]) -> &'static str {
    let quotes = content.iter().take_while(|byte| **byte == b'>').count();
    match content.first() {
        // The first line of a message in an mbox file is not a header field, and would end the header section.
        _ if content[quotes..].starts_with(b"From ") => "X-Mailbox-Line: ",
        // Without an empty line, this line would continue the trace line.
        Some(b' ' | b'\t') => "\r\n",
        _ => "",
    }
}

/// The header fields that a message must have and that its sender left out (RFC 6409 sections 8.2 and 8.3). Large
/// providers refuse mail without them.
pub fn missing(header: &[u8], id: MessageId, host: &str, at: Timestamp) -> String {
    let mut fields = String::new();
    if !has_field(header, "Date") {
        fields += &format!("Date: {}\r\n", at.rfc5322());
    }
    if !has_field(header, "Message-ID") {
        fields += &format!("Message-ID: <{id}@{host}>\r\n");
    }
    fields
}

fn has_field(header: &[u8], name: &str) -> bool {
    header
        .split(|byte| *byte == b'\n')
        .take_while(|line| !line.trim_ascii().is_empty())
        .filter_map(|line| line.split(|byte| *byte == b':').next())
        .any(|field| field.trim_ascii_end().eq_ignore_ascii_case(name.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_line_of_the_content_stays_apart_from_the_trace_line() {
        for (content, guarded) in [
            (&b"Subject: hi\r\n"[..], ""),
            (b"From: joe\r\n", ""),
            (b"From joe Thu Dec 17 09:30:00 2026\r\n", "X-Mailbox-Line: "),
            (b">From joe\r\n", "X-Mailbox-Line: "),
            (b" hi\r\n", "\r\n"),
            (b"\thi\r\n", "\r\n"),
            (b"\r\nhi\r\n", ""),
            (b"", ""),
        ] {
            assert_eq!(guard(content), guarded, "{}", content.escape_ascii());
        }
    }

    #[test]
    fn only_fields_that_are_missing_are_added() {
        let at = Timestamp(1_709_210_096_789);
        let id = MessageId::new(at, 2);
        let date = format!("Date: {}\r\n", at.rfc5322());
        let name = format!("Message-ID: <{id}@mx.example>\r\n");
        let both = format!("{date}{name}");
        for (header, added) in [
            ("date: x\r\nMESSAGE-ID : <1@a>\r\n\r\n", ""),
            ("Date: x\r\nX-Message-ID: 1\r\n\r\n", &name),
            (
                "Subject: a\r\n\tDate: b\r\nMessage-ID:\r\n <1@a>\r\n\r\n",
                &date,
            ),
            ("Subject: a\r\n\r\nDate: x\r\nMessage-ID: <1@a>\r\n", &both),
            ("", &both),
        ] {
            assert_eq!(
                missing(header.as_bytes(), id, "mx.example", at),
                added,
                "{header:?}"
            );
        }
    }
}
