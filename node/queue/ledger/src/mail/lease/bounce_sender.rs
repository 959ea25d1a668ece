//! LeaseBounceSender: the lease of the node that writes and sends notifications.
//!
//! One node does it for the whole cluster, because notifications are few, and go to external domains. The lease works
//! like a domain's lease (see `apply.rs`), and its epoch is a fencing token too.

use holdfast_mail::{NodeId, Timestamp};
use holdfast_proto::ledger::LeaseRow;

use super::apply;
use crate::{Kv, KvError, KvRead, Refusal, Reply, Tx, refuse, row, tables};

pub(crate) fn acquire(
    tx: &mut Tx<'_>,
    node: NodeId,
    ttl_ms: u64,
    epoch: u64,
) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::member(node))? {
        return refuse(Refusal::UnknownNode);
    }
    let until = apply::until(tx.now, ttl_ms);
    if epoch != 0 && !is_held_by(tx.kv, node, epoch)? {
        return refuse(Refusal::Fenced);
    }
    let held: Option<LeaseRow> = row::get(tx.kv, tables::BOUNCE_SENDER)?;
    let lease = match held {
        Some(held) if epoch != 0 => LeaseRow {
            until_ms: held.until_ms.max(until.0),
            ..held
        },
        Some(held) if held.node != node.0 && held.until_ms > tx.now.0 => {
            return Ok(Reply::LeaseHeld {
                node: NodeId(held.node),
                until: Timestamp(held.until_ms),
            });
        }
        _ => LeaseRow {
            node: node.0,
            epoch: tx.seq.0,
            until_ms: until.0,
        },
    };
    row::put(tx.kv, tables::BOUNCE_SENDER, &lease);
    Ok(Reply::Lease {
        epoch: lease.epoch,
        until: Timestamp(lease.until_ms),
    })
}

pub(crate) fn is_held_by(kv: &dyn KvRead, node: NodeId, epoch: u64) -> Result<bool, KvError> {
    let lease: Option<LeaseRow> = row::get(kv, tables::BOUNCE_SENDER)?;
    Ok(lease.is_some_and(|lease| lease.node == node.0 && lease.epoch == epoch))
}

/// Ends the lease of a node that leaves the cluster.
pub(crate) fn release_of(kv: &mut dyn Kv, node: NodeId) -> Result<(), KvError> {
    let lease: Option<LeaseRow> = row::get(kv, tables::BOUNCE_SENDER)?;
    if lease.is_some_and(|lease| lease.node == node.0) {
        kv.delete(tables::BOUNCE_SENDER);
    }
    Ok(())
}
