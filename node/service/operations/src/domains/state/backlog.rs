//! The mail of a domain that is near the end of its queue lifetime.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{KvError, KvRead, Policy, Probation, Seq, State};
use holdfast_mail::readable::span;
use holdfast_mail::{Domain, MessageId, Timestamp};
use holdfast_transport::primary::real_mail::RealMail;

use crate::mail_search::list_owner;

/// Operators are warned this long before mail expires. If the queue lifetime is short, after half of it.
const WARN_BEFORE: Duration = Duration::from_secs(86_400);

/// A count that must read each message stops at this number. Texts then say "or more".
pub const COUNTED_MAX: u64 = 1_000;

/// Rows of one queue that the search for expiring mail reads. A grace or a redelivery can keep old ones.
const SCANNED_MAX: usize = 10_000;

/// Rows of one queue that are checked for a grace.
const PAGE: usize = 100;

/// Messages that expire soon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiring {
    /// At most [`COUNTED_MAX`].
    pub messages: u64,
    /// Of these, the messages with a recipient whose sender will not be notified.
    pub unnotified: u64,
    /// When the first message expires.
    pub first: Timestamp,
    /// The greatest age at which one of them expires.
    pub age: Duration,
}

impl Expiring {
    /// The suffix for a count that has stopped at [`COUNTED_MAX`].
    pub fn or_more(&self) -> &'static str {
        if self.messages >= COUNTED_MAX {
            " or more"
        } else {
            ""
        }
    }

    /// A short description for a cell of a table.
    pub fn brief(&self, now: Timestamp) -> String {
        let unnotified = match self.unnotified {
            0 => String::new(),
            unnotified => format!(" ({unnotified} without a bounce)"),
        };
        let messages = self.messages;
        let or_more = self.or_more();
        let first = span(self.first.since(now));
        format!("{messages}{or_more} expiring from {first} on{unnotified}")
    }
}

pub fn expiring(
    view: &dyn KvRead,
    domain: &Domain,
    now: Timestamp,
) -> Result<Option<Expiring>, KvError> {
    let policy = query::policy(view, domain)?;
    let Some(lifetime) = policy.lifetime else {
        return Ok(None);
    };
    let until = now.plus(WARN_BEFORE.min(lifetime / 2));
    // A message may be queued for one recipient and refused for another.
    let mut found = BTreeMap::<MessageId, Timestamp>::new();
    let mut unnotified = BTreeSet::new();
    let mut age = Duration::ZERO;
    let real_mail = LazyCell::new(|| RealMail::read(view, domain, now));
    for (state, queue) in QUEUES {
        let rows = query::in_order(None, |after, limit| queue(view, domain, after, limit));
        for row in rows.take(SCANNED_MAX) {
            let row = row?;
            let Some(envelope) = query::envelope(view, row.message)? else {
                continue;
            };
            // The oldest come first, and no message expires before its lifetime is over.
            let earliest = policy.lifetime_ends_at(envelope.received_at);
            if earliest.is_none_or(|end| end > until) || found.len() as u64 >= COUNTED_MAX {
                break;
            }
            let end = row.expires_at(&policy, envelope.received_at);
            let is_routine = if state == State::Refused || row.is_refused {
                policy.probation != Probation::Endless
            } else {
                real_mail
                    .as_ref()
                    .map_err(KvError::clone)?
                    .expires_quietly(row.clone())?
            };
            if let Some(end) = end.filter(|end| *end <= until && !is_routine) {
                found.insert(row.message, end);
                age = age.max(end.since(envelope.received_at));
                if !query::unnotified(view, domain, (state, row.seq), &envelope)?.is_empty() {
                    unnotified.insert(row.message);
                }
            }
        }
    }
    Ok(found.values().min().map(|first| Expiring {
        messages: found.len() as u64,
        unnotified: unnotified.len() as u64,
        first: *first,
        age,
    }))
}

/// Whether one of the oldest messages of this domain or host would expire earlier without the grace period that follows
/// a shortened lifetime.
pub fn needs_grace(view: &dyn KvRead, domain: &Domain, now: Timestamp) -> Result<bool, KvError> {
    let owner = list_owner(view, domain)?;
    if query::grace(view, &owner, now)?.is_none() {
        return Ok(false);
    }
    let policy = query::policy(view, &owner)?;
    let without = Policy {
        grace: None,
        ..policy
    };
    for (_, queue) in QUEUES {
        for row in queue(view, domain, None, PAGE)? {
            let at = row.message.at();
            if row.expires_at(&policy, at) > row.expires_at(&without, at) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

type Queue = fn(&dyn KvRead, &Domain, Option<Seq>, usize) -> Result<Vec<QueueEntry>, KvError>;

/// The queues in which mail expires.
const QUEUES: [(State, Queue); 2] = [
    (State::Queued, query::queued),
    (State::Refused, query::refused_after),
];

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::{Counting, TestState, domain};
    use holdfast_ledger::level;

    use super::*;

    #[test]
    fn the_oldest_message_shows_that_none_expires_soon() {
        let mut state = TestState::at_level(level::NEWEST);
        state.add("a.example");
        (0..200).for_each(|_| state.accept("a.example"));
        let view = Counting::new(&state.kv);
        assert_eq!(expiring(&view, &domain("a.example"), state.now), Ok(None));
        assert!(view.rows.get() < 10, "{:?}", view.rows);
    }
}
