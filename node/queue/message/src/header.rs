//! The header of a message, decoded.

use std::borrow::Cow;

use holdfast_mail::Timestamp;
use mail_parser::DateTime;

use crate::encoding::{charset, encoded_words};
use crate::fields::Name;
use crate::structure::Structure;
use crate::{Mailbox, mailbox, shown};

/// A longer id does not fit a line of a reply, bytes.
const ID_BYTES_MAX: usize = 900;

/// The sender wrote these fields, so they prove nothing. All texts are sanitized by [`shown`].
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Header {
    pub from: Vec<Mailbox>,
    pub to: Vec<Mailbox>,
    pub cc: Vec<Mailbox>,
    pub reply_to: Vec<Mailbox>,
    pub subject: String,
    pub date: Option<Timestamp>,
    /// Without angle brackets, like the references.
    pub message_id: Option<String>,
    /// References, or else an In-Reply-To with one id (RFC 5322 section 3.6.4). The oldest is first.
    pub references: Vec<String>,
}

impl Header {
    /// So much of a message is read: the longest header that a node accepts, and the header of the first part.
    pub const BYTES_MAX: usize = 272 << 10;

    pub fn read(beginning: &[u8]) -> Self {
        let mut structure = Structure::default();
        structure.read(&beginning[..beginning.len().min(Self::BYTES_MAX)]);
        structure.finish();
        Self::from_structure(&structure)
    }

    pub(crate) fn from_structure(message: &Structure) -> Self {
        let ids = |name| ids(&text(message, name));
        let mut references = ids(Name::References);
        if references.is_empty() {
            references.extend(
                <[String; 1]>::try_from(ids(Name::InReplyTo))
                    .into_iter()
                    .flatten(),
            );
        }
        Self {
            from: list(message, Name::From),
            to: list(message, Name::To),
            cc: list(message, Name::Cc),
            reply_to: list(message, Name::ReplyTo),
            subject: subject(message),
            date: date(&text(message, Name::Date)),
            message_id: ids(Name::MessageId).into_iter().next(),
            references,
        }
    }
}

fn text(message: &Structure, name: Name) -> Cow<'_, str> {
    charset::decode_field(message.header.get(name), &message.charset)
}

pub(crate) fn list(message: &Structure, name: Name) -> Vec<Mailbox> {
    // Each field has a line, so that an open quote in one does not swallow the next.
    let fields = text(message, name);
    fields.lines().flat_map(mailbox::in_field).collect()
}

pub(crate) fn subject(message: &Structure) -> String {
    shown(&encoded_words::decode(&text(message, Name::Subject)))
}

fn date(text: &str) -> Option<Timestamp> {
    let date = DateTime::parse_rfc822(&format!("{text}\n")).filter(DateTime::is_valid)?;
    Some(Timestamp(u64::try_from(date.to_timestamp()).ok()? * 1000))
}

fn ids(text: &str) -> Vec<String> {
    let bracketed = text.split('<').skip(1);
    let bracketed = bracketed.filter_map(|it| Some(it.split_once('>')?.0.trim()));
    let bare = Some(text).filter(|it| it.contains('@'));
    let ids = bracketed.chain(bare).filter(|it| is_id(it));
    ids.map(str::to_owned).collect()
}

pub(crate) fn is_id(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_graphic() && byte != b'<' && byte != b'>';
    (1..=ID_BYTES_MAX).contains(&text.len()) && text.bytes().all(is_plain)
}
