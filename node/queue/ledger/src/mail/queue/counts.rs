//! Updates the counts together with the rows that they count.

use std::ops::{AddAssign, Neg};

use holdfast_mail::Domain;
use holdfast_proto::ledger::CountsRow;

use crate::customers::usage;
use crate::customers::usage::apply::Movement;
use crate::mail::domain::host;
use crate::mail::probation::health;
use crate::row::unreadable;
use crate::{Kv, KvError, KvRead, Seq, Tx, query, row, tables};

/// A change to counts. Negative for removed mail.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Change {
    messages: i64,
    bytes: i64,
    pending: i64,
    envelope_bytes: i64,
    own_messages: i64,
    own_bytes: i64,
    deleted_messages: i64,
    pub(super) deleted_bytes: i64,
    /// The first position at which a queued row was added or removed.
    queue_from: Option<Seq>,
}

impl Change {
    pub(crate) fn one_message(len: u64) -> Self {
        Self {
            messages: 1,
            // The value always fits: Accept refuses bodies longer than BODY_BYTES_MAX.
            bytes: i64::try_from(len).unwrap_or(i64::MAX),
            ..Self::default()
        }
    }

    pub(crate) fn all_of(row: &CountsRow) -> Self {
        let count = |count| i64::try_from(count).unwrap_or(i64::MAX);
        Self {
            messages: count(row.messages),
            bytes: count(row.bytes),
            pending: count(row.pending),
            envelope_bytes: count(row.envelope_bytes),
            own_messages: count(row.own_messages),
            own_bytes: count(row.own_bytes),
            deleted_messages: count(row.deleted_messages),
            deleted_bytes: count(row.deleted_bytes),
            queue_from: None,
        }
    }

    pub(crate) fn and_pending(self, pending: i64) -> Self {
        Self { pending, ..self }
    }

    /// The queued row at this position was added or removed. Without this, the whole queue counts as changed.
    pub(crate) fn and_queue_at(self, seq: Seq) -> Self {
        Self {
            queue_from: Some(seq),
            ..self
        }
    }

    /// Adds the bytes of a large envelope that these recipients take of the quota.
    pub(crate) fn and_envelopes(self, recipient_bytes: u64, recipients: usize) -> Self {
        let bytes = recipient_bytes.saturating_mul(recipients as u64);
        Self {
            envelope_bytes: i64::try_from(bytes).unwrap_or(i64::MAX),
            ..self
        }
    }

    /// If the domain has sent this mail to itself, it takes nothing of the quota. Call this after `and_envelopes`.
    pub(crate) fn and_own(self, is_own: bool) -> Self {
        if !is_own {
            return self;
        }
        Self {
            own_messages: self.messages,
            own_bytes: self.bytes.saturating_add(self.envelope_bytes),
            ..self
        }
    }

    /// If this mail is deleted, it no longer takes its part of the quota. Call this after `and_own`.
    pub(crate) fn and_deleted(self, is_deleted: bool) -> Self {
        if !is_deleted {
            return self;
        }
        Self {
            deleted_messages: self.messages - self.own_messages,
            deleted_bytes: self.bytes.saturating_add(self.envelope_bytes) - self.own_bytes,
            ..self
        }
    }
}

impl AddAssign for Change {
    fn add_assign(&mut self, other: Self) {
        self.messages += other.messages;
        self.bytes = self.bytes.saturating_add(other.bytes);
        self.pending += other.pending;
        self.envelope_bytes = self.envelope_bytes.saturating_add(other.envelope_bytes);
        self.own_messages += other.own_messages;
        self.own_bytes = self.own_bytes.saturating_add(other.own_bytes);
        self.deleted_messages += other.deleted_messages;
        self.deleted_bytes = self.deleted_bytes.saturating_add(other.deleted_bytes);
        self.queue_from = self.queue_from.into_iter().chain(other.queue_from).min();
    }
}

impl Neg for Change {
    type Output = Self;

    fn neg(self) -> Self {
        Self {
            messages: -self.messages,
            bytes: -self.bytes,
            pending: -self.pending,
            envelope_bytes: -self.envelope_bytes,
            own_messages: -self.own_messages,
            own_bytes: -self.own_bytes,
            deleted_messages: -self.deleted_messages,
            deleted_bytes: -self.deleted_bytes,
            ..self
        }
    }
}

/// Changes the counts at `key`. A row whose counts become zero is deleted, so that a scan finds only domains with
/// mail.
pub(crate) fn change(kv: &mut dyn Kv, key: &[u8], change: Change) -> Result<(), KvError> {
    if change == Change::default() {
        return Ok(());
    }
    let old: CountsRow = row::get(kv, key)?.unwrap_or_default();
    put(kv, key, &sum(key, &old, change)?);
    Ok(())
}

