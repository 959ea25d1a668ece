//! Joins the pages of a list, and decides after each one whether the list is whole.
//!
//! Without a link, the request for the next page is a guess, which a server may ignore or understand otherwise. So only
//! results count: a record counts once, and the highest total that any page has stated must be reached.

use std::collections::BTreeSet;

use holdfast_mail::Domain;

use super::page::LONG_LIST;
use super::signs::{Signs, Stated, raise};
use super::{Field, Form, Gap, List, Next, NoList, Page};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Ask(Next),
    /// The argument for [`Pages::finish`].
    End(Option<Gap>),
}

#[derive(Default)]
pub struct Pages {
    /// What the source's URL asks for.
    query: Signs,
    is_declared_whole: bool,
    list: List,
    may_be_prose: bool,
    form: Option<Form>,
    first_signs: Signs,
    first_records: usize,
    pages: usize,
    /// The number of pages, without those whose URL was a guess and that were empty.
    real_pages: usize,
    /// The number of records including repeated ones. `records` counts each one once.
    received: usize,
    records: usize,
    hashes: BTreeSet<u64>,
    highest_total: Option<Stated>,
    highest_pages: Option<Stated>,
    /// Why the latest request was made, if it was a guess.
    guessed_for: Option<Gap>,
}

impl Pages {
    /// `query`: of the source's URL. If its answers are declared whole, a total alone leads to no further request.
    pub fn new(query: &[Field], is_declared_whole: bool) -> Self {
        Self {
            query: Signs::of_query(query),
            is_declared_whole,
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
        if self.pages == 0 {
            self.form = page.form;
            self.first_signs = signs.clone();
            self.first_records = tally.records;
        }
        self.list.names.extend(page.names);
        self.may_be_prose |= page.may_be_prose;
        let repeats = tally
            .hashes
            .iter()
            .filter(|it| self.hashes.contains(it))
            .count();
        if self.guessed_for.is_some() && repeats > 0 && repeats == tally.hashes.len() {
            return Step::End(self.guessed_for.take());
        }
        let skipped = self.skipped(&signs).map(|field| Gap::Skipped { field });
        self.list.gap = self.list.gap.take().or(skipped).or(page.gap);
        self.pages += 1;
        self.real_pages += usize::from(self.guessed_for.is_none() || tally.records > 0);
        self.received += tally.records;
        self.records += tally.records - repeats;
        self.hashes.extend(tally.hashes);
        raise(&mut self.highest_total, signs.total.clone());
        raise(&mut self.highest_total, signs.count.clone());
        raise(&mut self.highest_pages, signs.pages.clone());
        self.step(signs, tally.records)
    }

    /// Returns the joined list. `end` is the reason if the last page was possibly not reached.
    ///
    /// # Errors
    /// All pages together may be an error message, or have no name.
    pub fn finish(mut self, end: Option<Gap>, domain: &Domain) -> Result<List, NoList> {
        self.list.gap = end.or(self.list.gap);
        if self.list.names.len() < LONG_LIST && self.may_be_prose {
            Err(NoList::MayBeError)
        } else if self.list.names.is_empty() && self.list.gap.is_none() {
            Err(NoList::NoRecipient(domain.to_unicode().into_owned()))
        } else {
            Ok(self.list)
        }
    }

    /// Decides whether to ask for another page. `signs` and `records` are those of the latest page.
    fn step(&mut self, signs: Signs, records: usize) -> Step {
        if let Some(next) = signs.next {
            self.guessed_for = None;
            return Step::Ask(next);
        }
        // If the server gave a link or cursor for this page and gives none now, this page is the last.
        let was_linked = self.pages > 1 && self.guessed_for.is_none();
        let can_go_on = !was_linked && records > 0;
        let open_end = self.open_end(&signs, records).filter(|_| can_go_on);
        let more = signs
            .more
            .clone()
            .or(open_end)
            .map(|field| Gap::More { field });
        let gap = self.shortfall().or(more);
        match self.guess(&signs) {
            Some(next) if can_go_on && gap.is_some() => {
                self.guessed_for = gap;
                Step::Ask(next)
            }
            _ => Step::End(gap),
        }
    }

    /// The field which shows that a page before this one is missing. Servers count from 0 or from 1.
    fn skipped(&self, signs: &Signs) -> Option<String> {
        if self.pages == 0 {
            let places = [
                &self.query.page_number,
                &self.query.offset,
                &signs.page_number,
                &signs.offset,
            ];
            let later = places.into_iter().flatten().find(|it| it.number > 1);
            return later.map(|it| it.field.clone()).or(signs.previous.clone());
        }
        let first = self.first_signs.page_number.as_ref()?;
        let this = signs.page_number.as_ref()?;
        (this.number > first.number + self.pages).then(|| this.field.clone())
    }

    /// The gap, if fewer records or pages have come than the server has stated.
    fn shortfall(&self) -> Option<Gap> {
        if let Some(total) = self
            .highest_total
            .as_ref()
            .filter(|it| it.number > self.records)
        {
            return Some(Gap::Total {
                field: total.field.clone(),
                total: total.number,
                records: self.records,
            });
        }
        let pages = self
            .highest_pages
            .clone()
            .filter(|it| it.number > self.real_pages)?;
        Some(Gap::More { field: pages.field })
    }

    /// The field which shows that the list comes in pages, unless something shows that this one is the last.
    fn open_end(&self, signs: &Signs, records: usize) -> Option<String> {
        let is_reached =
            |total: &Option<Stated>| total.as_ref().is_some_and(|it| it.number == self.records);
        if signs.is_last || self.pages > 1 && is_reached(&self.highest_total) {
            return None;
        }
        if signs.cursor.is_some() {
            return signs.cursor.clone();
        }
        let is_short = records < self.first_records
            || signs
                .page_size
                .as_ref()
                .is_some_and(|it| records < it.number);
        // A server that counts from 0 may state the number of its last page.
        let is_from_zero = self
            .first_signs
            .page_number
            .as_ref()
            .is_some_and(|it| it.number == 0);
        let is_last_page = signs.pages.is_some() && !is_from_zero;
        if is_short || is_last_page || is_reached(&signs.total) {
            return None;
        }
        let sizes = [&signs.page_size, &self.query.page_size];
        let full = sizes
            .into_iter()
            .flatten()
            .filter(|it| it.number == records);
        let places = [
            &signs.page_number,
            &signs.offset,
            &self.query.page_number,
            &self.query.offset,
        ];
        let passed = self.highest_total.iter().filter(|_| self.pages > 1);
        full.chain(places.into_iter().flatten())
            .chain(passed)
            .next()
            .map(|it| it.field.clone())
    }

    fn guess(&self, signs: &Signs) -> Option<Next> {
        let page = |name: &str, first: usize| Some(Next::parameter(name, first + self.pages));
        let offset = |name: &str, first: usize| Some(Next::parameter(name, first + self.received));
        if let Some(first) = &self.query.page_number {
            return page(&first.field, first.number);
        }
        if let Some(first) = &self.query.offset {
            return offset(&first.field, first.number);
        }
        if let Some(first) = &self.first_signs.page_number {
            return page("page", first.number);
        }
        if let Some(first) = &self.first_signs.offset {
            return offset(&first.field, first.number);
        }
        if signs.next_number == Some(1 + self.pages) {
            return page("page", 1);
        }
        // The server may count from 0. Only a stated number would show that a page was skipped.
        match self.shortfall().filter(|_| !self.is_declared_whole)? {
            // SCIM, RFC 7644 section 3.4.2.4.
            Gap::Total { field, .. } if field == "totalResults" => offset("startIndex", 1),
            _ => page("page", 1),
        }
    }
}
