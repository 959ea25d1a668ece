//! Report, WithholdReports and SettleReports: a notification becomes a queued message, and is sent.
//!
//! Report does two things in one entry: it accepts the notification, and it removes the pending row. So the cluster
//! sends exactly one notification, whichever node fails. Before the entry is committed there is no notification,
//! and the next node writes it again. After it, no other Report can succeed.
//!
//! A bounce can wait for days: because of the rate limit, or for the sender's server. Its mail may be redelivered
//! meanwhile, so each message knows its bounces, and a delivery withdraws them. The sender counts as notified only when
//! a server has accepted the bounce.

use std::time::Duration;

use holdfast_mail::dsn::Kind;
use holdfast_mail::routing::retry;
use holdfast_mail::{Domain, Envelope, MessageId, NodeId, ReversePath};
use holdfast_proto::ledger as proto;

use super::pending_dsn;
use crate::customers::allowance;
use crate::customers::usage::apply::Movement;
use crate::mail::domain::host;
use crate::mail::exit::EndReason;
use crate::mail::lease::bounce_sender;
use crate::mail::queue::counts::{self, Change};
use crate::mail::queue::message_rows::shortened;
use crate::mail::{accept, exit, message};
use crate::row::unreadable;
use crate::wire::field::Field;
use crate::{
    BODY_BYTES_MAX, Effect, Kv, KvError, KvRead, Refusal, Reply, ReportFate, ReportOutcome, Seq,
    Tx, query, refuse, row, tables, wire,
};

/// Messages that one notification may be about.
pub const MERGED_MAX: usize = 256;

/// How long a notification is tried. It has the null sender, so after that it is dropped.
pub const REPORT_KEPT: Duration = Duration::from_secs(5 * 24 * 3600);

pub(crate) struct About {
    pub(crate) kind: Kind,
    /// Each with the version of its pending notification.
    pub(crate) messages: Vec<(MessageId, u64)>,
}

