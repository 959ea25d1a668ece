//! The state of a domain's mail in a few words, for lists.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{KvError, KvRead, Seq};
use holdfast_mail::{Domain, MessageId, Timestamp};

use crate::duration_text::span;

/// Operators are warned this long before mail is given back. If the hold is short, after half of it.
const NOTICE: Duration = Duration::from_secs(86_400);

/// The highest number of refused or expiring messages that is counted.
const COUNTED_MAX: usize = 1_000;

/// Rows read at once.
const PAGE: usize = 100;

/// The mail of a domain, and why it is queued.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Queued messages.
    pub waiting: u64,
    /// Refused messages.
    pub refused: u64,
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

/// Messages that are given back to their senders soon.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiring {
    pub messages: u64,
    /// When the first message expires.
    pub first: Timestamp,
}

impl Backlog {
    /// # Errors
    /// The state cannot be read.
    pub fn of(view: &dyn KvRead, domain: &Domain, now: Timestamp) -> Result<Self, KvError> {
        let waiting = query::pending(view, domain)?;
        let charged = query::charged(view, domain)?;
        let policy = query::policy(view, domain)?;
        let reach = query::reach(view, domain)?;
        let mut backlog = Self {
            waiting,
            refused: query::refused(view, domain, COUNTED_MAX)?.len() as u64,
            is_full: !policy.has_room(charged.messages, charged.bytes, 1),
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
        if let Some(Expiring { messages, first }) = self.expiring {
            says.push(format!(
                "{messages} given back from {} on",
                span(first.since(now))
            ));
        }
        if self.is_full {
            says.push("full".to_owned());
        }
        if self.refused > 0 {
            says.push(format!("{} refused", self.refused));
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
    let Some(hold) = query::policy(view, domain)?.hold else {
        return Ok(None);
    };
    let until = now.plus(NOTICE.min(hold / 2));
    // A message may be queued for one recipient and refused for another.
    let mut found: BTreeMap<MessageId, Timestamp> = BTreeMap::new();
    for queue in [query::queued, query::refused_after] {
        soon(view, domain, (hold, until), queue, &mut found)?;
    }
    Ok(found.values().min().map(|first| Expiring {
        messages: found.len() as u64,
        first: *first,
    }))
}

type Queue = fn(&dyn KvRead, &Domain, Option<Seq>, usize) -> Result<Vec<QueueEntry>, KvError>;

/// Adds the expiring messages of one queue. The oldest come first, so the search ends at the first message with time left.
fn soon(
    view: &dyn KvRead,
    domain: &Domain,
    (hold, until): (Duration, Timestamp),
    queue: Queue,
    found: &mut BTreeMap<MessageId, Timestamp>,
) -> Result<(), KvError> {
    let mut after = None;
    loop {
        let page = queue(view, domain, after, PAGE)?;
        for row in &page {
            let Some(envelope) = query::envelope(view, row.message)? else {
                continue;
            };
            let end = envelope.received_at.plus(hold);
            if end > until || found.len() >= COUNTED_MAX {
                return Ok(());
            }
            found.insert(row.message, end);
        }
        if page.len() < PAGE {
            return Ok(());
        }
        after = page.last().map(|row| row.seq);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
                first: minute(900),
            }),
            ..well.clone()
        };
        assert_eq!(
            down.words(now),
            "down 2h14m, 12 given back from 5h on, full, 2 refused: connection refused"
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
