//! The grace period: shortening a queue lifetime expires no mail at once.
//!
//! The change may be a mistake: a wrong unit, a cheaper plan, an old form. So mail that is queued at that moment keeps
//! its former lifetime for up to a day, and a person can undo the change. `apply.rs` applies this rule to every command
//! that can change a lifetime.

pub(crate) mod apply;
pub(crate) mod queries;

use std::time::Duration;

use holdfast_mail::Timestamp;
use holdfast_proto::ledger as proto;

pub const GRACE_TIME: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Grace {
    /// When the lifetime became shorter.
    pub since: Timestamp,
    /// The lifetime before. `None`: no end.
    pub lifetime: Option<Duration>,
}

impl Grace {
    /// The grace after the lifetime has changed from `old` to `new`. `earlier` is the grace before that.
    pub(crate) fn after_change(
        earlier: Option<Self>,
        (old, new): (Option<Duration>, Option<Duration>),
        now: Timestamp,
    ) -> Option<Self> {
        let running = earlier.filter(|grace| grace.until() > now);
        let begun = Self {
            since: now,
            lifetime: old,
        };
        Self::longest(running, is_shorter(new, old).then_some(begun))
    }

    /// Combines two grace periods into one that keeps all mail that either keeps.
    pub(crate) fn longest(a: Option<Self>, b: Option<Self>) -> Option<Self> {
        let (Some(a), Some(b)) = (a, b) else {
            return a.or(b);
        };
        let (first, last) = if a.since <= b.since { (a, b) } else { (b, a) };
        let keeps_longer = first.until() > last.since && is_shorter(last.lifetime, first.lifetime);
        Some(Self {
            lifetime: if keeps_longer {
                first.lifetime
            } else {
                last.lifetime
            },
            ..last
        })
    }

    pub fn until(self) -> Timestamp {
        self.since.plus(GRACE_TIME)
    }

    /// Until when the grace period keeps a message that was received at this time, and whose lifetime counts from
    /// `begin`. `None`: the message came after the change.
    pub(crate) fn keeps_until(self, received_at: Timestamp, begin: Timestamp) -> Option<Timestamp> {
        let former_end = self.lifetime.map(|lifetime| begin.plus(lifetime));
        let end = former_end.map_or(self.until(), |end| end.min(self.until()));
        (received_at <= self.since).then_some(end)
    }

    pub(crate) fn from_row(row: proto::Grace) -> Self {
        Self {
            since: Timestamp(row.since_ms),
            lifetime: (row.lifetime_ms > 0).then(|| Duration::from_millis(row.lifetime_ms)),
        }
    }

    pub(crate) fn to_row(self) -> proto::Grace {
        let ms = |lifetime: Duration| u64::try_from(lifetime.as_millis()).unwrap_or(u64::MAX);
        proto::Grace {
            since_ms: self.since.0,
            lifetime_ms: self.lifetime.map_or(0, ms),
        }
    }
}

/// `None` is a lifetime without end.
pub(crate) fn is_shorter(a: Option<Duration>, b: Option<Duration>) -> bool {
    a.unwrap_or(Duration::MAX) < b.unwrap_or(Duration::MAX)
}
