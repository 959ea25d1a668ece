//! Starts and stops this node's part of the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_ledger::{Command, Member};
use holdfast_net::grpc;
use holdfast_net::listen::Listener;
use holdfast_storage::Disk;
use holdfast_system::{spawn, vital};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

use crate::bodies::{migration, repair, scrub};
use crate::conversion::service::ConversionService;
use crate::conversion::{self, domain_names};
use crate::effects::Effects;
use crate::founding::{FOUNDER, first_command, found_cluster};
use crate::handle::{DiskBytes, Hooks, Inner, Leading, Phase};
use crate::membership::credentials::NodeCredentials;
use crate::membership::leadership::placement::{self, Placement};
use crate::membership::leadership::succession::{self, Silence};
use crate::membership::pending_addresses::PendingAddresses;
use crate::membership::{announce, leadership, maintenance, promotion, redundancy, renewal};
use crate::raft::leader_contact::LeaderContact;
use crate::raft::log_storage::LogStorage;
use crate::raft::network::Network;
use crate::raft::snapshot::Snapshots;
use crate::raft::stall::{self, Stall};
use crate::raft::state_machine::{Raft, StateMachine};
use crate::raft::types::{RaftNode, VoterSets};
use crate::raft::{batches, divergence, propose};
use crate::recovery::former;
use crate::rpc::clones::Clones;
use crate::rpc::peers::Peers;
use crate::rpc::router::router;
use crate::rpc::service::Service;
use crate::status::incidents::Incidents;
use crate::status::lag::{self, Lag};
use crate::stores::{Stores, complete};
use crate::upkeep::check_timer::CheckTimer;
use crate::upkeep::disk_space::DiskSpace;
use crate::upkeep::{self, comparison, sweeping};
use crate::{Bodies, Identity, Options, Replica, StartError, acceptor, level, links};

/// How long openraft may take to report why it has ended.
const REASON_TIME_MAX: Duration = Duration::from_secs(2);

