//! Requests, renews and releases the leases of domains.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_context::{Cluster, LEASE_TTL};
use holdfast_ledger::{Command, Reply, query};
use holdfast_mail::{Domain, NodeId, mutant};
use holdfast_system::failpoint;
use tokio::time::{Instant, sleep, timeout};

use super::{Lease, policy};
use crate::domain_delivery::state::DeliveryState;

/// How long a proposal about leases may take. A later answer is out of date.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(3);

/// How often to check whether the view shows a new lease.
const VIEW_POLL: Duration = Duration::from_millis(5);

/// Requests the lease, and waits until this node's view shows it. Then the view also shows all that was recorded under
/// earlier leases, so no row that is read is out of date.
pub(crate) async fn acquire(cluster: &Cluster, domain: &Domain) -> Option<Lease> {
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
    let lease = Lease::new(epoch, policy::deliver_until(asked));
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

/// Waits until this node has applied the grant or renewal requested at `asked`. Returns when the lease lapses.
pub(crate) async fn applied(cluster: &Cluster, asked: Instant) -> Option<Instant> {
    let until = policy::deliver_until(asked);
    let limit = until.saturating_duration_since(Instant::now());
    (mutant("lease-needs-no-current-state") || cluster.catch_up_within(limit).await)
        .then_some(until)
}

/// Extends the leases that are still this node's, and ends the others.
pub(crate) async fn renew(cluster: &Cluster, leases: Vec<(Domain, Lease)>) {
    // A node that is behind cannot deliver, and its renewal would keep the other nodes from delivering.
    if cluster.behind_for().is_some() && !mutant("lease-needs-no-current-state") {
        return;
    }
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
            let leases = leases.into_iter().map(|(_, lease)| lease);
            let (kept, lost): (Vec<_>, Vec<_>) = leases.partition(|it| ours.contains(&it.epoch));
            lost.iter().for_each(Lease::lose);
            if let Some(until) = applied(cluster, asked).await {
                kept.iter().for_each(|lease| lease.extend(until));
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

/// Releases the lease, and acquires it for the node `to`, if there is one. If this fails, the lease expires.
pub(crate) async fn release(state: &DeliveryState, to: Option<NodeId>) {
    let cluster = state.cluster();
    let domain = state.domain();
    let release = Command::ReleaseLease {
        domain: domain.clone(),
        node: state.me(),
        epoch: state.lease.epoch,
    };
    let grant = to.map(|node| Command::AcquireLease {
        domain: domain.clone(),
        node,
        ttl_ms: LEASE_TTL.as_millis() as u64,
    });
    let deadline = Instant::now() + PROPOSAL_TIMEOUT;
    let commands = [release].into_iter().chain(grant);
    let proposals = join_all(commands.map(|command| cluster.propose(command, deadline)));
    let replies = timeout(PROPOSAL_TIMEOUT, proposals).await;
    if let Some(why) = replies.into_iter().flatten().find_map(Result::err) {
        tracing::debug!(%domain, %why, "the lease was not released, and will expire");
    }
}

/// Proposes a flush again that came during a hand-over, once the next node has had time to start.
pub(crate) async fn repeat_flush(state: Arc<DeliveryState>) {
    sleep(PROPOSAL_TIMEOUT).await;
    let flush = Command::Flush {
        domain: state.domain().clone(),
        via: "hand-over".to_owned(),
    };
    if let Err(why) = state
        .cluster()
        .propose(flush, Instant::now() + PROPOSAL_TIMEOUT)
        .await
    {
        tracing::info!(domain = %state.domain(), %why, "a request for delivery was lost, so mail waits for its next try");
    }
}
