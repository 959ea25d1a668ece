//! Writes a message: CRLF, short lines, and 7 bits unless an address is international or an attached message has 8. No
//! text of the author can inject a header field or a part.
//!
//! The crate `mail-builder` (2.1) cannot pass `what_is_written_reads_back_here_and_with_another_parser`. It leaves a
//! short ASCII subject or name such as `=?utf-8?q?x?=` unencoded, so readers decode it to `x`.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use holdfast_mail::Timestamp;
use holdfast_mail::content::quoted_printable::Quoted;

use crate::encoding::encoded_words;
use crate::{Attachment, Mailbox, file_name, header, line, mailbox, part, shown};

/// Lines are folded to this length where they have a blank (RFC 2047 section 2).
const LINE_BYTES: usize = 76;
/// RFC 5322 section 2.1.1.
const LINE_BYTES_MAX: usize = 998;
/// A longer word is encoded, and a longer file name is written in sections.
const WORD_BYTES_MAX: usize = 60;
/// A longer subject or name is cut.
const TEXT_BYTES_MAX: usize = 998;
/// This many bytes fill one line of base64.
const BASE64_LINE_BYTES: usize = 57;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Draft<'a> {
    pub from: Mailbox,
    pub to: Vec<Mailbox>,
    pub cc: Vec<Mailbox>,
    pub subject: String,
    pub text: String,
    /// Sanitized markup, which follows the text. In the plain alternative, `html_as_text` takes its place.
    pub html: Option<String>,
    pub html_as_text: String,
    /// With or without angle brackets, like the references.
    pub message_id: String,
    pub date: Timestamp,
    /// The last one is In-Reply-To.
    pub references: Vec<String>,
    /// Attachments with an id are inline pictures of the HTML.
    pub attachments: Vec<Attachment<'a>>,
}

