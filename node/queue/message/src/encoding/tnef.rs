//! Extracts the attachments from Outlook's `winmail.dat` ([MS-OXTNEF] section 2.1.3).
//!
//! The one crate for this format has had no release since 2019. It knows only the 8.3 file names, and stops at the
//! first attribute that it does not know.

use encoding_rs::UTF_16LE;
use holdfast_mail::Timestamp;

use super::charset;
use crate::message::{TEXT_BYTES_MAX, message_name};
use crate::{Attachment, Draft, file_name, html};

const SIGNATURE: [u8; 4] = 0x223e_9f78_u32.to_le_bytes();

/// Unpacked files of one message, from all its parts together. The others stay in their `winmail.dat`.
pub(crate) const FILES_MAX: usize = 200;

/// Attributes, without their types.
const CODE_PAGE: u16 = 0x9007;
const NEXT_FILE: u16 = 0x9002;
const SHORT_NAME: u16 = 0x8010;
const CONTENT: u16 = 0x800f;
const PROPERTIES: u16 = 0x9005;
const MESSAGE_SUBJECT: u16 = 0x8004;
const MESSAGE_BODY: u16 = 0x800c;
const MESSAGE_PROPERTIES: u16 = 0x9003;

/// Properties of a file ([MS-OXPROPS]).
const DATA: u16 = 0x3701;
const LONG_NAME: u16 = 0x3707;
const MEDIA_TYPE: u16 = 0x370e;
const DISPLAY_NAME: u16 = 0x3001;
const METHOD: u16 = 0x3705;

/// Properties of a message.
const SUBJECT: u16 = 0x0037;
const SENT_AT: u16 = 0x0039;
const SENDER_NAME: u16 = 0x0c1a;
const SENDER_ADDRESS: u16 = 0x0c1f;
const SENDER_SMTP_ADDRESS: u16 = 0x5d01;
const BODY: u16 = 0x1000;
const HTML: u16 = 0x1013;

/// The [`METHOD`] of a plain file. Higher ones mean a reference, a message or an OLE object.
const BY_VALUE: usize = 1;

/// An object begins with the GUID of its interface.
const GUID_BYTES: usize = 16;

/// Windows counts time from the year 1601.
const MILLISECONDS_BEFORE_1970: u64 = 11_644_473_600_000;

const LEFT_OUT: &str = "This attachment is left out, because only Outlook can open it. It is still in the original message.\r\n";

/// Types of properties ([MS-OXCDATA] section 2.11.1).
const OBJECT: u16 = 0x000d;
const TEXT: u16 = 0x001e;
const UNICODE: u16 = 0x001f;
const BINARY: u16 = 0x0102;
const MULTI_VALUED: u16 = 0x1000;

struct Reader<'a>(&'a [u8]);

/// An attachment as the stream describes it.
#[derive(Default)]
struct Packed<'a> {
    name: String,
    media_type: String,
    content: &'a [u8],
    /// Set for all but plain files. Their `content` is only a notice for old programs.
    object: Option<&'a [u8]>,
}

/// `None`: `content` has another format.
fn attributes(content: &[u8]) -> Option<Reader<'_>> {
    content.strip_prefix(&SIGNATURE)?.get(2..).map(Reader)
}

fn properties(list: &[u8]) -> impl Iterator<Item = (u16, u16, &[u8])> {
    let mut reader = Reader(list.get(4..).unwrap_or_default());
    std::iter::from_fn(move || reader.property())
}

fn code_page(value: &[u8]) -> String {
    format!("cp{}", Reader(value).long().unwrap_or_default())
}

/// Returns no files if `content` has another format. If it is damaged, returns the files before the damage.
pub(crate) fn files(content: &[u8]) -> Vec<Attachment<'static>> {
    let Some(mut reader) = attributes(content) else {
        return Vec::new();
    };
    let mut label = String::new();
    let mut files = Vec::<Packed<'_>>::new();
    while let Some((id, value)) = reader.attribute() {
        let is_full = files.len() == FILES_MAX;
        match (id, files.last_mut()) {
            (CODE_PAGE, _) => label = code_page(value),
            (NEXT_FILE, _) if is_full => break,
            (NEXT_FILE, _) => files.push(Packed::default()),
            (SHORT_NAME, Some(file)) if file.name.is_empty() => {
                file.name = text(value, TEXT, &label)
            }
            (CONTENT, Some(file)) => file.content = value,
            (PROPERTIES, Some(file)) => file.describe(value, &label),
            _ => {}
        }
    }
    files.into_iter().filter_map(Packed::unpack).collect()
}