/// Starts this node: answers the other members on `listener` and takes part in Raft. With `bootstrap`, it is the first
/// and only member of a new cluster. A founding node that stopped before the first entry was committed needs no
/// `bootstrap`: its directory has what the entry needs.
pub fn start(
    options: Options,
    stores: Stores,
    listener: Listener,
    bootstrap: Option<Command>,
) -> BoxFuture<'static, Result<Replica, StartError>> {
    Box::pin(async move {
        let Stores {
            identity,
            ledger,
            bodies: body_store,
            is_complete,
        } = stores;
        if let Some(why) = divergence::mark(&options.data_dir)? {
            return Err(StartError::Diverged(why));
        }
        let obstacle = level::obstacle(&ledger.view());
        if let Some(why) = obstacle.map_err(|error| StartError::Raft(error.0))? {
            return Err(StartError::TooOld(why));
        }
        if conversion::stored::is_waiting(&ledger)? {
            return Err(StartError::Raft(
                "the data must be converted first".to_owned(),
            ));
        }
        conversion::stored::purge_old_entries(&ledger).await?;
        if !is_complete {
            complete(&options.data_dir, &identity, &ledger).await?;
        }
        // The node may have stopped before it had founded its cluster. Only then does it have the authority's key.
        let ca_key = identity.ca_key.clone();
        let unfinished = ca_key
            .filter(|_| identity.node_id == FOUNDER)
            .map(|ca_key| first_command(&identity, ca_key, &options.member));
        let bootstrap = bootstrap.or(unfinished);
        let identity = Arc::new(identity);
        let me = Member {
            id: identity.node_id,
            ..options.member.clone()
        };
        let tls_error = |e: &dyn std::fmt::Display| StartError::Tls(e.to_string());
        let credentials =
            NodeCredentials::open(&options.data_dir, &identity).map_err(|e| tls_error(&e))?;
        let server = credentials.nodes();
        let peers = Arc::new(Peers::new(
            identity.clone(),
            credentials.client(),
            options.finder.clone(),
        ));
        let (voters_tx, voters) = watch::channel(Vec::new());
        let disk_space = Arc::new(DiskSpace::new(me.id.0, voters.clone()));

        let snapshots = Snapshots::open(&options.data_dir)?;
        let effects = Arc::new(Effects::default());
        let machine = StateMachine::open(ledger.clone(), effects.clone(), peers.clock.clone())?;
        let applied = machine.applied();
        let snapshots_installed = machine.snapshots_installed();
        let machine_ended = machine.ended();
        let comparison = machine.comparison();
        let config = options.profile.raft_config(options.snapshot_every);
        let config = config
            .validate()
            .map_err(|e| StartError::Raft(e.to_string()))?;
        let entries_kept = config.max_in_snapshot_log_to_keep;
        let stall = Arc::new(Stall::default());
        let silence = Arc::new(Silence::default());
        let incidents = Arc::new(Incidents::new(me.clone()));
        let raft = openraft::Raft::new(
            me.id.0,
            Arc::new(config),
            Network {
                peers: peers.clone(),
                disk_space: disk_space.clone(),
                stall: stall.clone(),
                silence: silence.clone(),
                incidents: incidents.clone(),
            },
            LogStorage::new(ledger.clone()),
            machine,
        )
        .await
        .map(Raft::new)
        .map_err(|e| StartError::Raft(e.to_string()))?;
        // openraft counts the entries until the next snapshot from this start. So a node that restarts often would never
        // purge its log.
        let last = *applied.borrow();
        if let Some(upto) = last.and_then(|id| id.index.checked_sub(entries_kept)) {
            let purged = raft.trigger().purge_log(upto).await;
            purged.map_err(|e| StartError::Raft(e.to_string()))?;
        }

        let (members_tx, members) = watch::channel(BTreeMap::new());
        let bodies = Bodies::new(
            me.id.0,
            body_store,
            ledger.clone(),
            peers.clone(),
            voters,
            disk_space.clone(),
        );
        let (proposals, queue) = propose::queue();
        let inner = Arc::new(Inner {
            me: me.clone(),
            data_dir: options.data_dir.clone(),
            fatal: options.fatal.clone(),
            identity,
            credentials,
            raft,
            store: ledger,
            flush_times: options.flush_times.clone(),
            bodies,
            acceptor: acceptor::Memory::open(&options.data_dir, peers.clock.ledger_now()),
            peers,
            profile: options.profile,
            effects,
            proposals,
            applied,
            members,
            announced: PendingAddresses::default(),
            leader_contact: LeaderContact::default(),
            placement: Placement::default(),
            disk_space,
            disk: DiskBytes::default(),
            phase: Phase::default(),
            hooks: Hooks::default(),
            leading: Leading::default(),
            leader_changes: AtomicU64::new(0),
            snapshots_installed,
            stall,
            silence,
            links: links::Rows::default(),
            clones: Clones::default(),
            incidents,
            comparison,
            check_timer: CheckTimer::start(),
            lag: Lag::default(),
            faults: Arc::default(),
        });
        let replica = Replica(inner.clone());
        replica.set_disk_free_min(options.disk_free_min);
        // A drained node must know that before it accepts connections.
        maintenance::read_flag(&replica);
        acceptor::answer_peers(&replica);
        // From here on, the listener watches for nodes of the former cluster.
        former::callers(&inner.store, &server);
        let disk = Arc::new(Disk::under(&options.data_dir));
        upkeep::check_disk(&inner, &disk);

        let conversions =
            ConversionService::server(inner.identity.clone(), inner.store.clone(), None);
        let router = router(Service::new(inner.clone(), snapshots), conversions);
        spawn({
            let fatal = options.fatal.clone();
            async move {
                let served = grpc::serve(router, listener, server).await;
                // A node that can send but not receive would be a half-dead voter or leader.
                if let Err(error) = served {
                    fatal(format!("the cluster listener stopped: {error}"));
                }
            }
        });
        replica.spawn_vital(batches::run(inner.clone(), queue));
        replica.spawn_vital(follow_membership(inner.clone(), members_tx, voters_tx));
        spawn(end_with_consensus(inner.clone(), machine_ended));
        replica.spawn_vital(maintenance::follow(replica.clone()));
        replica.spawn_vital(inner.bodies.clone().push_to_members(inner.members.clone()));
        replica.spawn_vital(upkeep::release_bodies(replica.clone()));
        replica.spawn_vital(upkeep::watch_disk(replica.clone(), disk));
        replica.spawn_vital(upkeep::run_chores(replica.clone()));
        replica.spawn_vital(sweeping::run(replica.clone()));
        replica.spawn_vital(scrub::run(replica.clone()));
        replica.spawn_vital(repair::run(replica.clone()));
        replica.spawn_vital(migration::run(replica.clone(), options.data_dir.clone()));
        replica.spawn_vital(lag::measure(replica.clone()));
        replica.spawn_vital(stall::watch(replica.clone()));
        replica.spawn_vital(redundancy::measure(replica.clone()));
        replica.spawn_vital(renewal::run(replica.clone()));
        replica.spawn_vital(placement::run(replica.clone()));
        replica.spawn_vital(succession::run(replica.clone()));
        replica.spawn_vital(comparison::run(replica.clone()));
        replica.spawn_vital(links::probe::run(replica.clone()));
        replica.spawn_vital(acceptor::self_test::run(replica.clone()));
        replica.spawn_vital(divergence::stop_when_found(replica.clone()));
        spawn(promotion::resume_promotions(replica.clone()));
        spawn(announce::run(replica.clone()));
        spawn(domain_names::run(replica.clone()));

        if let Some(bootstrap) = bootstrap {
            found_cluster(&replica, bootstrap).await?;
            Identity::forget_ca_key(&options.data_dir)?;
            // The next command finds a node that is ready.
            replica.test_anew().await;
        }
        Ok(replica)
    })
}

