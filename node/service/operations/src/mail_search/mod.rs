//! Lists and searches mail, for all interfaces. Each row comes from a [`Search`], which needs the reader's [`Rights`].
//!
//! | file | |
//! |---|---|
//! | `row.rs`, `rights.rs` | one line of a list, and what a reader may see of it |
//! | `filter.rs` | the conditions of a search |
//! | `description.rs`, `words.rs` | the words or the Message-ID that a person types |
//! | `whole_header.rs` | the part of a long header that the ledger does not store |
//! | `pager.rs` | the pages of one domain's list, read by `oldest.rs` or `newest.rs` |
//! | `walk.rs`, `hosts.rs` | the pages of all domains; the subdomains that belong to a selected domain |
//! | `index.rs`, `candidates.rs` | shortcuts for a search of much mail |
//! | `tally.rs`, `rejected.rs` | the numbers of each state; mail that is in no list |
//! | `export/` | gives an admin the content of messages, and records that |
//!
//! Queued and finished mail have one kind of row. What the rights hide does not match a search either. Only the lists
//! of sent mail apply their rights in the portal. `../whereabouts/` says why a message waits.

mod candidates;
mod description;
#[cfg(test)]
mod description_tests;
pub mod export;
mod filter;
mod hosts;
mod index;
mod newest;
mod oldest;
mod pager;
pub mod rejected;
mod rights;
mod row;
#[cfg(test)]
mod takeover_tests;
mod tally;
#[cfg(test)]
mod tests;
mod walk;
mod whole_header;
pub mod words;

use std::collections::BTreeMap;

pub use holdfast_ledger::State;
use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{Finished, KvError, KvRead, Seq};
use holdfast_mail::{Domain, Envelope, MessageId};

pub use description::MailDescription;
pub use filter::{MailFilter, address_fits, all_states, parse_state};
pub use hosts::with_hosts;
pub use index::{expire_index, prepare_index};
pub use pager::{MailPage, Order};
pub use rights::Rights;
pub use row::{MailRow, RowRecipient, Stage};
pub use tally::{Tally, domains_with_missed_mail, tally};
pub use walk::Walk;
pub use whole_header::whole_header;

/// Rows that are read at a time.
const BATCH_ROWS: usize = 256;

/// Rows that are read for one page. A search with few results reads a long queue in several pages.
const LOOKED_AT_MAX: usize = 8 * BATCH_ROWS;

#[derive(Clone, Debug)]
pub struct Search {
    rights: Rights,
    filter: MailFilter,
}

/// The domain that lists the finished mail for this name: the parent of a host, or else the domain itself.
pub fn list_owner(view: &dyn KvRead, name: &Domain) -> Result<Domain, KvError> {
    Ok(query::parent_domain(view, name)?.unwrap_or_else(|| name.clone()))
}

impl Search {
    pub fn new(rights: Rights, filter: MailFilter) -> Self {
        Self { rights, filter }
    }

    /// Finds mail in all domains, with the rights of the operator who has made the filter.
    pub fn for_operator(filter: MailFilter) -> Self {
        let rights = if filter.with_subject {
            Rights::admin()
        } else {
            Rights::operator()
        };
        Self::new(rights, filter)
    }

    /// Finds all that the reader may see, open or finished.
    pub fn all(rights: Rights) -> Self {
        Self::new(rights, MailFilter::in_states(all_states()))
    }

    /// Finds the open mail of all domains.
    pub fn open_for_operator() -> Self {
        Self::new(Rights::operator(), MailFilter::default())
    }

    /// Each typed word must be in From, To, Cc, Subject or an address of the row. Read such a search with
    /// [`Self::page`]: only that compares a long header, and elsewhere a row with such a header always matches.
    #[must_use]
    pub fn with_words(mut self, typed: &str) -> Self {
        self.filter.description = MailDescription::of_customer(typed, &self.rights);
        self
    }

    /// The rows of one message. The open ones come first, by domain.
    pub fn message_rows(&self, view: &dyn KvRead, id: MessageId) -> Result<Vec<MailRow>, KvError> {
        let mut rows = Vec::new();
        if self.filter.has_open_states()
            && let Some((seq, envelope)) = query::message(view, id)?
        {
            let domains = envelope.domains().into_iter();
            for domain in domains.filter(|it| self.rights.has_domain(it)) {
                for entry in query::open_at(view, &domain, self.filter.selected_states(), seq)? {
                    rows.extend(self.open_row(view, &domain, entry, &envelope)?);
                }
            }
        }
        if self.filter.has_finished_states() {
            for (domain, mail) in query::finished_message(view, id)? {
                rows.extend(self.finished_rows(view, &domain, &mail)?);
            }
        }
        Ok(self.once_for_inbox(rows))
    }

    /// The domain's rows at one position.
    pub fn rows_at(
        &self,
        view: &dyn KvRead,
        domain: &Domain,
        seq: Seq,
    ) -> Result<Vec<MailRow>, KvError> {
        let mut rows = Vec::new();
        for (state, entry) in query::open_at(view, domain, self.filter.selected_states(), seq)? {
            if let Some(envelope) = query::envelope(view, entry.message)? {
                rows.extend(self.open_row(view, domain, (state, entry), &envelope)?);
            }
        }
        if self.filter.has_finished_states()
            && let Some(mail) = query::finished_at(view, domain, seq)?
        {
            rows.extend(self.finished_rows(view, domain, &mail)?);
        }
        Ok(self.once_for_inbox(rows))
    }

    fn once_for_inbox(&self, mut rows: Vec<MailRow>) -> Vec<MailRow> {
        if self.rights.only_inbox().is_some() {
            rows.truncate(1);
        }
        rows
    }

    fn open_row(
        &self,
        view: &dyn KvRead,
        domain: &Domain,
        entry: (State, QueueEntry),
        envelope: &Envelope,
    ) -> Result<Option<MailRow>, KvError> {
        let Some(mut row) = self.admit(view, MailRow::open(domain, entry, envelope))? else {
            return Ok(None);
        };
        let silences = query::unnotified(view, domain, (row.state, row.seq), envelope)?;
        let silences = BTreeMap::from_iter(silences);
        for to in &mut row.recipients {
            to.silence = silences.get(&to.index).copied();
        }
        Ok(Some(row))
    }

    fn finished_rows(
        &self,
        view: &dyn KvRead,
        domain: &Domain,
        mail: &Finished,
    ) -> Result<Vec<MailRow>, KvError> {
        let states = State::FINISHED.into_iter();
        let rows = states.filter_map(|state| MailRow::finished(domain, state, mail));
        rows.filter_map(|row| self.admit(view, row).transpose())
            .collect()
    }

    /// Every row passes here: the rights first, and then the conditions.
    fn admit(&self, view: &dyn KvRead, row: MailRow) -> Result<Option<MailRow>, KvError> {
        let Some(mut row) = self.rights.apply(view, row)? else {
            return Ok(None);
        };
        self.restore_to(view, &mut row)?;
        Ok(self.filter.fits(view, &row)?.then_some(row))
    }
}
