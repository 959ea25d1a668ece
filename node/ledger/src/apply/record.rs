//! Settle: the results of delivery attempts.
//!
//! The lease's epoch protects them. Results for completed recipients are ignored, so a batch that is repeated after
//! a lost reply does no harm. The primary has got those messages, and this cannot be undone here. Refusals are judged
//! (see [`crate::probation`]).

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_mail::dsn::Kind;
use holdfast_mail::{Domain, MessageId, NodeId, Timestamp, mutant, retry};
use holdfast_proto::ledger as proto;

use super::counts::{self, Change};
use super::message_rows::{Left, MessageRows, answer, set_answer, shortened};
use super::pending_dsn;
use super::usage::Fate;
use super::{Logged, lease, refuse};
use crate::policy::Probation;
use crate::probation::{Before, Health, Judgement, judge};
use crate::{
    Effect, Kv, KvError, Outcome, Refusal, Reply, Seq, Verdict, level, query, row, tables,
};

/// Judges the refusals of one entry.
struct RefusalJudge {
    seq: Seq,
    probation: Probation,
    health: Health,
    remote: String,
    /// Whether the cluster reports successful deliveries, because the primary does not.
    tells_of_relays: bool,
}

pub(super) fn record(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    (domain, node, epoch): (&Domain, NodeId, u64),
    outcomes: &[Outcome],
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if lease::held_by(kv, domain, node, epoch)?.is_none() {
        return refuse(Refusal::Fenced);
    }
    let mut judging = RefusalJudge::open(kv, when, seq, domain, outcomes)?;
    let mut by_message: BTreeMap<MessageId, Vec<&Outcome>> = BTreeMap::new();
    for outcome in outcomes {
        by_message.entry(outcome.message).or_default().push(outcome);
    }
    let (mut in_domain, mut total) = (Change::default(), Change::default());
    let mut went = Vec::new();
    for (id, outcomes) in by_message {
        let left = settle(kv, when, domain, id, &outcomes, &mut judging, effects)?;
        if let Some(len) = left.domain.message() {
            let is_delivered = outcomes.iter().any(|o| o.verdict.is_delivered());
            let fate = if is_delivered {
                Fate::Delivered
            } else {
                Fate::Returned
            };
            went.push((fate, len));
        }
        in_domain.take(left.domain);
        total.take(left.cluster);
        if mutant("counts-freed-twice") {
            total.take(left.cluster);
        }
    }
    counts::change_domain(kv, when, domain, in_domain, &went)?;
    counts::change(kv, tables::TOTAL, total)?;
    judging.close(kv, domain)?;
    Ok(Reply::Done)
}

impl RefusalJudge {
    /// The accepted recipients count before the refusals are judged.
    fn open(
        kv: &dyn Kv,
        when: Logged,
        seq: Seq,
        domain: &Domain,
        outcomes: &[Outcome],
    ) -> Result<Self, KvError> {
        let mut health = query::health(kv, domain)?;
        let taken = outcomes.iter().filter(|o| o.verdict.is_delivered());
        let taken = taken.count() as u64;
        if taken > 0 {
            health.took(when.at, taken);
        }
        Ok(Self {
            seq,
            // Refusals by an external server are final, because the problem is not a restored server, and the
            // sender should be told.
            probation: match query::is_external(kv, domain)? {
                true => Probation::For(Duration::ZERO),
                false => query::policy(kv, domain)?.probation,
            },
            health,
            remote: query::domain(kv, domain)?.map_or(String::new(), |d| d.primary.host),
            tells_of_relays: query::level(kv)? >= level::RELAYED,
        })
    }

    fn close(self, kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
        // For a domain without a record, the data is deleted with its last message.
        if !row::exists(kv, &tables::counts(domain))? && !row::exists(kv, &tables::domain(domain))?
        {
            kv.delete(&tables::health(domain));
        } else if self.health != query::health(kv, domain)? {
            let health = proto::HealthRow {
                since_ms: self.health.since.0,
                last_ms: self.health.last.0,
                taken: self.health.taken,
                refused: self.health.refused,
            };
            row::put(kv, &tables::health(domain), &health);
        }
        Ok(())
    }
}

