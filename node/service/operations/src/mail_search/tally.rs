//! How much mail a domain has in each state.

use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{FinishedCounts, KvError, KvRead, Seq, State};
use holdfast_mail::Domain;

/// Rows read at once.
const PAGE: usize = 4096;

/// Messages by state. A message with several recipients may count twice.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub queued: u64,
    pub refused: u64,
    pub on_hold: u64,
    pub deleted: u64,
    /// With the domain's hosts.
    pub finished: FinishedCounts,
}

impl Tally {
    #[must_use]
    pub fn of(&self, state: State) -> u64 {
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

/// # Errors
/// The rows cannot be read.
pub fn tally(view: &dyn KvRead, domain: &Domain) -> Result<Tally, KvError> {
    let mut tally = Tally {
        queued: query::pending(view, domain)?,
        finished: query::finished_counts(view, domain)?,
        ..Tally::default()
    };
    each(
        |after| query::refused_after(view, domain, after, PAGE),
        |_| tally.refused += 1,
    )?;
    each(
        |after| query::on_hold(view, domain, after, PAGE),
        |row| match row.discard_at {
            None => tally.on_hold += 1,
            Some(_) => tally.deleted += 1,
        },
    )?;
    Ok(tally)
}

fn each(
    page: impl Fn(Option<Seq>) -> Result<Vec<QueueEntry>, KvError>,
    mut count: impl FnMut(&QueueEntry),
) -> Result<(), KvError> {
    let mut after = None;
    loop {
        let rows = page(after)?;
        rows.iter().for_each(&mut count);
        match rows.last().filter(|_| rows.len() >= PAGE) {
            Some(last) => after = Some(last.seq),
            None => return Ok(()),
        }
    }
}
