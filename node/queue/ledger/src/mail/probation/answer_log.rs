//! The log of a primary's latest answers to authenticated senders.
//!
//! The ledger only keeps these facts. The nodes decide whether they show a server that refuses real mail
//! (`transport/src/primary/real_mail/`), and then propose `KeepRefusedMail`. So that rule can change without a new
//! feature level.

use holdfast_mail::{Envelope, MessageId, Timestamp, mutant};
use holdfast_proto::ledger as proto;
pub use proto::answer_log::{Entry as SenderAnswer, Kind as AnswerKind};

use super::refusals::Moment;
use super::rule::LONG_WAIT;
use super::{is_postmaster, name_hash};
use crate::mail::outcome::judge::RefusedRecipient;
use crate::mail::queue::message_rows::{MessageRows, answer, set_answer};
use crate::migration::mail::acceptance_history;
use crate::{AttemptResult, reply_codes};

/// The answers about the newest mail stay. So the log of a long backlog is a fair sample of its end.
const ENTRIES_MAX: usize = 64;

#[derive(Clone, Debug, Default, PartialEq)]
pub struct AnswerLog(proto::AnswerLog);

impl AnswerLog {
    pub(crate) fn from_row(row: proto::HealthRow, now: Timestamp) -> Self {
        Self(acceptance_history::answer_log(row, now).unwrap_or_default())
    }

    pub(crate) fn into_field(self) -> Option<proto::AnswerLog> {
        (self != Self::default()).then_some(self.0)
    }

    /// One entry for each sender domain, hour and kind of answer, the oldest mail first. Only the mail of a first MX is
    /// logged, and mail that has waited for the server.
    pub fn entries(&self) -> &[SenderAnswer] {
        &self.0.entries
    }

    /// The last end of a pause, or change of the server.
    pub fn changed_at(&self) -> Timestamp {
        Timestamp(self.0.changed_ms)
    }

    /// The times of the last `KeepRefusedMail`.
    pub fn kept(&self) -> (Timestamp, Timestamp) {
        (
            Timestamp(self.0.kept_since_ms),
            Timestamp(self.0.kept_until_ms),
        )
    }

    /// Whether the primary has accepted a message that came into the cluster after this one.
    pub fn has_accepted_later_mail(&self, message: MessageId) -> bool {
        message.at().0 < self.0.newest_accepted_ms
    }

    pub fn has_accepted_backlog_since(&self, time: Timestamp) -> bool {
        self.0.backlog_accepted_ms >= time.0
    }

    /// When the primary last accepted mail that passes DMARC by SPF alone, if it has refused such mail since.
    pub fn refuses_spf_only_since(&self) -> Option<Timestamp> {
        let accepted_ms = self.0.spf_only_accepted_ms;
        (accepted_ms < self.0.spf_only_refused_ms).then_some(Timestamp(accepted_ms))
    }

    pub(super) fn server_has_changed(&mut self, now: Timestamp) {
        self.0.changed_ms = now.0;
    }

    pub(super) fn keep(&mut self, since: Timestamp, until: Timestamp) {
        self.0.kept_since_ms = since.0;
        self.0.kept_until_ms = self.0.kept_until_ms.max(until.0);
    }

    fn add(&mut self, at: &Moment, envelope: &Envelope, answer: &proto::Answer, kind: AnswerKind) {
        if is_for_postmaster(envelope, answer.recipient) {
            return;
        }
        match kind {
            _ if !envelope.relies_on_spf() => {}
            AnswerKind::Accepted => self.0.spf_only_accepted_ms = at.now.0,
            _ => self.0.spf_only_refused_ms = at.now.0,
        }
        let has_waited =
            envelope.received_at <= at.returned_at || has_waited_long(envelope, answer);
        let Some(domain) = envelope.authenticated_domain() else {
            return;
        };
        if !(at.is_first_mx || has_waited) {
            return;
        }
        let new = SenderAnswer {
            sender: name_hash(domain.as_str()),
            kind: kind.into(),
            received_ms: envelope.received_at.0,
            first_answered_ms: answer.first_answered_ms,
            answered_ms: at.now.0,
        };
        // An hour's mail shares an entry. Later mail must not take the entry out of a backlog.
        let period = |ms: u64| (ms / 3_600_000, ms <= at.returned_at.0);
        let is_alike = |old: &SenderAnswer| {
            (old.sender, old.kind, period(old.received_ms))
                == (new.sender, new.kind, period(new.received_ms))
        };
        let entries = &mut self.0.entries;
        entries.retain(|old| {
            let is_earlier_refusal = (old.sender, old.received_ms) == (new.sender, new.received_ms)
                && old.kind() != AnswerKind::Accepted;
            !(is_earlier_refusal || is_alike(old) && old.received_ms <= new.received_ms)
        });
        if !entries.iter().any(is_alike) {
            let position = entries.partition_point(|old| old.received_ms <= new.received_ms);
            entries.insert(position, new);
            entries.drain(..entries.len().saturating_sub(ENTRIES_MAX));
        }
    }

    /// Notes the answers about the queued recipients of one message, before its refusals are judged.
    pub(super) fn answered(
        &mut self,
        at: &Moment,
        rows: &mut MessageRows<'_>,
        outcomes: &[&AttemptResult],
    ) {
        for outcome in outcomes {
            let mut before = answer(&rows.queued, outcome.recipient);
            if before.at_ms == 0 {
                before.first_answered_ms = at.now.0;
                before.first_codes = reply_codes(&outcome.reply);
            }
            let envelope = &rows.envelope;
            if !outcome.verdict.is_delivered() {
                set_answer(&mut rows.queued, before);
                continue;
            }
            self.add(at, envelope, &before, AnswerKind::Accepted);
            let newest = &mut self.0.newest_accepted_ms;
            *newest = envelope.id.at().min(at.now).0.max(*newest);
            if envelope.received_at <= at.returned_at
                && !is_for_postmaster(envelope, outcome.recipient)
            {
                self.0.backlog_accepted_ms = at.now.0;
            }
        }
    }

    /// Notes a refusal after its round.
    pub(super) fn refused(&mut self, at: &Moment, envelope: &Envelope, refusal: &RefusedRecipient) {
        let kind = match refusal.verdict {
            status if status.refuses_content() => AnswerKind::RefusedContent,
            status if status.is_refused() => AnswerKind::RefusedRecipient,
            _ => return,
        };
        self.add(at, envelope, &refusal.answer, kind);
    }

    /// Whether this refused recipient is retried until it expires.
    pub(super) fn distrusts(
        &self,
        at: &Moment,
        envelope: &Envelope,
        answer: &proto::Answer,
    ) -> bool {
        let received_at = envelope.received_at;
        let has_accepted_none = received_at <= at.returned_at
            && !self.has_accepted_backlog_since(received_at)
            || has_waited_long(envelope, answer) && at.last_accepted_at < received_at;
        has_accepted_none
            || received_at.0 <= self.0.kept_until_ms && !mutant("refused-real-mail-ends")
    }
}

fn has_waited_long(envelope: &Envelope, answer: &proto::Answer) -> bool {
    Timestamp(answer.first_answered_ms).since(envelope.received_at) >= LONG_WAIT
}

fn is_for_postmaster(envelope: &Envelope, recipient: u32) -> bool {
    let to = envelope.recipients.get(recipient as usize);
    to.is_some_and(|to| is_postmaster(&to.address))
}
