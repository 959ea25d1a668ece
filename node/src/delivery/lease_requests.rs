//! Requests, renews and releases the leases of domains.

use std::collections::HashSet;
use std::time::Duration;

use holdfast_ledger::{Command, Reply, query};
use holdfast_mail::Domain;
use holdfast_system::failpoint;
use tokio::time::{Instant, sleep, timeout};

use super::lease::Lease;
use super::lease_policy::{self, LEASE_TTL};
use super::state::DeliveryState;
use crate::cluster::Cluster;

/// How long a proposal about leases may take. A later answer is out of date.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(3);

/// How often to check whether the view shows a new lease.
const VIEW_POLL: Duration = Duration::from_millis(5);

/// Requests the lease, and waits until this node's view shows it. Then the view also shows all that was recorded under
/// earlier leases, so no row that is read is out of date.
pub(super) async fn acquire(cluster: &Cluster, domain: &Domain) -> Option<Lease> {
    // A node that cannot deliver would renew the lease and keep other nodes from delivering.
    if !cluster.is_current() {
        return None;
    }
    let me = cluster.me().id;
    let asked = Instant::now();
    let command = Command::AcquireLease {
        domain: domain.clone(),
        node: me,
        ttl_ms: LEASE_TTL.as_millis() as u64,
    };
    let epoch = match cluster.propose(command, asked + PROPOSAL_TIMEOUT).await {
        Ok(Reply::Lease { epoch, .. }) => epoch,
        Ok(Reply::LeaseHeld { node, .. }) => {
            tracing::debug!(%domain, %node, "another node delivers");
            return None;
        }
        Ok(reply) => {
            tracing::debug!(%domain, ?reply, "the lease was not granted");
            return None;
        }
        Err(why) => {
            tracing::debug!(%domain, %why, "the lease could not be requested");
            return None;
        }
    };
    let lease = Lease::new(epoch, lease_policy::deliver_until(asked));
    while lease.is_live() {
        match query::lease(&cluster.view(), domain) {
            Ok(Some(seen)) if seen.node == me && seen.epoch == epoch => {
                tracing::info!(%domain, epoch, "delivering");
                failpoint::reach("lease-acquired");
                return Some(lease);
            }
            Ok(Some(seen)) if seen.epoch > epoch => return None,
            Ok(_) => sleep(VIEW_POLL).await,
            Err(error) => {
                tracing::error!(%domain, %error, "the lease cannot be read");
                return None;
            }
        }
    }
    None
}

/// Extends the leases that are still this node's, and ends the others.
pub(super) async fn renew(cluster: &Cluster, leases: Vec<(Domain, Lease)>) {
    let asked = Instant::now();
    let command = Command::RenewLeases {
        node: cluster.me().id,
        leases: leases
            .iter()
            .map(|(domain, lease)| (domain.clone(), lease.epoch))
            .collect(),
        ttl_ms: LEASE_TTL.as_millis() as u64,
    };
    match cluster.propose(command, asked + PROPOSAL_TIMEOUT).await {
        Ok(Reply::Renewed { epochs }) => {
            let ours: HashSet<u64> = epochs.into_iter().collect();
            for (_, lease) in leases {
                if ours.contains(&lease.epoch) {
                    lease.extend(lease_policy::deliver_until(asked));
                } else {
                    lease.lose();
                }
            }
        }
        // This node is no longer a member.
        Ok(reply) => {
            tracing::warn!(?reply, "no lease was renewed");
            for (_, lease) in leases {
                lease.lose();
            }
        }
        Err(why) => tracing::warn!(%why, "leases could not be renewed yet"),
    }
}

/// Releases the lease, so that the next node does not have to wait for its end. One attempt is enough.
pub(super) async fn release(state: &DeliveryState) {
    let command = Command::ReleaseLease {
        domain: state.domain().clone(),
        node: state.me(),
        epoch: state.lease.epoch,
    };
    let deadline = Instant::now() + PROPOSAL_TIMEOUT;
    let proposed = timeout(PROPOSAL_TIMEOUT, state.cluster().propose(command, deadline)).await;
    if let Ok(Err(why)) = proposed {
        tracing::debug!(domain = %state.domain(), %why, "the lease was not released, and will expire");
    }
}
