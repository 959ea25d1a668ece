//! Reads the Content-Type of a header section, and rewrites its Content-Transfer-Encoding (RFC 2045 sections 5 and 6).

use std::ops::Range;

/// The header section of a message or a part.
#[derive(Debug)]
pub(super) struct Header {
    pub(super) content: Content,
    /// Bytes of the section without its empty line.
    len: usize,
    /// The position of the Content-Transfer-Encoding field in the section.
    encoding_field: Option<Range<usize>>,
    /// Whether the content is 7-bit according to that field.
    pub(super) is_seven_bit: bool,
    /// The message has no MIME-Version field, so an encoding would have no meaning.
    lacks_version: bool,
}

/// How content may be converted.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Content {
    Text,
    Data,
    Message,
    Multipart {
        boundary: Vec<u8>,
        is_digest: bool,
        is_signed: bool,
    },
    /// The content must stay unchanged: it is encoded already, its type forbids an encoding, or its header is unclear.
    Fixed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Encoding {
    SevenBit,
    QuotedPrintable,
    Base64,
}

impl Header {
    /// `buffered` must be exactly one header section with its empty line. `default` is for content without a type.
    pub(super) fn read(buffered: &[u8], of_message: bool, default: Content) -> Self {
        let len = buffered.len() - b"\r\n".len();
        let mut types = Vec::new();
        let mut encodings = Vec::new();
        let mut has_version = false;
        for field in fields(&buffered[..len]) {
            let Some((name, value)) = name_and_value(&buffered[field.clone()]) else {
                continue;
            };
            match &name.to_ascii_lowercase()[..] {
                b"content-type" => types.push(Content::read(value)),
                b"content-transfer-encoding" => encodings.push((field, word(value))),
                b"mime-version" => has_version = true,
                _ => {}
            }
        }
        let is_ambiguous = types.len() > 1 || encodings.len() > 1;
        let (encoding_field, encoding) = encodings.pop().unzip();
        let encoding = encoding.unwrap_or_default();
        // Any other value means that the content is encoded already (RFC 2045 section 6.2).
        let is_encoded = !matches!(&encoding[..], b"" | b"7bit" | b"8bit" | b"binary");
        let content = match types.pop().flatten().unwrap_or(default) {
            _ if is_ambiguous => Content::Fixed,
            // A multipart must not be encoded. If its header names an encoding, that is ignored.
            multipart @ Content::Multipart { .. } => multipart,
            _ if is_encoded => Content::Fixed,
            other => other,
        };
        Self {
            content,
            len,
            encoding_field,
            is_seven_bit: !matches!(&encoding[..], b"8bit" | b"binary"),
            lacks_version: of_message && !has_version,
        }
    }

    /// Writes the section with `encoding` as its Content-Transfer-Encoding. `buffered` must begin with the bytes that
    /// [`Self::read`] got. Returns the content that follows them.
    pub(super) fn write<'a>(
        &self,
        buffered: &'a [u8],
        encoding: Encoding,
        out: &mut Vec<u8>,
    ) -> &'a [u8] {
        let (section, behind) = buffered.split_at(self.len);
        let (empty_line, content) = behind.split_at(b"\r\n".len());
        if encoding == Encoding::SevenBit && self.is_seven_bit {
            out.extend_from_slice(section);
        } else {
            let encoding_field = self.encoding_field.clone().unwrap_or(self.len..self.len);
            out.extend_from_slice(&section[..encoding_field.start]);
            if self.lacks_version {
                out.extend_from_slice(b"MIME-Version: 1.0\r\n");
            }
            out.extend_from_slice(match encoding {
                Encoding::SevenBit => b"Content-Transfer-Encoding: 7bit\r\n",
                Encoding::QuotedPrintable => b"Content-Transfer-Encoding: quoted-printable\r\n",
                Encoding::Base64 => b"Content-Transfer-Encoding: base64\r\n",
            });
            out.extend_from_slice(&section[encoding_field.end..]);
        }
        out.extend_from_slice(empty_line);
        content
    }
}

