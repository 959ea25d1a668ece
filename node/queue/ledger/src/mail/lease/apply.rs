//! Leases: which node delivers for a domain.
//!
//! The epoch of a lease is its fencing token: the [`Seq`] of the command that granted it. So it is greater than every
//! earlier epoch, and never used twice. A node names the epoch in everything that it does under a lease. Once another
//! node has the domain, or the same node after a restart, the old epoch is refused.
//!
//! An expired lease is not lost at once. Until another node takes the domain, the holder may renew the lease and
//! record results under it.

use std::time::Duration;

use holdfast_mail::{Domain, NodeId, Timestamp, mutant};
use holdfast_proto::ledger::LeaseRow;

use crate::{
    Effect, Kv, KvError, KvRead, LEASE_TTL_MAX, Refusal, Reply, Tx, query, refuse, row, tables,
};

/// How long an expired lease of a domain without a record and without mail stays, for a node that records late.
const ABANDONED_KEPT: Duration = Duration::from_secs(24 * 3600);

pub(crate) fn acquire(
    tx: &mut Tx<'_>,
    domain: &Domain,
    node: NodeId,
    ttl_ms: u64,
) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::member(node))? {
        return refuse(Refusal::UnknownNode);
    }
    if !query::has_record_or_mail(tx.kv, domain)? {
        return refuse(Refusal::UnknownDomain);
    }
    let key = tables::lease(domain);
    if let Some(held) = row::get::<LeaseRow>(tx.kv, &key)?
        && held.node != node.0
        && held.until_ms > tx.now.0
    {
        return Ok(Reply::LeaseHeld {
            node: NodeId(held.node),
            until: Timestamp(held.until_ms),
        });
    }
    let until = until(tx.now, ttl_ms);
    let lease = LeaseRow {
        node: node.0,
        epoch: tx.seq.0,
        until_ms: until.0,
    };
    row::put(tx.kv, &key, &lease);
    tx.lease_changed(domain);
    Ok(Reply::Lease {
        epoch: tx.seq.0,
        until,
    })
}

pub(crate) fn renew(
    tx: &mut Tx<'_>,
    node: NodeId,
    leases: &[(Domain, u64)],
    ttl_ms: u64,
) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::member(node))? {
        return refuse(Refusal::UnknownNode);
    }
    let mut epochs = Vec::new();
    for (domain, epoch) in leases {
        let Some(mut lease) = held_by(tx.kv, domain, node, *epoch)? else {
            continue;
        };
        lease.until_ms = lease.until_ms.max(until(tx.now, ttl_ms).0);
        row::put(tx.kv, &tables::lease(domain), &lease);
        epochs.push(*epoch);
    }
    Ok(Reply::Renewed { epochs })
}

pub(crate) fn release(
    tx: &mut Tx<'_>,
    domain: &Domain,
    node: NodeId,
    epoch: u64,
) -> Result<Reply, KvError> {
    if held_by(tx.kv, domain, node, epoch)?.is_none() {
        return refuse(Refusal::Fenced);
    }
    end(tx, domain.clone());
    Ok(Reply::Done)
}

/// Ends every lease of a node. This scans all leases, but nodes leave rarely.
pub(crate) fn end_all_of(tx: &mut Tx<'_>, node: NodeId) -> Result<(), KvError> {
    for (key, value) in tx.kv.scan(tables::LEASES, &[], usize::MAX)? {
        let lease: LeaseRow = row::decode(&key, &value)?;
        if lease.node == node.0 {
            end(tx, tables::domain_of(&key)?);
        }
    }
    Ok(())
}

/// Deletes the leases of domains that are gone, if their nodes did not release them. This scans all leases. Each node
/// has a limited number.
pub(crate) fn sweep(kv: &mut dyn Kv, now: Timestamp) -> Result<(), KvError> {
    for (key, value) in kv.scan(tables::LEASES, &[], usize::MAX)? {
        let lease: LeaseRow = row::decode(&key, &value)?;
        let is_abandoned = Timestamp(lease.until_ms).plus(ABANDONED_KEPT) < now;
        if is_abandoned && !query::has_record_or_mail(kv, &tables::domain_of(&key)?)? {
            kv.delete(&key);
        }
    }
    Ok(())
}

/// The lease, if this node has it with this epoch.
pub(crate) fn held_by(
    kv: &dyn KvRead,
    domain: &Domain,
    node: NodeId,
    epoch: u64,
) -> Result<Option<LeaseRow>, KvError> {
    let lease: Option<LeaseRow> = row::get(kv, &tables::lease(domain))?;
    Ok(lease.filter(|lease| {
        lease.node == node.0 && (lease.epoch == epoch || mutant("lease-without-epoch"))
    }))
}

fn end(tx: &mut Tx<'_>, domain: Domain) {
    tx.kv.delete(&tables::lease(&domain));
    tx.effects.push(Effect::LeaseChanged { domain });
}

pub(crate) fn until(now: Timestamp, ttl_ms: u64) -> Timestamp {
    now.plus(Duration::from_millis(ttl_ms).min(LEASE_TTL_MAX))
}
