//! Values about consensus for `/metrics`.

use std::sync::atomic::Ordering;

use holdfast_mail::NodeId;
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;

use crate::handle::Replica;
use crate::membership::redundancy::Census;
use crate::raft::types::LogId;

#[derive(Clone, Debug)]
pub struct Measurements {
    pub term: u64,
    pub leader: Option<NodeId>,
    pub leader_changes: u64,
    /// How often this node was so far behind that it got a snapshot of all rows.
    pub snapshots_installed: u64,
    pub last_log: u64,
    /// Committed entries that this node has not applied yet.
    pub apply_lag: u64,
    pub voters: usize,
    /// The voters that this node, as leader, has heard from recently, with itself.
    pub voters_answering: Option<usize>,
    /// Only a leader has a census, from some seconds after its election.
    pub census: Option<Census>,
    pub disk_free_bytes: u64,
    pub disk_total_bytes: u64,
    /// How far the clocks of other nodes are ahead, milliseconds. Only a leader knows this.
    pub clocks_ahead: Vec<(NodeId, i64)>,
    /// This node's certificate in the cluster, and those of the authorities that it trusts. DER.
    pub certificate: Vec<u8>,
    pub authorities: Vec<Vec<u8>>,
}

impl Replica {
    pub fn measure(&self) -> Measurements {
        let inner = &self.0;
        let node_credentials = inner.credentials.now();
        let metrics = inner.raft.metrics();
        let metrics = metrics.borrow_watched();
        let index = |id: &Option<LogId>| id.map_or(0, |id| id.index);
        let applied = index(&metrics.last_applied);
        let silence_max = inner.profile.leader_silence_max() * 2;
        let membership = metrics.membership_config.membership();
        let answers = |voter: &u64| {
            *voter == inner.me.id.0
                || metrics
                    .heartbeat
                    .as_ref()
                    .and_then(|heard| heard.get(voter)?.as_ref())
                    .is_some_and(|at| at.elapsed() < silence_max)
        };
        let leads = metrics.current_leader == Some(inner.me.id.0);
        Measurements {
            term: metrics.current_term,
            leader: metrics.current_leader.map(NodeId),
            leader_changes: inner.leader_changes.load(Ordering::Relaxed),
            snapshots_installed: inner.snapshots_installed.load(Ordering::Relaxed),
            last_log: metrics.last_log_index.unwrap_or(0),
            apply_lag: index(&metrics.cluster_committed).saturating_sub(applied),
            voters: membership.voter_ids().count(),
            voters_answering: leads.then(|| membership.voter_ids().filter(answers).count()),
            census: inner.leading.census.lock().clone().filter(|_| leads),
            disk_free_bytes: inner.disk.free(),
            disk_total_bytes: inner.disk.total.load(Ordering::Relaxed),
            clocks_ahead: inner.peers.clock.others(),
            certificate: node_credentials.certificate.clone(),
            authorities: node_credentials.authorities.clone(),
        }
    }
}
