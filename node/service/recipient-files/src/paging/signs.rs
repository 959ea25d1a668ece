//! The *signs* of an answer: what its headers, and the fields outside its records, say about further pages.

use serde::{Deserialize, Serialize};

use crate::columns::{TITLE_LETTERS_MAX, is_among, title};

// Names of fields and headers, as letters and digits in lower case.
const NEXT_LINKS: &str = "nextlink odatanextlink nexturl nextpageurl";
/// These have a link, the number of a page, or `true`.
const NEXT_PAGES: &str = "next nextpage hasmore";
const TOTALS: &str = "total totalcount totalresults totalitems totalelements odatacount";
const PAGE_COUNTS: &str = "pages totalpages pagecount lastpage";

/// A header of an answer, or a parameter of a URL.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Field {
    pub name: String,
    pub value: String,
}

/// Where a list goes on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Next {
    /// A URL, which may be relative.
    Link(String),
    /// The same URL with this parameter.
    Parameter(Field),
}

impl Next {
    pub(super) fn parameter(name: &str, value: impl ToString) -> Self {
        Self::Parameter(Field {
            name: name.to_owned(),
            value: value.to_string(),
        })
    }
}

/// A number, and the field that has it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Stated {
    pub(crate) field: String,
    pub(crate) number: usize,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Signs {
    pub(crate) next: Option<Next>,
    /// The answer has a field for the next page, even if it is empty.
    pub(crate) is_linked: bool,
    /// The field which says that more follows, but not where.
    pub(crate) more: Option<String>,
    pub(crate) total: Option<Stated>,
    pub(crate) pages: Option<Stated>,
    pub(crate) page_number: Option<usize>,
}

impl Signs {
    /// Notes a field that is outside the records.
    pub(crate) fn note(&mut self, name: &str, value: &str) {
        let field = || String::from_iter(name.chars().take(TITLE_LETTERS_MAX));
        let number = value.trim().replace(',', "").parse().ok();
        let stated = || {
            number.map(|number| Stated {
                field: field(),
                number,
            })
        };
        let key = title(name);
        let next = match key.as_str() {
            // Google.
            "nextpagetoken" => Next::parameter("pageToken", value),
            // SCIM, RFC 9865.
            "nextcursor" => Next::parameter("cursor", value),
            "nextpage" if number.is_some() => Next::parameter("page", value),
            key if is_among(key, NEXT_LINKS) => Next::Link(value.to_owned()),
            "next" | "nextpage" if is_empty(value) || value.contains(['/', '?']) => {
                Next::Link(value.to_owned())
            }
            key if is_among(key, NEXT_PAGES) => {
                self.more = (!is_empty(value)).then(field).or(self.more.take());
                return;
            }
            key if is_among(key, TOTALS) => return raise(&mut self.total, stated()),
            key if is_among(key, PAGE_COUNTS) => return raise(&mut self.pages, stated()),
            "page" | "currentpage" => return self.page_number = number,
            _ => return,
        };
        self.is_linked = true;
        // A link is exact, but the name of a parameter is a convention.
        if !is_empty(value) && !matches!(self.next, Some(Next::Link(_))) {
            self.next = Some(next);
        }
    }

    pub(super) fn note_header(&mut self, Field { name, value }: &Field) {
        let name = name.to_ascii_lowercase();
        match name.as_str() {
            "link" => self.note_links(value),
            // `items 0-99/250`. In `0-99/*`, the server has not counted.
            "content-range" if !value.starts_with("bytes") => match value.rsplit_once('/') {
                Some((_, "*")) | None => self.more = Some(name),
                Some((_, total)) => self.note("total", total),
            },
            // `X-Pagination: {"TotalCount":250,"PageSize":3}`.
            "x-pagination" => {
                for (name, value) in value.split(',').filter_map(|it| it.split_once(':')) {
                    self.note(
                        name.trim_matches(['{', '"', ' ']),
                        value.trim_matches(['}', '"', ' ']),
                    );
                }
            }
            _ if name.contains("continuation") && !is_empty(value) => self.more = Some(name),
            _ => {
                let prefixes = ["x-", "wp-", "pagination-"];
                self.note(
                    prefixes
                        .iter()
                        .fold(name.as_str(), |name, it| name.trim_start_matches(it)),
                    value,
                );
            }
        }
    }

    /// RFC 8288 section 3.
    fn note_links(&mut self, links: &str) {
        for (target, parameters) in links.split('<').filter_map(|it| it.split_once('>')) {
            let mut parameters = parameters.split(';').filter_map(|it| it.split_once('='));
            let relations = parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("rel"));
            if relations.is_some_and(|(_, it)| it.to_ascii_lowercase().contains("next")) {
                self.note("next link", target);
            }
        }
    }
}

/// Whether a key, as a title, belongs to a page and not to a record.
pub(crate) fn is_about_pages(key: &str) -> bool {
    [
        NEXT_LINKS,
        NEXT_PAGES,
        TOTALS,
        PAGE_COUNTS,
        "nextpagetoken nextcursor",
    ]
    .iter()
    .any(|names| is_among(key, names))
}

/// Replaces `highest` if `other` is higher.
pub(super) fn raise(highest: &mut Option<Stated>, other: Option<Stated>) {
    *highest = other
        .into_iter()
        .chain(highest.take())
        .max_by_key(|it| it.number);
}

pub(crate) fn is_empty(value: &str) -> bool {
    let nothing = ["", "null", "none", "false", "no", "0", "-1"];
    nothing
        .iter()
        .any(|it| value.trim().eq_ignore_ascii_case(it))
}

pub(crate) fn is_url(value: &str) -> bool {
    ["https://", "http://", "/", "?"]
        .iter()
        .any(|it| value.starts_with(it))
        && !value.contains('\n')
}
