//! The state of a domain's mail in a few words, for lists.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{KvError, KvRead, Policy, Seq, State};
use holdfast_mail::{Domain, MessageId, Timestamp};

use crate::duration_text::span;
use crate::mail_search::{self, finished};

/// Operators are warned this long before mail expires. If the queue lifetime is short, after half of it.
const NOTICE: Duration = Duration::from_secs(86_400);

/// Where each message must be read, the count stops here. Texts then say "or more".
pub const COUNTED_MAX: u64 = 1_000;

/// Rows of one queue that the search for expiring mail reads. A grace or a redelivery can keep old ones.
const LOOKED_AT_MAX: usize = 10_000;

/// Rows of one queue that are checked for a grace.
const PAGE: usize = 100;

/// The mail of a domain, and why it is queued.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Queued messages.
    pub waiting: u64,
    /// Refused messages.
    pub refused: u64,
    pub on_hold: u64,
    /// Since when the primary is down, and why.
    pub down: Option<(Timestamp, String)>,
    /// The primary is up again and gets the queued mail.
    pub back: Option<Back>,
    pub is_full: bool,
    pub expiring: Option<Expiring>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Back {
    pub since: Timestamp,
    /// Messages that the primary has accepted since then.
    pub delivered: u64,
}

/// Messages that expire soon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiring {
    /// At most [`COUNTED_MAX`].
    pub messages: u64,
    /// Of these, the messages with a recipient whose sender will not be notified.
    pub untold: u64,
    /// When the first message expires.
    pub first: Timestamp,
    /// The greatest age at which one of them expires.
    pub age: Duration,
}

impl Expiring {
    /// What follows a number of these messages.
    #[must_use]
    pub fn or_more(&self) -> &'static str {
        if self.messages >= COUNTED_MAX {
            " or more"
        } else {
            ""
        }
    }
}

impl Backlog {
    /// Reads all rows of the domain that are refused, on hold or deleted.
    ///
    /// # Errors
    /// The state cannot be read.
    pub fn of(view: &dyn KvRead, domain: &Domain, now: Timestamp) -> Result<Self, KvError> {
        let tally = mail_search::tally(view, domain)?;
        let used = query::quota_used(view, domain)?;
        let policy = query::policy(view, domain)?;
        let reach = query::reach(view, domain)?;
        let mut backlog = Self {
            waiting: tally.queued,
            refused: tally.refused,
            on_hold: tally.on_hold,
            is_full: crate::domains::quota::is_full(&policy, used),
            expiring: expiring(view, domain, now)?,
            ..Self::default()
        };
        let Some(reach) = reach else {
            return Ok(backlog);
        };
        if let Some(why) = reach.down {
            let why = why.trim_end_matches("; mail is kept").to_owned();
            backlog.down = Some((reach.since, why));
            return Ok(backlog);
        }
        // Mail from the outage is still queued.
        let oldest = query::queued(view, domain, None, 1)?.pop();
        if oldest.is_some_and(|oldest| oldest.message.at() < reach.since) {
            let health = query::health(view, domain)?;
            backlog.back = Some(Back {
                since: reach.since,
                delivered: match health.last >= reach.since {
                    true => health.taken,
                    false => 0,
                },
            });
        }
        Ok(backlog)
    }

    /// Empty: all is well. The reason comes last, because lists cut long lines.
    #[must_use]
    pub fn words(&self, now: Timestamp) -> String {
        let mut says = Vec::new();
        if let Some((since, _)) = &self.down {
            says.push(format!("down {}", span(now.since(*since))));
        }
        if let Some(Back { since, delivered }) = self.back {
            says.push(format!(
                "back {}, delivering: {delivered} of {}",
                span(now.since(since)),
                delivered.saturating_add(self.waiting)
            ));
        }
        if let Some(soon) = self.expiring {
            let untold = match soon.untold {
                0 => String::new(),
                untold => format!(" ({untold} without a notification)"),
            };
            let (messages, or_more) = (soon.messages, soon.or_more());
            let first = span(soon.first.since(now));
            says.push(format!(
                "{messages}{or_more} expiring from {first} on{untold}"
            ));
        }
        if self.is_full {
            says.push("full".to_owned());
        }
        if self.refused > 0 {
            says.push(format!("{} refused", self.refused));
        }
        if self.on_hold > 0 {
            says.push(format!("{} on hold", self.on_hold));
        }
        let says = says.join(", ");
        match &self.down {
            Some((_, why)) => format!("{says}: {why}"),
            None => says,
        }
    }
}

