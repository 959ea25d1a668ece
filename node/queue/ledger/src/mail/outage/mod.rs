//! The times in which a primary was down, and what became of their mail.

pub(crate) mod apply;
mod curve;
pub(crate) mod how;
pub(crate) mod observe;
pub(crate) mod queries;
pub(crate) mod stall;

use std::time::Duration;

use holdfast_mail::{Timestamp, Unreached, own_sentences};
use holdfast_proto::ledger as proto;

use crate::Seq;
use crate::customers::notice::EventKind;
use crate::migration::mail::untyped_outages;
use crate::query::time;

pub use proto::QueuePoint;

/// Outages of one domain that are listed.
pub const OUTAGES_KEPT: usize = 50;

/// An outage is a repeat if it begins within this multiple of `notify_after` after a long one. It is over only when the
/// primary has been up for that long too. So a flapping primary makes one outage.
pub const REPEAT_FACTOR: u32 = 12;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outage {
    /// The position of the command that began the outage.
    pub id: Seq,
    pub since: Timestamp,
    /// When the primary came back last. `None`: it is down.
    pub until: Option<Timestamp>,
    /// The time in between in which the primary was up.
    pub up: Duration,
    /// How often the primary came back.
    pub returns: u32,
    pub how: Unreached,
    /// The error of the connection, or the server's reply.
    pub why: String,
    /// The domain's setting at that time.
    pub notify_after: Duration,
    pub is_repeat: bool,
    /// Once the primary is back, the mail up to this position belongs to the outage.
    pub last_seq: Seq,
    /// The outage's messages that are queued, refused or on hold. The others count by their fate. A redelivered
    /// message counts again.
    pub waiting: u64,
    pub delivered: u64,
    pub bounced: u64,
    /// Dropped, discarded or deleted messages.
    pub dropped: u64,
    /// The last event that was announced about this.
    pub announced: EventKind,
    /// When links to inboxes were first mailed, by an administrator or automatically.
    pub links_mailed_at: Option<Timestamp>,
    /// When a notice of the outage was queued for the customer.
    pub notified_at: Option<Timestamp>,
    /// When `waiting` last changed, from the primary's return on.
    pub counted_at: Option<Timestamp>,
    /// The end of the first pause that kept the mail here after the primary was back.
    pub resumed_at: Option<Timestamp>,
}

impl Outage {
    pub fn downtime(&self, now: Timestamp) -> Duration {
        let whole = self.until.unwrap_or(now).since(self.since);
        whole.saturating_sub(self.up)
    }

    /// Whether the outage is long enough to be announced.
    pub fn is_long(&self, now: Timestamp) -> bool {
        self.downtime(now) >= self.notify_after
    }

    /// Whether the primary has been up for so long that another failure is another outage.
    pub fn is_over(&self, now: Timestamp) -> bool {
        let factor = if self.is_repeat { REPEAT_FACTOR } else { 1 };
        let is_announced = matches!(
            self.announced,
            EventKind::ServerBack | EventKind::BacklogDelivered
        );
        self.until
            .is_some_and(|until| is_announced || now.since(until) >= self.notify_after * factor)
    }

    /// When the primary was back, and the last message of the outage had ended.
    pub fn emptied_at(&self) -> Option<Timestamp> {
        let is_empty = self.until.is_some() && self.waiting == 0 && self.messages() > 0;
        self.counted_at.filter(|_| is_empty)
    }

    pub fn messages(&self) -> u64 {
        self.waiting + self.delivered + self.bounced + self.dropped
    }
}

impl From<&proto::Outage> for Outage {
    fn from(row: &proto::Outage) -> Self {
        Self {
            id: Seq(row.id),
            since: Timestamp(row.since_ms),
            until: time(row.until_ms),
            up: Duration::from_millis(row.up_ms),
            returns: row.returns,
            how: untyped_outages::cause(row.how, &row.why),
            why: own_sentences::down_reason(&row.why).cause,
            notify_after: Duration::from_millis(row.notify_after_ms),
            is_repeat: row.is_repeat,
            last_seq: Seq(row.last_seq),
            waiting: row.waiting,
            delivered: row.delivered,
            bounced: row.bounced,
            dropped: row.dropped,
            announced: row.announced(),
            links_mailed_at: time(row.links_mailed_ms),
            notified_at: time(row.notified_ms),
            counted_at: time(row.counted_ms),
            resumed_at: time(row.resumed_ms),
        }
    }
}
