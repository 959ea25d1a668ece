//! [`Replica`], through which the crates above propose commands, read the state and follow its effects.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster_proto as wire;
use holdfast_ledger::migration::mail::names;
use holdfast_ledger::{Command, Effect, KvError, Member, Refusal, Reply, query};
use holdfast_mail::{Advised, MessageId, NodeId, Timestamp};
use holdfast_net::authority;
use holdfast_net::tls::ClusterServer;
use holdfast_storage::{FlushTimes, Store, View};
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::{broadcast, mpsc, watch};
use tokio::time::Instant;

use crate::OrderedWatch;
use crate::bodies::{Bodies, Copies};
use crate::effects::Effects;
use crate::faults::Faults;
use crate::membership::credentials::NodeCredentials;
use crate::membership::identity::Identity;
use crate::membership::leadership::placement::Placement;
use crate::membership::leadership::succession::Silence;
use crate::membership::level;
use crate::membership::pending_addresses::PendingAddresses;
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
use crate::upkeep::check_timer::CheckTimer;
use crate::upkeep::comparison::Comparison;
use crate::upkeep::disk_space::{self, DiskSpace};
use crate::upkeep::state_hash::StateHash;
use crate::{Fatal, acceptor, links};

/// How long a caller waits until this node's state shows a change that the caller has made: some round trips.
const APPLY_WAIT_MAX: Duration = Duration::from_secs(2);

/// This node's running part of the cluster. Clones are cheap.
#[derive(Clone)]
pub struct Replica(pub(crate) Arc<Inner>);

/// A check that may forbid the removal of members, as during a drill.
type Guard = fn(&View) -> Result<(), Advised>;
/// Adds a feature's data to this node's status.
type StatusExtension =
    Box<dyn Fn(&View, &wire::MemberStatusRequest, &mut wire::MemberStatus) + Send + Sync>;

pub(crate) struct Inner {
    pub(crate) me: Member,
    pub(crate) identity: Arc<Identity>,
    pub(crate) credentials: NodeCredentials,
    pub(crate) fatal: Fatal,
    pub(crate) phase: Phase,
    pub(crate) hooks: Hooks,

    // The data on this disk.
    pub(crate) data_dir: PathBuf,
    pub(crate) store: Arc<Store>,
    pub(crate) bodies: Bodies,
    pub(crate) acceptor: acceptor::Memory,
    pub(crate) disk: DiskBytes,
    pub(crate) disk_space: Arc<DiskSpace>,
    pub(crate) flush_times: FlushTimes,

    // Consensus.
    pub(crate) raft: Raft,
    pub(crate) profile: WanProfile,
    pub(crate) proposals: mpsc::Sender<Waiting>,
    pub(crate) applied: OrderedWatch<Option<LogId>>,
    pub(crate) effects: Arc<Effects>,
    pub(crate) leader_contact: LeaderContact,
    pub(crate) leading: Leading,
    pub(crate) placement: Placement,
    pub(crate) silence: Arc<Silence>,

    // The other nodes.
    pub(crate) members: watch::Receiver<BTreeMap<u64, RaftNode>>,
    pub(crate) announced: PendingAddresses,
    pub(crate) peers: Arc<Peers>,
    pub(crate) links: links::Rows,
    pub(crate) clones: Clones,
    pub(crate) faults: Arc<Faults>,

    // What this node observes and reports.
    pub(crate) check_timer: CheckTimer,
    pub(crate) lag: Lag,
    pub(crate) stall: Arc<Stall>,
    pub(crate) incidents: Arc<Incidents>,
    pub(crate) comparison: Arc<Comparison>,
    pub(crate) leader_changes: AtomicU64,
    pub(crate) snapshots_installed: Arc<AtomicU64>,
}

/// Whether this node is stopping, drained, retiring or removed.
#[derive(Default)]
pub(crate) struct Phase {
    /// Consensus is being stopped on purpose, so its end is not a failure.
    pub(crate) stopping: AtomicBool,
    pub(crate) drained: watch::Sender<bool>,
    /// The open client sessions, which a drain waits for.
    pub(crate) served: Arc<AtomicU64>,
    /// Set when this node is about to be removed. Delivery then releases its leases, and sets `retired`.
    pub(crate) retiring: watch::Sender<bool>,
    pub(crate) retired: watch::Sender<bool>,
    /// Set when a peer says that this node was removed from the cluster.
    pub(crate) removed: watch::Sender<bool>,
    /// Why this node is about to stop, if its history differs from the leader's.
    pub(crate) diverged: watch::Sender<Option<String>>,
}

