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

use super::books::Books;
use super::exit::{self, How};
use super::message_rows::{MessageRows, answer, set_answer, shortened};
use super::usage::Movement;
use super::{Logged, lease, message, pending_dsn, refuse};
use crate::policy::Probation;
use crate::probation::{Before, Health, Judgement, judge};
use crate::{
    Cause, Effect, Ended, Fate, Kv, KvError, Outcome, Refusal, Reply, Seq, Silence, Verdict, fate,
    level, query, row, tables,
};

/// Judges the refusals of one entry.
struct RefusalJudge {
    probation: Probation,
    health: Health,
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
    let mut books = Books::open(kv, when, seq, domain)?;
    let mut judging = RefusalJudge::open(kv, &books, outcomes)?;
    let mut by_message: BTreeMap<MessageId, Vec<&Outcome>> = BTreeMap::new();
    for outcome in outcomes {
        by_message.entry(outcome.message).or_default().push(outcome);
    }
    query::prefetch_queued(kv, domain, by_message.keys().copied())?;
    for (id, outcomes) in by_message {
        if let Some(rows) = MessageRows::find(kv, domain, id)? {
            settle(kv, &mut books, rows, &outcomes, &mut judging, effects)?;
        }
    }
    books.close(kv)?;
    judging.close(kv, domain)?;
    Ok(Reply::Done)
}

/// Applies the results of one message in one domain.
fn settle(
    kv: &mut dyn Kv,
    books: &mut Books<'_>,
    mut rows: MessageRows<'_>,
    outcomes: &[&Outcome],
    judging: &mut RefusalJudge,
    effects: &mut Vec<Effect>,
) -> Result<(), KvError> {
    let attempts = rows.queued.attempts.saturating_add(1);
    // Delivered recipients: those that end now, and those that had left the queue during the delivery.
    let (mut settled, mut late) = (Vec::new(), Vec::new());
    let mut is_answered = false;
    for outcome in outcomes {
        let recipient = outcome.recipient;
        let now = proto::Answer {
            reply: shortened(&outcome.reply),
            at_ms: books.when.at.0,
            spam: outcome.verdict == Verdict::RefusedAsSpam,
            ..answer(&rows.queued, recipient)
        };
        if !rows.queued.recipients.contains(&recipient) {
            if outcome.verdict.is_delivered() {
                late.push(recipient);
                let suspended = [&rows.on_hold, &rows.deleted];
                if suspended
                    .iter()
                    .any(|it| it.recipients.contains(&recipient))
                {
                    rows.end(now, How::Delivered);
                    settled.push(recipient);
                    is_answered = true;
                }
            }
            continue;
        }
        is_answered = true;
        match outcome.verdict {
            Verdict::Deferred | Verdict::InDoubt => {
                rows.queued.last_reply.clone_from(&now.reply);
                set_answer(&mut rows.queued, now);
            }
            Verdict::Delivered | Verdict::Relayed => {
                rows.end(now, How::Delivered);
                settled.push(recipient);
            }
            Verdict::Refused | Verdict::RefusedAsSpam if mutant("refused-mail-is-dropped") => {
                rows.queued.recipients.retain(|it| *it != recipient);
            }
            Verdict::Refused | Verdict::RefusedAsSpam => {
                rows.refused.attempts = attempts;
                judging.refused(books, &mut rows, now);
            }
        }
    }
    let reprieved = delivered_after_all(kv, books, &rows, &late, effects)?;
    settled.extend(&reprieved);
    notify_of_relays(kv, books, &rows, outcomes, &settled, effects)?;
    if !is_answered {
        if !reprieved.is_empty() {
            books.total += message::let_go(kv, books.when, &rows.envelope, rows.seq, effects)?;
        }
        return Ok(());
    }
    if !rows.queued.recipients.is_empty() {
        rows.queued.attempts = attempts;
        rows.queued.retry_at_ms = 0;
        if outcomes.iter().any(|o| o.verdict == Verdict::InDoubt) {
            rows.queued.doubts = rows.queued.doubts.saturating_add(1);
            let wait = retry::doubt_delay(rows.queued.doubts);
            rows.queued.retry_at_ms = books.when.at.plus(wait).0;
        }
    }
    let delivered = outcomes.iter().filter(|o| o.verdict.is_delivered());
    let delivered: Vec<u32> = delivered.map(|outcome| outcome.recipient).collect();
    if rows.queued.delay_notified {
        pending_dsn::withdraw(kv, &rows.envelope, Kind::Delayed, &delivered)?;
    }
    let movement = if delivered.is_empty() {
        Movement::Returned
    } else {
        Movement::Delivered
    };
    rows.put(kv, books, movement, effects)
}

