//! Finds URLs and mail addresses in plain text, to show them as links.

use std::ops::Range;

use linkify::{LinkFinder, LinkKind};

/// Further links stay plain text.
const LINKS_MAX: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Link {
    /// The link's range in the text, in bytes.
    pub range: Range<usize>,
    /// Begins with `https:`, `http:` or `mailto:`.
    pub url: String,
}

pub fn links(text: &str) -> Vec<Link> {
    let link = |found: linkify::Link<'_>| {
        let written = found.as_str();
        let begins = |with: &str| {
            written
                .get(..with.len())
                .is_some_and(|it| it.eq_ignore_ascii_case(with))
        };
        let url = match found.kind() {
            LinkKind::Email => format!("mailto:{written}"),
            _ if begins("https://") || begins("http://") => written.to_owned(),
            _ if begins("www.") => format!("https://{written}"),
            _ => return None,
        };
        Some(Link {
            range: found.start()..found.end(),
            url,
        })
    };
    let mut finder = LinkFinder::new();
    finder
        .url_must_have_scheme(false)
        .links(text)
        .filter_map(link)
        .take(LINKS_MAX)
        .collect()
}
