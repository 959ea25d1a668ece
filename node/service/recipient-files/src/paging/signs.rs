//! Collects the pagination and error metadata of a response, the *signs*, from headers and fields outside the records.

use serde::{Deserialize, Serialize};

use super::meaning::{Meaning, bare};
use crate::columns::{TITLE_LETTERS_MAX, is_among};

/// A larger number with an unknown name is a date, a time or an identifier.
const COUNT_MAX: usize = 10_000_000;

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

/// The signs of paging and of errors in one answer. Each `String` is the name of the field that gave the sign.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Signs {
    pub(crate) is_error: bool,
    /// The answer has a message for people, other than "OK".
    pub(crate) has_message: bool,
    pub(crate) is_last: bool,
    pub(crate) next: Option<Next>,
    /// More follows, whether or not `next` says where.
    pub(crate) more: Option<String>,
    pub(crate) next_number: Option<usize>,
    pub(crate) cursor: Option<String>,
    pub(crate) previous: Option<String>,
    /// The highest number that is called a total.
    pub(crate) total: Option<Stated>,
    /// The highest other number that may be one.
    pub(crate) count: Option<Stated>,
    pub(crate) pages: Option<Stated>,
    pub(crate) page_number: Option<Stated>,
    pub(crate) offset: Option<Stated>,
    pub(crate) page_size: Option<Stated>,
    /// A field called `size`. [`Self::settle_size`] interprets and clears it, and `one` too.
    size: Option<Stated>,
    /// A field with an unknown name and the number 1.
    one: Option<String>,
}

impl Signs {
    /// What the query of a URL asks for.
    pub(super) fn of_query(query: &[Field]) -> Self {
        let mut signs = Self::default();
        for Field { name, value } in query {
            signs.note_as(Meaning::of_parameter(name), name, value);
        }
        signs
    }

    /// Notes a field that is certainly outside the records.
    pub(crate) fn note(&mut self, name: &str, value: &str) {
        self.note_as(Meaning::classify(name), name, value);
    }

    /// In an object about paging, an unknown text may be a cursor.
    pub(crate) fn note_within_paging(&mut self, name: &str, value: &str) {
        match Meaning::classify(name) {
            Meaning::Unknown if number(value).is_none() => {
                self.note_as(Meaning::Cursor, name, value)
            }
            meaning => self.note_as(meaning, name, value),
        }
    }

    /// Notes a field whose value is an object or a list that is not empty.
    pub(crate) fn note_filled(&mut self, name: &str) {
        if let meaning @ (Meaning::Next | Meaning::Cursor | Meaning::Error) =
            Meaning::classify(name)
        {
            self.note_as(meaning, name, "true");
        }
    }

    /// Proxies and frameworks add many headers with numbers and tokens. So a header counts only by its name.
    pub(super) fn note_header(&mut self, Field { name, value }: &Field) {
        let whole = bare(name);
        let is_other_token =
            whole.ends_with("token") && !whole.contains("page") && !whole.contains("continu");
        match (whole.as_str(), Meaning::classify(name)) {
            ("link", _) => self.note_links(value),
            ("contentrange", _) => self.note_range(name, value),
            // `X-Pagination`, with an object of JSON.
            ("", _) => {
                for (name, value) in value.split(',').filter_map(|it| it.split_once(':')) {
                    let [name, value] =
                        [name, value].map(|it| it.trim_matches(['{', '}', '"', ' ']));
                    self.note(name, value);
                }
            }
            (_, Meaning::Unknown | Meaning::Message) => {}
            (_, Meaning::Cursor) if is_other_token => {}
            (_, Meaning::Offset) => self.note(&whole, value),
            (_, meaning) => self.note_as(meaning, name, value),
        }
    }

    /// RFC 8288 section 3.
    fn note_links(&mut self, links: &str) {
        for (target, parameters) in links.split('<').filter_map(|it| it.split_once('>')) {
            let mut parameters = parameters.split(';').filter_map(|it| it.split_once('='));
            if let Some((_, relations)) =
                parameters.find(|(name, _)| name.trim().eq_ignore_ascii_case("rel"))
            {
                self.note_link(relations, target);
            }
        }
    }