pub(crate) fn report(
    tx: &mut Tx<'_>,
    node: NodeId,
    epoch: u64,
    about: &About,
    envelope: &Envelope,
) -> Result<Reply, KvError> {
    if let Some(reply) = accept::reply_for_used_id(tx, envelope.id)? {
        return Ok(reply);
    }
    if !bounce_sender::is_held_by(tx.kv, node, epoch)? {
        return refuse(Refusal::Fenced);
    }
    if about.messages.len() > MERGED_MAX {
        return refuse(Refusal::Malformed);
    }
    let is_bounce = about.kind == Kind::Failed;
    let mut senders = Vec::new();
    let mut bounced = Vec::new();
    for (id, version) in &about.messages {
        let pending = query::pending_dsn(tx.kv, *id, about.kind)?;
        let pending = pending.filter(|it| it.version == *version && it.not_before <= tx.now);
        let (Some(original), Some(pending)) = (query::envelope(tx.kv, *id)?, pending) else {
            return refuse(Refusal::DsnChanged);
        };
        if query::is_from_former_owner(tx.kv, &original)? {
            return refuse(Refusal::DsnChanged);
        }
        senders.push(original.reverse_path);
        let recipients: Vec<u32> = pending.recipients.iter().map(|it| it.recipient).collect();
        bounced.extend(is_bounce.then_some((*id, recipients)));
    }
    let domain = match (&envelope.reverse_path, &envelope.recipients[..]) {
        (ReversePath::Null, [only])
            if (senders.iter()).all(|it| *it == ReversePath::Mailbox(only.address.clone()))
                && envelope.body.id == envelope.id
                && envelope.body.len <= BODY_BYTES_MAX =>
        {
            only.address.domain()
        }
        _ => None,
    };
    let Some(domain) = domain else {
        return refuse(Refusal::Malformed);
    };

    let is_for_customer = host::accepting_domain(tx.kv, domain)?.is_some();
    let throttled = throttled_domain(tx.kv, about)?.filter(|_| !is_for_customer);
    let key = tables::message(envelope.id);
    let message = proto::MessageRow {
        seq: tx.seq.0,
        envelope: Some(wire::envelope_to(envelope)),
        bounced_by: throttled
            .as_ref()
            .map_or_else(String::new, Domain::to_string),
        about: if is_for_customer {
            to_rows(&bounced)
        } else {
            Vec::new()
        },
        ..proto::MessageRow::default()
    };
    row::put(tx.kv, &key, &message);
    allowance::apply::count_open(tx.kv, &message, true)?;
    let arrived = Change::one_message(envelope.body.len);
    counts::change(tx.kv, tables::TOTAL, arrived)?;
    if is_for_customer {
        // The sender is a customer, so the customer's own primary gets the notification, like all the customer's
        // mail. No quota applies, because the notification cannot be returned.
        let queued = proto::QueueRow {
            message: envelope.id.to_bytes().to_vec().into(),
            recipients: vec![0],
            ..proto::QueueRow::default()
        };
        row::put(tx.kv, &tables::queued(domain, tx.seq), &queued);
        let movements = [(Movement::Accepted, envelope.body.len)];
        let change = arrived.and_pending(1).and_queue_at(tx.seq);
        counts::change_domain(tx, domain, change, &movements)?;
        tx.effects.push(Effect::MailQueued {
            domain: domain.clone(),
        });
    } else {
        for (id, _) in &bounced {
            link_bounce(tx.kv, *id, tx.seq)?;
        }
        let send_at = match &throttled {
            Some(domain) => allowance::apply::reserve_bounce_time(tx.kv, domain, tx.now)?,
            None => tx.now,
        };
        let report = proto::ReportRow {
            message: envelope.id.to_bytes().to_vec().into(),
            attempts: 0,
            last_reply: String::new(),
            next_at_ms: send_at.0,
            give_up_at_ms: send_at.plus(REPORT_KEPT).0,
            about: to_rows(&bounced),
        };
        row::put(tx.kv, &tables::report(tx.seq), &report);
        tx.effects.push(Effect::ReportDue);
    }
    for (id, _) in &about.messages {
        tx.kv.delete(&tables::pending_dsn(*id, about.kind));
        message::release(tx, *id)?;
    }
    Ok(Reply::Accepted { seq: tx.seq })
}

fn to_rows(bounced: &[(MessageId, Vec<u32>)]) -> Vec<proto::report_row::About> {
    let to_row = |(id, recipients): &(MessageId, Vec<u32>)| proto::report_row::About {
        message: id.to_wire(),
        recipients: recipients.clone(),
    };
    bounced.iter().map(to_row).collect()
}

/// Records that a bounce was delivered, or never will be. `key` names the row of `bounced` in errors.
pub(crate) fn settle_all(
    tx: &mut Tx<'_>,
    key: &[u8],
    bounced: &[proto::report_row::About],
    has_arrived: bool,
) -> Result<(), KvError> {
    for about in bounced {
        let id = wire::message_id(&about.message).map_err(|e| unreadable(key, e))?;
        exit::settle_dsn(tx, id, &about.recipients, has_arrived)?;
    }
    Ok(())
}

/// Called when a message with one recipient ends. If it is a bounce to a customer, records whether it was delivered.
pub(crate) fn settle_if_bounce(
    tx: &mut Tx<'_>,
    envelope: &Envelope,
    how: &EndReason,
) -> Result<(), KvError> {
    if envelope.reverse_path != ReversePath::Null {
        return Ok(());
    }
    let key = tables::message(envelope.id);
    let mut message: proto::MessageRow = row::get(tx.kv, &key)?.unwrap_or_default();
    let bounced = std::mem::take(&mut message.about);
    if bounced.is_empty() {
        return Ok(());
    }
    row::put(tx.kv, &key, &message);
    match how {
        EndReason::Delivered => settle_all(tx, &key, &bounced, true),
        // The effects would write the erased address into the history again.
        EndReason::Erased => tx.without_effects(|tx| settle_all(tx, &key, &bounced, false)),
        EndReason::Failed { .. } | EndReason::Discarded { .. } | EndReason::Deleted { .. } => {
            settle_all(tx, &key, &bounced, false)
        }
    }
}