impl Draft<'_> {
    /// The same draft gives the same bytes. An address that [`crate::mailboxes`] would refuse is written as a name.
    pub fn write(&self) -> Vec<u8> {
        let mut out = Vec::new();
        self.write_header(&mut out);
        self.write_content(out)
    }

    /// Writes a message that was converted from another format. Its header claims no unknown date or person.
    pub(crate) fn write_converted(&self) -> Vec<u8> {
        let mut out = Vec::new();
        field(
            "Date",
            (self.date.0 > 0).then(|| self.date.rfc5322()),
            &mut out,
        );
        if self.from != Mailbox::default() {
            field("From", mailbox_words(&self.from), &mut out);
        }
        field("Subject", subject_words(&self.subject), &mut out);
        out.extend(b"MIME-Version: 1.0\r\n");
        self.write_content(out)
    }

    fn write_content(&self, mut out: Vec<u8>) -> Vec<u8> {
        let (pictures, files): (Vec<_>, Vec<_>) =
            self.attachments.iter().partition(|it| !it.id.is_empty());
        self.write_with("mixed", &files, &mut out, &|out| {
            self.write_bodies(&pictures, out)
        });
        out
    }

    fn write_bodies(&self, pictures: &[&Attachment<'_>], out: &mut Vec<u8>) {
        let Some(html) = &self.html else {
            return write_text("plain", &self.text, out);
        };
        let above = self.text.replace('&', "&amp;").replace('<', "&lt;");
        let html = format!(
            "<!doctype html><html><body><div dir=\"auto\" style=\"white-space:pre-wrap\">{}</div><br>{html}</body></html>",
            line::lines(&above).replace('\n', "<br>")
        );
        let boundary = self.begin_multipart("alternative", out);
        write_text(
            "plain",
            &format!("{}\n{}", self.text, self.html_as_text),
            out,
        );
        out.extend(format!("\r\n--{boundary}\r\n").bytes());
        self.write_with("related", pictures, out, &|out| {
            write_text("html", &html, out)
        });
        out.extend(format!("\r\n--{boundary}--\r\n").bytes());
    }

    /// Writes the part `first`. If there are `files`, wraps them all in a multipart of this kind.
    fn write_with(
        &self,
        kind: &str,
        files: &[&Attachment<'_>],
        out: &mut Vec<u8>,
        first: &dyn Fn(&mut Vec<u8>),
    ) {
        if files.is_empty() {
            return first(out);
        }
        let boundary = self.begin_multipart(kind, out);
        first(out);
        for file in files {
            out.extend(format!("\r\n--{boundary}\r\n").bytes());
            write_attachment(file, &boundary, out);
        }
        out.extend(format!("\r\n--{boundary}--\r\n").bytes());
    }

    /// Returns the boundary.
    fn begin_multipart(&self, kind: &str, out: &mut Vec<u8>) -> String {
        let boundary = boundary(&format!("{kind}{}", self.message_id));
        field(
            "Content-Type",
            [
                format!("multipart/{kind};"),
                format!("boundary=\"{boundary}\""),
            ],
            out,
        );
        out.extend(format!("\r\n--{boundary}\r\n").bytes());
        boundary
    }

    fn write_header(&self, out: &mut Vec<u8>) {
        field("Date", [self.date.rfc5322()], out);
        field("From", mailbox_words(&self.from), out);
        field("To", list_words(&self.to), out);
        if self.to.is_empty() && self.cc.is_empty() {
            // Filters suspect a message without the field.
            out.extend(b"To: undisclosed-recipients:;\r\n");
        }
        field("Cc", list_words(&self.cc), out);
        field("Subject", subject_words(&self.subject), out);
        field("Message-ID", id(&self.message_id), out);
        let references: Vec<String> = self.references.iter().filter_map(|it| id(it)).collect();
        field("In-Reply-To", references.last().cloned(), out);
        field("References", references, out);
        out.extend(b"MIME-Version: 1.0\r\n");
    }
}

/// Writes a folded header field, or nothing if there are no words.
fn field(name: &str, words: impl IntoIterator<Item = String>, out: &mut Vec<u8>) {
    let mut column = 0;
    for word in words {
        if column == 0 {
            out.extend(name.bytes().chain(*b":"));
            column = name.len() + 1;
        } else if column + 1 + word.len() > LINE_BYTES {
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

/// Whether the text needs no encoding: it is ASCII, and cannot be mistaken for an encoded word.
fn is_plain(text: &str) -> bool {
    text.is_ascii() && !text.contains("=?")
}

fn one_line(text: &str) -> String {
    line::cut(&shown(text), TEXT_BYTES_MAX)
        .trim_end()
        .to_owned()
}

fn subject_words(subject: &str) -> Vec<String> {
    let subject = one_line(subject);
    let words = subject.split_ascii_whitespace();
    if is_plain(&subject) && words.clone().all(|it| it.len() <= WORD_BYTES_MAX) {
        words.map(str::to_owned).collect()
    } else {
        encoded_words::encode(&subject)
    }
}

fn name_words(name: &str) -> Vec<String> {
    match one_line(name) {
        name if name.is_empty() => Vec::new(),
        name if is_plain(&name) && name.len() <= WORD_BYTES_MAX => vec![mailbox::quoted(&name)],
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

/// A MIME boundary. Encoded content never has `=_`, and the hash (FNV-1a) differs from that of a forwarded message.
fn boundary(message_id: &str) -> String {
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
    format!(
        "=_{:016x}",
        message_id.bytes().fold(0xcbf2_9ce4_8422_2325, step)
    )
}

fn write_text(kind: &str, text: &str, out: &mut Vec<u8>) {
    out.extend(format!("Content-Type: text/{kind}; charset=utf-8\r\n").bytes());
    out.extend(b"Content-Transfer-Encoding: quoted-printable\r\n\r\n");
    let mut quoted = Quoted::default();
    for line in line::lines(text).lines() {
        quoted.text(line.as_bytes(), out);
        quoted.line_end(out);
    }
}

fn write_attachment(attachment: &Attachment<'_>, boundary: &str, out: &mut Vec<u8>) {
    let written = attachment.media_type.to_ascii_lowercase();
    let content = &*attachment.content;
    // These types must not be encoded (RFC 2045 section 6.4).
    let is_composite = written.starts_with("message/") || written.starts_with("multipart/");
    let is_verbatim = written == "message/rfc822" && needs_no_encoding(content, boundary);
    let media_type = if is_verbatim || (part::is_media_type(&written) && !is_composite) {
        written
    } else {
        "application/octet-stream".to_owned()
    };
    let is_utf8 = || !content.is_ascii() && str::from_utf8(content).is_ok();
    let charset = match attachment.charset.as_str() {
        _ if !media_type.starts_with("text/") => "",
        "" if is_utf8() => "utf-8",
        named => named,
    };
    let is_token = |value: &str| {
        (1..=40).contains(&value.len())
            && value
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
    };
    let method = attachment.method.to_ascii_uppercase();
    let parameters = [("charset", charset), ("method", &method)]
        .into_iter()
        .filter(|(_, value)| is_token(value));
    let kind = parameters.fold(media_type, |kind, (name, value)| {
        format!("{kind}; {name}={value}")
    });
    field("Content-Type", kind.split(' ').map(str::to_owned), out);
    field("Content-ID", id(&attachment.id), out);
    let how = if attachment.id.is_empty() {
        "attachment"
    } else {
        "inline"
    };
    field(
        "Content-Disposition",
        disposition_words(how, &attachment.name),
        out,
    );
    if is_verbatim {
        field(
            "Content-Transfer-Encoding",
            (!content.is_ascii()).then(|| "8bit".to_owned()),
            out,
        );
        out.extend(b"\r\n");
        return out.extend(content);
    }
    out.extend(b"Content-Transfer-Encoding: base64\r\n\r\n");
    for line in content.chunks(BASE64_LINE_BYTES) {
        out.extend(BASE64_STANDARD.encode(line).as_bytes());
        out.extend(b"\r\n");
    }
}

fn needs_no_encoding(content: &[u8], boundary: &str) -> bool {
    let is_plain = |byte: &u8| !b"\0\r\n".contains(byte);
    let fits = |line: &[u8]| line.len() <= LINE_BYTES_MAX && line.iter().all(is_plain);
    let mut lines = content.split_inclusive(|byte| *byte == b'\n');
    lines.all(|line| fits(line.strip_suffix(b"\r\n").unwrap_or(line)))
        && memchr::memmem::find(content, boundary.as_bytes()).is_none()
}

/// RFC 2183, and RFC 2231 for a name that is long or not ASCII.
fn disposition_words(how: &str, name: &str) -> Vec<String> {
    let name = file_name::safe(name);
    let mut words = vec![how.to_owned()];
    let mut add = |parameter: String| {
        words.last_mut().into_iter().for_each(|last| last.push(';'));
        words.push(parameter);
    };
    if is_plain(&name) && name.len() <= WORD_BYTES_MAX {
        add(format!("filename=\"{name}\""));
        return words;
    }
    let mut number = 0;
    let mut section = "utf-8''".to_owned();
    for escaped in name.chars().map(file_name::escaped) {
        if section.len() + escaped.len() > WORD_BYTES_MAX {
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
