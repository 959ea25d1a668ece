//! Which of a primary's refusals and deferrals are worth an alarm.
//!
//! Real mail flows through the cluster only while the primary is away, or if the cluster is the first MX. At all other
//! times a server that answers is the authority, and its reply to one message is no alarm.
//!
//! | file | decides |
//! |---|---|
//! | this file | which mail is a backlog, and whether a waiting message is routine |
//! | `holdup.rs` | why a message has not been delivered |
//! | `refused_share.rs` | whether the server is refusing real mail |
//! | `spf_only.rs` | whether it refuses the mail that fails DMARC once a node forwards it |
//!
//! The ledger only logs the replies, and keeps the mail that a node names in `KeepRefusedMail`.

mod holdup;
mod refused_share;
mod spf_only;
#[cfg(test)]
mod tests;

use std::time::Duration;

use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{AnswerLog, Command, KvError, KvRead, LONG_WAIT, Policy, Probation, Seq};
use holdfast_mail::{Domain, Envelope, Proof, Timestamp, mutant};

pub use holdup::Holdup;
pub use refused_share::RefusedShare;
pub use spf_only::SpfOnlyRefusals;

/// The oldest messages of a queue that are read to judge its server.
pub const ROWS_MAX: usize = 1_024;

/// An outage is noticed after it has begun. So the mail of this time before it belongs to it too.
const BEFORE_OUTAGE: Duration = Duration::from_secs(3600);

/// What the cluster knows about the mail for one primary.
pub struct RealMail<'a> {
    view: &'a dyn KvRead,
    domain: &'a Domain,
    /// When the last listed outage ended.
    pub back_at: Option<Timestamp>,
    now: Timestamp,
    policy: Policy,
    log: AnswerLog,
    /// The outages that lasted for `--notify-after` or longer.
    outages: Vec<Backlog>,
}

/// Mail that has waited for the server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Backlog {
    Outage {
        since: Timestamp,
        until: Timestamp,
    },
    /// A pause has ended, or the primary has changed.
    Change {
        at: Timestamp,
    },
}

/// A queued message.
pub struct WaitingMessage {
    pub row: QueueEntry,
    pub envelope: Envelope,
    pub holdup: Holdup,
    /// It is part of a backlog or mail of a first MX, and its sender is authenticated.
    pub is_real: bool,
}

impl WaitingMessage {
    /// Whether it raises no alarm, not even when it expires.
    pub fn is_routine(&self) -> bool {
        match self.holdup {
            Holdup::Untried | Holdup::Server | Holdup::Nodes => false,
            Holdup::Deferred(_) if mutant("deferred-spam-is-an-alarm") => false,
            Holdup::Deferred(_) => !self.is_real || mutant("deferred-real-mail-is-routine"),
            Holdup::Refused => true,
        }
    }
}

impl<'a> RealMail<'a> {
    pub fn read(view: &'a dyn KvRead, domain: &'a Domain, now: Timestamp) -> Result<Self, KvError> {
        Self::with_policy(view, domain, query::policy(view, domain)?, now)
    }

    pub fn with_policy(
        view: &'a dyn KvRead,
        domain: &'a Domain,
        policy: Policy,
        now: Timestamp,
    ) -> Result<Self, KvError> {
        let mut outages = query::outages(view, domain)?;
        outages.retain(|it| it.is_long(now) || mutant("restart-is-an-outage"));
        let back_at = outages.iter().filter_map(|it| it.until).max();
        let outages = outages.into_iter().map(|outage| Backlog::Outage {
            since: outage.since.minus(BEFORE_OUTAGE),
            until: outage.until.unwrap_or(now),
        });
        Ok(Self {
            view,
            domain,
            now,
            back_at,
            policy,
            log: query::answer_log(view, domain)?,
            outages: outages.collect(),
        })
    }