pub(crate) fn withhold(tx: &mut Tx<'_>, messages: &[MessageId]) -> Result<Reply, KvError> {
    if messages.len() > MERGED_MAX {
        return refuse(Refusal::Malformed);
    }
    for id in messages {
        if let Some(original) = query::envelope(tx.kv, *id)?
            && query::is_from_former_owner(tx.kv, &original)?
        {
            pending_dsn::abandon(tx, *id)?;
            message::release(tx, *id)?;
        }
    }
    Ok(Reply::Done)
}

/// Notes a new bounce in the row of the message that it is about, and forgets those that are gone.
fn link_bounce(kv: &mut dyn Kv, message: MessageId, bounce: Seq) -> Result<(), KvError> {
    let key = tables::message(message);
    let mut message: proto::MessageRow =
        row::get(kv, &key)?.ok_or_else(|| unreadable(&key, "a bounce is about it"))?;
    for earlier in std::mem::replace(&mut message.bounces, vec![bounce.0]) {
        if row::exists(kv, &tables::report(Seq(earlier)))? {
            message.bounces.push(earlier);
        }
    }
    row::put(kv, &key, &message);
    Ok(())
}

/// Removes delivered recipients from a queued bounce, and deletes the bounce when none is left. Until then its text
/// stays as written, because the sender must learn of the others.
pub(crate) fn withdraw(
    tx: &mut Tx<'_>,
    bounce: Seq,
    message: MessageId,
    delivered: &[u32],
) -> Result<(), KvError> {
    let key = tables::report(bounce);
    let Some(mut report) = row::get::<proto::ReportRow>(tx.kv, &key)? else {
        return Ok(());
    };
    let message = message.to_wire();
    let Some(about) = report.about.iter_mut().find(|it| it.message == message) else {
        return Ok(());
    };
    about.recipients.retain(|it| !delivered.contains(it));
    if report.about.iter().any(|it| !it.recipients.is_empty()) {
        row::put(tx.kv, &key, &report);
        return Ok(());
    }
    tx.kv.delete(&key);
    let id = wire::message_id(&report.message).map_err(|e| unreadable(&key, e))?;
    message::release(tx, id)
}

/// The domain whose rate limit delays the notification. A notification that is also about other domains' mail is not
/// delayed.
fn throttled_domain(kv: &dyn KvRead, about: &About) -> Result<Option<Domain>, KvError> {
    let mut domains = Vec::new();
    for (id, _) in &about.messages {
        let key = tables::pending_dsn(*id, about.kind);
        let pending: proto::PendingDsnRow = row::get(kv, &key)?.unwrap_or_default();
        domains.push(pending.beyond_bound_of);
    }
    domains.dedup();
    Ok(match &domains[..] {
        [only] => allowance::apply::domain_in(only),
        _ => None,
    })
}

pub(crate) fn settle(
    tx: &mut Tx<'_>,
    node: NodeId,
    epoch: u64,
    outcomes: &[ReportOutcome],
) -> Result<Reply, KvError> {
    if !bounce_sender::is_held_by(tx.kv, node, epoch)? {
        return refuse(Refusal::Fenced);
    }
    for outcome in outcomes {
        let key = tables::report(outcome.seq);
        let Some(mut report) = row::get::<proto::ReportRow>(tx.kv, &key)? else {
            continue;
        };
        if outcome.fate == ReportFate::Deferred {
            report.attempts = report.attempts.saturating_add(1);
            report.last_reply = shortened(&outcome.reply);
            report.next_at_ms = tx.now.plus(retry::external_delay(report.attempts)).0;
            row::put(tx.kv, &key, &report);
            continue;
        }
        tx.kv.delete(&key);
        let has_arrived = outcome.fate == ReportFate::Delivered;
        settle_all(tx, &key, &report.about, has_arrived)?;
        let id = wire::message_id(&report.message).map_err(|e| unreadable(&key, e))?;
        message::release(tx, id)?;
    }
    Ok(Reply::Done)
}
