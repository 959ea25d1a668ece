//! ListSenders and UnlistSenders, and the removal of expired entries.

use std::collections::BTreeSet;

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use super::{ListedSender, SENDER_ENTRIES_MAX, SENDERS_PER_COMMAND_MAX, SenderEntry};
use crate::{Kv, KvError, Refusal, Reply, Tx, refuse, row, tables};

/// Rows that one Sweep checks, so that it does not delay the commands after it.
const SWEEP_ROWS_MAX: usize = 2_000;

pub(crate) fn add(
    tx: &mut Tx<'_>,
    domain: Option<&Domain>,
    senders: &[String],
    is_allowed: bool,
    until_ms: u64,
) -> Result<Reply, KvError> {
    let parsed = senders.iter().map(|text| ListedSender::from_stored(text));
    let parsed: Option<Vec<_>> = parsed.collect();
    let Some(parsed) = parsed.filter(|all| (1..=SENDERS_PER_COMMAND_MAX).contains(&all.len()))
    else {
        return refuse(Refusal::Malformed);
    };
    if let Some(domain) = domain
        && !row::exists(tx.kv, &tables::domain(domain))?
    {
        return refuse(Refusal::UnknownDomain);
    }
    let scope_key = tables::sender_entry(domain, "");
    let mut scope: proto::SenderScopeRow = row::get(tx.kv, &scope_key)?.unwrap_or_default();
    let keys = senders.iter().map(|it| tables::sender_entry(domain, it));
    let keys: BTreeSet<_> = keys.collect();
    for key in &keys {
        scope.entries += u64::from(!row::exists(tx.kv, key)?);
    }
    if scope.entries > SENDER_ENTRIES_MAX {
        return refuse(Refusal::SenderListFull);
    }
    for sender in &parsed {
        note_kind(&mut scope, sender);
    }
    row::put(tx.kv, &scope_key, &scope);
    let entry = proto::SenderEntryRow {
        is_allowed,
        added_at_ms: tx.now.0,
        until_ms,
    };
    for key in &keys {
        row::put(tx.kv, key, &entry);
    }
    Ok(Reply::Done)
}

/// Records that look-ups in the scope must try this kind of sender. A removal does not undo that: it costs one read.
fn note_kind(scope: &mut proto::SenderScopeRow, sender: &ListedSender) {
    match sender {
        ListedSender::Address(_) => {}
        ListedSender::Domain(domain) => {
            let labels = domain.as_str().split('.').count() as u32;
            scope.labels_max = scope.labels_max.max(labels);
        }
        ListedSender::Network(network) => {
            let prefixes = if network.address().is_ipv4() {
                &mut scope.ipv4_prefixes
            } else {
                &mut scope.ipv6_prefixes
            };
            let prefix = network.prefix().into();
            if let Err(position) = prefixes.binary_search(&prefix) {
                prefixes.insert(position, prefix);
            }
        }
    }
}

pub(crate) fn remove(
    kv: &mut dyn Kv,
    domain: Option<&Domain>,
    senders: &[String],
) -> Result<Reply, KvError> {
    // The empty text is the key of the scope's own row.
    if senders.len() > SENDERS_PER_COMMAND_MAX || senders.iter().any(String::is_empty) {
        return refuse(Refusal::Malformed);
    }
    for sender in senders {
        delete(kv, domain, sender)?;
    }
    Ok(Reply::Done)
}

fn delete(kv: &mut dyn Kv, domain: Option<&Domain>, sender: &str) -> Result<(), KvError> {
    let key = tables::sender_entry(domain, sender);
    if !row::exists(kv, &key)? {
        return Ok(());
    }
    kv.delete(&key);
    let scope_key = tables::sender_entry(domain, "");
    let mut scope: proto::SenderScopeRow = row::get(kv, &scope_key)?.unwrap_or_default();
    scope.entries = scope.entries.saturating_sub(1);
    match scope.entries {
        0 => kv.delete(&scope_key),
        _ => row::put(kv, &scope_key, &scope),
    }
    Ok(())
}

/// Deletes the entries for one domain.
pub(crate) fn forget(kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
    row::delete_all(kv, &tables::sender_entry(Some(domain), ""))
}

/// Deletes the expired entries in the next part of the table. Wraps around at the table's end.
pub(crate) fn sweep(tx: &mut Tx<'_>) -> Result<(), KvError> {
    let swept: Option<proto::SweptRow> = row::get(tx.kv, tables::SENDER_LIST)?;
    let last = swept
        .as_ref()
        .map_or(tables::SENDER_LIST, |it| &it.last[..]);
    let from = tables::after(last.to_vec());
    let rows = tx.kv.scan(tables::SENDER_LIST, &from, SWEEP_ROWS_MAX)?;
    for (key, value) in &rows {
        if let Some(entry) = SenderEntry::from_row(key, value)?
            && entry.has_expired(tx.now)
        {
            delete(tx.kv, entry.domain.as_ref(), &entry.sender.to_string())?;
        }
    }
    match rows.get(SWEEP_ROWS_MAX - 1) {
        Some((last, _)) => {
            let last = last.clone().into();
            row::put(tx.kv, tables::SENDER_LIST, &proto::SweptRow { last });
        }
        None if swept.is_some() => tx.kv.delete(tables::SENDER_LIST),
        None => {}
    }
    Ok(())
}