/// Functions that the crates above this one have registered.
#[derive(Default)]
pub(crate) struct Hooks {
    pub(crate) requests: Requests,
    pub(crate) guard: OnceLock<Guard>,
    pub(crate) status_extension: OnceLock<StatusExtension>,
}

/// What a node keeps only while it is the leader.
#[derive(Default)]
pub(crate) struct Leading {
    /// The learners that are becoming voters.
    pub(crate) promoting: Mutex<BTreeSet<u64>>,
    /// The dead node that each new node replaces, by the id of the new node.
    pub(crate) replacing: Mutex<BTreeMap<u64, u64>>,
    pub(crate) census: Mutex<Option<Census>>,
}

/// The configured limit, and the result of the last check of the disk.
#[derive(Default)]
pub(crate) struct DiskBytes {
    pub(crate) free_min: AtomicU64,
    pub(crate) free: AtomicU64,
    pub(crate) total: AtomicU64,
}

impl DiskBytes {
    pub(crate) fn free(&self) -> u64 {
        self.free.load(Ordering::Relaxed)
    }
}

impl Replica {
    /// Proposes a command and waits for the ledger's reply. Commands from several callers share a batch. The leader
    /// may be any node. A command that is safe to repeat is repeated until the deadline.
    pub fn propose(
        &self,
        command: Command,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Reply, ProposeError>> {
        Box::pin(async move {
            let mut replies = self.propose_together(vec![command], deadline).await?;
            Ok(replies.remove(0))
        })
    }

    /// Proposes commands that enter the log in one entry, with a reply for each. No node ever has the state between
    /// them. The ledger judges each on its own, so a refusal does not stop the next one.
    pub fn propose_together(
        &self,
        commands: Vec<Command>,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<Vec<Reply>, ProposeError>> {
        Box::pin(async move {
            // Nodes that do not know a command would stop at it.
            let is_too_new = |command: &Command| {
                let needed = command.level();
                needed > holdfast_ledger::level::PREVIOUS
                    && !raises_level(command)
                    && needed > self.level()
            };
            if commands.iter().any(is_too_new) {
                return Ok(vec![Reply::Refused(Refusal::NotFinalized); commands.len()]);
            }
            let commands = (commands.into_iter())
                .map(|command| names::addressed(&self.view(), command))
                .collect::<Result<Vec<_>, _>>()
                .map_err(|error| ProposeError::NotProposed(error.to_string()))?;
            propose::submit(&self.0.proposals, &commands, deadline).await
        })
    }

    /// The cluster's time, as far as this node knows it. It decides when a lease or a receive session ends, because
    /// this node's own clock may be wrong.
    pub fn time(&self) -> Timestamp {
        self.0.peers.clock.time()
    }

    /// The time for ids, and for the age of what the ledger has: this node's clock, unless the log is far ahead of it.
    /// The log is ahead after fast clocks were corrected. [`Self::time`] alone would not do, because it is old on a node
    /// that catches up.
    pub fn ledger_now(&self) -> Timestamp {
        self.0.peers.clock.ledger_now()
    }

    /// An id for a message, an import or a drill. The ledger refuses or forgets ids that look old by logged time.
    pub fn new_id(&self) -> MessageId {
        MessageId::new(self.ledger_now(), crate::random_id())
    }

    /// A consistent view of what this node has applied. It may lag behind the leader.
    pub fn view(&self) -> View {
        self.0.store.view()
    }

    pub async fn state_hash(&self) -> io::Result<StateHash> {
        let view = self.view();
        holdfast_system::blocking(move || StateHash::compute(&view)).await?
    }

    /// The wanted effects from now on. They are hints: at the start and after `Lagged`, scan the state.
    pub fn effects(&self, is_wanted: fn(&Effect) -> bool) -> broadcast::Receiver<Effect> {
        self.0.effects.subscribe(is_wanted)
    }

    pub fn me(&self) -> &Member {
        &self.0.me
    }

    pub fn cluster_id(&self) -> [u8; 16] {
        self.0.identity.cluster_id
    }

    /// The members of the ledger with their current names and addresses. This node's are in its configuration.
    /// Other members may have announced theirs before the ledger has them.
    pub fn members(&self) -> Vec<Member> {
        let members = self.recorded_members().into_iter();
        let now = members.map(|member| {
            if member.id == self.0.me.id {
                self.0.me.clone()
            } else {
                self.0.announced.now(member)
            }
        });
        now.collect()
    }

    /// The members exactly as the ledger has them, this node included.
    pub(crate) fn recorded_members(&self) -> Vec<Member> {
        self.read_or_stop("the members", |view| query::members(view))
    }

    /// The cluster's feature level, as far as this node has applied the log.
    pub fn level(&self) -> u32 {
        let recorded = self.read_or_stop("the feature level", |view| query::recorded_level(view));
        // The first entry sets the level. This node may be about to propose it.
        recorded.unwrap_or_else(level::known)
    }

    /// Reads rows for which no default is safe: with a wrong level or no members, callers would drop fields of an
    /// envelope, or send mail to the cluster itself. So a failed read ends the process, as it does in `apply`.
    pub(crate) fn read_or_stop<T>(
        &self,
        what: &str,
        read: impl FnOnce(&View) -> Result<T, KvError>,
    ) -> T {
        read(&self.view()).unwrap_or_else(|error| {
            (self.0.fatal)(format!("cannot read {what}: {}", error.0));
            unreachable!("`Options::fatal` must end the process")
        })
    }

    /// Whether a quorum can be reached: this node heard from a leader recently, or this node is the leader and a
    /// quorum answers it.
    pub fn has_quorum(&self) -> bool {
        let silence_max = self.0.profile.leader_silence_max() * 2;
        self.term_heard_within(silence_max).is_some()
    }

    /// The current term, if this follower has heard its leader within `time`, or this leader a quorum.
    pub(crate) fn term_heard_within(&self, time: Duration) -> Option<u64> {
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        let me = self.0.me.id.0;
        let is_heard = if metrics.current_leader? == me {
            // A sole voter is its own quorum, and sends itself no heartbeats.
            let is_sole = metrics.membership_config.voter_ids().eq([me]);
            let acked = metrics.last_quorum_acked.as_ref();
            is_sole || acked.is_some_and(|at| at.elapsed() < time)
        } else {
            self.0.leader_contact.is_younger_than(time)
        };
        is_heard.then_some(metrics.current_term)
    }

    /// Waits until this node's state shows everything that the leader has now. So a user who has just changed
    /// something sees the change next. It waits only for a short time, because the user waits too, and returns whether
    /// that was enough.
    pub fn read_barrier(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let Some(leader) = self.leader() else {
                return false;
            };
            if leader == self.me().id {
                return self.wait_for_earlier_terms(APPLY_WAIT_MAX).await;
            }
            let seen = async {
                let status = self.request_status(leader.0).await.ok()?;
                // The leader may announce the new commit index a moment after it has answered.
                let wanted = status.last_log?.index;
                let shown = self
                    .0
                    .applied
                    .wait_for(|id| id.is_some_and(|id| id.index >= wanted));
                shown.await.map(drop)
            };
            let is_seen = tokio::time::timeout(APPLY_WAIT_MAX, seen).await == Ok(Some(()));
            if !is_seen {
                tracing::debug!("local state is still behind the leader");
            }
            is_seen
        })
    }

