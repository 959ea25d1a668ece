//! Operators' certificates and API tokens.

use holdfast_mail::Timestamp;
use holdfast_proto::ledger as proto;

use crate::row::unreadable;
use crate::{KvError, KvRead, OperatorToken, Role, row, tables, wire};

/// An operator with remote access to the API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Granted {
    pub name: String,
    pub role: Role,
    /// SHA-256 of the only valid certificate.
    pub certificate: [u8; 32],
    /// The authority that signed it.
    pub authority: [u8; 32],
    pub granted_at: Timestamp,
    pub expires_at: Timestamp,
}

/// `None`: there is no access for this name.
pub fn granted(kv: &dyn KvRead, name: &str) -> Result<Option<Granted>, KvError> {
    let key = tables::grant(name);
    match kv.get(&key)? {
        Some(value) => grant_from(&key, &value).map(Some),
        None => Ok(None),
    }
}

/// All operators with access, by name.
pub fn all_granted(kv: &dyn KvRead) -> Result<Vec<Granted>, KvError> {
    row::list(kv, tables::GRANTS, &[], usize::MAX, grant_from)
}

fn grant_from(key: &[u8], value: &[u8]) -> Result<Granted, KvError> {
    let row: proto::GrantRow = row::decode(key, value)?;
    let damaged = |e| unreadable(key, e);
    Ok(Granted {
        name: tables::name_of(key)?.to_owned(),
        role: Role::from_proto(row.role).map_err(damaged)?,
        certificate: wire::exactly("certificate", &row.certificate).map_err(damaged)?,
        authority: wire::exactly("authority", &row.authority).map_err(damaged)?,
        granted_at: Timestamp(row.granted_at_ms),
        expires_at: Timestamp(row.expires_at_ms),
    })
}

/// By name. There are at most [`crate::OPERATOR_TOKENS_MAX`].
pub fn operator_tokens(kv: &dyn KvRead) -> Result<Vec<OperatorToken>, KvError> {
    row::list(kv, tables::OPERATOR_TOKENS, &[], usize::MAX, row::decode)
}