/// Changes a domain's counts and its usage. `messages` are those that were added or removed. The rows of the
/// queue must be written before.
pub(crate) fn change_domain(
    tx: &mut Tx<'_>,
    domain: &Domain,
    change: Change,
    messages: &[(Movement, u64)],
) -> Result<(), KvError> {
    if change == Change::default() {
        return Ok(());
    }
    let key = tables::counts(domain);
    let old: Option<CountsRow> = row::get(tx.kv, &key)?;
    let parent = match &old {
        Some(old) => host::parent_of(&key, old)?,
        None => host::parent_domain(tx.kv, domain)?,
    };
    let had_mail = old.is_some();
    let old = old.unwrap_or_default();
    let new = CountsRow {
        parent_name: parent.as_ref().map_or(String::new(), Domain::to_string),
        first_queued: first_queued(tx.kv, domain, &old, change)?,
        ..sum(&key, &old, change)?
    };
    let has_mail = put(tx.kv, &key, &new);
    if !has_mail && !row::exists(tx.kv, &tables::domain(domain))? {
        health::forget(tx.kv, domain);
    }
    let before = old.bytes;
    let (payer, stored) = match &parent {
        Some(parent) => {
            let before = query::charged(tx.kv, parent)?.bytes;
            let hosts = i64::from(has_mail) - i64::from(had_mail);
            // The parent's row counts hosts instead of pending messages.
            let of_parent = change.and_pending(hosts);
            self::change(tx.kv, &tables::subdomain_counts(parent), of_parent)?;
            (parent, (before, query::charged(tx.kv, parent)?.bytes))
        }
        None => {
            let (hosts, _) = host::subdomain_counts(tx.kv, domain)?;
            let all = |own: u64| own.saturating_add(hosts.bytes);
            (domain, (all(before), all(new.bytes)))
        }
    };
    if messages.is_empty() {
        return Ok(());
    }
    usage::apply::count(tx, payer, stored, messages)
}

/// The position of the first queued row after the change. A RocksDB scan steps over every deleted row, so readers of a
/// queue begin here. 0: there is none, or it is not known.
fn first_queued(
    kv: &dyn KvRead,
    domain: &Domain,
    old: &CountsRow,
    change: Change,
) -> Result<u64, KvError> {
    let from = match change.queue_from {
        Some(seq) => seq.0,
        None if change.pending == 0 => return Ok(old.first_queued),
        None => 0,
    };
    if (1..from).contains(&old.first_queued) {
        return Ok(old.first_queued);
    }
    let is_empty = old.pending.checked_add_signed(change.pending) == Some(0);
    if is_empty {
        return Ok(0);
    }
    let start = match old.pending {
        0 => from,
        _ => from.min(old.first_queued),
    };
    let queue = tables::of_domain(tables::QUEUED, domain);
    match kv
        .scan(&queue, &tables::queued(domain, Seq(start)), 1)?
        .pop()
    {
        Some((key, _)) => Ok(tables::seq_of(&key)?.0),
        None => Ok(0),
    }
}

/// Moves a host's counts from the parent domain to the host, because the host has its own record from now on.
pub(crate) fn leave_parent(tx: &mut Tx<'_>, host: &Domain) -> Result<(), KvError> {
    let key = tables::counts(host);
    let Some(row) = row::get::<CountsRow>(tx.kv, &key)? else {
        return Ok(());
    };
    let Some(parent) = host::parent_of(&key, &row)? else {
        return Ok(());
    };
    let before = query::charged(tx.kv, &parent)?.bytes;
    let gone = -Change::all_of(&row).and_pending(1);
    change(tx.kv, &tables::subdomain_counts(&parent), gone)?;
    let after = query::charged(tx.kv, &parent)?.bytes;
    usage::apply::count(tx, &parent, (before, after), &[])?;
    let parent_name = String::new();
    row::put(tx.kv, &key, &CountsRow { parent_name, ..row });
    Ok(())
}

fn sum(key: &[u8], old: &CountsRow, change: Change) -> Result<CountsRow, KvError> {
    let sum = |count: u64, change| {
        count
            .checked_add_signed(change)
            .ok_or_else(|| unreadable(key, "more mail is removed than was counted"))
    };
    Ok(CountsRow {
        messages: sum(old.messages, change.messages)?,
        bytes: sum(old.bytes, change.bytes)?,
        pending: sum(old.pending, change.pending)?,
        envelope_bytes: sum(old.envelope_bytes, change.envelope_bytes)?,
        // After a merge of two names, a message may be subtracted as the domain's own or as deleted although it was
        // never added as such.
        own_messages: old.own_messages.saturating_add_signed(change.own_messages),
        own_bytes: old.own_bytes.saturating_add_signed(change.own_bytes),
        deleted_messages: (old.deleted_messages).saturating_add_signed(change.deleted_messages),
        deleted_bytes: (old.deleted_bytes).saturating_add_signed(change.deleted_bytes),
        ..CountsRow::default()
    })
}

/// Writes the row, or deletes it if it is zero. Returns whether anything is left.
fn put(kv: &mut dyn Kv, key: &[u8], new: &CountsRow) -> bool {
    let is_left = (new.messages, new.bytes, new.pending) != (0, 0, 0);
    if is_left {
        row::put(kv, key, new);
    } else {
        kv.delete(key);
    }
    is_left
}
