//! The certificate that is ordered for all nodes.

use holdfast_mail::Timestamp;
use holdfast_proto::ledger as proto;

use super::{AcmeDirectory, AcmeIssued, AcmeLeftOut, AcmeNextKey};
use crate::query::time;
use crate::row::unreadable;
use crate::{KvError, KvRead, row, tables, wire};

pub struct Acme {
    pub directory: AcmeDirectory,
    /// The account in the format of the client library. It has a private key.
    pub credentials: Option<Vec<u8>>,
    pub since: Timestamp,
    /// Attempts since the last certificate. 0: the last attempt gave a certificate.
    pub tries: u32,
    /// The time of the last attempt, if there was one.
    pub tried_at: Option<Timestamp>,
    /// Why the last attempt failed. Empty while it is running.
    pub why: String,
    /// The announced key of the next certificate.
    pub next_key: Option<AcmeNextKey>,
    /// The names of the portal that are no node's SMTP name.
    pub portal_names: Vec<String>,
    /// Why the certificate lacks one of them.
    pub left_out: Option<AcmeLeftOut>,
}

impl Acme {
    /// Whether an order was started and has no result yet.
    pub fn is_under_way(&self) -> bool {
        self.tries > 0 && self.why.is_empty()
    }
}

/// `None`: ACME is not configured.
pub fn acme(kv: &dyn KvRead) -> Result<Option<Acme>, KvError> {
    let Some(row) = row::get::<proto::AcmeRow>(kv, tables::ACME)? else {
        return Ok(None);
    };
    let directory = wire::present("directory", row.directory);
    Ok(Some(Acme {
        directory: directory.map_err(|e| unreadable(tables::ACME, e))?,
        credentials: (!row.credentials.is_empty()).then(|| row.credentials.into()),
        since: Timestamp(row.since_ms),
        tries: row.tries,
        tried_at: time(row.tried_at_ms),
        why: row.why,
        next_key: row.next_key.map(AcmeNextKey::from_proto),
        portal_names: row.portal_names,
        left_out: row.left_out,
    }))
}

/// The key authorization for an HTTP-01 challenge. `None`: the token is unknown.
pub fn acme_answer(kv: &dyn KvRead, token: &str) -> Result<Option<String>, KvError> {
    let row: Option<proto::AcmeAnswerRow> = row::get(kv, &tables::acme_answer(token))?;
    Ok(row.map(|row| row.key_authorization))
}

/// The ordered certificate, and when it was issued.
pub fn ordered(kv: &dyn KvRead) -> Result<Option<(AcmeIssued, Timestamp)>, KvError> {
    let row: Option<proto::AcmeIssuedRow> = row::get(kv, tables::ACME_ISSUED)?;
    Ok(row.map(|row| {
        let issued = AcmeIssued {
            directory: row.directory,
            chain: row.chain,
            key: row.key,
            names: row.names,
        };
        (issued, Timestamp(row.issued_at_ms))
    }))
}