    pub(crate) fn note_link(&mut self, relations: &str, target: &str) {
        let relations = relations.to_ascii_lowercase();
        for (relation, name) in [
            ("next", "next link"),
            ("prev", "previous"),
            ("last", "last"),
        ] {
            if relations.contains(relation) {
                self.note(name, target);
            }
        }
    }

    /// Reads a Content-Range such as `items 0-99/250`. In `0-99/*` the server has not counted.
    fn note_range(&mut self, name: &str, range: &str) {
        match range.rsplit_once('/') {
            _ if range.starts_with("bytes") => {}
            Some((_, total)) if number(total).is_some() => {
                self.note_as(Meaning::Total, name, total)
            }
            _ => self.note_as(Meaning::Cursor, name, range),
        }
    }

    pub(super) fn note_as(&mut self, meaning: Meaning, name: &str, value: &str) {
        let field = || String::from_iter(name.chars().take(TITLE_LETTERS_MAX));
        let stated = |number| Stated {
            field: field(),
            number,
        };
        let any = number(value).map(stated);
        let small = any.clone().filter(|it| it.number <= COUNT_MAX);
        let said = value.trim().to_lowercase();
        let (is_yes, is_no) = (is_among(&said, "true yes"), is_among(&said, "false no"));
        if meaning == Meaning::Unknown && said == "1" {
            self.one = Some(bare(name));
        }
        let is_fine = is_empty(value) || said == "ok" || said.starts_with("success");
        match meaning {
            Meaning::Error => self.is_error |= !is_fine,
            Meaning::Success => self.is_error |= is_no || said == "0",
            Meaning::Unknown | Meaning::Message | Meaning::Count | Meaning::PageNumber
                if is_fraction(&said) =>
            {
                self.more = Some(field())
            }
            Meaning::Status | Meaning::Message if is_about_a_part(&said) => {
                self.more = Some(field())
            }
            Meaning::Status => {
                self.is_error |= is_among(&said, "false error err fail failed failure danger")
                    || any.is_some_and(|code| (400..600).contains(&code.number));
            }
            Meaning::Message => self.has_message |= !is_fine,
            Meaning::Next if is_empty(value) => self.is_last = true,
            Meaning::Next => {
                self.more = Some(field());
                self.next_number = number(value).or(self.next_number);
                if !matches!(self.next, Some(Next::Link(_))) && !is_yes {
                    self.next = next(name, value).or(self.next.take());
                }
            }
            Meaning::Previous if is_yes || is_url(value) => self.previous = Some(field()),
            Meaning::Done | Meaning::Last if is_yes => self.is_last = true,
            Meaning::Done | Meaning::Last if is_no => self.more = Some(field()),
            Meaning::Done if said == "0" => self.more = Some(field()),
            Meaning::Last => raise(
                &mut self.pages,
                small.or_else(|| page_in(value).map(stated)),
            ),
            Meaning::Pages => raise(&mut self.pages, any),
            Meaning::Total if any.is_some() => raise(&mut self.total, any),
            Meaning::Count | Meaning::Unknown if small.is_some() => raise(&mut self.count, small),
            Meaning::Size => self.size = small,
            Meaning::PageSize => self.page_size = small.or(self.page_size.take()),
            Meaning::PageNumber if small.is_some() => self.page_number = small,
            Meaning::Offset if small.is_some() => self.offset = small,
            _ if is_empty(value) => {}
            // A total such as `1000+`, and an offset that is no number.
            Meaning::Cursor | Meaning::Total => self.cursor = Some(field()),
            Meaning::Offset | Meaning::PageNumber if is_among(&bare(name), "offset page") => {
                self.cursor = Some(field())
            }
            Meaning::Unknown if leads_to_a_page(value) => self.cursor = Some(field()),
            _ => {}
        }
    }