/// Applies the results of one message in one domain.
fn settle(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    id: MessageId,
    outcomes: &[&Outcome],
    judging: &mut RefusalJudge,
    effects: &mut Vec<Effect>,
) -> Result<Left, KvError> {
    let Some(mut rows) = MessageRows::find(kv, domain, id)? else {
        return Ok(Left::default());
    };
    let attempts = rows.queued.attempts.saturating_add(1);
    let mut failed = Vec::new();
    let mut late = Vec::new();
    let mut settled = Vec::new();
    let mut answered = false;
    for outcome in outcomes {
        let Some(at) = rows
            .queued
            .recipients
            .iter()
            .position(|recipient| *recipient == outcome.recipient)
        else {
            if outcome.verdict.is_delivered() {
                // The delivery was running when the message was put on hold or deleted.
                let suspended = &mut rows.suspended.recipients;
                settled
                    .extend(suspended.extract_if(.., |suspended| *suspended == outcome.recipient));
                answered |= !settled.is_empty();
                late.push(outcome.recipient);
            }
            continue;
        };
        answered = true;
        let reply = shortened(&outcome.reply);
        let before = answer(&rows.queued, outcome.recipient);
        let now = proto::Answer {
            recipient: outcome.recipient,
            reply: reply.clone(),
            at_ms: when.at.0,
            ..before
        };
        match outcome.verdict {
            Verdict::Deferred | Verdict::InDoubt => {
                rows.queued.last_reply = reply;
                set_answer(&mut rows.queued, now);
            }
            Verdict::Delivered | Verdict::Relayed => {
                settled.push(rows.queued.recipients.remove(at));
            }
            Verdict::Refused if mutant("refused-mail-is-dropped") => {
                rows.queued.recipients.remove(at);
            }
            Verdict::Refused => {
                rows.queued.recipients.remove(at);
                rows.refused.attempts = attempts;
                let judgement = match judging.judge(when, &now) {
                    // The sender is not notified, so the message is kept until its hold is over.
                    Judgement::Believed
                        if pending_dsn::is_withheld(&rows.envelope, outcome.recipient) =>
                    {
                        Judgement::Kept { retry_at: None }
                    }
                    judgement => judgement,
                };
                match judgement {
                    Judgement::Believed => {
                        failed.push(judging.dsn_recipient(
                            when,
                            outcome,
                            proto::DsnReason::Refused,
                        ));
                    }
                    Judgement::Kept { retry_at } => rows.refuse(
                        proto::Answer {
                            refusals: now.refusals.saturating_add(1),
                            first_refused_ms: if now.refusals == 0 {
                                when.at.0
                            } else {
                                now.first_refused_ms
                            },
                            ..now
                        },
                        retry_at,
                    ),
                }
            }
        }
    }
    // The message was delivered after all. If its sender was not notified yet, there will be no notification.
    let withdrawn = pending_dsn::withdraw(kv, &rows.envelope, Kind::Failed, &late)?;
    if judging.tells_of_relays && !rows.envelope.may_be_forged() {
        let is_news = |to: &u32| settled.contains(to) || withdrawn.contains(to);
        let relayed = outcomes
            .iter()
            .filter(|outcome| outcome.verdict == Verdict::Relayed && is_news(&outcome.recipient))
            .map(|outcome| judging.dsn_recipient(when, outcome, proto::DsnReason::Relayed));
        pending_dsn::add(
            kv,
            judging.seq,
            &rows.envelope,
            Kind::Relayed,
            relayed.collect(),
            when.at,
            effects,
        )?;
    }
    if !answered {
        return if !withdrawn.is_empty() {
            release(kv, when, &rows, effects)
        } else {
            Ok(Left::default())
        };
    }
    if !rows.queued.recipients.is_empty() {
        rows.queued.attempts = attempts;
        rows.queued.retry_at_ms = 0;
        if outcomes.iter().any(|o| o.verdict == Verdict::InDoubt) {
            rows.queued.doubts = rows.queued.doubts.saturating_add(1);
            let wait = retry::doubt_delay(rows.queued.doubts);
            rows.queued.retry_at_ms = when.at.plus(wait).0;
        }
    }
    if rows.queued.delay_told {
        let delivered: Vec<u32> = outcomes
            .iter()
            .filter(|outcome| outcome.verdict.is_delivered())
            .map(|outcome| outcome.recipient)
            .collect();
        pending_dsn::withdraw(kv, &rows.envelope, Kind::Delayed, &delivered)?;
    }
    pending_dsn::add(
        kv,
        judging.seq,
        &rows.envelope,
        Kind::Failed,
        failed,
        when.at,
        effects,
    )?;
    rows.put(kv, when, effects)
}

/// Drops the message if only a pending notification was left of it.
fn release(
    kv: &mut dyn Kv,
    when: Logged,
    rows: &MessageRows<'_>,
    effects: &mut Vec<Effect>,
) -> Result<Left, KvError> {
    let mut left = Left::default();
    if super::message_rows::let_go(kv, when, &rows.envelope, rows.seq, effects)? {
        left.cluster = Change::one_message(rows.envelope.body.len);
    }
    Ok(left)
}

impl RefusalJudge {
    /// The notification data for this attempt.
    fn dsn_recipient(
        &self,
        when: Logged,
        outcome: &Outcome,
        why: proto::DsnReason,
    ) -> proto::DsnRecipient {
        proto::DsnRecipient {
            recipient: outcome.recipient,
            why: why.into(),
            reply: shortened(&outcome.reply),
            at_ms: when.at.0,
            remote: self.remote.clone(),
        }
    }

    fn judge(&mut self, when: Logged, answer: &proto::Answer) -> Judgement {
        let before = Before {
            refusals: answer.refusals,
            first: Timestamp(answer.first_refused_ms),
        };
        self.health.refused = self.health.refused.saturating_add(1);
        judge(self.probation, self.health, before, when.at)
    }
}
