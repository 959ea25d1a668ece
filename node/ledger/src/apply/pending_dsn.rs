//! Pending notifications: one row for each message and kind of notification, until a node has written it.
//!
//! A row collects recipients until the notification is written. Each change gives the row a new version, and a
//! notification counts only if it was written from the latest version. So each failed recipient is reported exactly
//! once, by any node.

use holdfast_mail::dsn::{self, Kind};
use holdfast_mail::{Envelope, Timestamp};
use holdfast_proto::ledger as proto;

use crate::{Effect, Kv, KvError, Seq, row, tables};

/// Adds a pending notification about those of `recipients` for which the sender requested one.
pub(super) fn add(
    kv: &mut dyn Kv,
    seq: Seq,
    envelope: &Envelope,
    kind: Kind,
    recipients: Vec<proto::DsnRecipient>,
    not_before: Timestamp,
    effects: &mut Vec<Effect>,
) -> Result<(), KvError> {
    if kind == Kind::Failed {
        // A delay notice is no longer useful for failed recipients.
        let failed: Vec<u32> = recipients.iter().map(|pending| pending.recipient).collect();
        withdraw(kv, envelope, Kind::Delayed, &failed)?;
    }
    let key = tables::pending_dsn(envelope.id, kind);
    let mut pending: proto::PendingDsnRow = row::get(kv, &key)?.unwrap_or_default();
    let before = pending.recipients.len();
    for new in recipients {
        let may = envelope
            .recipients
            .get(new.recipient as usize)
            .is_some_and(|recipient| dsn::is_due(&envelope.reverse_path, recipient, kind));
        if may
            && pending
                .recipients
                .iter()
                .all(|old| old.recipient != new.recipient)
        {
            pending.recipients.push(new);
        }
    }
    if pending.recipients.len() > before {
        pending
            .recipients
            .sort_unstable_by_key(|pending| pending.recipient);
        pending.version = seq.0;
        pending.not_before_ms = pending.not_before_ms.max(not_before.0);
        row::put(kv, &key, &pending);
        effects.push(Effect::ReportDue);
    }
    Ok(())
}

/// Whether a failure would be reported for this recipient, but the sender may be forged.
pub(super) fn is_withheld(envelope: &Envelope, recipient: u32) -> bool {
    envelope.may_be_forged()
        && envelope
            .recipients
            .get(recipient as usize)
            .is_some_and(|to| dsn::is_due(&envelope.reverse_path, to, Kind::Failed))
}

/// Removes these recipients from pending notifications. Returns those that were pending.
pub(super) fn withdraw(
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
        // The new version makes notifications invalid that were written before. No later command has this Seq.
        pending.version = pending.version.wrapping_add(1);
        row::put(kv, &key, &pending);
    }
    Ok(withdrawn.iter().map(|pending| pending.recipient).collect())
}
