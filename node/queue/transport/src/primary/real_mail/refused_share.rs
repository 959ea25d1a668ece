//! Whether a primary is refusing real mail: it has refused most of the authenticated mail of a backlog, or of a first
//! MX's recent traffic, and the sample is large enough.
//!
//! The rule counts the domains of authenticated senders in the ledger's log of answers. *Traffic* is the mail of a
//! first MX, or mail outside a backlog that has waited long for its first reply. These samples are tried in order, and
//! the first that meets the rule is the result:
//!
//! | sample | its mail | refused domains, at least |
//! |---|---|--:|
//! | `Backlog`, change | came before the last end of a pause, or the last change of the primary | 5 |
//! | `Backlog`, outage | came during one outage of `--notify-after` or longer, or in the hour before it | 5 |
//! | `Alarm` | traffic that has come since the mail of the last alarm began | 5 |
//! | `Traffic`, recent | traffic that got its first reply in the last day | 5 |
//! | `Traffic`, sudden | the same in the last two hours, and after the last accepted message | 10 |
//!
//! The sudden sample exists only if the log has no accepted message in the last 30 minutes. Replies from before a
//! change of the primary or the end of a pause count only in the backlog of an outage.
//!
//! | case | result |
//! |---|---|
//! | no domain of the sample was accepted | refusals of recipients and of content count |
//! | some domain was accepted | only refusals of recipients count, because the filter evidently works |
//! | the same, but the sample has the last alarm, and over 3 times as many were refused | both kinds still count |
//! | the domains that count are below the minimum, or no more than the accepted ones | no alarm |
//! | no refused message of the sample is still kept | no alarm |
//! | a backlog ended less than 30 minutes ago, and some of it may yet be accepted | no new alarm yet |
//! | otherwise | an alarm, and `KeepRefusedMail` has the ledger retry the mail until it expires |

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{AnswerKind, Command, KvError, PROOF_KEPT, SenderAnswer, WhileUp};
use holdfast_mail::{Timestamp, mutant};

use super::{Backlog, ROWS_MAX, RealMail};

/// The minimum number of refused sender domains that raises an alarm.
pub(super) const SENDERS_MIN: usize = 5;

/// The period of the recent sample. A night has only spam, so a shorter time would raise false alarms.
const RECENT: Duration = Duration::from_secs(24 * 3600);

/// A working server that breaks must be noticed in less than a day. So it also raises an alarm if it refuses this many
/// sender domains in a row within `SUDDEN`.
const SUDDEN_SENDERS_MIN: usize = 10;
const SUDDEN: Duration = Duration::from_secs(2 * 3600);

/// An alarm about refused content lasts while the refused sender domains outnumber the accepted ones by more than this
/// factor.
const ALARM_LASTS_FACTOR: usize = 3;

/// How long after the server's return the rest of a backlog is awaited. It may be greylisted.
const BACKLOG_AWAITED: Duration = Duration::from_secs(30 * 60);

/// While the primary refuses new mail, `KeepRefusedMail` also covers the mail that will arrive within this time. The
/// command is repeated when half of that time is over.
const KEPT_AHEAD: Duration = Duration::from_secs(3600);

/// The evidence that a primary is refusing real mail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedShare {
    /// Numbers of authenticated sender domains. For a long backlog they are a sample.
    pub refused: usize,
    pub accepted: usize,
    /// When the first of the refused messages came.
    pub since: Timestamp,
    /// When the server came back. `None`: the mail is no backlog, or the server is down again.
    pub backlog_ended_at: Option<Timestamp>,
    /// Makes the ledger retry the mail until it expires. `None`: it does so already.
    pub keep_command: Option<Command>,
}

/// Mail that is judged together.
#[derive(Clone, Copy)]
enum Sample {
    Backlog(Backlog),
    /// The traffic that the server has first answered since this time.
    Traffic {
        since: Timestamp,
        senders_min: usize,
    },
    /// The traffic since an alarm began, as long as mail of that alarm is kept.
    Alarm {
        since: Timestamp,
        until: Timestamp,
    },
}