impl<'a> Packed<'a> {
    fn describe(&mut self, list: &'a [u8], label: &str) {
        for (id, kind, value) in properties(list) {
            match (id, kind) {
                (LONG_NAME, TEXT | UNICODE) => self.name = text(value, kind, label),
                (DISPLAY_NAME, TEXT | UNICODE) if self.name.is_empty() => {
                    self.name = text(value, kind, label)
                }
                (MEDIA_TYPE, TEXT | UNICODE) => {
                    self.media_type = text(value, kind, label).to_ascii_lowercase()
                }
                (DATA, BINARY) => self.content = value,
                (DATA, OBJECT) => self.object = Some(value),
                (METHOD, _) if Reader(value).long() > Some(BY_VALUE) => {
                    self.object.get_or_insert_default();
                }
                _ => {}
            }
        }
    }

    fn unpack(self) -> Option<Attachment<'static>> {
        let Some(object) = self.object else {
            let media_type = match self.media_type.as_str() {
                _ if self.content.starts_with(b"%PDF") => "application/pdf",
                named if crate::part::is_media_type(named) => named,
                _ => "application/octet-stream",
            };
            return (!self.content.is_empty())
                .then(|| file(&self.name, media_type, self.content.to_vec()));
        };
        let message = object
            .get(GUID_BYTES..)
            .and_then(|it| embedded_message(it, &self.name));
        message.or_else(|| {
            let name = format!("Left out - {}.txt", file_name::safe(&self.name));
            Some(file(&name, "text/plain", LEFT_OUT.into()))
        })
    }
}

fn file(name: &str, media_type: &str, content: Vec<u8>) -> Attachment<'static> {
    Attachment {
        name: file_name::safe(name),
        media_type: media_type.to_owned(),
        content: content.into(),
        ..Attachment::default()
    }
}

/// Converts a message to MIME. Its stream becomes its own `winmail.dat`, which is unpacked when a person opens the
/// message. So nothing recurses here.
fn embedded_message(stream: &[u8], title: &str) -> Option<Attachment<'static>> {
    let mut reader = attributes(stream)?;
    let mut label = String::new();
    let mut draft = Draft {
        subject: title.to_owned(),
        attachments: vec![file("winmail.dat", "application/ms-tnef", stream.to_vec())],
        ..Draft::default()
    };
    while let Some((id, value)) = reader.attribute() {
        match id {
            CODE_PAGE => label = code_page(value),
            MESSAGE_SUBJECT => draft.subject = text(value, TEXT, &label),
            MESSAGE_BODY => draft.text = text(value, TEXT, &label),
            MESSAGE_PROPERTIES => describe_message(&mut draft, value, &label),
            _ => {}
        }
    }
    let content = draft.write_converted();
    Some(file(
        &message_name(draft.subject),
        "message/rfc822",
        content,
    ))
}

fn describe_message(draft: &mut Draft<'_>, list: &[u8], label: &str) {
    for (id, kind, value) in properties(list) {
        match (id, kind) {
            (SUBJECT, TEXT | UNICODE) => draft.subject = text(value, kind, label),
            (SENDER_NAME, TEXT | UNICODE) => draft.from.name = text(value, kind, label),
            // Inside Exchange, a sender's address is a path in the directory.
            (SENDER_ADDRESS | SENDER_SMTP_ADDRESS, TEXT | UNICODE) if value.contains(&b'@') => {
                draft.from.address = text(value, kind, label);
            }
            (SENT_AT, _) => {
                let ticks = value.try_into().map_or(0, u64::from_le_bytes);
                draft.date = Timestamp((ticks / 10_000).saturating_sub(MILLISECONDS_BEFORE_1970));
            }
            (BODY, TEXT | UNICODE) => draft.text = text(value, kind, label),
            (HTML, TEXT | UNICODE | BINARY) if draft.text.is_empty() => {
                draft.text =
                    html::as_text(&text(value, kind, &html::charset(value)), TEXT_BYTES_MAX);
            }
            _ => {}
        }
    }
}

fn text(value: &[u8], kind: u16, label: &str) -> String {
    let text = if kind == UNICODE {
        UTF_16LE.decode_without_bom_handling(value).0
    } else {
        charset::decode(value, label)
    };
    text.trim_end_matches('\0').to_owned()
}

