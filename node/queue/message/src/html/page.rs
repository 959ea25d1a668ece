//! Puts the bodies of a message together as one document.

use std::collections::BTreeSet;

use super::allowed::{self, ATTRIBUTES, ELEMENTS, WIDE};
use super::tokens::{Tag, Token, Tokens, unescaped};
use super::{Html, Pictures, cost, css};
use crate::Forward;

/// Markup and style sheets, without comments and pictures.
const MARKUP_BYTES_MAX: usize = 2 << 20;

/// A wider element does not fit a phone. The unit is CSS pixels.
const PHONE_WIDTH: f32 = 320.0;

pub(crate) struct Page<'m> {
    /// The markup and the style sheets are not sanitized yet.
    markup: String,
    sheets: Vec<String>,
    sheet_bytes: usize,
    pictures: Pictures<'m>,
    has_remote_pictures: bool,
}

/// `None` from a method: the page is too large.
impl<'m> Page<'m> {
    pub(crate) fn new(pictures: Pictures<'m>) -> Self {
        Self {
            markup: String::new(),
            sheets: Vec::new(),
            sheet_bytes: 0,
            pictures,
            has_remote_pictures: false,
        }
    }

    pub(crate) fn add_text(&mut self, text: &str) -> Option<()> {
        let text = text.replace('&', "&amp;").replace('<', "&lt;");
        self.markup
            .extend(["<pre style=\"font:inherit\">", &text, "</pre>"]);
        self.fits()
    }

    pub(crate) fn add_html(&mut self, html: &str) -> Option<()> {
        for token in Tokens(html) {
            match token {
                Token::Text(text) => self.markup.push_str(text),
                Token::Start(tag) => self.start(&tag),
                Token::End(name) => self
                    .markup
                    .extend(element(&name).into_iter().flat_map(|it| ["</", it, ">"])),
                Token::StyleSheet(sheet) => {
                    self.sheet_bytes += size_of::<String>() + sheet.len();
                    self.sheets.push(sheet.to_owned());
                }
            }
            self.fits()?;
        }
        Some(())
    }

    /// The document, and the parts that it shows as pictures.
    pub(crate) fn finish(mut self) -> Option<(Html, BTreeSet<usize>)> {
        let (sheets, body) = self.cleaned()?;
        let head = include_str!("head.html");
        let html = Html {
            document: format!("{head}<style>{sheets}</style></head><body>{body}</body></html>\n"),
            has_remote_pictures: self.has_remote_pictures,
        };
        Some((html, self.pictures.shown))
    }

    pub(crate) fn for_mail(mut self) -> Option<Forward> {
        let (sheets, body) = self.cleaned()?;
        Some(Forward {
            html: format!("<style>{sheets}</style>{body}"),
            pictures: self.pictures.attached?,
        })
    }

    /// The style sheets and the markup, both safe.
    fn cleaned(&mut self) -> Option<(String, String)> {
        if !cost::is_within_limits(&self.markup) {
            return None;
        }
        let sheets = self.sheets.iter().map(|it| css::sheet(it)).collect();
        Some((
            sheets,
            allowed::clean(&self.markup, std::mem::take(&mut self.pictures.urls)),
        ))
    }

    fn fits(&self) -> Option<()> {
        (self.markup.len() + self.sheet_bytes <= MARKUP_BYTES_MAX).then_some(())
    }

    fn start(&mut self, tag: &Tag<'_>) {
        let Some(name) = element(&tag.name) else {
            return;
        };
        self.markup.extend(["<", name]);
        let style = tag.get("style").unwrap_or_default();
        if let ("body", Some(background)) = (tag.name.as_str(), tag.get("bgcolor")) {
            let text = tag.get("text").unwrap_or("inherit");
            // Of two attributes with one name, the first counts.
            self.attribute(
                "style",
                &format!("background:{background};color:{text};{style}"),
            );
        }
        for name in ATTRIBUTES.iter().chain(&["href"]) {
            if let Some(value) = tag.get(name) {
                self.attribute(name, value);
            }
        }
        let style = style.to_ascii_lowercase();
        if is_wide(tag.get("width"), &style) {
            self.attribute(WIDE, "");
        }
        let backgrounds = style.split("url(").skip(1).chain(tag.get("background"));
        self.has_remote_pictures |= backgrounds.into_iter().any(is_remote);
        if let Some(source) = tag.get("src").filter(|_| name == "img") {
            match self.pictures.show(unescaped(source).trim()) {
                Some(place) => self.attribute("src", &format!("cid:{place}")),
                None => self.has_remote_pictures |= is_remote(source),
            }
        }
        self.markup.push('>');
    }

    fn attribute(&mut self, name: &str, value: &str) {
        let value = value.replace('"', "&quot;");
        self.markup.extend([" ", name, "=\"", &value, "\""]);
    }
}

/// The element that stands for this one. `None`: only its content is kept.
fn element(name: &str) -> Option<&str> {
    match name {
        "body" => Some("div"),
        _ => ELEMENTS.contains(&name).then_some(name),
    }
}

fn is_remote(url: &str) -> bool {
    let url = url
        .trim_start_matches("&quot;")
        .trim_start_matches([' ', '"', '\'']);
    url.starts_with("//")
        || url
            .get(..4)
            .is_some_and(|it| it.eq_ignore_ascii_case("http"))
}

fn is_wide(width: Option<&str>, style: &str) -> bool {
    let declarations = style.split(';').filter_map(|it| it.split_once(':'));
    let widths = declarations.filter(|(name, _)| matches!(name.trim(), "width" | "min-width"));
    let mut widths = widths.map(|(_, value)| value).chain(width);
    widths.any(|it| pixels(it).is_some_and(|it| it > PHONE_WIDTH))
}

fn pixels(length: &str) -> Option<f32> {
    let length = length.trim_end_matches("!important").trim();
    let number = length.trim_end_matches(char::is_alphabetic);
    let unit = match &length[number.len()..] {
        "" | "px" => 1.0,
        "pt" => 96.0 / 72.0,
        "cm" => 96.0 / 2.54,
        "in" => 96.0,
        _ => return None,
    };
    Some(number.parse::<f32>().ok()? * unit)
}