/// These recipients were delivered, and may have ended otherwise meanwhile. Corrects their fates, and withdraws the
/// notification if it is not written yet. Returns the recipients for which anything has changed.
fn delivered_after_all(
    kv: &mut dyn Kv,
    books: &Books<'_>,
    rows: &MessageRows<'_>,
    late: &[u32],
    effects: &mut Vec<Effect>,
) -> Result<Vec<u32>, KvError> {
    if late.is_empty() {
        return Ok(Vec::new());
    }
    let mut changed = pending_dsn::withdraw(kv, &rows.envelope, Kind::Failed, late)?;
    let delivered = |to: &Ended| late.contains(&to.recipient).then_some(Fate::Delivered);
    let id = rows.envelope.id;
    changed.extend(exit::revise(kv, books.when, id, delivered, effects)?);
    Ok(changed)
}

/// The cluster reports a delivery that the sender asked about, if the primary does not.
fn notify_of_relays(
    kv: &mut dyn Kv,
    books: &Books<'_>,
    rows: &MessageRows<'_>,
    outcomes: &[&Outcome],
    settled: &[u32],
    effects: &mut Vec<Effect>,
) -> Result<(), KvError> {
    if books.level < level::RELAYED || fate::is_forged(&rows.envelope, books.level) {
        return Ok(());
    }
    let now = books.when.at;
    let is_news = |outcome: &&&Outcome| {
        let is_first = answer(&rows.queued, outcome.recipient).before() != proto::State::Delivered;
        outcome.verdict == Verdict::Relayed && settled.contains(&outcome.recipient) && is_first
    };
    let relayed = outcomes.iter().filter(is_news).map(|outcome| {
        let answer = proto::Answer {
            recipient: outcome.recipient,
            reply: shortened(&outcome.reply),
            at_ms: now.0,
            ..proto::Answer::default()
        };
        pending_dsn::recipient(&answer, proto::DsnReason::Relayed, &books.remote)
    });
    let (envelope, relayed) = (&rows.envelope, relayed.collect());
    pending_dsn::add(kv, books, envelope, Kind::Relayed, relayed, now, effects)
}

impl RefusalJudge {
    /// The accepted recipients count before the refusals are judged.
    fn open(kv: &dyn Kv, books: &Books<'_>, outcomes: &[Outcome]) -> Result<Self, KvError> {
        let mut health = query::health(kv, books.domain)?;
        // The end of a pause removes the domain's own row, but not those of its hosts.
        if books.domain != &books.owner && health.since < books.policy.resumed_at {
            health = Health::default();
        }
        let taken = outcomes.iter().filter(|o| o.verdict.is_delivered());
        let taken = taken.count() as u64;
        if taken > 0 {
            health.took(books.when.at, taken);
        }
        // Refusals by an external server are final, because the problem is not a restored server, and the sender
        // should be told.
        let probation = if query::is_external(kv, books.domain)? {
            Probation::For(Duration::ZERO)
        } else {
            books.policy.probation
        };
        Ok(Self { probation, health })
    }

    /// Ends a refused recipient, or keeps it for another attempt.
    fn refused(&mut self, books: &Books<'_>, rows: &mut MessageRows<'_>, mut now: proto::Answer) {
        let at = books.when.at;
        let before = Before {
            refusals: now.refusals,
            first: Timestamp(now.first_refused_ms),
        };
        self.health.refused = self.health.refused.saturating_add(1);
        let cause = Cause::Refused;
        let silence = Silence::of(&rows.envelope, now.recipient, cause, false, books.level);
        let retry_at = match judge(self.probation, self.health, before, at) {
            Judgement::Kept { retry_at } => retry_at,
            // Below level 6 no finished mail is kept. So mail whose sender is not notified stays until it expires.
            Judgement::Believed if !books.has_fates() && silence == Some(Silence::Forged) => None,
            Judgement::Believed => {
                let how = How::Failed {
                    cause,
                    reason: proto::DsnReason::Refused,
                    notify_from: at,
                };
                return rows.end(now, how);
            }
        };
        if now.refusals == 0 {
            now.first_refused_ms = at.0;
        }
        now.refusals = now.refusals.saturating_add(1);
        rows.refuse(now, retry_at);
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
