//! Writes a message: CRLF, short lines, and 7 bits unless an address is international.
//! No text of the writer can begin a field or a part.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use holdfast_mail::Timestamp;
use holdfast_mail::quoted_printable::Quoted;

use crate::{Attachment, Mailbox, encoded_words, file_name, header, line, mailbox, part, shown};

/// Lines are folded to this length where they have a blank (RFC 2047 section 2).
const LINE_OCTETS: usize = 76;
/// RFC 5322 section 2.1.1.
const LINE_OCTETS_MAX: usize = 998;
/// A longer word is encoded, and a longer file name is written in sections.
const WORD_OCTETS_MAX: usize = 60;
/// A longer subject or name is cut.
const TEXT_OCTETS_MAX: usize = 998;
/// They give a full line of base64.
const BASE64_LINE_OCTETS: usize = 57;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Draft<'a> {
    pub from: Mailbox,
    pub to: Vec<Mailbox>,
    pub cc: Vec<Mailbox>,
    pub subject: String,
    pub text: String,
    /// With or without angle brackets, like the references.
    pub message_id: String,
    pub date: Timestamp,
    /// The last one is In-Reply-To.
    pub references: Vec<String>,
    pub attachments: Vec<Attachment<'a>>,
}

impl Draft<'_> {
    /// The same draft gives the same octets. An address that [`crate::mailboxes`] would refuse is written as a name.
    #[must_use]
    pub fn write(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.write_header(&mut out);
        if self.attachments.is_empty() {
            write_text(&self.text, &mut out);
            return out;
        }
        let boundary = boundary(&self.message_id);
        let kind = [
            "multipart/mixed;".to_owned(),
            format!("boundary=\"{boundary}\""),
        ];
        field("Content-Type", kind, &mut out);
        out.extend(format!("\r\n--{boundary}\r\n").bytes());
        write_text(&self.text, &mut out);
        for attachment in &self.attachments {
            out.extend(format!("\r\n--{boundary}\r\n").bytes());
            write_attachment(attachment, &boundary, &mut out);
        }
        out.extend(format!("\r\n--{boundary}--\r\n").bytes());
        out
    }

    fn write_header(&self, out: &mut Vec<u8>) {
        field("Date", [self.date.rfc5322()], out);
        field("From", mailbox_words(&self.from), out);
        field("To", list_words(&self.to), out);
        field("Cc", list_words(&self.cc), out);
        field("Subject", subject_words(&self.subject), out);
        field("Message-ID", id(&self.message_id), out);
        let references: Vec<String> = self.references.iter().filter_map(|it| id(it)).collect();
        field("In-Reply-To", references.last().cloned(), out);
        field("References", references, out);
        out.extend(b"MIME-Version: 1.0\r\n");
    }
}

/// Writes nothing if there are no words.
fn field(name: &str, words: impl IntoIterator<Item = String>, out: &mut Vec<u8>) {
    let mut column = 0;
    for word in words {
        if column == 0 {
            out.extend(name.bytes().chain(*b":"));
            column = name.len() + 1;
        } else if column + 1 + word.len() > LINE_OCTETS {
            out.extend(b"\r\n");
            column = 0;
        }
        out.push(b' ');
        out.extend(word.bytes());
        column += 1 + word.len();
    }
    if column > 0 {
        out.extend(b"\r\n");
    }
}

/// Whether a reader takes the text as it stands.
fn is_plain(text: &str) -> bool {
    text.is_ascii() && !text.contains("=?")
}

fn one_line(text: &str) -> String {
    line::cut(&shown(text), TEXT_OCTETS_MAX)
        .trim_end()
        .to_owned()
}

fn subject_words(subject: &str) -> Vec<String> {
    let subject = one_line(subject);
    let words = subject.split_ascii_whitespace();
    if is_plain(&subject) && words.clone().all(|it| it.len() <= WORD_OCTETS_MAX) {
        words.map(str::to_owned).collect()
    } else {
        encoded_words::encode(&subject)
    }
}

fn name_words(name: &str) -> Vec<String> {
    match one_line(name) {
        name if name.is_empty() => Vec::new(),
        name if is_plain(&name) && name.len() <= WORD_OCTETS_MAX => vec![mailbox::quoted(&name)],
        name => encoded_words::encode(&name),
    }
}

