//! Finds the messages of an export, and which of their recipients it may name.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_ledger::{KvError, KvRead, Metered, State, query};
use holdfast_mail::{Address, Domain, MessageId};

use crate::mail_search::{MailFilter, MailRow, Search, Walk, address_fits, all_states, list_owner};

/// The messages that are recorded with one proposal.
const BATCH_MESSAGES: usize = 256;

/// A batch ends after so many steps, also if a search has found nothing in them.
const BATCH_STEPS_MAX: usize = 4 * BATCH_MESSAGES;

pub struct ExportSelection {
    source: Source,
    filter: MailFilter,
    search: Search,
    only: Option<Domain>,
    /// Deleted and discarded mail is mostly spam, so it is exported only by its id or its state.
    skips_deleted: bool,
    /// A walk finds a message in each of its domains and states, and again if it changes its state meanwhile.
    seen: BTreeSet<MessageId>,
}

enum Source {
    Ids(std::vec::IntoIter<MessageId>),
    Walk(Box<Walk>),
}

pub(super) struct SelectedMessage {
    pub(super) id: MessageId,
    /// By their index in the envelope.
    pub(super) recipients: BTreeMap<u32, String>,
    /// The domains whose mail this is.
    pub(super) owners: BTreeSet<Domain>,
}

#[derive(Default)]
pub(super) struct ExportBatch {
    pub(super) messages: Vec<SelectedMessage>,
    pub(super) without_content: u64,
    pub(super) deleted: u64,
    pub(super) is_last: bool,
}

impl ExportSelection {
    /// Selects the mail that fits the filter: of `ids`, or without ids of all mail. A filter without states means all
    /// states.
    pub fn new(ids: Vec<MessageId>, mut filter: MailFilter, only: Option<Domain>) -> Self {
        let skips_deleted = ids.is_empty() && filter.states.is_empty();
        if filter.states.is_empty() {
            filter.states = all_states().collect();
        }
        let search = Search::for_operator(filter.clone());
        let source = if ids.is_empty() {
            Source::Walk(Box::new(Walk::new(search.clone(), only.clone())))
        } else {
            Source::Ids(ids.into_iter())
        };
        Self {
            source,
            filter,
            search,
            only,
            skips_deleted,
            seen: BTreeSet::new(),
        }
    }

    pub(super) fn is_by_id(&self) -> bool {
        matches!(self.source, Source::Ids(_))
    }

    pub(super) fn next_batch(&mut self, view: &dyn KvRead) -> Result<ExportBatch, KvError> {
        let view = &Metered::new(view);
        let mut batch = ExportBatch::default();
        for _ in 0..BATCH_STEPS_MAX {
            let room = BATCH_MESSAGES.saturating_sub(batch.messages.len());
            if room == 0 || view.is_full() {
                break;
            }
            let Some(ids) = self.source.next_ids(view, room)? else {
                batch.is_last = true;
                break;
            };
            for id in ids {
                if self.seen.insert(id) {
                    self.add(view, id, &mut batch)?;
                }
            }
        }
        Ok(batch)
    }

    fn add(&self, view: &dyn KvRead, id: MessageId, to: &mut ExportBatch) -> Result<(), KvError> {
        let rows = self.selected_rows(view, id)?;
        let mut message = SelectedMessage {
            id,
            recipients: BTreeMap::new(),
            owners: BTreeSet::new(),
        };
        for row in rows.iter().filter(|row| row.has_content()) {
            if self.skips_deleted && matches!(row.state, State::Deleted | State::Discarded) {
                continue;
            }
            message.owners.insert(owner(view, row)?);
            for recipient in &row.recipients {
                if address_fits(view, &self.filter.to, &recipient.address)? {
                    let address = recipient.address.clone();
                    message.recipients.insert(recipient.index, address);
                }
            }
        }
        if !message.owners.is_empty() {
            to.messages.push(message);
        } else if rows.iter().any(MailRow::has_content) {
            to.deleted += 1;
        } else if !rows.is_empty() {
            to.without_content += 1;
        }
        Ok(())
    }

    /// An export of one domain has no rows of another customer.
    fn selected_rows(&self, view: &dyn KvRead, id: MessageId) -> Result<Vec<MailRow>, KvError> {
        let rows = self.search.message_rows(view, id)?;
        let Some(only) = &self.only else {
            return Ok(rows);
        };
        let customer = list_owner(view, only)?;
        let mut own = Vec::new();
        for row in rows {
            if list_owner(view, &row.domain)? == customer {
                own.push(row);
            }
        }
        Ok(own)
    }
}

impl Source {
    /// `None`: there are no more.
    fn next_ids(
        &mut self,
        view: &dyn KvRead,
        limit: usize,
    ) -> Result<Option<Vec<MessageId>>, KvError> {
        Ok(match self {
            Self::Ids(ids) => ids.next().map(|id| vec![id]),
            Self::Walk(walk) => {
                let page = walk.next(view, limit)?;
                page.map(|rows| rows.iter().map(|row| row.id).collect())
            }
        })
    }
}

/// The domain that the row is listed in. Mail that a customer sends to an external domain belongs to that customer.
fn owner(view: &dyn KvRead, row: &MailRow) -> Result<Domain, KvError> {
    let is_sent = query::is_external(view, &row.domain)?
        && query::envelope(view, row.id)?.is_some_and(|it| it.account.is_some());
    let sender = Address::from_stored(&row.sender).ok().filter(|_| is_sent);
    let domain = sender.as_ref().and_then(Address::domain);
    list_owner(view, domain.unwrap_or(&row.domain))
}
