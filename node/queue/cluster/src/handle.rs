//! The cluster's interface for features.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_cluster_proto as wire;
use holdfast_ledger::mail::domain::names;
use holdfast_ledger::{Command, Effect, Member, Refusal, Reply, query};
use holdfast_mail::{MessageId, NodeId, Timestamp};
use holdfast_net::authority;
use holdfast_net::tls::ClusterServer;
use holdfast_storage::{FlushTimes, Store, View};
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::{broadcast, mpsc, watch};
use tokio::time::Instant;

use crate::bodies::{Bodies, Copies};
use crate::faults::Faults;
use crate::membership::credentials::NodeCredentials;
use crate::membership::identity::Identity;
use crate::membership::leadership::placement::Placement;
use crate::membership::leadership::succession::Silence;
use crate::membership::level;
use crate::membership::pending_addresses::Announced;
use crate::membership::redundancy::Census;
use crate::raft::leader_contact::LeaderContact;
use crate::raft::propose::{self, ProposeError, Waiting};
use crate::raft::stall::Stall;
use crate::raft::state_machine::Raft;
use crate::raft::timing::WanProfile;
use crate::raft::types::{LogId, RaftNode};
use crate::rpc::clones::Clones;
use crate::rpc::peers::Peers;
use crate::rpc::requests::Requests;
use crate::status::incidents::Incidents;
use crate::status::lag::Lag;
use crate::upkeep::comparison::Comparison;
use crate::upkeep::disk_space::DiskSpace;
use crate::upkeep::state_hash::StateHash;
use crate::{acceptor, links};

/// How long a caller waits until this node's state shows a change that the caller has made: some round trips.
const SEEN_TIME_MAX: Duration = Duration::from_secs(2);

/// This node's membership in the cluster. Clones are cheap.
#[derive(Clone)]
pub struct Replica(pub(crate) Arc<Inner>);

/// A feature's reason why no member may be removed now.
type Guard = fn(&View) -> Result<(), String>;
/// Adds a feature's data to this node's status.
type StatusExtension =
    Box<dyn Fn(&View, &wire::MemberStatusRequest, &mut wire::MemberStatus) + Send + Sync>;

pub(crate) struct Inner {
    pub(crate) me: Member,
    pub(crate) data_dir: PathBuf,
    /// Ends the process.
    pub(crate) fatal: Arc<dyn Fn(String) + Send + Sync>,
    pub(crate) identity: Arc<Identity>,
    pub(crate) node_credentials: NodeCredentials,
    pub(crate) raft: Raft,
    pub(crate) store: Arc<Store>,
    pub(crate) flush_times: FlushTimes,
    pub(crate) bodies: Bodies,
    pub(crate) acceptor: acceptor::Memory,
    pub(crate) peers: Arc<Peers>,
    pub(crate) profile: WanProfile,
    pub(crate) effects: broadcast::Sender<Effect>,
    pub(crate) proposals: mpsc::Sender<Waiting>,
    pub(crate) applied: watch::Receiver<Option<LogId>>,
    pub(crate) members: watch::Receiver<BTreeMap<u64, RaftNode>>,
    pub(crate) announced: Announced,
    pub(crate) leader_contact: LeaderContact,
    pub(crate) placement: Placement,
    pub(crate) disk_space: Arc<DiskSpace>,
    pub(crate) disk_free_min: AtomicU64,
    pub(crate) disk_free: AtomicU64,
    pub(crate) disk_total: AtomicU64,
    /// How often the leader changed.
    pub(crate) leader_changes: AtomicU64,
    /// How often all rows were replaced by the snapshot of another node.
    pub(crate) replaced: Arc<AtomicU64>,
    /// Consensus is being stopped on purpose, so its end is not a failure.
    pub(crate) stopping: AtomicBool,
    /// Nodes that this node, as leader, is making voters.
    pub(crate) promoting: Mutex<BTreeSet<u64>>,
    /// New nodes that replace a dead node when they become voters: the new id, and the dead one's.
    pub(crate) replacing: Mutex<BTreeMap<u64, u64>>,
    pub(crate) stall: Arc<Stall>,
    pub(crate) silence: Arc<Silence>,
    pub(crate) links: links::Rows,
    pub(crate) clones: Clones,
    pub(crate) incidents: Arc<Incidents>,
    pub(crate) comparison: Arc<Comparison>,
    pub(crate) lag: Lag,
    /// Only a leader has one.
    pub(crate) census: Mutex<Option<Census>>,
    /// The features' answers to requests of other nodes.
    pub(crate) requests: Requests,
    pub(crate) faults: Arc<Faults>,
    pub(crate) guard: OnceLock<Guard>,
    pub(crate) status_extension: OnceLock<StatusExtension>,
    /// Set when this node is about to be removed. The features then give up their leases, and report the end
    /// through `retired`.
    pub(crate) retiring: watch::Sender<bool>,
    pub(crate) retired: watch::Sender<bool>,
    /// Whether this node is drained.
    pub(crate) drained: watch::Sender<bool>,
    /// The number of clients and customers that this node serves.
    pub(crate) served: Arc<AtomicU64>,
    /// Set when a peer says that this node was removed from the cluster.
    pub(crate) removed: watch::Sender<bool>,
}