impl RealMail<'_> {
    /// `None`: the primary is not refusing real mail, or that mail is delivered or gone.
    pub fn refused_share(&self) -> Result<Option<RefusedShare>, KvError> {
        if self
            .log
            .entries()
            .iter()
            .all(|it| it.kind() == AnswerKind::Accepted)
        {
            return Ok(None);
        }
        for sample in self.samples() {
            let Some(share) = self.count(sample) else {
                continue;
            };
            let is_new = self.log.kept().1 < share.since;
            if !(is_new && self.awaits_backlog()?)
                && self.keeps_refused(|row| self.has_row(sample, row))?
            {
                return Ok(Some(share));
            }
        }
        Ok(None)
    }

    fn samples(&self) -> impl Iterator<Item = Sample> + '_ {
        let (since, until) = self.log.kept();
        let recent = Sample::Traffic {
            since: self.now.minus(RECENT),
            senders_min: SENDERS_MIN,
        };
        let accepted = self
            .log
            .entries()
            .iter()
            .filter(|it| it.kind() == AnswerKind::Accepted);
        let accepted_at = Timestamp(accepted.map(|it| it.answered_ms).max().unwrap_or_default());
        let sudden = (self.now.since(accepted_at) >= PROOF_KEPT).then(|| Sample::Traffic {
            since: Timestamp(accepted_at.0 + 1).max(self.now.minus(SUDDEN)),
            senders_min: SUDDEN_SENDERS_MIN,
        });
        let traffic = [Sample::Alarm { since, until }, recent]
            .into_iter()
            .chain(sudden);
        let traffic = traffic.filter(|_| !mutant("first-mx-is-not-judged"));
        self.backlogs().rev().map(Sample::Backlog).chain(traffic)
    }

    /// Returns the evidence if the server has refused most of the sample, and at least the minimum of sender domains.
    fn count(&self, sample: Sample) -> Option<RefusedShare> {
        let entries = self
            .log
            .entries()
            .iter()
            .filter(|it| self.has_entry(sample, it));
        let (accepted, mut refused): (Vec<&SenderAnswer>, Vec<_>) =
            entries.partition(|it| it.kind() == AnswerKind::Accepted);
        let domains = |entries: &[&SenderAnswer]| {
            BTreeSet::from_iter(entries.iter().map(|it| it.sender)).len()
        };
        // A filter that lets some mail through works. But a few messages do not end an alarm.
        let alarm_lasts =
            self.has_alarm(sample) && domains(&refused) > ALARM_LASTS_FACTOR * domains(&accepted);
        if !accepted.is_empty() && !alarm_lasts && !mutant("refused-content-always-counts") {
            refused.retain(|it| it.kind() == AnswerKind::RefusedRecipient);
        }
        let (senders, accepted) = (domains(&refused), domains(&accepted));
        let senders_min = match sample {
            _ if mutant("one-refusal-is-enough") => 1,
            Sample::Traffic { senders_min, .. } => senders_min,
            Sample::Backlog(_) | Sample::Alarm { .. } => SENDERS_MIN,
        };
        let is_most =
            senders > accepted && (accepted == 0 || !mutant("one-accepted-message-is-enough"));
        let since = Timestamp(refused.first()?.received_ms);
        (senders >= senders_min && is_most).then(|| RefusedShare {
            refused: senders,
            accepted,
            since,
            backlog_ended_at: match sample {
                Sample::Backlog(backlog) => Some(backlog.end()).filter(|end| *end < self.now),
                _ => None,
            },
            keep_command: self.keep_command(sample, since),
        })
    }

    fn has_alarm(&self, sample: Sample) -> bool {
        let (since, _) = self.log.kept();
        since != Timestamp::default()
            && match sample {
                Sample::Backlog(backlog) => self.backlog_of(since) == Some(backlog),
                Sample::Traffic { .. } => false,
                Sample::Alarm { .. } => true,
            }
    }

    fn keep_command(&self, sample: Sample, since: Timestamp) -> Option<Command> {
        // With `--while-up pass`, new mail is queued too, if the node does not pass the refusal on to the sender.
        let gets_new_mail = self.policy.first_mx || self.policy.while_up == WhileUp::Pass;
        let (needed_until, until) = match sample {
            Sample::Backlog(backlog) if !gets_new_mail => (backlog.end(), backlog.end()),
            _ => (self.now.plus(KEPT_AHEAD / 2), self.now.plus(KEPT_AHEAD)),
        };
        // During an outage, the end of its backlog is always now. That mail cannot bounce for a refusal before the
        // server is back, so it needs no command yet.
        let is_needed = self.log.kept().1 < needed_until && needed_until != self.now;
        is_needed.then(|| Command::KeepRefusedMail {
            domain: self.domain.clone(),
            since_ms: since.0,
            until_ms: until.0,
        })
    }

    fn has_entry(&self, sample: Sample, entry: &SenderAnswer) -> bool {
        let received_at = Timestamp(entry.received_ms);
        // The replies of a former primary say nothing about the present one.
        let is_current = Timestamp(entry.answered_ms) >= self.log.changed_at();
        (is_current || matches!(sample, Sample::Backlog(Backlog::Outage { .. })))
            && self.has(sample, received_at, Timestamp(entry.first_answered_ms))
    }

    fn has_row(&self, sample: Sample, row: &QueueEntry) -> bool {
        let received_at = row.message.at();
        !matches!(sample, Sample::Alarm { until, .. } if until < received_at)
            && self.has(
                sample,
                received_at,
                row.first_answered_at.unwrap_or_default(),
            )
    }

    fn has(&self, sample: Sample, received_at: Timestamp, first_answered_at: Timestamp) -> bool {
        let is_traffic = || self.is_traffic(received_at, first_answered_at);
        match sample {
            Sample::Backlog(backlog) => self.backlog_of(received_at) == Some(backlog),
            Sample::Traffic { since, .. } => since <= first_answered_at && is_traffic(),
            Sample::Alarm { since, .. } => since <= received_at && is_traffic(),
        }
    }

    /// Whether the server has just come back, and may yet accept the rest of the backlog.
    pub(super) fn awaits_backlog(&self) -> Result<bool, KvError> {
        let is_awaited = |backlog: Backlog| self.now.since(backlog.end()) < BACKLOG_AWAITED;
        if !self.backlogs().any(is_awaited) {
            return Ok(false);
        }
        let queued = query::queued(self.view, self.domain, None, ROWS_MAX)?;
        // Another node may get through where the first one was refused.
        let is_open = |row: &QueueEntry| !row.is_refused || row.round.is_open();
        Ok(queued
            .iter()
            .any(|row| is_open(row) && self.backlog_of(row.message.at()).is_some_and(is_awaited)))
    }
}

impl Backlog {
    pub(super) fn end(self) -> Timestamp {
        match self {
            Self::Outage { until, .. } => until,
            Self::Change { at } => at,
        }
    }
}
