//! The sanitizer's allowlist of elements, attributes and URL schemes.

use std::borrow::Cow;
use std::collections::{HashMap, HashSet};

use ammonia::{Builder, UrlRelative};

use super::css;

#[rustfmt::skip]
pub(super) const ELEMENTS: &[&str] = &[
    "a", "abbr", "address", "article", "aside", "b", "bdi", "big", "blockquote", "br", "caption", "center", "cite",
    "code", "col", "colgroup", "dd", "del", "dfn", "div", "dl", "dt", "em", "figcaption", "figure", "font", "footer",
    "h1", "h2", "h3", "h4", "h5", "h6", "header", "hr", "i", "img", "ins", "kbd", "li", "main", "mark", "nav", "ol",
    "p", "pre", "q", "rp", "rt", "ruby", "s", "samp", "section", "small", "span", "strike", "strong", "sub", "sup",
    "table", "tbody", "td", "tfoot", "th", "thead", "time", "tr", "tt", "u", "ul", "var", "wbr",
];

/// The attributes that any element may have. None of them takes a URL.
#[rustfmt::skip]
pub(super) const ATTRIBUTES: &[&str] = &[
    "align", "alt", "bgcolor", "border", "cellpadding", "cellspacing", "class", "clear", "color", "colspan", "dir",
    "face", "height", "hspace", "id", "lang", "nowrap", "rowspan", "size", "span", "start", "style", "title", "type",
    "valign", "vspace", "width",
];

/// Marks an element that is wider than a phone.
pub(super) const WIDE: &str = "data-wide";

const LINK_SCHEMES: [&str; 4] = ["http", "https", "mailto", "tel"];

pub(super) fn is_link(url: &str) -> bool {
    let scheme = url.trim_ascii_start().split_once(':').unwrap_or_default().0;
    LINK_SCHEMES
        .iter()
        .any(|it| it.eq_ignore_ascii_case(scheme))
}

/// Removes all that is not listed above. In `markup`, a picture's `src` is `cid:` and an index into `pictures`, and is
/// replaced by that URL.
pub(super) fn clean(markup: &str, pictures: Vec<String>) -> String {
    let urls = [
        ("a", HashSet::from(["href"])),
        ("img", HashSet::from(["src"])),
    ];
    Builder::empty()
        .tags(ELEMENTS.iter().copied().collect())
        .generic_attributes(ATTRIBUTES.iter().copied().chain([WIDE]).collect())
        .tag_attributes(HashMap::from(urls))
        .url_schemes(LINK_SCHEMES.into_iter().chain(["cid"]).collect())
        .url_relative(UrlRelative::Deny)
        .link_rel(Some("noopener noreferrer"))
        .set_tag_attribute_value("a", "target", "_blank")
        .attribute_filter(move |_, attribute, value| match attribute {
            "href" => is_link(value).then_some(value.into()),
            "style" => Some(css::declarations(value).into()),
            "src" => {
                let place: usize = value.strip_prefix("cid:")?.parse().ok()?;
                pictures.get(place).cloned().map(Cow::Owned)
            }
            _ => Some(value.into()),
        })
        .clean(markup)
        .to_string()
}