/// The messages that expire soon.
///
/// # Errors
/// The state cannot be read.
pub fn expiring(
    view: &dyn KvRead,
    domain: &Domain,
    now: Timestamp,
) -> Result<Option<Expiring>, KvError> {
    let policy = query::policy(view, domain)?;
    let Some(hold) = policy.hold else {
        return Ok(None);
    };
    let until = now.plus(NOTICE.min(hold / 2));
    // A message may be queued for one recipient and refused for another.
    let (mut found, mut untold) = (BTreeMap::<MessageId, Timestamp>::new(), BTreeSet::new());
    let mut age = Duration::ZERO;
    for (state, queue) in QUEUES {
        let rows = query::in_order(None, |after, limit| queue(view, domain, after, limit));
        for row in rows.take(LOOKED_AT_MAX) {
            let row = row?;
            let Some(envelope) = query::envelope(view, row.message)? else {
                continue;
            };
            // The oldest come first, and no message expires before its lifetime is over.
            if envelope.received_at.plus(hold) > until || found.len() as u64 >= COUNTED_MAX {
                break;
            }
            let end = row.expires_at(&policy, envelope.received_at);
            if let Some(end) = end.filter(|end| *end <= until) {
                found.insert(row.message, end);
                age = age.max(end.since(envelope.received_at));
                if !query::untold(view, domain, (state, row.seq), &envelope)?.is_empty() {
                    untold.insert(row.message);
                }
            }
        }
    }
    Ok(found.values().min().map(|first| Expiring {
        messages: found.len() as u64,
        untold: untold.len() as u64,
        first: *first,
        age,
    }))
}

/// Whether only the grace of a shorter lifetime keeps one of the oldest messages of this domain or host.
///
/// # Errors
/// The state cannot be read.
pub fn needs_grace(view: &dyn KvRead, domain: &Domain, now: Timestamp) -> Result<bool, KvError> {
    let owner = finished::owner(view, domain)?;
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
    use super::*;
    use crate::domains::test_state::{Counting, TestState, domain};

    #[test]
    fn the_oldest_message_shows_that_none_expires_soon() {
        let mut state = TestState::at_level(holdfast_ledger::level::NEWEST);
        state.add("a.example");
        (0..200).for_each(|_| state.accept("a.example"));
        let view = Counting::new(&state.kv);
        assert_eq!(expiring(&view, &domain("a.example"), state.now), Ok(None));
        assert!(view.rows.get() < 10, "{:?}", view.rows);
    }

    #[test]
    fn it_is_told_at_a_glance_what_becomes_of_a_domains_mail() {
        let minute = |minutes: u64| Timestamp(minutes * 60_000);
        let now = minute(600);
        let well = Backlog {
            waiting: 3,
            ..Backlog::default()
        };
        assert_eq!(well.words(now), "");
        let down = Backlog {
            down: Some((minute(466), "connection refused".into())),
            refused: 2,
            is_full: true,
            expiring: Some(Expiring {
                messages: 12,
                untold: 3,
                first: minute(900),
                age: Duration::ZERO,
            }),
            ..well.clone()
        };
        assert_eq!(
            down.words(now),
            "down 2h14m, 12 expiring from 5h on (3 without a notification), full, 2 refused: connection refused"
        );
        let back = Backlog {
            waiting: 1_740,
            back: Some(Back {
                since: minute(595),
                delivered: 1_260,
            }),
            ..well
        };
        assert_eq!(back.words(now), "back 5m, delivering: 1260 of 3000");
    }
}
