//! Leases: which node delivers for a domain, and which one sends notifications.

use holdfast_mail::{Domain, NodeId, Timestamp};
use holdfast_proto::ledger as proto;

use crate::{KvError, KvRead, row, tables};

/// The lease for a domain. After `until`, any node may take it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    pub node: NodeId,
    pub epoch: u64,
    pub until: Timestamp,
}

/// The last lease for the domain, which may have expired.
pub fn lease(kv: &dyn KvRead, domain: &Domain) -> Result<Option<Lease>, KvError> {
    lease_at(kv, &tables::lease(domain))
}

/// The lease of the node that writes and sends notifications. After `until`, any node may take it.
pub fn bounce_sender(kv: &dyn KvRead) -> Result<Option<Lease>, KvError> {
    lease_at(kv, tables::BOUNCE_SENDER)
}

/// The number of domains whose lease a node has. Leases that have expired at `now` do not count.
pub fn leases_of(kv: &dyn KvRead, node: NodeId, now: Timestamp) -> Result<u64, KvError> {
    let mut leases = 0;
    for (key, value) in kv.scan(tables::LEASES, &[], usize::MAX)? {
        let lease: proto::LeaseRow = row::decode(&key, &value)?;
        leases += u64::from(lease.node == node.0 && lease.until_ms > now.0);
    }
    Ok(leases)
}

fn lease_at(kv: &dyn KvRead, key: &[u8]) -> Result<Option<Lease>, KvError> {
    let row: Option<proto::LeaseRow> = row::get(kv, key)?;
    Ok(row.map(|row| Lease {
        node: NodeId(row.node),
        epoch: row.epoch,
        until: Timestamp(row.until_ms),
    }))
}
