//! Report and SettleReports: a notification becomes a queued message, and is sent.
//!
//! Report does two things in one entry: it accepts the notification, and it removes the pending row. So the cluster
//! sends exactly one notification, whichever node fails. Before the entry is committed there is no notification,
//! and the next node writes it again. After it, no other Report can succeed.

use std::time::Duration;

use holdfast_mail::dsn::Kind;
use holdfast_mail::{Envelope, MessageId, NodeId, ReversePath, retry};
use holdfast_proto::ledger as proto;

use super::counts::{self, Change};
use super::message_rows::{let_go, shortened};
use super::tombstone::{self, Tombstone};
use super::usage::Fate;
use super::{BODY_OCTETS_MAX, Logged, bounce_sender, refuse};
use crate::query::envelope_of;
use crate::row::unreadable;
use crate::{
    Effect, Kv, KvError, Refusal, Reply, ReportFate, ReportOutcome, Seq, host, row, tables, wire,
};

/// How long a notification is tried. It has the null sender, so after that it is dropped.
pub const REPORT_KEPT: Duration = Duration::from_secs(5 * 24 * 3600);

/// What a Report is about.
pub(super) struct About {
    pub(super) message: MessageId,
    pub(super) kind: Kind,
    pub(super) version: u64,
}

pub(super) fn report(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    (node, epoch): (NodeId, u64),
    about: &About,
    envelope: &Envelope,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    // As in Accept: a repeated Report gets the same answer.
    let key = tables::message(envelope.id);
    if let Some(known) = row::get::<proto::MessageRow>(kv, &key)? {
        return Ok(Reply::Accepted {
            seq: Seq(known.seq),
        });
    }
    match tombstone::get(kv, envelope.id)? {
        Some(Tombstone::Completed { seq }) => return Ok(Reply::Accepted { seq }),
        Some(Tombstone::Cancelled { .. }) => return refuse(Refusal::Cancelled),
        None => {}
    }
    if tombstone::is_stale(envelope.id, when.at) {
        return refuse(Refusal::Stale);
    }
    if !bounce_sender::is_held_by(kv, node, epoch)? {
        return refuse(Refusal::Fenced);
    }
    let original_key = tables::message(about.message);
    let pending_key = tables::pending_dsn(about.message, about.kind);
    let (Some(original), Some(pending)) = (
        row::get::<proto::MessageRow>(kv, &original_key)?,
        row::get::<proto::PendingDsnRow>(kv, &pending_key)?,
    ) else {
        return refuse(Refusal::DsnChanged);
    };
    if pending.version != about.version || pending.not_before_ms > when.at.0 {
        return refuse(Refusal::DsnChanged);
    }
    let original_seq = Seq(original.seq);
    let original = envelope_of(&original_key, original)?;
    let domain = match (
        &envelope.reverse_path,
        &original.reverse_path,
        &envelope.recipients[..],
    ) {
        (ReversePath::Null, ReversePath::Mailbox(sender), [only])
            if only.address == *sender
                && envelope.body.id == envelope.id
                && envelope.body.len <= BODY_OCTETS_MAX =>
        {
            only.address.domain()
        }
        _ => None,
    };
    let Some(domain) = domain else {
        return refuse(Refusal::Malformed);
    };

    let message = proto::MessageRow {
        seq: seq.0,
        envelope: Some(wire::envelope_to(envelope)),
    };
    row::put(kv, &key, &message);
    let arrived = Change::one_message(envelope.body.len);
    counts::change(kv, tables::TOTAL, arrived)?;
    if host::accepting_domain(kv, domain)?.is_some() {
        // The sender is a customer, so the customer's own primary gets the notification, like all the customer's
        // mail. No quota applies, because the notification cannot be returned.
        let queued = proto::QueueRow {
            message: envelope.id.to_bytes().to_vec().into(),
            recipients: vec![0],
            ..proto::QueueRow::default()
        };
        row::put(kv, &tables::queued(domain, seq), &queued);
        let came = [(Fate::Accepted, envelope.body.len)];
        counts::change_domain(kv, when, domain, arrived.and_pending(1), &came)?;
        effects.push(Effect::MailQueued {
            domain: domain.clone(),
        });
    } else {
        let report = proto::ReportRow {
            message: envelope.id.to_bytes().to_vec().into(),
            attempts: 0,
            last_reply: String::new(),
            next_at_ms: when.at.0,
            give_up_at_ms: when.at.plus(REPORT_KEPT).0,
        };
        row::put(kv, &tables::report(seq), &report);
        effects.push(Effect::ReportDue);
    }
    kv.delete(&pending_key);
    if let_go(kv, when, &original, original_seq, effects)? {
        let mut total = Change::default();
        total.take(Change::one_message(original.body.len));
        counts::change(kv, tables::TOTAL, total)?;
    }
    Ok(Reply::Accepted { seq })
}

pub(super) fn settle(
    kv: &mut dyn Kv,
    when: Logged,
    (node, epoch): (NodeId, u64),
    outcomes: &[ReportOutcome],
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if !bounce_sender::is_held_by(kv, node, epoch)? {
        return refuse(Refusal::Fenced);
    }
    let mut total = Change::default();
    for outcome in outcomes {
        let key = tables::report(outcome.seq);
        let Some(mut report) = row::get::<proto::ReportRow>(kv, &key)? else {
            continue;
        };
        if outcome.fate == ReportFate::Deferred {
            report.attempts = report.attempts.saturating_add(1);
            report.last_reply = shortened(&outcome.reply);
            report.next_at_ms = when.at.plus(retry::external_delay(report.attempts)).0;
            row::put(kv, &key, &report);
            continue;
        }
        kv.delete(&key);
        let id = wire::message_id(&report.message).map_err(|e| unreadable(&key, e))?;
        let message_key = tables::message(id);
        if let Some(message) = row::get::<proto::MessageRow>(kv, &message_key)? {
            let envelope = envelope_of(&message_key, message)?;
            if let_go(kv, when, &envelope, outcome.seq, effects)? {
                total.take(Change::one_message(envelope.body.len));
            }
        }
    }
    counts::change(kv, tables::TOTAL, total)?;
    Ok(Reply::Done)
}
