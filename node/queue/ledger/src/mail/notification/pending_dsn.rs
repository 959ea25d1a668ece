//! Pending notifications: one row for each message and kind of notification, until a node has written it.
//!
//! A row collects recipients until the notification is written. Each change gives the row a new version, and a
//! notification counts only if it was written from the latest version. So each failed recipient is reported exactly
//! once, by any node.
//!
//! Two limits reduce backscatter to unauthenticated senders, and neither drops a notification. One address gets
//! [`NOTIFICATIONS_PER_HOUR`] at once; further ones are merged at the end of the hour. A domain also has a limit for
//! all addresses together, because its customer could send spam in the primary's replies. Notifications over that limit
//! quote only the reply codes, and are sent slowly (`report.rs`).

use std::time::Duration;

use holdfast_mail::dsn::Kind;
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_mail::{Envelope, MessageId, Proof, Timestamp, dsn};
use holdfast_proto::ledger as proto;

use crate::customers::allowance::{self, HOUR_MS};
use crate::mail::exit;
use crate::mail::queue::books::Books;
use crate::{Effect, Kv, KvError, Tx, query, row, tables};

pub const NOTIFICATIONS_PER_HOUR: u32 = 10;

/// Counters of notified addresses that one Sweep deletes.
const SWEEP_NOTIFIED_MAX: usize = 2_000;

/// What a notification says about the recipient of this answer.
pub(crate) fn recipient(
    answer: &proto::Answer,
    why: proto::DsnReason,
    remote: &str,
) -> proto::DsnRecipient {
    proto::DsnRecipient {
        recipient: answer.recipient,
        why: why.into(),
        reply: answer.reply.clone(),
        at_ms: answer.at_ms,
        remote: remote.to_owned(),
    }
}

/// Adds a pending notification about those of `recipients` for which the sender requested one.
pub(crate) fn add(
    tx: &mut Tx<'_>,
    books: &Books<'_>,
    envelope: &Envelope,
    kind: Kind,
    mut recipients: Vec<proto::DsnRecipient>,
    not_before: Timestamp,
) -> Result<(), KvError> {
    recipients.retain(|new| {
        let to = envelope.recipients.get(new.recipient as usize);
        to.is_some_and(|to| dsn::is_due(&envelope.reverse_path, to, kind))
    });
    if recipients.is_empty() {
        return Ok(());
    }
    let key = tables::pending_dsn(envelope.id, kind);
    let mut pending: proto::PendingDsnRow = row::get(tx.kv, &key)?.unwrap_or_default();
    let before = pending.recipients.len();
    // The sort is stable, so what was pending stays.
    pending.recipients.extend(recipients);
    pending.recipients.sort_by_key(|it| it.recipient);
    pending.recipients.dedup_by_key(|it| it.recipient);
    if pending.recipients.len() == before {
        return Ok(());
    }
    pending.version = tx.seq.0;
    pending.not_before_ms = pending.not_before_ms.max(not_before.0);
    if before == 0 && envelope.proof() != Proof::Authenticated {
        let hour = not_before.0 / HOUR_MS;
        let key = tables::notified(hour, envelope.reverse_path.as_str());
        let mut notified: proto::NotifiedRow = row::get(tx.kv, &key)?.unwrap_or_default();
        if notified.notifications < NOTIFICATIONS_PER_HOUR {
            notified.notifications += 1;
            row::put(tx.kv, &key, &notified);
        } else {
            let end = Timestamp(hour * HOUR_MS).plus(Duration::from_millis(HOUR_MS));
            (pending.merged, pending.not_before_ms) = (true, end.0);
        }
    }
    if before == 0
        && is_unproven(envelope)
        && !allowance::apply::count_bounce(tx.kv, &books.owner, books.now)?
    {
        pending.beyond_bound_of = books.owner.to_string();
    }
    if !pending.beyond_bound_of.is_empty() {
        for to in &mut pending.recipients {
            to.reply = reply_codes(&to.reply);
        }
    }
    row::put(tx.kv, &key, &pending);
    tx.effects.push(Effect::ReportDue);
    Ok(())
}

