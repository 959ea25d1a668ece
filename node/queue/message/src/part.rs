//! A leaf part of a message, and its role: body, inline picture or attachment.

use std::borrow::Cow;
use std::ops::Range;

use crate::encoding::parameters::Parameters;
use crate::encoding::transfer::Transfer;
use crate::fields::{Fields, Name};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Text,
    Html,
    /// Seems to belong to the HTML. It is an attachment unless the HTML shows it.
    Picture,
    Attachment,
    /// Means nothing to a person: a signature, or the text once more in a rare form.
    Hidden,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Multipart {
    #[default]
    Mixed,
    Alternative,
    Related,
    Digest,
    Signed,
}

impl Multipart {
    pub(crate) fn from_media_type(media_type: &str) -> Option<Self> {
        Some(match media_type.strip_prefix("multipart/")? {
            "alternative" => Self::Alternative,
            "related" => Self::Related,
            "digest" => Self::Digest,
            "signed" => Self::Signed,
            _ => Self::Mixed,
        })
    }
}

/// The context of a part: its parent, and the bodies that came before it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Position {
    pub(crate) parent: Multipart,
    pub(crate) parent_has_body: bool,
    pub(crate) is_after_body: bool,
    pub(crate) is_after_html: bool,
}

/// One of the forms in a multipart/alternative.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Branch {
    pub(crate) multipart: usize,
    pub(crate) child: usize,
}

#[derive(Debug)]
pub(crate) struct Part {
    pub(crate) role: Role,
    pub(crate) media_type: String,
    pub(crate) charset: String,
    /// `method` of an invitation (RFC 6047 section 2.4), or `smime-type`.
    pub(crate) purpose: String,
    pub(crate) name: Option<String>,
    /// Content-ID, without its brackets.
    pub(crate) id: String,
    pub(crate) location: String,
    /// `Some(DelSp)` for `format=flowed`.
    pub(crate) flowed: Option<bool>,
    pub(crate) transfer: Transfer,
    /// Where the encoded content is in the message.
    pub(crate) range: Range<usize>,
    /// The alternatives around the part, the outermost first.
    pub(crate) branches: Vec<Branch>,
}

impl Part {
    pub(crate) fn new(
        fields: &Fields,
        kind: &Parameters<'_>,
        position: Position,
        charset: &str,
    ) -> Self {
        let disposition = Parameters::read(fields.get(Name::Disposition));
        let name = disposition.text("filename", charset);
        let text = |name| String::from_utf8_lossy(fields.get(name));
        let mut part = Self {
            role: Role::Attachment,
            media_type: media_type(&kind.value, position.parent).to_owned(),
            charset: kind.word("charset"),
            purpose: kind.word("method") + &kind.word("smime-type"),
            name: name.or_else(|| kind.text("name", charset)),
            id: text(Name::Id).trim_matches(['<', '>']).to_owned(),
            location: text(Name::Location).into_owned(),
            flowed: (kind.word("format") == "flowed").then(|| kind.word("delsp") == "yes"),
            transfer: Transfer::named(&Parameters::read(fields.get(Name::Transfer)).value),
            range: 0..0,
            branches: Vec::new(),
        };
        part.role = part.role_at(position, disposition.value == "attachment");
        part
    }

    fn role_at(&self, position: Position, is_attached: bool) -> Role {
        let is_in = |parent| position.parent == parent;
        let is_file = is_attached
            || (self.name.is_some() && position.is_after_body && !is_in(Multipart::Alternative))
            || (is_in(Multipart::Related) && position.parent_has_body);
        let is_another_form = is_in(Multipart::Alternative) && position.parent_has_body && !is_file;
        let can_be_referred_to = !self.id.is_empty() || !self.location.is_empty();
        let is_of_html = is_in(Multipart::Related) || (position.is_after_html && !is_attached);
        match self.media_type.as_str() {
            "text/plain" if !is_file => Role::Text,
            "text/html" if !is_file => Role::Html,
            "text/enriched" | "text/richtext" | "text/x-amp-html" | "text/watch-html"
                if is_another_form =>
            {
                Role::Hidden
            }
            "text/enriched" | "text/richtext" if !is_file => Role::Text,
            "application/pkcs7-signature"
            | "application/x-pkcs7-signature"
            | "application/pgp-signature"
                if is_in(Multipart::Signed) =>
            {
                Role::Hidden
            }
            "image/png" | "image/jpeg" | "image/jpg" | "image/pjpeg" | "image/gif"
            | "image/webp"
                if can_be_referred_to && is_of_html =>
            {
                Role::Picture
            }
            "application/octet-stream" if can_be_referred_to && is_in(Multipart::Related) => {
                Role::Picture
            }
            _ => Role::Attachment,
        }
    }

    pub(crate) fn is_body(&self) -> bool {
        matches!(self.role, Role::Text | Role::Html)
    }

    pub(crate) fn content<'a>(&self, message: &'a [u8]) -> Cow<'a, [u8]> {
        self.transfer.decode(&message[self.range.clone()])
    }

    /// Decodes the first `bytes` of the encoded content.
    pub(crate) fn beginning<'a>(&self, message: &'a [u8], bytes: usize) -> Cow<'a, [u8]> {
        let encoded = &message[self.range.clone()];
        self.transfer.decode(&encoded[..encoded.len().min(bytes)])
    }
}

fn media_type(written: &str, parent: Multipart) -> &str {
    match written {
        "" if parent == Multipart::Digest => "message/rfc822",
        // A multipart has content of its own only if its boundary never comes.
        _ if !written.contains('/') || written.starts_with("multipart/") => "text/plain",
        _ if is_media_type(written) => written,
        _ => "application/octet-stream",
    }
}

/// RFC 6838 section 4.2.
pub(crate) fn is_media_type(text: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"!#$&-^_.+".contains(&byte);
    let is_name = |name: &str| (1..=127).contains(&name.len()) && name.bytes().all(is_plain);
    text.split_once('/')
        .is_some_and(|(kind, subtype)| is_name(kind) && is_name(subtype))
}
