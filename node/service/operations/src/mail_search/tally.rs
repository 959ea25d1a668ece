//! How much mail a domain has in each state.

use holdfast_ledger::query;
use holdfast_ledger::{FinishedCounts, KvError, KvRead, State};
use holdfast_mail::Domain;

/// Messages by state. A message with several recipients may count twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub queued: u64,
    pub refused: u64,
    pub on_hold: u64,
    pub deleted: u64,
    /// Includes the mail of the hosts below the domain.
    pub finished: FinishedCounts,
}

impl Tally {
    pub fn in_state(&self, state: State) -> u64 {
        match state {
            State::Queued => self.queued,
            State::Refused => self.refused,
            State::OnHold => self.on_hold,
            State::Deleted => self.deleted,
            State::Delivered => self.finished.delivered,
            State::Bounced => self.finished.bounced,
            State::Dropped => self.finished.dropped,
            State::Discarded => self.finished.discarded,
        }
    }
}

pub fn tally(view: &dyn KvRead, domain: &Domain) -> Result<Tally, KvError> {
    let mut tally = Tally {
        queued: query::pending(view, domain)?,
        finished: query::finished_counts(view, domain)?,
        ..Tally::default()
    };
    let refused = |after, limit| query::refused_after(view, domain, after, limit);
    for row in query::in_order(None, refused) {
        row?;
        tally.refused += 1;
    }
    let on_hold = |after, limit| query::on_hold(view, domain, after, limit);
    for row in query::in_order(None, on_hold) {
        match row?.discard_at {
            None => tally.on_hold += 1,
            Some(_) => tally.deleted += 1,
        }
    }
    Ok(tally)
}

/// The first domains with messages that expired without a notification, each with the number of such messages.
pub fn domains_with_missed_mail(
    view: &dyn KvRead,
    limit: usize,
) -> Result<Vec<(Domain, u64)>, KvError> {
    let mut found = Vec::new();
    let mut left = query::finished_total(view)?.missed;
    let name = |(domain, _): &(Domain, FinishedCounts)| domain.clone();
    let mut all = query::all(view, query::domains_with_finished_mail, name);
    while left > 0
        && found.len() < limit
        && let Some((domain, counts)) = all.next().transpose()?
    {
        if counts.missed > 0 {
            left = left.saturating_sub(counts.missed);
            found.push((domain, counts.missed));
        }
    }
    Ok(found)
}