    /// The leader, as far as this node knows.
    pub fn leader(&self) -> Option<NodeId> {
        let leader = self.0.raft.metrics().borrow_watched().current_leader;
        leader.map(NodeId)
    }

    pub(crate) fn is_leader(&self) -> bool {
        self.leader() == Some(self.me().id)
    }

    pub(crate) fn learn_address(&self, node: u64, address: &str) {
        self.0.peers.addresses.learn(node, address);
    }

    pub fn durable_copies(&self, message: MessageId) -> Copies {
        self.0.bodies.durable_copies(message)
    }

    pub fn bodies(&self) -> &Bodies {
        &self.0.bodies
    }

    /// Sets the free space, in bytes, below which the node accepts no new mail.
    pub fn set_disk_free_min(&self, bytes: u64) {
        self.0.disk.free_min.store(bytes, Ordering::Relaxed);
    }

    /// Whether the data directory's disk is nearly full. Then the node accepts no new mail, but delivery continues.
    pub fn disk_low(&self) -> bool {
        self.0.disk_space.is_low() || self.0.faults.disk_is_full()
    }

    /// The bytes of this node's disk that mail does not need. `None`: existing temporary files must go too.
    pub fn disk_spare(&self) -> Option<u64> {
        let free_min = self.0.disk.free_min.load(Ordering::Relaxed);
        disk_space::spare(self.0.disk.free(), free_min)
    }

