//! A message as a person reads it: header, text or HTML, and attachments.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::OnceLock;

use crate::encoding::{charset, flowed, tnef};
use crate::html::{self, Page, Pictures};
use crate::part::{Part, Role};
use crate::structure::Structure;
use crate::{Header, Html, Invitation, TooComplex, file_name, line};

/// The most bytes of text and HTML parts that are decoded, counted before decoding.
const BODIES_BYTES_MAX: usize = 12 << 20;
pub(crate) const TEXT_BYTES_MAX: usize = 1 << 20;
const CUT_NOTE: &str = "[The text is too long to show. Download the message to read all of it.]";

pub struct Message<'a> {
    bytes: &'a [u8],
    header: Header,
    parts: Vec<Part>,
    /// The parts that the HTML shows.
    shown_pictures: OnceLock<BTreeSet<usize>>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attachment<'a> {
    /// In a message that was read, the name is safe as a file name, and never empty.
    pub name: String,
    /// The type that the sender claims, such as `application/pdf`. Never trust it to show the content as a page.
    pub media_type: String,
    /// The charset of a text. Empty: the sender has named none.
    pub charset: String,
    /// The iCalendar method of an invitation, such as `request`.
    pub method: String,
    /// The Content-ID by which HTML shows a picture. Empty: it is a file of its own.
    pub id: String,
    pub content: Cow<'a, [u8]>,
}

/// What a forward includes, besides [`Message::attachments`]: the HTML as it is shown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Forward {
    /// Style sheets and markup, for the body of a document.
    pub html: String,
    pub pictures: Vec<Attachment<'static>>,
}

/// Why the content of a message cannot be shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Sealed {
    /// With S/MIME or OpenPGP.
    Encrypted,
    /// The content is inside an opaque S/MIME signature.
    Signed,
    /// The content is inside Outlook's `winmail.dat`.
    Outlook,
}

impl Attachment<'_> {
    /// The media type of a picture that browsers show, by the content.
    pub fn picture_type(&self) -> Option<String> {
        html::picture_format(&self.content).map(|it| format!("image/{it}"))
    }

    pub fn is_message(&self) -> bool {
        matches!(&*self.media_type, "message/rfc822" | "message/global")
            || self.name.to_ascii_lowercase().ends_with(".eml")
    }
}

impl<'a> Message<'a> {
    pub fn read(bytes: &'a [u8]) -> Result<Self, TooComplex> {
        let structure = Structure::parse(bytes);
        structure.too_complex.map_or(Ok(()), Err)?;
        Ok(Self {
            bytes,
            header: Header::from_structure(&structure),
            parts: structure.parts.unwrap_or_default(),
            shown_pictures: OnceLock::new(),
        })
    }

    pub fn header(&self) -> &Header {
        &self.header
    }

    /// All bodies as plain text, with `\n` between the lines and without other control characters but tabs.
    pub fn text(&self) -> String {
        self.as_text(&self.bodies(Role::Text))
    }

    /// Like [`Self::text`], but of the HTML alternative, which can have other words. `None`: there is no alternative.
    pub fn text_of_html_alternative(&self) -> Option<String> {
        let [plain, html] = [Role::Text, Role::Html].map(|role| self.bodies(role));
        let is_same = (plain.iter().map(|it| &it.range)).eq(html.iter().map(|it| &it.range));
        (!is_same).then(|| self.as_text(&html))
    }

    fn as_text(&self, bodies: &[&Part]) -> String {
        let mut text = String::new();
        let mut bytes_left = BODIES_BYTES_MAX;
        for part in bodies {
            let body = self.decoded(part, bytes_left);
            let body = match part.role {
                Role::Html => line::lines(&html::as_text(&body, TEXT_BYTES_MAX)),
                _ => body,
            };
            if !text.is_empty() && !body.trim().is_empty() {
                text.push_str("\n\n");
            }
            text.push_str(body.trim_start_matches('\n').trim_end());
            if text.len() > TEXT_BYTES_MAX || part.range.len() > bytes_left {
                return format!("{}\n\n{CUT_NOTE}", line::cut(&text, TEXT_BYTES_MAX));
            }
            bytes_left -= part.range.len();
        }
        text
    }

    /// `None`: the message has no HTML, or too much of it. Then [`Self::text`] is shown.
    pub fn html(&self) -> Option<Html> {
        let (html, shown) = self.page().unzip();
        self.shown_pictures
            .get_or_init(|| shown.unwrap_or_default());
        html
    }