impl<'a> Reader<'a> {
    fn take(&mut self, bytes: usize) -> Option<&'a [u8]> {
        self.0.split_off(..bytes)
    }

    fn short(&mut self) -> Option<u16> {
        Some(u16::from_le_bytes(self.take(2)?.try_into().ok()?))
    }

    fn long(&mut self) -> Option<usize> {
        u32::from_le_bytes(self.take(4)?.try_into().ok()?)
            .try_into()
            .ok()
    }

    /// Reads a length, and that many bytes, which are padded to a multiple of four.
    fn counted(&mut self) -> Option<&'a [u8]> {
        let bytes = self.long()?;
        self.take(bytes.next_multiple_of(4))?.get(..bytes)
    }

    fn attribute(&mut self) -> Option<(u16, &'a [u8])> {
        let _level = self.take(1)?;
        let id = self.short()?;
        let _kind = self.short()?;
        let bytes = self.long()?;
        let value = self.take(bytes)?;
        let _checksum = self.take(2);
        Some((id, value))
    }

    /// Reads a property, and returns its id, its type and its last value.
    fn property(&mut self) -> Option<(u16, u16, &'a [u8])> {
        let (kind, id) = (self.short()?, self.short()?);
        // Such a property has a name: a GUID, and a number or a text.
        if id >= 0x8000 {
            self.take(16)?;
            if self.long()? == 0 {
                self.take(4)?
            } else {
                self.counted()?
            };
        }
        let fixed = match kind & !MULTI_VALUED {
            OBJECT | TEXT | UNICODE | BINARY => None,
            0x0001..=0x0004 | 0x000a | 0x000b => Some(4),
            0x0005..=0x0007 | 0x0014 | 0x0040 => Some(8),
            0x0048 => Some(16),
            _ => return None,
        };
        let values = if fixed.is_none() || kind & MULTI_VALUED != 0 {
            self.long()?
        } else {
            1
        };
        let mut last = &[][..];
        for _ in 0..values {
            last = match fixed {
                Some(bytes) => self.take(bytes)?,
                None => self.counted()?,
            };
        }
        Some((id, kind, last))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Message, Sealed};

    fn stream(attributes: &[(u16, &[u8])]) -> Vec<u8> {
        let mut out = [&SIGNATURE[..], &[0, 0]].concat();
        for &(id, value) in attributes {
            let length = (value.len() as u32).to_le_bytes();
            out.extend(
                [
                    &[2_u8][..],
                    &id.to_le_bytes(),
                    &[0, 0],
                    &length,
                    value,
                    &[0, 0],
                ]
                .concat(),
            );
        }
        out
    }

    /// A list of one property.
    fn property(id: u16, kind: u16, value: &[u8]) -> Vec<u8> {
        let head = [
            1,
            (u32::from(id) << 16) | u32::from(kind),
            1,
            value.len() as u32,
        ];
        [head.map(u32::to_le_bytes).as_flattened(), value, &[0; 3]].concat()
    }

    fn with_object(object: &[u8]) -> Vec<u8> {
        let data = property(DATA, OBJECT, &[&[0; GUID_BYTES][..], object].concat());
        stream(&[
            (NEXT_FILE, b""),
            (SHORT_NAME, b"Plan"),
            (PROPERTIES, &data),
            (CONTENT, b"A notice"),
        ])
    }

    #[test]
    fn an_embedded_message_opens_with_its_text_and_its_files() {
        let inner = stream(&[
            (MESSAGE_SUBJECT, b"Prices\r\nBcc: x\0"),
            (MESSAGE_PROPERTIES, &property(HTML, BINARY, b"<p>Hello")),
            (NEXT_FILE, b""),
            (CONTENT, b"%PDF"),
        ]);
        let outer = files(&with_object(&with_object(&inner))).remove(0);
        assert_eq!(outer.name, "Plan.eml");
        let outer = Message::read(&outer.content).unwrap();
        assert_eq!(outer.sealed(), Some(Sealed::Outlook));
        let inner = outer.attachments().remove(1);
        let inner = Message::read(&inner.content).unwrap();
        assert_eq!(inner.header().subject, "Prices Bcc: x");
        assert_eq!(inner.text(), "Hello");
        assert_eq!(inner.attachments()[1].media_type, "application/pdf");
    }

    #[test]
    fn another_object_is_named_as_left_out() {
        let note = file("Left out - Plan.txt", "text/plain", LEFT_OUT.into());
        assert_eq!(files(&with_object(b"OLE")), [note]);
    }
}