    /// The oldest [`ROWS_MAX`] queued messages, the oldest first.
    pub fn queued(&self) -> impl Iterator<Item = Result<WaitingMessage, KvError>> + '_ {
        let rows = query::in_order(None, |after, limit| {
            query::queued(self.view, self.domain, after, limit)
        });
        rows.take(ROWS_MAX)
            .filter_map(|row| row.and_then(|row| self.judge(row)).transpose())
    }

    /// Those of [`Self::queued`] that are not routine.
    pub fn at_risk(&self) -> impl Iterator<Item = Result<WaitingMessage, KvError>> + '_ {
        self.queued()
            .filter(|mail| !mail.as_ref().is_ok_and(WaitingMessage::is_routine))
    }

    /// `None`: the message is gone.
    pub fn judge(&self, row: QueueEntry) -> Result<Option<WaitingMessage>, KvError> {
        let Some(envelope) = query::envelope(self.view, row.message)? else {
            return Ok(None);
        };
        let received_at = envelope.received_at;
        let is_expected = self.backlog_of(received_at).is_some()
            || self.is_traffic(received_at, row.first_answered_at.unwrap_or_default());
        // What customers or the cluster have written, or a person has redelivered, is real at any time.
        let is_own = envelope.account.is_some()
            || envelope.is_submitted()
            || envelope.is_from_a_node()
            || row.is_redelivered;
        let is_real = is_own || is_expected && envelope.proof() == Proof::Authenticated;
        Ok(Some(WaitingMessage {
            holdup: self.holdup(&row, &envelope, is_real)?,
            is_real,
            row,
            envelope,
        }))
    }

    /// The command that reviews these messages. It names those whose expiry raises no alert.
    pub fn review(&self, seqs: Vec<Seq>) -> Result<Command, KvError> {
        let mut routine = Vec::new();
        for &seq in &seqs {
            if let Some(row) = query::queued_at(self.view, self.domain, seq)?
                && self.expires_quietly(row)?
            {
                routine.push(seq);
            }
        }
        let domain = self.domain.clone();
        Ok(Command::Review {
            domain,
            seqs,
            routine,
        })
    }

    /// Whether the expiry of this queued message raises no alert.
    pub fn expires_quietly(&self, row: QueueEntry) -> Result<bool, KvError> {
        let needs_a_person =
            holdup::is_refused(&row) && self.policy.probation == Probation::Endless;
        Ok(!needs_a_person && self.judge(row)?.is_some_and(|it| it.is_routine()))
    }

    /// Whether the primary has accepted a message that came into the cluster after this one.
    pub fn is_overtaken(&self, row: &QueueEntry) -> bool {
        self.log.has_accepted_later_mail(row.message)
    }

    /// Whether the primary has refused mail of a backlog, and has accepted none of that backlog.
    pub fn refuses_whole_backlog(&self) -> Result<bool, KvError> {
        self.keeps_refused(|row| {
            let received_at = row.message.at();
            self.backlog_of(received_at).is_some()
                && !self.log.has_accepted_backlog_since(received_at)
        })
    }

    /// Whether such a message was refused, and is still kept.
    fn keeps_refused(&self, is_it: impl Fn(&QueueEntry) -> bool) -> Result<bool, KvError> {
        for row in self.kept_refused() {
            if is_it(&row?) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The oldest messages that were refused. They may be queued for their next try, or deferred since.
    fn kept_refused(&self) -> impl Iterator<Item = Result<QueueEntry, KvError>> + '_ {
        let refused = query::in_order(None, |after, limit| {
            query::refused_after(self.view, self.domain, after, limit)
        });
        let queued = query::in_order(None, |after, limit| {
            query::queued(self.view, self.domain, after, limit)
        });
        let is_other = |row: &QueueEntry| !row.was_refused && !holdup::is_refused(row);
        let rows = refused.take(ROWS_MAX).chain(queued.take(ROWS_MAX));
        rows.filter(move |row| !row.as_ref().is_ok_and(is_other))
    }

    fn backlogs(&self) -> impl DoubleEndedIterator<Item = Backlog> + '_ {
        let at = self.log.changed_at();
        self.outages.iter().copied().chain([Backlog::Change { at }])
    }

    fn backlog_of(&self, received_at: Timestamp) -> Option<Backlog> {
        self.backlogs().find(|backlog| match *backlog {
            Backlog::Outage { since, until } => (since..=until).contains(&received_at),
            Backlog::Change { at } => received_at <= at,
        })
    }

    /// Whether real mail comes this way without an outage: to a first MX, or to a server that is not checked for
    /// outages, such as one that fetches its mail. That mail waits long for its first answer.
    fn is_traffic(&self, received_at: Timestamp, first_answered_at: Timestamp) -> bool {
        self.policy.first_mx
            || first_answered_at.since(received_at) >= LONG_WAIT
                && self.backlog_of(received_at).is_none()
    }
}
