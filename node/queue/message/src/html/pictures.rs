//! The inline images of a message: as `data:` URLs for a browser, or as parts of a forward.

use std::collections::{BTreeSet, HashMap};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use crate::Attachment;
use crate::encoding::transfer;
use crate::part::Part;

/// All pictures of a page, each as often as it is shown, bytes. A picture that does not fit is an attachment.
const PICTURES_BYTES_MAX: usize = 8 << 20;

pub(crate) struct Pictures<'m> {
    message: &'m [u8],
    parts: &'m [Part],
    /// The parts by their URLs. One that could not be shown is taken out, so that it is decoded once.
    known: HashMap<String, usize>,
    bytes_left: usize,
    pub(super) urls: Vec<String>,
    pub(super) shown: BTreeSet<usize>,
    /// `None`: the page is for a browser. Mail programs do not show `data:` URLs.
    pub(super) attached: Option<Vec<Attachment<'static>>>,
}

impl<'m> Pictures<'m> {
    pub(crate) fn new(message: &'m [u8], parts: &'m [Part]) -> Self {
        let mut known = HashMap::new();
        // Of two parts with one name, the first counts.
        for (index, part) in parts
            .iter()
            .enumerate()
            .rev()
            .filter(|(_, it)| !it.is_body())
        {
            known.insert(format!("cid:{}", part.id), index);
            known.insert(part.location.clone(), index);
        }
        known.retain(|url, _| !url.is_empty() && url != "cid:");
        Self {
            message,
            parts,
            known,
            bytes_left: PICTURES_BYTES_MAX,
            urls: Vec::new(),
            shown: BTreeSet::new(),
            attached: None,
        }
    }

    pub(crate) fn for_mail(message: &'m [u8], parts: &'m [Part]) -> Self {
        Self {
            attached: Some(Vec::new()),
            ..Self::new(message, parts)
        }
    }

    /// The index of the picture in `urls`. `None`: it is not shown.
    pub(super) fn show(&mut self, source: &str) -> Option<usize> {
        let (scheme, rest) = source.split_once(':').unwrap_or_default();
        if scheme.eq_ignore_ascii_case("data") {
            return self.add(&transfer::base64(rest.split_once(";base64,")?.1.as_bytes()));
        }
        let mut url = source.to_owned();
        if scheme.eq_ignore_ascii_case("cid") && !self.known.contains_key(source) {
            let mut id = Vec::new();
            transfer::unescape(rest.as_bytes(), b'%', &mut id);
            url = format!("cid:{}", String::from_utf8_lossy(&id));
        }
        let index = self.known.remove(&url)?;
        let part = &self.parts[index];
        // A large part can decode to a small picture, and is decoded for each use. So its excess counts against the
        // limit too.
        let content = part.content(self.message);
        let place = self.add(&content)?;
        self.bytes_left = self
            .bytes_left
            .saturating_sub(part.range.len().saturating_sub(2 * content.len()));
        self.known.insert(url, index);
        self.shown.insert(index);
        Some(place)
    }

    fn add(&mut self, picture: &[u8]) -> Option<usize> {
        let format = format(picture)?;
        self.bytes_left = self.bytes_left.checked_sub(picture.len())?;
        let number = self.urls.len() + 1;
        self.urls.push(match &mut self.attached {
            None => format!(
                "data:image/{format};base64,{}",
                BASE64_STANDARD.encode(picture)
            ),
            Some(attached) => {
                let id = format!("picture{number}@forward.invalid");
                attached.push(Attachment {
                    name: format!("picture{number}.{format}"),
                    media_type: format!("image/{format}"),
                    id: id.clone(),
                    content: picture.to_vec().into(),
                    ..Attachment::default()
                });
                format!("cid:{id}")
            }
        });
        Some(self.urls.len() - 1)
    }
}

/// The format of a picture by its magic number, not its declared type. SVG is a document, and does not count.
pub(crate) fn format(picture: &[u8]) -> Option<&'static str> {
    match picture {
        [0x89, b'P', b'N', b'G', b'\r', b'\n', 0x1a, b'\n', ..] => Some("png"),
        [0xff, 0xd8, 0xff, ..] => Some("jpeg"),
        [b'G', b'I', b'F', b'8', b'7' | b'9', b'a', ..] => Some("gif"),
        _ if picture.starts_with(b"RIFF") && picture.get(8..12) == Some(b"WEBP") => Some("webp"),
        _ => None,
    }
}
