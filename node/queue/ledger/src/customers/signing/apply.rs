//! AddSigningKey, SeeSigningKey, UseSigningKey and StopSigning: the life of a key for DKIM.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use super::{KEY_OCTETS_MAX, Keys, RETIRED_MAX, is_selector};
use crate::apply::{Logged, refuse};
use crate::{Kv, KvError, KvRead, Refusal, Reply, row, tables};

pub(crate) fn add(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    selector: &str,
    (public_key, private_key): (&str, &[u8]),
) -> Result<Reply, KvError> {
    if !row::exists(kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    let mut keys = read(kv, domain)?;
    if keys.waiting.is_some() {
        return refuse(Refusal::KeyWaits);
    }
    let fits = |len: usize| (1..=KEY_OCTETS_MAX).contains(&len);
    let is_taken = (keys.active.iter().chain(&keys.retired)).any(|key| key.selector == selector);
    if is_taken || !is_selector(selector) || !fits(public_key.len()) || !fits(private_key.len()) {
        return refuse(Refusal::Malformed);
    }
    keys.waiting = Some(proto::SigningKeyRow {
        selector: selector.to_owned(),
        public_key: public_key.to_owned(),
        private_key: private_key.to_vec().into(),
        made_at_ms: when.at.0,
        ..proto::SigningKeyRow::default()
    });
    write(kv, domain, &keys)
}

pub(crate) fn see(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    selector: &str,
    is_published: bool,
) -> Result<Reply, KvError> {
    let mut keys = read(kv, domain)?;
    let Some(key) = keys.waiting.as_mut().filter(|key| key.selector == selector) else {
        return refuse(Refusal::KeyNotReady);
    };
    key.published_at_ms = match (is_published, key.published_at_ms) {
        (false, _) => 0,
        (true, 0) => when.at.0,
        (true, since) => since,
    };
    write(kv, domain, &keys)
}

pub(crate) fn activate(
    kv: &mut dyn Kv,
    when: Logged,
    domain: &Domain,
    selector: &str,
) -> Result<Reply, KvError> {
    let mut keys = read(kv, domain)?;
    let is_ready = (Keys::from_row(&keys).ready_at()).is_some_and(|at| at <= when.at);
    let Some(key) = (keys.waiting).take_if(|key| is_ready && key.selector == selector) else {
        return refuse(Refusal::KeyNotReady);
    };
    retire(&mut keys, when);
    keys.active = Some(key);
    write(kv, domain, &keys)
}

pub(crate) fn stop(kv: &mut dyn Kv, when: Logged, domain: &Domain) -> Result<Reply, KvError> {
    if !row::exists(kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    let mut keys = read(kv, domain)?;
    retire(&mut keys, when);
    keys.waiting = None;
    write(kv, domain, &keys)
}

/// The active key loses its private part.
fn retire(keys: &mut proto::SigningRow, when: Logged) {
    if let Some(mut key) = keys.active.take() {
        key.private_key.clear();
        key.retired_at_ms = when.at.0;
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
