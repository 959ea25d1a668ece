//! Leases: which node delivers for a domain.
//!
//! The epoch of a lease is the [`Seq`] of the command that granted it. So it is greater than every earlier epoch,
//! and never used twice. A node names the epoch in everything that it does under a lease. Once another node has the
//! domain, or the same node after a restart, the old epoch is refused.
//!
//! An expired lease is not lost at once. Until another node takes the domain, the holder may renew the lease and
//! record results under it.

use std::time::Duration;

use holdfast_mail::{Domain, NodeId, Timestamp, mutant};
use holdfast_proto::ledger::LeaseRow;

use crate::apply::{LEASE_TTL_MAX, Logged, refuse};
use crate::{Effect, Kv, KvError, KvRead, Refusal, Reply, Seq, level, query, row, tables};

/// How long an expired lease of a domain without a record and without mail stays, for a node that records late.
const ABANDONED_KEPT: Duration = Duration::from_secs(24 * 3600);

pub(crate) fn acquire(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    domain: &Domain,
    node: NodeId,
    ttl_ms: u64,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if !row::exists(kv, &tables::member(node))? {
        return refuse(Refusal::UnknownNode);
    }
    if !is_known(kv, domain)? {
        return refuse(Refusal::UnknownDomain);
    }
    let key = tables::lease(domain);
    if let Some(held) = row::get::<LeaseRow>(kv, &key)?
        && held.node != node.0
        && held.until_ms > when.at.0
    {
        return Ok(Reply::LeaseHeld {
            node: NodeId(held.node),
            until: Timestamp(held.until_ms),
        });
    }
    let until = until(when, ttl_ms);
    let lease = LeaseRow {
        node: node.0,
        epoch: seq.0,
        until_ms: until.0,
    };
    row::put(kv, &key, &lease);
    effects.push(Effect::LeaseChanged {
        domain: domain.clone(),
    });
    Ok(Reply::Lease {
        epoch: seq.0,
        until,
    })
}

pub(crate) fn renew(
    kv: &mut dyn Kv,
    when: Logged,
    node: NodeId,
    leases: &[(Domain, u64)],
    ttl_ms: u64,
) -> Result<Reply, KvError> {
    if !row::exists(kv, &tables::member(node))? {
        return refuse(Refusal::UnknownNode);
    }
    let mut epochs = Vec::new();
    for (domain, epoch) in leases {
        let Some(mut lease) = held_by(kv, domain, node, *epoch)? else {
            continue;
        };
        lease.until_ms = lease.until_ms.max(until(when, ttl_ms).0);
        row::put(kv, &tables::lease(domain), &lease);
        epochs.push(*epoch);
    }
    Ok(Reply::Renewed { epochs })
}

pub(crate) fn release(
    kv: &mut dyn Kv,
    domain: &Domain,
    node: NodeId,
    epoch: u64,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if held_by(kv, domain, node, epoch)?.is_none() {
        return refuse(Refusal::Fenced);
    }
    end(kv, domain.clone(), effects);
    Ok(Reply::Done)
}

/// Ends every lease of a node. This scans all leases, but nodes leave rarely.
pub(crate) fn end_all_of(
    kv: &mut dyn Kv,
    node: NodeId,
    effects: &mut Vec<Effect>,
) -> Result<(), KvError> {
    for (key, value) in kv.scan(tables::LEASES, &[], usize::MAX)? {
        let lease: LeaseRow = row::decode(&key, &value)?;
        if lease.node == node.0 {
            end(kv, tables::domain_of(&key)?, effects);
        }
    }
    Ok(())
}

/// Deletes the leases of domains that are gone, if their nodes did not release them. This scans all leases. Each node
/// has a limited number.
pub(crate) fn sweep(kv: &mut dyn Kv, now: Timestamp) -> Result<(), KvError> {
    if query::level(kv)? < level::LEFTOVERS_GO {
        return Ok(());
    }
    for (key, value) in kv.scan(tables::LEASES, &[], usize::MAX)? {
        let lease: LeaseRow = row::decode(&key, &value)?;
        let is_abandoned = Timestamp(lease.until_ms).plus(ABANDONED_KEPT) < now;
        if is_abandoned && !is_known(kv, &tables::domain_of(&key)?)? {
            kv.delete(&key);
        }
    }
    Ok(())
}

/// An external domain or a host has no record. It exists only by its mail.
fn is_known(kv: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    Ok(row::exists(kv, &tables::domain(domain))? || row::exists(kv, &tables::counts(domain))?)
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

fn end(kv: &mut dyn Kv, domain: Domain, effects: &mut Vec<Effect>) {
    kv.delete(&tables::lease(&domain));
    effects.push(Effect::LeaseChanged { domain });
}

pub(crate) fn until(when: Logged, ttl_ms: u64) -> Timestamp {
    when.at
        .plus(Duration::from_millis(ttl_ms).min(LEASE_TTL_MAX))
}
