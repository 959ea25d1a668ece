//! The cluster's interface for features.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use holdfast_cluster_proto as wire;
use holdfast_ledger::{Command, Effect, Member, Refusal, Reply, names, query};
use holdfast_mail::{MessageId, NodeId, Timestamp};
use holdfast_net::authority;
use holdfast_net::tls::ClusterServer;
use holdfast_storage::{Store, View};
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use parking_lot::Mutex;
use tokio::sync::{broadcast, mpsc, watch};
use tokio::time::Instant;

use crate::acceptor;
use crate::bodies::{Bodies, Copies};
use crate::disk_space::DiskSpace;
use crate::faults::Faults;
use crate::lag::Lag;
use crate::membership::announced::Announced;
use crate::membership::codec::member_to_wire;
use crate::membership::credentials::NodeCredentials;
use crate::membership::identity::Identity;
use crate::membership::level;
use crate::membership::placement::Placement;
use crate::membership::redundancy::Census;
use crate::raft::leader_contact::LeaderContact;
use crate::raft::propose::{ProposeError, Waiting};
use crate::raft::stall::Stall;
use crate::raft::state_machine::Raft;
use crate::raft::timing::WanProfile;
use crate::raft::types::{LogId, RaftNode};
use crate::raft::{clock, codec, propose};
use crate::rpc::peers::{Peers, Purpose, REMOVED};
use crate::rpc::requests::Requests;
use crate::state_hash::StateHash;

/// How long a caller waits until this node's state shows a change that the caller has made: some round trips.
const SEEN_TIME_MAX: Duration = Duration::from_secs(2);

/// How long a node may take to report its status.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

