//! A pause of delivery, while a customer restores the primary.

pub(crate) mod apply;

use std::time::Duration;

use holdfast_mail::Timestamp;
use holdfast_proto::ledger as proto;

use crate::query;

/// How far ahead the end of a pause may be. A forgotten pause ends within a week.
pub const PAUSE_MAX: Duration = Duration::from_secs(7 * 24 * 3600);

const REMIND_EVERY: Duration = Duration::from_secs(24 * 3600);

/// The last reminder comes so long before the end.
const LAST_REMINDER_MS: u64 = 3_600_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pause {
    pub since: Timestamp,
    pub until: Timestamp,
    /// When the pause was last announced, by the first notice or a reminder.
    pub announced: Option<Timestamp>,
}

/// Why none of a domain's mail leaves ([`query::may_leave`]). None expires meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    Paused(Pause),
    /// The domain's first MX is no longer its primary (`customers/zone/moved.rs`).
    Moved {
        since: Timestamp,
    },
}

impl Stop {
    /// The answer to a request for delivery.
    pub fn refusal(self) -> crate::Refusal {
        match self {
            Self::Paused(_) => crate::Refusal::Paused,
            Self::Moved { .. } => crate::Refusal::Moved,
        }
    }
}

impl Pause {
    /// When ReviewPause has work: an event, or the end. A pause that is shorter than `notify_after` makes no event.
    pub fn review_at(self, notify_after: Duration) -> Timestamp {
        let last_call = Timestamp(self.until.0.saturating_sub(LAST_REMINDER_MS));
        let event = match self.announced {
            None => self.since.plus(notify_after),
            Some(announced) if announced < last_call => announced.plus(REMIND_EVERY).min(last_call),
            Some(_) => self.until,
        };
        event.min(self.until)
    }
}

impl From<proto::Pause> for Pause {
    fn from(row: proto::Pause) -> Self {
        Self {
            since: Timestamp(row.since_ms),
            until: Timestamp(row.until_ms),
            announced: query::time(row.announced_ms),
        }
    }
}
