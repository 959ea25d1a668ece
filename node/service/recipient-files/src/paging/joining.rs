//! Joins the pages of a list, and decides after each one whether the list is whole.
//!
//! A server may ignore the number of a page, or count otherwise. So only results count: a record counts once, and the
//! highest total that any page has stated must be reached.

use std::collections::BTreeSet;

use holdfast_mail::Domain;

use super::page::LONG_LIST;
use super::signs::{Signs, Stated, raise};
use super::{Field, Form, Gap, List, Next, NoList, Page};
use crate::columns::{is_among, title};

/// The parameters of a URL that number its pages, and those that number its records.
const PAGE_PARAMETERS: &str = "page pagenumber pagenum pageno pageindex";
const OFFSET_PARAMETERS: &str = "offset start startindex startat skip first";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Ask(Next),
    /// The argument for [`Pages::finish`].
    End(Option<Gap>),
}

/// The parameter that selects a page.
struct Numbering {
    parameter: String,
    first: usize,
}

#[derive(Default)]
pub struct Pages {
    is_declared_whole: bool,
    numbering: Option<Numbering>,
    /// A page has had a field for the next one.
    is_linked: bool,
    list: List,
    may_be_prose: bool,
    form: Option<Form>,
    first_records: usize,
    /// The number of pages that had records.
    pages: usize,
    /// The number of records including repeated ones. `records` counts each one once.
    received: usize,
    records: usize,
    hashes: BTreeSet<u64>,
    highest_total: Option<Stated>,
    highest_pages: Option<Stated>,
}

impl Pages {
    /// `query`: of the source's URL. If its answers are declared whole, a total alone leads to no further request.
    pub fn new(query: &[Field], is_declared_whole: bool) -> Self {
        let numbering = query.iter().find_map(|Field { name, value }| {
            let is_number = [PAGE_PARAMETERS, OFFSET_PARAMETERS]
                .iter()
                .any(|it| is_among(&title(name), it));
            let (parameter, first) = (name.clone(), value.parse().ok()?);
            is_number.then_some(Numbering { parameter, first })
        });
        // Servers count from 0 or from 1.
        let later = numbering.as_ref().filter(|it| it.first > 1);
        let gap = later.map(|it| Gap::Skipped {
            field: it.parameter.clone(),
        });
        Self {
            is_declared_whole,
            numbering,
            list: List {
                gap,
                ..List::default()
            },
            ..Self::default()
        }
    }

    /// The form of the first page, which [`Page::read`] needs for the later ones.
    pub fn form(&self) -> Option<&Form> {
        self.form.as_ref()
    }

    pub fn names(&self) -> usize {
        self.list.names.len()
    }

    pub fn records(&self) -> usize {
        self.records
    }

    pub fn add(&mut self, page: Page) -> Step {
        let Page { signs, tally, .. } = page;
        self.list.names.extend(page.names);
        self.list.gap = self.list.gap.take().or(page.gap);
        self.may_be_prose |= page.may_be_prose;
        raise(&mut self.highest_total, signs.total.clone());
        raise(&mut self.highest_pages, signs.pages.clone());
        let repeats = tally
            .hashes
            .iter()
            .filter(|it| self.hashes.contains(it))
            .count();
        if !self.is_linked && repeats > 0 && repeats == tally.hashes.len() {
            // The server has ignored the number of the page.
            return Step::End(self.shortfall().or(Some(Gap::UnknownPaging)));
        }
        self.pages += usize::from(tally.records > 0);
        self.received += tally.records;
        self.records += tally.records - repeats;
        self.hashes.extend(tally.hashes);
        self.is_linked |= signs.is_linked;
        if self.form.is_none() {
            self.form = page.form;
            self.first_records = tally.records;
            self.numbering = self.numbering.take().or_else(|| self.numbering_of(&signs));
        }
        self.step(signs, tally.records, page.is_bare)
    }

    /// Returns the joined list. `end` is the reason if the last page was possibly not reached.
    ///
    /// # Errors
    /// All pages together may be an error message, or have no name.
    pub fn finish(mut self, end: Option<Gap>, domain: &Domain) -> Result<List, NoList> {
        let gaps = end.into_iter().chain(self.list.gap);
        self.list.gap = gaps.min_by_key(Gap::is_normal);
        if self.list.names.len() < LONG_LIST && self.may_be_prose {
            Err(NoList::MayBeError)
        } else if self.list.names.is_empty() && self.list.gap.is_none() {
            Err(NoList::NoRecipient(domain.to_unicode().into_owned()))
        } else {
            Ok(self.list)
        }
    }

    /// How the first page says that it is one of several, if the URL does not.
    fn numbering_of(&self, signs: &Signs) -> Option<Numbering> {
        let is_short = self.shortfall().is_some() && !self.is_declared_whole;
        let (parameter, first) = match (&signs.total, signs.page_number) {
            // SCIM, RFC 7644 section 3.4.2.4.
            (Some(total), _) if total.field == "totalResults" => ("startIndex", 1),
            (_, Some(first @ (0 | 1))) => ("page", first),
            _ if is_short || signs.pages.is_some() => ("page", 1),
            _ => return None,
        };
        let parameter = parameter.to_owned();
        Some(Numbering { parameter, first })
    }

    /// Decides whether to ask for another page. The arguments describe the latest one.
    fn step(&self, signs: Signs, records: usize, is_bare: bool) -> Step {
        if let Some(next) = signs.next {
            return Step::Ask(next);
        }
        let gap = self
            .shortfall()
            .or(signs.more.map(|field| Gap::More { field }));
        let Some(Numbering { parameter, first }) =
            self.numbering.as_ref().filter(|_| !self.is_linked)
        else {
            return Step::End(gap.or((!is_bare && !self.is_linked).then_some(Gap::UnknownPaging)));
        };
        if matches!(self.form, Some(Form::Xml)) {
            // Its records are not counted, so its last page cannot be known.
            return Step::End(Some(Gap::UnknownPaging));
        }
        let is_last = records < self.first_records
            || (self.highest_total.as_ref()).is_some_and(|it| it.number == self.records)
            // A server that counts from 0 may state the number of its last page.
            || self.highest_pages.is_some() && *first == 1;
        if records == 0 || is_last && gap.is_none() {
            return Step::End(gap);
        }
        let counts_records = is_among(&title(parameter), OFFSET_PARAMETERS);
        let passed = if counts_records {
            self.received
        } else {
            self.pages
        };
        Step::Ask(Next::parameter(parameter, first.saturating_add(passed)))
    }

    /// The gap, if fewer records or pages have come than the server has stated.
    fn shortfall(&self) -> Option<Gap> {
        let total = self
            .highest_total
            .clone()
            .filter(|it| it.number > self.records);
        let pages = self
            .highest_pages
            .clone()
            .filter(|it| it.number > self.pages);
        let of_total = |Stated { field, number }| Gap::Total {
            field,
            total: number,
            records: self.records,
        };
        total
            .map(of_total)
            .or(pages.map(|it| Gap::More { field: it.field }))
    }
}
