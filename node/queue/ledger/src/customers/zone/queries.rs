//! The last check of a domain's DNS.

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;

use crate::{KvError, KvRead, ZoneRecord, row, tables};

/// `None`: the zone was not checked yet.
pub fn zone(kv: &dyn KvRead, domain: &Domain) -> Result<Option<ZoneRecord>, KvError> {
    let row: Option<proto::ZoneRow> = row::get(kv, &tables::zone(domain))?;
    Ok(row.map(ZoneRecord::from))
}
