//! Keys for DKIM.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::{Keys, PrivateKey, WaitingKey};
use crate::query::page_start;
use crate::{KvError, KvRead, row, tables};

pub fn signing_keys(kv: &dyn KvRead, domain: &Domain) -> Result<Keys, KvError> {
    let row = row::get(kv, &tables::signing_keys(domain))?;
    Ok(row.as_ref().map(Keys::from_row).unwrap_or_default())
}

/// The key that signs the domain's mail. No other query returns a private key.
pub fn private_key(kv: &dyn KvRead, domain: &Domain) -> Result<Option<PrivateKey>, KvError> {
    let row: Option<proto::SigningRow> = row::get(kv, &tables::signing_keys(domain))?;
    Ok(row.and_then(|row| row.active).map(|key| PrivateKey {
        selector: key.selector,
        pkcs8: key.private_key.into(),
    }))
}

/// By domain.
pub fn waiting_keys(
    kv: &dyn KvRead,
    after: Option<&Domain>,
    limit: usize,
) -> Result<Vec<WaitingKey>, KvError> {
    let from = page_start(tables::WAITING_KEYS, after);
    row::list(kv, tables::WAITING_KEYS, &from, limit, |key, value| {
        let row: proto::WaitingKeyRow = row::decode(key, value)?;
        Ok(WaitingKey {
            domain: tables::domain_of(key)?,
            selector: row.selector,
            made_at: Timestamp(row.made_at_ms),
        })
    })
}