    /// The answer has several lists with these lengths. A total may be that of all together, or of any one.
    pub(crate) fn share_among(&mut self, lengths: &[usize]) {
        let is_paged = [&self.page_size, &self.page_number, &self.offset]
            .iter()
            .any(|it| it.is_some());
        for stated in [&mut self.total, &mut self.count] {
            stated.take_if(|it| !is_paged && it.number == lengths.iter().sum::<usize>());
            if let Some(Stated { field, number }) = stated
                && !lengths.contains(number)
                && lengths.iter().any(|length| length < number)
            {
                self.more = Some(field.clone());
            }
        }
    }

    /// Interprets `size`: as the page size if there are other paging numbers, and otherwise as a possible total.
    pub(crate) fn settle_size(&mut self) {
        // Recognize a page number and a page count in another language, such as `"seite": 1, "seiten": 3`.
        let one = self.one.take();
        let is_plural = |count: &Stated| {
            count.number > 1
                && one
                    .as_ref()
                    .is_some_and(|one| bare(&count.field).contains(one))
        };
        raise(&mut self.pages, self.count.clone().filter(is_plural));
        let others = [&self.total, &self.pages, &self.page_number, &self.offset];
        let size = self.size.take();
        match (&self.page_size, &size) {
            (None, _) if others.iter().any(|it| it.is_some()) => self.page_size = size,
            (Some(of_page), Some(size)) if of_page.number == size.number => {}
            _ => raise(&mut self.count, size),
        }
    }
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

/// Parses a count, also in the forms `1,250` and `250.0`.
pub(super) fn number(value: &str) -> Option<usize> {
    value
        .trim()
        .trim_end_matches(".0")
        .replace(',', "")
        .parse()
        .ok()
}

/// Whether the text names a part of a larger whole, like `1-37/90`, `37 of 90` or `Seite 1 von 3`.
fn is_fraction(text: &str) -> bool {
    let spaced = text.replace('/', " / ");
    let words = Vec::from_iter(spaced.split_whitespace());
    let is_date = text.matches('/').count() > 1;
    !is_date
        && words.windows(3).any(|three| {
            let part = three[0].rsplit('-').next().and_then(number);
            let is_of = is_among(three[1], "/ of von de sur di van av");
            is_of
                && part
                    .zip(number(three[2]))
                    .is_some_and(|(part, whole)| part < whole)
        })
}

fn is_about_a_part(sentence: &str) -> bool {
    [
        "truncat",
        "partial",
        "incomplete",
        "limited to",
        "the first",
        "more results",
    ]
    .iter()
    .any(|it| sentence.contains(it))
}

fn next(name: &str, value: &str) -> Option<Next> {
    let name = bare(name);
    let is_link = ["link", "url", "uri"].iter().any(|it| name.ends_with(it))
        || is_among(&name, "next nextpage") && value.contains(['/', '?']);
    match name.as_str() {
        // Google.
        "nextpagetoken" => Some(Next::parameter("pageToken", value)),
        // SCIM, RFC 9865.
        "nextcursor" => Some(Next::parameter("cursor", value)),
        _ => (is_link && name.contains("next")).then(|| Next::Link(value.to_owned())),
    }
}

fn parameters(url: &str) -> impl Iterator<Item = (Meaning, &str)> {
    let query = url.split_once('?').map_or("", |(_, query)| query);
    let pairs = query.split('&').filter_map(|it| it.split_once('='));
    pairs.map(|(name, value)| (Meaning::of_parameter(name), value))
}

fn page_in(url: &str) -> Option<usize> {
    number(
        parameters(url)
            .find(|(meaning, _)| *meaning == Meaning::PageNumber)?
            .1,
    )
}

/// Whatever the parameter is called, a small number in it may be that of a later page.
fn leads_to_a_page(url: &str) -> bool {
    parameters(url).any(|(meaning, value)| match meaning {
        Meaning::Cursor | Meaning::Next => true,
        Meaning::PageNumber | Meaning::Offset | Meaning::Unknown => {
            number(value).is_some_and(|it| (2..=COUNT_MAX).contains(&it))
        }
        _ => false,
    })
}
