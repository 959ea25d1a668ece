//! What the cluster knows about a domain's DNS.

pub(crate) mod apply;
pub(crate) mod moved;
pub(crate) mod queries;
pub(crate) mod skipped;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::{Undecodable, wire};

pub use proto::{ServerPlace, Zone};

/// The result of reading a domain's DNS.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZoneCheck {
    pub domain: Domain,
    /// `Err`: the DNS did not answer.
    pub zone: Result<Zone, String>,
    /// A hash of the nodes' names at that time.
    pub members: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ZoneRecord {
    /// The result of the last successful check.
    pub zone: Option<Zone>,
    pub read_at: Timestamp,
    /// When the zone's fault last changed. If no check has succeeded, the time of the first one.
    pub since: Timestamp,
    /// [`ZoneCheck::members`] of the last successful check.
    pub members: u64,
    pub checked_at: Timestamp,
    /// Why the last check failed.
    pub error: Option<String>,
    /// The zone has named a node at some time.
    pub was_protected: bool,
}

impl ZoneCheck {
    pub(crate) fn to_proto(&self) -> proto::ZoneCheck {
        proto::ZoneCheck {
            domain: self.domain.to_string(),
            zone: self.zone.clone().ok(),
            error: self.zone.clone().err().unwrap_or_default(),
            members: self.members,
        }
    }

    pub(crate) fn from_proto(check: proto::ZoneCheck) -> Result<Self, Undecodable> {
        Ok(Self {
            domain: wire::domain(&check.domain)?,
            zone: check.zone.ok_or(check.error),
            members: check.members,
        })
    }
}

impl From<proto::ZoneRow> for ZoneRecord {
    fn from(row: proto::ZoneRow) -> Self {
        Self {
            zone: row.zone,
            read_at: Timestamp(row.read_at_ms),
            since: Timestamp(row.since_ms),
            members: row.members,
            checked_at: Timestamp(row.checked_at_ms),
            error: Some(row.error).filter(|error| !error.is_empty()),
            was_protected: row.was_protected,
        }
    }
}