/// How long a node may take if it must first find out which bodies it lacks. It looks for the body of each message.
const COUNT_TIME_MAX: Duration = Duration::from_secs(30 * 60);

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
    pub(crate) identity: Arc<Identity>,
    pub(crate) node_credentials: NodeCredentials,
    pub(crate) raft: Raft,
    pub(crate) store: Arc<Store>,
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

    /// This node's status.
    #[must_use]
    pub fn status(&self) -> wire::MemberStatus {
        let (bodies, stalled) = (self.bodies().report(), self.is_stalled());
        let behind = self.behind_for().unwrap_or_default();
        let to_wire =
            |ids: &[MessageId]| ids.iter().map(|id| id.to_bytes().to_vec().into()).collect();
        let metrics = self.0.raft.metrics();
        let metrics = metrics.borrow_watched();
        wire::MemberStatus {
            node_id: self.0.me.id.0,
            version: env!("CARGO_PKG_VERSION").into(),
            last_log: Some(wire::LogId {
                index: metrics.last_log_index.unwrap_or(0),
                ..wire::LogId::default()
            }),
            applied: metrics.last_applied.as_ref().map(codec::log_id_to_wire),
            term: metrics.current_term,
            leader: metrics.current_leader.unwrap_or(0),
            disk_free_bytes: self.0.disk_free.load(Ordering::Relaxed),
            disk_total_bytes: self.0.disk_total.load(Ordering::Relaxed),
            bodies_missing: bodies.missing,
            missing: to_wire(&bodies.first_missing),
            unreadable: to_wire(&bodies.unreadable),
            bodies_unchecked: !bodies.is_checked,
            stalled,
            behind_ms: u64::try_from(behind.as_millis()).unwrap_or(u64::MAX),
            voter: metrics
                .membership_config
                .voter_ids()
                .any(|id| id == self.0.me.id.0),
            retiring: self.is_retiring(),
            clock_ms: clock::now().0,
            level: level::known(),
            drained: self.is_drained(),
            served: self.0.served.load(Ordering::Relaxed),
            certificate_ends_ms: self.certificate_ends().0,
            certificate_late: self.0.node_credentials.is_late(),
            round_trips: self.0.placement.round_trips(),
            keeps_leader: self.0.placement.keeps_leader(),
            wan_profile: self.0.profile.word().into(),
            ..wire::MemberStatus::default()
        }
    }

    /// This node's status, with the additional data that the request asks for.
    pub(crate) fn status_for(&self, request: &wire::MemberStatusRequest) -> wire::MemberStatus {
        let mut status = self.status();
        if let Some(extend) = self.0.status_extension.get() {
            extend(&self.view(), request, &mut status);
        }
        status.disk_low = self.disk_low();
        status.has_body = MessageId::from_bytes(&request.body)
            .is_some_and(|id| self.bodies().present(id).unwrap_or(false));
        status
    }

    /// Asks every member for its status.
    pub async fn reports(&self) -> Vec<NodeReport> {
        self.request_reports(&wire::MemberStatusRequest::default())
            .await
    }

    /// Asks every member for its status, and whether it has a body.
    pub async fn reports_on_body(&self, body: MessageId) -> Vec<NodeReport> {
        let asked = wire::MemberStatusRequest {
            body: body.to_bytes().to_vec().into(),
            with_tries: true,
            ..wire::MemberStatusRequest::default()
        };
        self.request_reports(&asked).await
    }

    /// Asks every member for its status, and when it will next try the domains that it delivers for.
    pub async fn reports_with_tries(&self) -> Vec<NodeReport> {
        let asked = wire::MemberStatusRequest {
            with_tries: true,
            ..wire::MemberStatusRequest::default()
        };
        self.request_reports(&asked).await
    }

    async fn request_reports(&self, asked: &wire::MemberStatusRequest) -> Vec<NodeReport> {
        let raft_nodes: Vec<RaftMember> = {
            let metrics = self.0.raft.metrics();
            let metrics = metrics.borrow_watched();
            let membership = metrics.membership_config.membership();
            let voters: BTreeSet<u64> = membership.voter_ids().collect();
            membership
                .nodes()
                .map(|(id, raft_node)| RaftMember {
                    id: NodeId(*id),
                    name: raft_node.name.clone(),
                    region: raft_node.region.clone(),
                    voter: voters.contains(id),
                })
                .collect()
        };
        let asks = raft_nodes.into_iter().map(|raft_node| async move {
            let begin = Instant::now();
            let status = if raft_node.id == self.0.me.id {
                Ok(self.status_for(asked))
            } else {
                self.request_status_with(raft_node.id.0, asked.clone())
                    .await
            };
            NodeReport {
                member: raft_node,
                status,
                round_trip: begin.elapsed(),
                answered_at: clock::now(),
            }
        });
        futures::future::join_all(asks).await
    }

    pub(crate) async fn request_status(&self, node: u64) -> Result<wire::MemberStatus, String> {
        self.request_status_with(node, wire::MemberStatusRequest::default())
            .await
    }

    /// Asks a joining node for its status, and tells it the addresses of the other members.
    pub(crate) async fn ask_newcomer(&self, node: u64) -> Result<wire::MemberStatus, String> {
        self.request_status_with(node, self.for_a_newcomer()).await
    }

    /// Does what [`Self::ask_newcomer`] does, and waits until the node knows which bodies it lacks.
    pub(crate) async fn ask_what_it_lacks(&self, node: u64) -> Result<wire::MemberStatus, String> {
        let asked = wire::MemberStatusRequest {
            with_missing: true,
            ..self.for_a_newcomer()
        };
        self.request_status_with(node, asked).await
    }

    fn for_a_newcomer(&self) -> wire::MemberStatusRequest {
        wire::MemberStatusRequest {
            members: self.members().iter().map(member_to_wire).collect(),
            ..wire::MemberStatusRequest::default()
        }
    }

    pub(crate) async fn request_status_with(
        &self,
        node: u64,
        request: wire::MemberStatusRequest,
    ) -> Result<wire::MemberStatus, String> {
        self.ask_over(node, Purpose::Log, request).await
    }

    /// Asks a node for its status over the connection with this purpose.
    pub(crate) async fn ask_over(
        &self,
        node: u64,
        purpose: Purpose,
        mut request: wire::MemberStatusRequest,
    ) -> Result<wire::MemberStatus, String> {
        let mut client = self
            .0
            .peers
            .members_over(node, purpose)
            .ok_or("its address is not known")?;
        request.envelope = self.0.peers.envelope(node);
        let limit = if request.with_missing {
            COUNT_TIME_MAX
        } else {
            ANSWER_TIME_MAX
        };
        match tokio::time::timeout(limit, client.standing(request)).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => {
                if status.code() == tonic::Code::PermissionDenied
                    && status.metadata().contains_key(REMOVED)
                {
                    self.0.removed.send_replace(true);
                }
                Err(self.explain_error(node, status.message()))
            }
            Err(_) => Err(format!("no answer within {} s", limit.as_secs())),
        }
    }

    /// Why a node does not answer. A certificate that names another one tells that another one listens there.
    fn explain_error(&self, node: u64, why: &str) -> String {
        let mut members = self.members().into_iter();
        match members.find(|member| member.id.0 == node) {
            Some(member) if why.contains("not valid for name") => format!(
                "another node answers at {}: is cluster.address of {} right?",
                member.cluster_address, member.name
            ),
            _ => why.to_owned(),
        }
    }
}

/// What a member answered when it was asked for its status.
#[derive(Clone, Debug)]
pub struct NodeReport {
    pub member: RaftMember,
    /// The error says why the status is unknown.
    pub status: Result<wire::MemberStatus, String>,
    pub round_trip: Duration,
    /// By the clock of the node that asked.
    pub answered_at: Timestamp,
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

/// A member in Raft's membership.
#[derive(Clone, Debug)]
pub struct RaftMember {
    pub id: NodeId,
    pub name: String,
    pub region: String,
    pub voter: bool,
}
