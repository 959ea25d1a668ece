//! Reads a domain's mail in the order of acceptance.

use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{KvError, KvRead, Metered, Seq, State};
use holdfast_mail::Domain;

use super::{BATCH_ROWS, LOOKED_AT_MAX, MailPage, Search};

impl Search {
    /// About `limit` rows after a position. Large envelopes, and many rows that do not fit, end the page earlier.
    pub fn oldest(
        &self,
        view: &dyn KvRead,
        domain: &Domain,
        after: Option<Seq>,
        limit: usize,
    ) -> Result<MailPage, KvError> {
        if self.filter.has_finished_states() {
            self.oldest_finished(view, domain, after, limit)
        } else {
            self.oldest_open(view, domain, after, limit)
        }
    }

    pub(super) fn oldest_open(
        &self,
        view: &dyn KvRead,
        domain: &Domain,
        mut after: Option<Seq>,
        limit: usize,
    ) -> Result<MailPage, KvError> {
        let states = self.filter.selected_states();
        let mut page = MailPage::default();
        let batch = Metered::new(view);
        while page.looked_at < LOOKED_AT_MAX {
            let (entries, has_more) = queue_entries(view, domain, states, after)?;
            for (state, entry) in entries {
                // A message may be in two queues.
                let is_next = after != Some(entry.seq);
                if is_next && (page.rows.len() >= limit || batch.is_full()) {
                    page.next = after;
                    return Ok(page);
                }
                page.looked_at += 1;
                after = Some(entry.seq);
                if states.contains(&state)
                    && let Some(envelope) = query::envelope(&batch, entry.message)?
                {
                    let row = self.open_row(view, domain, (state, entry), &envelope)?;
                    page.rows.extend(row);
                }
            }
            if !has_more {
                return Ok(page);
            }
        }
        page.next = after;
        Ok(page)
    }

    /// A domain's finished mail includes that of its hosts.
    pub(super) fn oldest_finished(
        &self,
        view: &dyn KvRead,
        domain: &Domain,
        mut after: Option<Seq>,
        limit: usize,
    ) -> Result<MailPage, KvError> {
        let mut page = MailPage::default();
        let batch = Metered::new(view);
        while page.looked_at < LOOKED_AT_MAX && !batch.is_full() {
            let messages = query::finished_batch(&batch, domain, after, BATCH_ROWS)?;
            for mail in &messages {
                if page.rows.len() >= limit {
                    page.next = after;
                    return Ok(page);
                }
                after = Some(mail.seq);
                page.looked_at += 1;
                page.rows.extend(self.finished_rows(view, domain, mail)?);
            }
            if messages.len() < BATCH_ROWS && !batch.is_full() {
                return Ok(page);
            }
        }
        page.next = after;
        Ok(page)
    }
}

/// The next entries of all queues with one of the states, in order, and whether there are more.
fn queue_entries(
    view: &dyn KvRead,
    domain: &Domain,
    states: &[State],
    after: Option<Seq>,
) -> Result<(Vec<(State, QueueEntry)>, bool), KvError> {
    let mut entries = Vec::new();
    // If a batch was full, its queue may have more entries behind it.
    let mut known_to: Option<Seq> = None;
    let mut add = |batch: Vec<QueueEntry>, state: fn(&QueueEntry) -> State| {
        if let Some(last) = batch.last().filter(|_| batch.len() >= BATCH_ROWS) {
            known_to = Some(known_to.map_or(last.seq, |known| known.min(last.seq)));
        }
        entries.extend(batch.into_iter().map(|entry| (state(&entry), entry)));
    };
    if states.contains(&State::Queued) {
        let queued = query::queued(view, domain, after, BATCH_ROWS)?;
        add(queued, |_| State::Queued);
    }
    if states.contains(&State::Refused) {
        let refused = query::refused_after(view, domain, after, BATCH_ROWS)?;
        add(refused, |_| State::Refused);
    }
    if states.contains(&State::OnHold) || states.contains(&State::Deleted) {
        let on_hold = query::on_hold(view, domain, after, BATCH_ROWS)?;
        add(on_hold, |entry| match entry.discard_at {
            None => State::OnHold,
            Some(_) => State::Deleted,
        });
    }
    entries.sort_by_key(|(_, entry)| entry.seq);
    entries.retain(|(_, entry)| known_to.is_none_or(|end| entry.seq <= end));
    Ok((entries, known_to.is_some()))
}