fn mailbox_words(mailbox: &Mailbox) -> Vec<String> {
    let (mut words, last) = match mailbox::sendable(&mailbox.address) {
        Some(address) => (name_words(&mailbox.name), format!("<{address}>")),
        // An empty group, as in RFC 6857 section 3.1.8.
        None => (
            name_words(&format!("{mailbox} (no address)")),
            ":;".to_owned(),
        ),
    };
    words.push(last);
    words
}

fn list_words(mailboxes: &[Mailbox]) -> Vec<String> {
    let mut words: Vec<String> = Vec::new();
    for mailbox in mailboxes {
        if let Some(last) = words.last_mut() {
            last.push(',');
        }
        words.extend(mailbox_words(mailbox));
    }
    words
}

fn id(text: &str) -> Option<String> {
    let id = text.trim_matches(['<', '>']);
    header::is_id(id).then(|| format!("<{id}>"))
}

/// Neither quoted-printable nor base64 has `=_`. The number (FNV-1a) tells a message from one that it forwards.
fn boundary(message_id: &str) -> String {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    format!(
        "=_{:016x}",
        message_id.bytes().fold(0xcbf2_9ce4_8422_2325, step)
    )
}

fn write_text(text: &str, out: &mut Vec<u8>) {
    out.extend(b"Content-Type: text/plain; charset=utf-8\r\n");
    out.extend(b"Content-Transfer-Encoding: quoted-printable\r\n\r\n");
    let mut quoted = Quoted::default();
    for line in line::lines(text).lines() {
        quoted.text(line.as_bytes(), out);
        quoted.line_end(out);
    }
}

fn write_attachment(attachment: &Attachment<'_>, boundary: &str, out: &mut Vec<u8>) {
    let (written, content) = (
        attachment.media_type.to_ascii_lowercase(),
        &*attachment.content,
    );
    // These types must not be encoded (RFC 2045 section 6.4).
    let is_composite = written.starts_with("message/") || written.starts_with("multipart/");
    let is_as_it_is = written == "message/rfc822" && needs_no_encoding(content, boundary);
    let media_type = if is_as_it_is || (part::is_media_type(&written) && !is_composite) {
        written
    } else {
        "application/octet-stream".to_owned()
    };
    let is_utf8 = || !content.is_ascii() && str::from_utf8(content).is_ok();
    let charset = (media_type.starts_with("text/") && is_utf8()).then_some("; charset=utf-8");
    field(
        "Content-Type",
        [media_type + charset.unwrap_or_default()],
        out,
    );
    field(
        "Content-Disposition",
        disposition_words(&attachment.name),
        out,
    );
    if is_as_it_is {
        out.extend(b"\r\n");
        return out.extend(content);
    }
    out.extend(b"Content-Transfer-Encoding: base64\r\n\r\n");
    for line in content.chunks(BASE64_LINE_OCTETS) {
        out.extend(BASE64_STANDARD.encode(line).as_bytes());
        out.extend(b"\r\n");
    }
}

fn needs_no_encoding(content: &[u8], boundary: &str) -> bool {
    let is_plain = |byte: &u8| byte.is_ascii() && !b"\0\r\n".contains(byte);
    let fits = |line: &[u8]| line.len() <= LINE_OCTETS_MAX && line.iter().all(is_plain);
    let mut lines = content.split_inclusive(|byte| *byte == b'\n');
    lines.all(|line| fits(line.strip_suffix(b"\r\n").unwrap_or(line)))
        && memchr::memmem::find(content, boundary.as_bytes()).is_none()
}

/// RFC 2183, and RFC 2231 for a name that is long or not ASCII.
fn disposition_words(name: &str) -> Vec<String> {
    let name = file_name::safe(name);
    let mut words = vec!["attachment".to_owned()];
    let mut add = |parameter: String| {
        words.last_mut().into_iter().for_each(|last| last.push(';'));
        words.push(parameter);
    };
    if is_plain(&name) && name.len() <= WORD_OCTETS_MAX {
        add(format!("filename=\"{name}\""));
        return words;
    }
    let (mut number, mut section) = (0, "utf-8''".to_owned());
    for escaped in name.chars().map(file_name::escaped) {
        if section.len() + escaped.len() > WORD_OCTETS_MAX {
            add(format!(
                "filename*{number}*={}",
                std::mem::take(&mut section)
            ));
            number += 1;
        }
        section.push_str(&escaped);
    }
    add(format!("filename*{number}*={section}"));
    words
}
