//! AddSigningKey, SeeSigningKey, UseSigningKey and StopSigning: the life of a key for DKIM.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::{KEY_BYTES_MAX, Keys, RETIRED_MAX, is_selector};
use crate::{Kv, KvError, KvRead, Refusal, Reply, Tx, refuse, row, tables};

pub(crate) fn add(
    tx: &mut Tx<'_>,
    domain: &Domain,
    selector: &str,
    public_key: &str,
    private_key: &[u8],
) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    let mut keys = read(tx.kv, domain)?;
    if keys.waiting.is_some() {
        return refuse(Refusal::KeyWaits);
    }
    let fits = |len: usize| (1..=KEY_BYTES_MAX).contains(&len);
    let is_taken = (keys.active.iter().chain(&keys.retired)).any(|key| key.selector == selector);
    if is_taken || !is_selector(selector) || !fits(public_key.len()) || !fits(private_key.len()) {
        return refuse(Refusal::Malformed);
    }
    keys.waiting = Some(proto::SigningKeyRow {
        selector: selector.to_owned(),
        public_key: public_key.to_owned(),
        private_key: private_key.to_vec().into(),
        made_at_ms: tx.now.0,
        ..proto::SigningKeyRow::default()
    });
    write(tx.kv, domain, &keys)
}

pub(crate) fn note_dns(
    tx: &mut Tx<'_>,
    domain: &Domain,
    selector: &str,
    is_published: bool,
) -> Result<Reply, KvError> {
    let mut keys = read(tx.kv, domain)?;
    let Some(key) = keys.waiting.as_mut().filter(|key| key.selector == selector) else {
        return refuse(Refusal::KeyNotReady);
    };
    key.published_at_ms = match (is_published, key.published_at_ms) {
        (false, _) => 0,
        (true, 0) => tx.now.0,
        (true, since) => since,
    };
    write(tx.kv, domain, &keys)
}

pub(crate) fn activate(tx: &mut Tx<'_>, domain: &Domain, selector: &str) -> Result<Reply, KvError> {
    let mut keys = read(tx.kv, domain)?;
    let is_ready = (Keys::from_row(&keys).ready_at()).is_some_and(|at| at <= tx.now);
    let Some(key) = (keys.waiting).take_if(|key| is_ready && key.selector == selector) else {
        return refuse(Refusal::KeyNotReady);
    };
    retire(&mut keys, tx.now);
    keys.active = Some(key);
    write(tx.kv, domain, &keys)
}

pub(crate) fn stop(tx: &mut Tx<'_>, domain: &Domain) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    let mut keys = read(tx.kv, domain)?;
    retire(&mut keys, tx.now);
    keys.waiting = None;
    write(tx.kv, domain, &keys)
}

/// Retires the active key, and deletes its private part.
fn retire(keys: &mut proto::SigningRow, now: Timestamp) {
    if let Some(mut key) = keys.active.take() {
        key.private_key.clear();
        key.retired_at_ms = now.0;
        keys.retired.insert(0, key);
        keys.retired.truncate(RETIRED_MAX);
    }
}

fn read(kv: &dyn KvRead, domain: &Domain) -> Result<proto::SigningRow, KvError> {
    Ok(row::get(kv, &tables::signing_keys(domain))?.unwrap_or_default())
}

/// Waiting keys have a table of their own, so that the search for them reads no other domain.
fn write(kv: &mut dyn Kv, domain: &Domain, keys: &proto::SigningRow) -> Result<Reply, KvError> {
    if *keys == proto::SigningRow::default() {
        kv.delete(&tables::signing_keys(domain))
    } else {
        row::put(kv, &tables::signing_keys(domain), keys)
    }
    match &keys.waiting {
        None => kv.delete(&tables::waiting_key(domain)),
        Some(key) => {
            let row = proto::WaitingKeyRow {
                selector: key.selector.clone(),
                made_at_ms: key.made_at_ms,
            };
            row::put(kv, &tables::waiting_key(domain), &row);
        }
    }
    Ok(Reply::Done)
}