impl Content {
    /// Reads the value of Content-Type. `None` if it names no type.
    fn read(value: &[u8]) -> Option<Self> {
        let media = word(value);
        let mut names = media.splitn(2, |byte| *byte == b'/');
        let (kind, subtype) = (names.next()?, names.next().unwrap_or_default());
        Some(match kind {
            b"" => return None,
            b"text" => Self::Text,
            b"multipart" => match boundary(value) {
                Some(boundary) => Self::Multipart {
                    boundary,
                    is_digest: subtype == b"digest",
                    is_signed: subtype == b"signed",
                },
                None => Self::Fixed,
            },
            b"message" if subtype == b"rfc822" => Self::Message,
            // Of the message types, only those of RFC 6532 and 6533 may be encoded.
            b"message" if subtype.starts_with(b"global") => Self::Text,
            b"message" => Self::Fixed,
            _ => Self::Data,
        })
    }
}

/// Whether a line belongs to a header section: it begins or continues a field.
pub(super) fn is_line(line: &[u8]) -> bool {
    line.starts_with(b" ") || line.starts_with(b"\t") || name_and_value(line).is_some()
}

fn name_and_value(field: &[u8]) -> Option<(&[u8], &[u8])> {
    let colon = memchr::memchr(b':', field)?;
    // Old messages have spaces before the colon (RFC 5322 section 4.5).
    let name = field[..colon].trim_ascii_end();
    let is_name = !name.is_empty() && name.iter().all(u8::is_ascii_graphic);
    is_name.then_some((name, &field[colon + 1..]))
}

/// The ranges of the fields, each with its continuation lines.
fn fields(section: &[u8]) -> impl Iterator<Item = Range<usize>> {
    let mut from = 0;
    std::iter::from_fn(move || {
        let mut end = from;
        while end == from || matches!(section.get(end), Some(b' ' | b'\t')) {
            let rest = section.get(end..).filter(|rest| !rest.is_empty())?;
            end += memchr::memchr(b'\n', rest).map_or(rest.len(), |at| at + 1);
        }
        Some(std::mem::replace(&mut from, end)..end)
    })
}

/// The first word of a value, in lower case.
fn word(value: &[u8]) -> Vec<u8> {
    let value = value.trim_ascii_start();
    let is_end = |byte: &u8| byte.is_ascii_whitespace() || matches!(byte, b';' | b'(');
    let end = value.iter().position(is_end).unwrap_or(value.len());
    value[..end].to_ascii_lowercase()
}

/// The boundary in the value of Content-Type.
fn boundary(value: &[u8]) -> Option<Vec<u8>> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let mut parameters = value.split(|byte| {
        is_quoted ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        *byte == b';' && !is_quoted
    });
    let value = parameters.find_map(|parameter| {
        let equals = memchr::memchr(b'=', parameter)?;
        let name = parameter[..equals].trim_ascii();
        let is_boundary = name.eq_ignore_ascii_case(b"boundary");
        is_boundary.then(|| parameter[equals + 1..].trim_ascii())
    })?;
    let boundary = match value.strip_prefix(b"\"") {
        Some(quoted) => unquoted(quoted),
        None => value.split(u8::is_ascii_whitespace).next()?.to_vec(),
    };
    // A boundary must not end with a space (RFC 2046 section 5.1.1).
    let boundary = boundary.trim_ascii_end();
    (!boundary.is_empty()).then(|| boundary.to_vec())
}

/// The text before the closing quote.
fn unquoted(text: &[u8]) -> Vec<u8> {
    let mut bytes = text.iter().copied();
    let mut out = Vec::new();
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => break,
            b'\\' => out.extend(bytes.next()),
            // Line ends of a folded field.
            b'\r' | b'\n' => {}
            _ => out.push(byte),
        }
    }
    out
}