impl Replica {
    /// Starts a task whose panic ends the process.
    fn spawn_vital(&self, task: impl Future<Output = ()> + Send + 'static) {
        spawn(vital(task, self.0.fatal.clone()));
    }

    /// Leaves Raft cleanly: transfers leadership if this node is the leader, then stops.
    pub fn stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if self.is_leader() && self.members().len() > 1 {
                match leadership::transfer(self, None, Duration::from_secs(5)).await {
                    Ok(to) => tracing::info!(%to, "leadership transferred"),
                    Err(error) => tracing::info!(
                        "leadership was not transferred; the other nodes elect a leader without this node: {error}"
                    ),
                }
            }
            self.0.phase.stopping.store(true, Ordering::Relaxed);
            if let Err(error) = self.0.raft.shutdown().await {
                tracing::error!("consensus did not stop cleanly: {error}");
            }
            if let Err(error) = self.0.store.flush().await {
                tracing::error!("the last writes were not flushed: {error}");
            }
        })
    }
}

/// Ends the process if consensus ends while the node is not stopping. Otherwise the rest would continue, report
/// itself healthy, and accept no mail.
async fn end_with_consensus(inner: Arc<Inner>, machine_ended: CancellationToken) {
    // The full metrics change with every entry. The server metrics change rarely, and end with openraft's core.
    let mut server_metrics = inner.raft.server_metrics();
    // openraft gives a reason if it returns an error, and none for a panic.
    let reason = async {
        while server_metrics.changed().await.is_ok() {}
        let state = inner.raft.metrics().borrow_watched().running_state.clone();
        state.err().map(|error| error.to_string())
    };
    tokio::pin!(reason);
    let why = holdfast_system::select! {
        why = &mut reason => why,
        () = machine_ended.cancelled() => {
            let reason = tokio::time::timeout(REASON_TIME_MAX, reason).await;
            reason.ok().flatten()
        }
    };
    if !inner.phase.stopping.load(Ordering::Relaxed) {
        let panicked = || "it panicked; the message above says where".to_owned();
        let why = why.unwrap_or_else(panicked);
        (inner.fatal)(format!("consensus has ended: {why}"));
    }
}

/// Publishes Raft's membership.
async fn follow_membership(
    inner: Arc<Inner>,
    members: watch::Sender<BTreeMap<u64, RaftNode>>,
    voters: watch::Sender<VoterSets>,
) {
    let mut metrics = inner.raft.server_metrics();
    let mut last_leader = None;
    loop {
        {
            let now = metrics.borrow_watched();
            if let Some(leader) = now.current_leader
                && last_leader
                    .replace(leader)
                    .is_some_and(|last| last != leader)
            {
                inner.leader_changes.fetch_add(1, Ordering::Relaxed);
            }
            inner.bodies.set_leader(now.current_leader);
            let membership = now.membership_config.membership();
            let nodes = membership.nodes().map(|(id, node)| (*id, node.clone()));
            publish(&members, nodes.collect());
            publish(&voters, membership.get_joint_config().clone());
        }
        if metrics.changed().await.is_err() {
            return;
        }
    }
}

/// Sets the value, and wakes the receivers only if it has changed. Returns whether it has.
pub(crate) fn publish<T: PartialEq>(channel: &watch::Sender<T>, value: T) -> bool {
    channel.send_if_modified(|known| std::mem::replace(known, value) != *known)
}