/// Adds a delay notice about the recipients of these answers. `until`: how long their mail is tried.
pub(crate) fn add_delayed(
    tx: &mut Tx<'_>,
    books: &Books<'_>,
    envelope: &Envelope,
    answers: &[proto::Answer],
    until: Option<Timestamp>,
) -> Result<(), KvError> {
    let late = answers
        .iter()
        .map(|it| recipient(it, proto::DsnReason::Delayed, ""));
    add(
        tx,
        books,
        envelope,
        Kind::Delayed,
        late.collect(),
        books.now,
    )?;
    let key = tables::pending_dsn(envelope.id, Kind::Delayed);
    if let Some(mut pending) = row::get::<proto::PendingDsnRow>(tx.kv, &key)? {
        pending.until_ms = until.unwrap_or_default().0;
        row::put(tx.kv, &key, &pending);
    }
    Ok(())
}

/// If the domain has sender checks turned off, senders from the internet without a login count as unauthenticated.
pub(crate) fn is_unproven(envelope: &Envelope) -> bool {
    let is_checked = (envelope.authentication.as_ref()).is_some_and(|it| !it.results.is_empty());
    let is_stranger = envelope.account.is_none() && envelope.client.parse().is_ok_and(is_public);
    envelope.proof() != Proof::Authenticated || is_stranger && !is_checked
}

/// Returns `550 5.1.1` for `550 5.1.1 No such user`.
pub fn reply_codes(reply: &str) -> String {
    let is_code =
        |word: &&str| word.len() <= 9 && word.bytes().all(|it| it.is_ascii_digit() || it == b'.');
    Vec::from_iter(reply.split([' ', '-']).take(2).take_while(is_code)).join(" ")
}

/// Deletes the counters of past hours, which come first. Returns whether there may be more.
pub(crate) fn sweep(kv: &mut dyn Kv, now: Timestamp) -> Result<bool, KvError> {
    let this_hour = tables::notified(now.0 / HOUR_MS, "");
    let is_old = |key: &[u8]| Ok(*key < this_hour[..]);
    row::delete_while(kv, tables::NOTIFIED, &[], SWEEP_NOTIFIED_MAX, is_old)
}

/// Removes these recipients from pending notifications. Returns those that were pending.
pub(crate) fn withdraw(
    kv: &mut dyn Kv,
    envelope: &Envelope,
    kind: Kind,
    recipients: &[u32],
) -> Result<Vec<u32>, KvError> {
    if recipients.is_empty() {
        return Ok(Vec::new());
    }
    let key = tables::pending_dsn(envelope.id, kind);
    let Some(mut pending) = row::get::<proto::PendingDsnRow>(kv, &key)? else {
        return Ok(Vec::new());
    };
    let (withdrawn, left): (Vec<_>, Vec<_>) = std::mem::take(&mut pending.recipients)
        .into_iter()
        .partition(|pending| recipients.contains(&pending.recipient));
    if withdrawn.is_empty() {
        return Ok(Vec::new());
    }
    pending.recipients = left;
    if pending.recipients.is_empty() {
        kv.delete(&key);
    } else {
        // The new version invalidates notifications that were written before. No later command has this Seq.
        pending.version = pending.version.wrapping_add(1);
        row::put(kv, &key, &pending);
    }
    Ok(withdrawn.iter().map(|pending| pending.recipient).collect())
}

/// Drops all pending notifications about the message. The caller releases the message.
pub(crate) fn abandon(tx: &mut Tx<'_>, id: MessageId) -> Result<(), KvError> {
    if let Some(pending) = query::pending_dsn(tx.kv, id, Kind::Failed)? {
        let unnotified: Vec<u32> = pending.recipients.iter().map(|it| it.recipient).collect();
        exit::settle_dsn(tx, id, &unnotified, false)?;
    }
    for key in tables::pending_dsn_keys(id) {
        tx.kv.delete(&key);
    }
    Ok(())
}