    /// Whether new mail can be accepted: this node and a quorum have disk space for it.
    pub fn has_room(&self) -> bool {
        !self.disk_low() && !self.is_quorum_full()
    }

    /// While the disks of a quorum are close to their limit, a domain that stores more bytes than this gets no new
    /// mail, and sends none.
    pub fn disk_share(&self) -> Option<u64> {
        self.0.disk_space.share()
    }

    /// Whether so many disks are nearly full that no node accepts mail.
    pub fn is_quorum_full(&self) -> bool {
        self.0.disk_space.is_quorum_full()
    }

    pub fn faults(&self) -> &Arc<Faults> {
        &self.0.faults
    }

    /// Sets a check that may forbid the removal of members, with a reason. Only the first call has an effect.
    pub fn guard_members(&self, guard: Guard) {
        let _set_before = self.0.hooks.guard.set(guard);
    }

    /// # Errors
    /// The reason, for an operator, why no member may be removed now.
    pub fn members_may_leave(&self) -> Result<(), Advised> {
        match self.0.hooks.guard.get() {
            Some(guard) => guard(&self.view()),
            None => Ok(()),
        }
    }

    /// Sets a function that adds a feature's data to this node's status. Only the first call has an effect.
    pub fn extend_status(
        &self,
        extend: impl Fn(&View, &wire::MemberStatusRequest, &mut wire::MemberStatus)
        + Send
        + Sync
        + 'static,
    ) {
        let _set_before = self.0.hooks.status_extension.set(Box::new(extend));
    }

    /// Resolves when a peer has said that this node was removed.
    pub async fn was_removed(&self) {
        let mut removed = self.0.phase.removed.subscribe();
        let _sender_gone = removed.wait_for(|removed| *removed).await;
    }

    /// Resolves when this node is about to be removed. Then accept no new mail, release all leases, and call
    /// [`Self::retired`].
    pub async fn retiring(&self) {
        let mut retiring = self.0.phase.retiring.subscribe();
        let _sender_gone = retiring.wait_for(|retiring| *retiring).await;
    }

    pub fn is_retiring(&self) -> bool {
        *self.0.phase.retiring.borrow()
    }

    /// Reports that this node has released all its leases.
    pub fn retired(&self) {
        self.0.phase.retired.send_replace(true);
    }

    /// Announces the removal, and waits a short time for [`Self::retired`].
    pub(crate) async fn retire(&self) {
        let mut retired = self.0.phase.retired.subscribe();
        self.0.phase.retiring.send_replace(true);
        let limit = Duration::from_secs(10);
        let _late = tokio::time::timeout(limit, retired.wait_for(|retired| *retired)).await;
    }

    /// When this node's certificate in the cluster expires.
    pub fn certificate_ends(&self) -> Timestamp {
        let ends = authority::expires(&self.0.credentials.now().certificate).unwrap_or(0);
        Timestamp(u64::try_from(ends).unwrap_or(0).saturating_mul(1000))
    }

    /// The TLS settings of the listener for remote operators.
    pub fn operator_tls(&self) -> ClusterServer {
        self.0.credentials.people()
    }
}

/// Whether the command raises the feature level. Only this command may be above the cluster's level, because every
/// member was asked first.
fn raises_level(command: &Command) -> bool {
    match command {
        Command::RaiseLevel { .. } => true,
        Command::Audited { command, .. } => raises_level(command),
        _ => false,
    }
}