impl Replica {
    /// Proposes a command and waits for the ledger's reply. Commands from several callers share a batch. The leader
    /// may be any node. A command that is safe to repeat is repeated until the deadline.
    pub async fn propose(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<Reply, ProposeError> {
        let mut replies = self.propose_together(vec![command], deadline).await?;
        Ok(replies.remove(0))
    }

    /// The same for commands that enter the log in one entry, with a reply for each. No node ever has the state between
    /// them. The ledger judges each on its own, so a refusal does not stop the next one.
    pub async fn propose_together(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> Result<Vec<Reply>, ProposeError> {
        // Nodes that do not know a command would stop at it.
        let is_too_new = |command: &Command| {
            command.level() > holdfast_ledger::level::FIRST
                && !raises(command)
                && command.level() > self.level()
        };
        if commands.iter().any(is_too_new) {
            return Ok(vec![Reply::Refused(Refusal::NotFinalized); commands.len()]);
        }
        let commands = (commands.into_iter())
            .map(|command| names::addressed(&self.view(), command))
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| ProposeError::NotProposed(error.to_string()))?;
        propose::submit(&self.0.proposals, &commands, deadline).await
    }

    /// The cluster's time, as far as this node knows it. It decides when a lease or a receive session ends, because
    /// this node's own clock may be wrong.
    #[must_use]
    pub fn time(&self) -> Timestamp {
        self.0.peers.clock.time()
    }

    /// A consistent view of what this node has applied. It may lag behind the leader.
    #[must_use]
    pub fn view(&self) -> View {
        self.0.store.view()
    }

    /// The hash of this node's rows.
    pub async fn state_hash(&self) -> io::Result<StateHash> {
        let view = self.view();
        holdfast_system::blocking(move || StateHash::of(&view)).await?
    }

    /// The effects from now on. They are hints: at the start and after `Lagged`, scan the state.
    #[must_use]
    pub fn effects(&self) -> broadcast::Receiver<Effect> {
        self.0.effects.subscribe()
    }

    #[must_use]
    pub fn me(&self) -> &Member {
        &self.0.me
    }

    #[must_use]
    pub fn cluster_id(&self) -> [u8; 16] {
        self.0.identity.cluster_id
    }

    /// The members of the ledger with their current names and addresses. This node's are in its configuration.
    /// Other members may have announced theirs before the ledger has them.
    #[must_use]
    pub fn members(&self) -> Vec<Member> {
        self.members_in(&self.view())
    }

    pub(crate) fn members_in(&self, view: &View) -> Vec<Member> {
        let members = recorded_members(view).into_iter();
        let now = members.map(|member| {
            if member.id == self.0.me.id {
                self.0.me.clone()
            } else {
                self.0.announced.now(member)
            }
        });
        now.collect()
    }

    /// The members as in the ledger, with this node.
    pub(crate) fn recorded_members(&self) -> Vec<Member> {
        recorded_members(&self.view())
    }

    /// The cluster's feature level, as far as this node has applied the log.
    #[must_use]
    pub fn level(&self) -> u32 {
        Self::level_in(&self.view())
    }

    pub(crate) fn level_in(view: &View) -> u32 {
        let level = match query::cluster(view) {
            // The first entry sets the level. This node may be about to propose it.
            Ok(None) => Ok(level::known()),
            Ok(Some(_)) => query::level(view),
            Err(error) => Err(error),
        };
        level.unwrap_or_else(|error| {
            tracing::error!("cannot read the feature level: {}", error.0);
            1
        })
    }

    /// Whether a quorum can be reached: this node heard from a leader recently, or this node is the leader and a
    /// quorum answers it.
    #[must_use]
    pub fn has_quorum(&self) -> bool {
        let silence_max = self.0.profile.leader_silence_max() * 2;
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        match metrics.current_leader {
            None => false,
            Some(leader) if leader == self.0.me.id.0 => {
                // A sole voter is its own quorum, and sends itself no heartbeats.
                let is_sole = metrics
                    .membership_config
                    .membership()
                    .voter_ids()
                    .eq([leader]);
                is_sole
                    || metrics
                        .last_quorum_acked
                        .as_ref()
                        .is_some_and(|at| at.elapsed() < silence_max)
            }
            Some(_) => self.0.leader_contact.is_younger_than(silence_max),
        }
    }

    /// Waits until this node's state shows everything that the leader has now. So a user who has just changed
    /// something sees the change next. It waits only for a short time, because the user waits too, and returns whether
    /// that was enough.
    pub async fn read_barrier(&self) -> bool {
        let Some(leader) = self.leader() else {
            return false;
        };
        if leader == self.me().id {
            return self.knows_earlier_terms(SEEN_TIME_MAX).await;
        }
        let seen = async {
            let status = self.request_status(leader.0).await.ok()?;
            // The leader may announce the new commit index a moment after it has answered.
            let wanted = status.last_log?.index;
            let mut applied = self.0.applied.clone();
            let shown = applied.wait_for(|id| id.is_some_and(|id| id.index >= wanted));
            shown.await.ok().map(drop)
        };
        let is_seen = matches!(
            tokio::time::timeout(SEEN_TIME_MAX, seen).await,
            Ok(Some(()))
        );
        if !is_seen {
            tracing::debug!("local state is still behind the leader");
        }
        is_seen
    }

    /// The leader, as far as this node knows.
    #[must_use]
    pub fn leader(&self) -> Option<NodeId> {
        self.0
            .raft
            .metrics()
            .borrow_watched()
            .current_leader
            .map(NodeId)
    }

    #[must_use]
    pub fn durable_copies(&self, message: MessageId) -> Copies {
        self.0.bodies.durable_copies(message)
    }

    #[must_use]
    pub fn bodies(&self) -> &Bodies {
        &self.0.bodies
    }

    /// Sets the free space, in bytes, below which the node accepts no new mail.
    pub fn set_disk_free_min(&self, bytes: u64) {
        self.0.disk_free_min.store(bytes, Ordering::Relaxed);
    }

    /// Whether the data directory's disk is nearly full. Then the node accepts no new mail, but delivery continues.
    #[must_use]
    pub fn disk_low(&self) -> bool {
        self.0.disk_space.is_low() || self.0.faults.disk_is_full()
    }

    /// Whether new mail can be accepted: this node and a quorum have disk space for it.
    #[must_use]
    pub fn has_room(&self) -> bool {
        !self.disk_low() && !self.is_quorum_full()
    }

    /// While the disks are tight: a domain that stores more bytes than this gets no new mail, and sends none.
    #[must_use]
    pub fn disk_share(&self) -> Option<u64> {
        self.0.disk_space.share()
    }

    /// Whether so many disks are nearly full that no node accepts mail.
    #[must_use]
    pub fn is_quorum_full(&self) -> bool {
        self.0.disk_space.is_quorum_full()
    }

    /// The simulated failures of this node.
    #[must_use]
    pub fn faults(&self) -> &Arc<Faults> {
        &self.0.faults
    }

    /// Sets a check that may forbid the removal of members, with a reason. May be called once.
    pub fn guard_members(&self, guard: fn(&View) -> Result<(), String>) {
        let _set_before = self.0.guard.set(guard);
    }

    /// # Errors
    /// The reason, for an operator, why no member may be removed now.
    pub fn members_may_leave(&self) -> Result<(), String> {
        match self.0.guard.get() {
            Some(guard) => guard(&self.view()),
            None => Ok(()),
        }
    }

    /// Sets a function that adds a feature's data to this node's status. May be called once.
    pub fn extend_status(
        &self,
        extend: impl Fn(&View, &wire::MemberStatusRequest, &mut wire::MemberStatus)
        + Send
        + Sync
        + 'static,
    ) {
        let _set_before = self.0.status_extension.set(Box::new(extend));
    }

    /// Resolves when a peer has said that this node was removed.
    pub async fn was_removed(&self) {
        let mut removed = self.0.removed.subscribe();
        let _sender_gone = removed.wait_for(|removed| *removed).await;
    }

    /// Resolves when this node is about to be removed. Then accept no new mail, give up all leases, and call
    /// [`Self::retired`].
    pub async fn retiring(&self) {
        let mut retiring = self.0.retiring.subscribe();
        let _sender_gone = retiring.wait_for(|retiring| *retiring).await;
    }

    /// Whether this node is about to be removed.
    #[must_use]
    pub fn is_retiring(&self) -> bool {
        *self.0.retiring.borrow()
    }

    /// Called when the features hold no lease any more.
    pub fn retired(&self) {
        self.0.retired.send_replace(true);
    }

    /// Announces the removal, and waits until the features have finished.
    pub(crate) async fn retire(&self) {
        let mut retired = self.0.retired.subscribe();
        self.0.retiring.send_replace(true);
        let limit = Duration::from_secs(10);
        let _late = tokio::time::timeout(limit, retired.wait_for(|retired| *retired)).await;
    }

    /// When this node's certificate in the cluster expires.
    #[must_use]
    pub fn certificate_ends(&self) -> Timestamp {
        let ends = authority::expires(&self.0.node_credentials.now().certificate).unwrap_or(0);
        Timestamp(u64::try_from(ends).unwrap_or(0).saturating_mul(1000))
    }

    /// The TLS settings of the listener for remote operators.
    #[must_use]
    pub fn operator_tls(&self) -> ClusterServer {
        self.0.node_credentials.people()
    }
}

fn recorded_members(view: &View) -> Vec<Member> {
    query::members(view).unwrap_or_else(|error| {
        tracing::error!("cannot read the members: {}", error.0);
        Vec::new()
    })
}

/// Whether the command raises the feature level. Only this command may be above the cluster's level, because every
/// member was asked first.
fn raises(command: &Command) -> bool {
    match command {
        Command::RaiseLevel { .. } => true,
        Command::Audited { command, .. } => raises(command),
        _ => false,
    }
}
