//! The last check of a domain's DNS, and the server that a domain has according to it.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::query::{self, DomainRecord};
use crate::{KvError, KvRead, Primary, ZoneRecord, row, tables};

/// An MX record has no port.
const MX_PORT: u16 = 25;

/// The server that a domain's mail goes to first.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DomainServer {
    pub primary: Primary,
    /// When it has replaced another one.
    changed_at: Option<Timestamp>,
}

impl DomainServer {
    /// The server, unless the domain has got it after `since`. A new server is not to blame for an older failure.
    pub fn unchanged_since(self, since: Timestamp) -> Option<Primary> {
        (self.changed_at <= Some(since)).then_some(self.primary)
    }
}

/// The configured primary, or for the primary `mx` the first MX at the last check of the zone. Of several with the same
/// preference, it is the first in alphabetical order, so that a domain counts for one server only.
///
/// `None`: the zone was not checked yet, or has no valid MX host before the nodes.
pub fn domain_server(
    kv: &dyn KvRead,
    record: &DomainRecord,
) -> Result<Option<DomainServer>, KvError> {
    let changed_at = query::policy(kv, &record.name)?.primary_changed_at;
    if !query::route(kv, &record.name)?.by_mx {
        let primary = record.primary.clone();
        return Ok(Some(DomainServer {
            primary,
            changed_at,
        }));
    }
    let row: proto::ZoneRow = row::get(kv, &tables::zone(&record.name))?.unwrap_or_default();
    let first = row.zone.and_then(|zone| zone.first_mx.into_iter().next());
    // The name is from a customer's DNS, and notices print it in commands.
    let host = first.and_then(|host| Domain::parse(&host).ok());
    Ok(host.map(|host| DomainServer {
        primary: Primary {
            host: host.as_str().to_owned(),
            port: MX_PORT,
        },
        changed_at: changed_at.max(query::time(row.first_mx_changed_ms)),
    }))
}

/// `None`: the zone was not checked yet.
pub fn zone(kv: &dyn KvRead, domain: &Domain) -> Result<Option<ZoneRecord>, KvError> {
    let row: Option<proto::ZoneRow> = row::get(kv, &tables::zone(domain))?;
    Ok(row.map(ZoneRecord::from))
}
