//! Extracts the attachments from Outlook's `winmail.dat` ([MS-OXTNEF] section 2.1.3).
//!
//! The one crate for this format has had no release since 2019. It knows only the 8.3 file names, and stops at the
//! first attribute that it does not know.

use encoding_rs::UTF_16LE;

use super::charset;
use crate::{Attachment, file_name};

const SIGNATURE: [u8; 4] = 0x223e_9f78_u32.to_le_bytes();

/// Unpacked files of one message, from all its parts together. The others stay in their `winmail.dat`.
pub(crate) const FILES_MAX: usize = 200;

/// Attributes, without their types.
const CODE_PAGE: u16 = 0x9007;
const NEXT_FILE: u16 = 0x9002;
const SHORT_NAME: u16 = 0x8010;
const CONTENT: u16 = 0x800f;
const PROPERTIES: u16 = 0x9005;

/// Properties of a file ([MS-OXPROPS]).
const DATA: u16 = 0x3701;
const LONG_NAME: u16 = 0x3707;
const MEDIA_TYPE: u16 = 0x370e;

/// Types of properties ([MS-OXCDATA] section 2.11.1).
const OBJECT: u16 = 0x000d;
const TEXT: u16 = 0x001e;
const UNICODE: u16 = 0x001f;
const BINARY: u16 = 0x0102;
const MULTI_VALUED: u16 = 0x1000;

struct Reader<'a>(&'a [u8]);

/// Returns no files if `content` has another format. If it is damaged, returns the files before the damage.
pub(crate) fn files(content: &[u8]) -> Vec<Attachment<'static>> {
    let Some(attributes) = content.strip_prefix(&SIGNATURE).and_then(|it| it.get(2..)) else {
        return Vec::new();
    };
    let mut reader = Reader(attributes);
    let mut label = String::new();
    let mut files = Vec::<Attachment<'static>>::new();
    while let Some((id, value)) = reader.attribute() {
        let is_full = files.len() == FILES_MAX;
        match (id, files.last_mut()) {
            (CODE_PAGE, _) => label = format!("cp{}", Reader(value).long().unwrap_or_default()),
            (NEXT_FILE, _) if is_full => break,
            (NEXT_FILE, _) => files.push(Attachment::default()),
            (SHORT_NAME, Some(file)) if file.name.is_empty() => {
                file.name = text(value, TEXT, &label)
            }
            (CONTENT, Some(file)) => file.content = value.to_vec().into(),
            (PROPERTIES, Some(file)) => {
                describe(file, Reader(value.get(4..).unwrap_or_default()), &label)
            }
            _ => {}
        }
    }
    files.retain(|it| !it.content.is_empty());
    for file in &mut files {
        file.name = file_name::safe(&file.name);
        if file.content.starts_with(b"%PDF") {
            "application/pdf".clone_into(&mut file.media_type);
        } else if !crate::part::is_media_type(&file.media_type) {
            "application/octet-stream".clone_into(&mut file.media_type);
        }
    }
    files
}

fn describe(file: &mut Attachment<'_>, mut properties: Reader<'_>, label: &str) {
    while let Some((id, kind, value)) = properties.property() {
        match (id, kind) {
            (LONG_NAME, TEXT | UNICODE) => file.name = text(value, kind, label),
            (MEDIA_TYPE, TEXT | UNICODE) => {
                file.media_type = text(value, kind, label).to_ascii_lowercase()
            }
            (DATA, BINARY) => file.content = value.to_vec().into(),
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
    fn take(&mut self, octets: usize) -> Option<&'a [u8]> {
        self.0.split_off(..octets)
    }

    fn short(&mut self) -> Option<u16> {
        Some(u16::from_le_bytes(self.take(2)?.try_into().ok()?))
    }

    fn long(&mut self) -> Option<usize> {
        u32::from_le_bytes(self.take(4)?.try_into().ok()?)
            .try_into()
            .ok()
    }

    /// Reads a length, and that many octets, which are padded to a multiple of four.
    fn counted(&mut self) -> Option<&'a [u8]> {
        let octets = self.long()?;
        self.take(octets.next_multiple_of(4))?.get(..octets)
    }

    fn attribute(&mut self) -> Option<(u16, &'a [u8])> {
        let _level = self.take(1)?;
        let id = self.short()?;
        let _kind = self.short()?;
        let octets = self.long()?;
        let value = self.take(octets)?;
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
                Some(octets) => self.take(octets)?,
                None => self.counted()?,
            };
        }
        Some((id, kind, last))
    }
}
