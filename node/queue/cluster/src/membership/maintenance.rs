//! Keeps work away from drained nodes, and leadership from nodes whose disk is nearly full.
//!
//! A drained node still replicates, votes and counts in the quorum. Nothing else depends on it: it gets no leases,
//! sends no bounces, is left out when nodes are ranked, and transfers leadership if it is elected. The flag is in the
//! ledger (`SetDrained`), so it survives a restart. Features follow [`Replica::drained`].
//!
//! A node that is nearly full leads only if no other node can.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster_proto::MemberStatus;
use holdfast_ledger::{Effect, query};
use holdfast_mail::{NodeId, Timestamp};
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::watch;
use tokio::time::{Instant, MissedTickBehavior, interval};

use super::leadership::transfer;
use super::{MembershipError, fails_self_test, level, voter_sets};
use crate::handle::Replica;
use crate::lifecycle::publish;

/// How often the flag is read again. This is the longest delay after a lost effect.
const CHECK_EVERY: Duration = Duration::from_millis(500);

/// How long one attempt to transfer leadership may take. The next attempt may choose another node.
const HAND_OVER_TIME_MAX: Duration = Duration::from_secs(5);

/// A drained node stands for election only after this many times the longest election time-out without a leader. By
/// then the others have tried, and perhaps only this node has the newest entries.
const ELECTION_TIMEOUTS: u32 = 4;

/// Counts one open client session until it is dropped.
pub struct Served(Arc<AtomicU64>);

impl Drop for Served {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// What still depends on a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Duties {
    pub leads: bool,
    /// The domains that the node delivers for.
    pub leases: u64,
    pub sends_bounces: bool,
    /// The clients and customers that the node serves. `None`: the node does not answer.
    pub served: Option<u64>,
    /// The node has not applied yet that it is drained.
    pub unaware: bool,
}

impl Replica {
    /// Whether this node is drained. The receiver gets every change.
    pub fn drained(&self) -> watch::Receiver<bool> {
        self.0.phase.drained.subscribe()
    }

    pub fn is_drained(&self) -> bool {
        *self.0.phase.drained.borrow()
    }

    /// The members that may get work: those that are not drained.
    pub fn on_duty(&self) -> Vec<NodeId> {
        self.read_or_stop("the members", |view| query::on_duty(view))
    }

    pub fn drained_since(&self, node: NodeId) -> Option<Timestamp> {
        self.read_or_stop("who is drained", |view| query::drained(view, node))
    }

    /// Counts a client, so that the operator does not stop the node while the client is connected.
    pub fn track_session(&self) -> Served {
        self.0.phase.served.fetch_add(1, Ordering::Relaxed);
        Served(Arc::clone(&self.0.phase.served))
    }

    /// What depends on a node, as far as that node and this one know.
    pub fn duties(&self, node: NodeId) -> BoxFuture<'_, Result<Duties, holdfast_ledger::KvError>> {
        Box::pin(async move {
            let asked = holdfast_cluster_proto::MemberStatusRequest::default();
            let status = if node == self.me().id {
                Ok(self.status_for(&asked))
            } else {
                self.request_status_by_any_route(node.0, asked).await
            };
            let view = self.view();
            let now = self.ledger_now();
            let sender = query::bounce_sender(&view)?;
            // Such a node may never learn that it is drained, and accepts no mail anyway.
            let is_out = |it: &MemberStatus| it.cut_off || fails_self_test(it);
            Ok(Duties {
                leads: self.leader() == Some(node),
                leases: query::leases_of(&view, node, now)?,
                sends_bounces: sender
                    .is_some_and(|sender| sender.node == node && sender.until > now),
                unaware: status.as_ref().is_ok_and(|it| !it.drained && !is_out(it)),
                served: status
                    .ok()
                    .map(|it| if is_out(&it) { 0 } else { it.served }),
            })
        })
    }
}

impl Duties {
    pub fn is_free(&self) -> bool {
        let quiet = self.served.unwrap_or(0) == 0 && !self.unaware;
        quiet && !self.leads && self.leases == 0 && !self.sends_bounces
    }
}

/// Follows this node's drain flag, and transfers leadership away while the node is drained or nearly full.
pub(crate) async fn follow(replica: Replica) {
    let mut effects = replica.effects(|it| matches!(it, Effect::MembersChanged));
    let mut ticks = interval(CHECK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut leaderless: Option<Instant> = None;
    loop {
        holdfast_system::select! {
            effect = effects.recv() => match effect {
                Ok(_) | Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return,
            },
            _ = ticks.tick() => {}
        }
        let level = replica.level();
        if level > level::known() {
            // The level came with a snapshot. A log entry above the known level would not be applied at all.
            (replica.0.fatal)(level::too_old(level));
            return;
        }
        let drained = read_flag(&replica);
        let silence = if replica.commits() {
            leaderless = None;
            Duration::ZERO
        } else {
            leaderless.get_or_insert_with(Instant::now).elapsed()
        };
        let others_failed = silence >= replica.0.profile.leader_silence_max() * ELECTION_TIMEOUTS;
        let has_bad_links = replica
            .link_table()
            .must_step_down(replica.me().id.0, &voter_sets(&replica));
        let may_be_elected = (!drained || others_failed) && !has_bad_links;
        replica.0.raft.runtime_config().elect(may_be_elected);
        let successor = if drained {
            Some(None)
        } else {
            successor_with_space(&replica).map(Some)
        };
        if let Some(successor) = successor
            && replica.is_leader()
        {
            let why = if drained { "drained" } else { "nearly full" };
            match transfer(&replica, successor, HAND_OVER_TIME_MAX).await {
                Ok(to) => tracing::info!(%to, "{why}: leadership transferred"),
                Err(error @ MembershipError::InDoubt(_)) => tracing::warn!("{why}: {error}"),
                Err(error) => tracing::info!("{why}, but still the leader: {error}"),
            }
        }
    }
}

/// The node that should lead while this node's disk is nearly full. A leader needs every body before the others, so
/// a full leader would stop mail that the others have space for.
fn successor_with_space(replica: &Replica) -> Option<NodeId> {
    if !replica.0.disk_space.is_low() {
        return None;
    }
    let on_duty = replica.on_duty();
    let mut others = replica.0.disk_space.with_space().into_iter();
    others.find(|node| *node != replica.me().id && on_duty.contains(node))
}

/// Reads the drain flag, and publishes it if it has changed.
pub(crate) fn read_flag(replica: &Replica) -> bool {
    let drained = replica.drained_since(replica.me().id).is_some();
    let changed = publish(&replica.0.phase.drained, drained);
    if changed && drained {
        tracing::info!(
            "this node is drained: it accepts no mail and passes its work to the other nodes"
        );
    } else if changed {
        tracing::info!("this node is no longer drained");
    }
    drained
}