    /// In the order of the message, and then the files in a `winmail.dat`.
    pub fn attachments(&self) -> Vec<Attachment<'a>> {
        let shown = || self.page().map(|(_, shown)| shown).unwrap_or_default();
        let is_attached = |(index, part): &(usize, &Part)| match part.role {
            Role::Picture => !self.shown_pictures.get_or_init(shown).contains(index),
            role => role == Role::Attachment,
        };
        let attached = self.parts.iter().enumerate().filter(is_attached);
        let mut all = Vec::from_iter(attached.map(|(_, part)| self.attachment(part)));
        let packed = all.iter().flat_map(|it| tnef::files(&it.content));
        let packed = Vec::from_iter(packed.take(tnef::FILES_MAX));
        all.extend(packed);
        all
    }

    /// The names of the files, without decoding any.
    pub fn file_names(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().filter_map(|it| it.name.as_deref())
    }

    /// The main event of the first calendar.
    pub fn invitation(&self) -> Option<Invitation> {
        let part = self
            .parts
            .iter()
            .find(|it| matches!(&*it.media_type, "text/calendar" | "application/ics"))?;
        Invitation::read(&part.content(self.bytes), &part.charset, &part.purpose)
    }

    pub fn sealed(&self) -> Option<Sealed> {
        self.parts.iter().find_map(|part| match &*part.media_type {
            "application/pkcs7-mime" | "application/x-pkcs7-mime"
                if part.purpose == "signed-data" =>
            {
                Some(Sealed::Signed)
            }
            "application/pkcs7-mime" | "application/x-pkcs7-mime" | "application/pgp-encrypted" => {
                Some(Sealed::Encrypted)
            }
            "application/ms-tnef" | "application/vnd.ms-tnef"
                if self.bodies(Role::Text).is_empty() =>
            {
                Some(Sealed::Outlook)
            }
            _ => None,
        })
    }

    /// `None`: the message is shown as text.
    pub fn forward(&self) -> Option<Forward> {
        self.build_page(Pictures::for_mail(self.bytes, &self.parts))?
            .for_mail()
    }

    fn attachment(&self, part: &Part) -> Attachment<'a> {
        let content = part.content(self.bytes);
        let name = match (part.media_type.as_str(), part.name.clone()) {
            ("message/rfc822" | "message/global", name) => {
                message_name(name.unwrap_or_else(|| Header::read(&content).subject))
            }
            (media_type, name) => name.unwrap_or_else(|| file_name::of_type(media_type).to_owned()),
        };
        Attachment {
            name: file_name::safe(&name),
            media_type: part.media_type.clone(),
            charset: part.charset.clone(),
            method: if part.media_type == "text/calendar" {
                part.purpose.clone()
            } else {
                String::new()
            },
            id: String::new(),
            content,
        }
    }

    fn page(&self) -> Option<(Html, BTreeSet<usize>)> {
        self.build_page(Pictures::new(self.bytes, &self.parts))?
            .finish()
    }

    fn build_page<'m>(&self, pictures: Pictures<'m>) -> Option<Page<'m>> {
        let bodies = self.bodies(Role::Html);
        let bytes: usize = bodies.iter().map(|it| it.range.len()).sum();
        if bytes > BODIES_BYTES_MAX || bodies.iter().all(|it| it.role != Role::Html) {
            return None;
        }
        let mut page = Page::new(pictures);
        for part in bodies {
            let body = self.decoded(part, BODIES_BYTES_MAX);
            match part.role {
                Role::Html => page.add_html(&body)?,
                _ => page.add_text(&body)?,
            }
        }
        Some(page)
    }

    fn decoded(&self, part: &Part, bytes_max: usize) -> String {
        let content = part.beginning(self.bytes, bytes_max);
        let label = match part.charset.as_str() {
            "" if part.role == Role::Html => html::charset(&content),
            label => label.to_owned(),
        };
        let text = line::lines(&charset::decode(&content, &label));
        match part.flowed.filter(|_| part.role == Role::Text) {
            Some(deletes_space) => flowed::joined(&text, deletes_space),
            None => text,
        }
    }

    /// The bodies to show. Of alternatives, the one in the `wanted` form.
    fn bodies(&self, wanted: Role) -> Vec<&Part> {
        let is_blank = |it: &Part| self.bytes[it.range.clone()].trim_ascii().is_empty();
        let bodies = self.parts.iter().filter(|it| it.is_body() && !is_blank(it));
        chosen(&bodies.collect::<Vec<_>>(), 0, wanted)
    }
}

/// Chooses one form of each multipart/alternative. All `parts` are in the same branches up to `depth`.
fn chosen<'p>(parts: &[&'p Part], depth: usize, wanted: Role) -> Vec<&'p Part> {
    let branch = |part: &Part| part.branches.get(depth).copied();
    let multipart = |part: &Part| branch(part).map(|it| it.multipart);
    let mut bodies = Vec::new();
    for group in parts.chunk_by(|a, b| multipart(a) == multipart(b)) {
        if multipart(group[0]).is_none() {
            bodies.extend(group);
            continue;
        }
        let forms = group.chunk_by(|a, b| branch(a) == branch(b));
        let forms = forms.map(|form| chosen(form, depth + 1, wanted));
        let has_html = |form: &[&Part]| form.iter().any(|it| it.role == Role::Html);
        // Of equally good forms, this takes the last one, which the sender prefers.
        let best = forms.max_by_key(|form| has_html(form) == (wanted == Role::Html));
        bodies.extend(best.unwrap_or_default());
    }
    bodies
}

pub(crate) fn message_name(title: String) -> String {
    match title.trim_matches(['.', ' ']) {
        "" => "message.eml".to_owned(),
        _ if title.to_ascii_lowercase().ends_with(".eml") => title,
        title => format!("{title}.eml"),
    }
}
