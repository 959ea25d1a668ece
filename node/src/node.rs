//! The life cycle of a node: opening its ports and data, the main loop, and the shutdown.

use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use holdfast_admin::members::missing_data::Missing;
use holdfast_admin::{Admin, MembershipRequest, NodeState};
use holdfast_cluster::Stores;
use holdfast_config::Config;
use holdfast_context::history::History;
use holdfast_context::observe::{Metrics, Traces, supervisor};
use holdfast_net::greeting::node_wanted;
use holdfast_operations::accounts::Authenticator;
use holdfast_storage::{FlushTimes, Severity, release_reserve};
use holdfast_system::spawn;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

use super::certificate::CertificateWatch;
use super::cluster_options::cluster_options;
use super::consensus_threads::ConsensusThreads;
use super::error::ServeError;
use super::listeners::Listeners;
use super::settings::ClientSettings;
use super::{certificate, permissions, readiness};
use crate::services::RunningMember;
use crate::services::stages::{Services, Stage};

/// The retry interval for databases or an admin socket that cannot be opened yet.
const RETRY_OPEN_EVERY: Duration = Duration::from_secs(2);

pub(super) struct Node {
    pub(super) path: PathBuf,
    pub(super) config: Arc<ArcSwap<Config>>,
    pub(super) node_state: Arc<ArcSwap<NodeState>>,
    pub(super) requests: mpsc::Receiver<MembershipRequest>,
    pub(super) listeners: Listeners,
    pub(super) services: Services,
    pub(super) authenticator: Arc<Authenticator>,
    pub(super) metrics: Metrics,
    pub(super) traces: Option<Traces>,
    pub(super) consensus: ConsensusThreads,
    pub(super) admin: Admin,
    flush_times: FlushTimes,
    fatal: Arc<dyn Fn(String) + Send + Sync>,
    /// Cancelled at SIGTERM and SIGINT.
    pub(super) stop: CancellationToken,
}

impl Node {
    /// Opens the ports, and starts the admin socket, the metrics and the health checks.
    pub(super) fn prepare(path: &Path, config: Config) -> Result<Self, ServeError> {
        let fatal = cluster_options(&config, FlushTimes::default()).fatal;
        let consensus = ConsensusThreads::start().map_err(ServeError::Threads)?;
        let node = Self::new(path, config, fatal, consensus)?;
        open_admin_socket(&node.config.load(), &node.admin)?;
        Ok(node)
    }

    /// Everything of [`Self::prepare`] that a simulated host has too. `fatal` ends the process.
    pub(super) fn new(
        path: &Path,
        config: Config,
        fatal: Arc<dyn Fn(String) + Send + Sync>,
        consensus: ConsensusThreads,
    ) -> Result<Self, ServeError> {
        prepare_data_dir(&config.data_dir)?;
        let mut listeners = Listeners::open(&config)?;
        let flush_times = FlushTimes::default();
        let services = Services::new(fatal.clone());
        let node_state = Arc::new(ArcSwap::from_pointee(NodeState::Opening));
        let stop = CancellationToken::new();

        let metrics = Metrics::default();
        metrics.register(|registry| flush_times.register(registry));
        if let Some(listener) = listeners.metrics.take() {
            let barrier = super::barrier::route(&config, &node_state);
            let node_state = node_state.clone();
            let is_stopping = stop.clone();
            let checks = move || readiness::checks(&node_state.load(), is_stopping.is_cancelled());
            services.start(Stage::Watchers, "metrics", |stop| {
                metrics.clone().serve(listener, checks, barrier, stop)
            });
        }
        let traces = config.traces.collector.as_ref();
        let traces = traces.map(|to| Traces::start(to, &config.name, &config.region));
        let traces = traces.transpose().map_err(ServeError::Traces)?;
        if let Some(traces) = &traces {
            metrics.register(|registry| traces.register(registry));
        }
        let authenticator = Arc::new(Authenticator::default());
        let (ask, requests) = mpsc::channel(1);
        let admin = Admin {
            node_state: node_state.clone(),
            requests: ask,
            authenticator: authenticator.clone(),
            surveys: Arc::default(),
        };
        Ok(Self {
            path: path.to_owned(),
            config: Arc::new(ArcSwap::from_pointee(config)),
            node_state,
            requests,
            listeners,
            services,
            authenticator,
            metrics,
            traces,
            consensus,
            admin,
            flush_times,
            fatal,
            stop,
        })
    }

    /// Opens the data and runs until the node is told to stop, or is no longer a member.
    pub(super) async fn run(self) -> Result<(), ServeError> {
        stop_at_signals(self.stop.clone())?;
        let mut hangup = signal(SignalKind::hangup()).map_err(ServeError::Signals)?;
        let reloads = stream::poll_fn(move |context| hangup.poll_recv(context));
        self.run_until_stopped(reloads.boxed()).await
    }

    /// The configuration is read again for each item of `reloads`.
    pub(super) async fn run_until_stopped(
        mut self,
        reloads: BoxStream<'static, ()>,
    ) -> Result<(), ServeError> {
        let certificate = certificate::identity(&self.config.load(), None);
        let watch = match &certificate {
            Ok(_) => CertificateWatch::new(&self.config.load()),
            Err(_) => CertificateWatch::with_unusable_files(&self.config.load()),
        };
        let stores = tokio::select! {
            stores = self.reopen() => stores?,
            () = self.stop.cancelled() => return Ok(()),
        };
        let mut member = None;
        if let Some(stores) = stores {
            holdfast_system::select! {
                converted = self.await_conversion(&stores) => converted?,
                () = self.stop.cancelled() => {
                    tracing::info!("stopped before the conversion has ended");
                    return Ok(());
                }
            }
            let ready = self.prerequisites(ClientSettings::read_with_fallback)?;
            member = Some(self.start_member(stores, None, ready).await?);
        } else {
            let missing = Missing::disk_of(&self.config.load().data_dir);
            if missing.is_none() {
                // A new node fails at once with an unusable certificate, and not only when it joins.
                certificate?;
            }
            self.set_no_data(missing);
        }
        supervisor::notify_ready(self.consensus.handle());
        let outcome = self.main_loop(reloads, watch, &mut member).await;
        self.shut_down(member).await;
        outcome
    }

    /// Reacts to operators, signals and events until the node has to stop.
    async fn main_loop(
        &mut self,
        mut reloads: BoxStream<'static, ()>,
        mut watch: CertificateWatch,
        member: &mut Option<RunningMember>,
    ) -> Result<(), ServeError> {
        let mut certificate_poll = tokio::time::interval(certificate::POLL_EVERY);
        certificate_poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let membership_ended = async {
                match member.as_mut() {
                    Some(member) => (&mut member.ended).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                () = self.stop.cancelled() => return Ok(()),
                error = membership_ended => return Err(error),
                _ = reloads.next() => self.reload(member.as_ref()),
                _ = certificate_poll.tick() => self.renew_certificate(&mut watch, member.as_ref()),
                Some(request) = self.requests.recv() => self.answer(request, member).await,
                // The last two branches are for a node that belongs to no cluster.
                node = node_wanted(self.listeners.cluster.as_ref()),
                    if matches!(**self.node_state.load(), NodeState::NoCluster) =>
                {
                    let dir = self.config.load().data_dir.clone();
                    self.set_no_data(Some(Missing::Member { node, dir }));
                }
                () = self.listeners.reject_clients() => {}
            }
        }
    }

    /// Stops everything in order. Metrics and health checks are served until the end.
    async fn shut_down(self, member: Option<RunningMember>) {
        self.stop.cancel();
        supervisor::notify_stopping();
        tracing::info!("stopping: messages under way are finished first");
        if let Some(member) = member {
            self.stop_member(member).await;
        }
        if let Some(traces) = self.traces {
            traces.stop().await;
        }
        let socket = self.config.load().admin_socket();
        if let Err(error) = std::fs::remove_file(&socket) {
            tracing::debug!("the admin socket was gone already: {error}");
        }
        self.services.stop(Stage::Watchers).await;
        tracing::info!("stopped");
    }

    pub(super) fn cluster_options(&self) -> holdfast_cluster::Options {
        holdfast_cluster::Options {
            fatal: self.fatal.clone(),
            ..cluster_options(&self.config.load(), self.flush_times.clone())
        }
    }

    /// Opens the databases of a member. `None` if the node never was one. While something is missing for that, such as
    /// space on the disk, the node waits and says so.
    async fn reopen(&self) -> Result<Option<Stores>, ServeError> {
        loop {
            let error = match holdfast_cluster::reopen(&self.cluster_options()) {
                Ok(stores) => return Ok(stores),
                Err(error) => error,
            };
            let Severity::Waits(what) = Severity::from_error(&error.to_string()) else {
                return Err(error.into());
            };
            tracing::warn!(
                "this node waits before it opens its data: {what}. No acknowledged mail is lost, and the node \
                 continues by itself. {error}"
            );
            self.node_state.store(Arc::new(NodeState::Waiting(what)));
            // The node answers operators, so systemd need not wait.
            supervisor::notify_ready(self.consensus.handle());
            tokio::time::sleep(RETRY_OPEN_EVERY).await;
        }
    }

    /// Defers mail while the data is of an older release, and says what the node waits for.
    async fn await_conversion(&self, stores: &Stores) -> Result<(), ServeError> {
        let (node_state, consensus) = (self.node_state.clone(), self.consensus.handle().clone());
        let report = move |why: &str| {
            tracing::warn!("this node defers mail: {why}");
            let before = node_state.swap(Arc::new(NodeState::Converting(why.to_owned())));
            // The node answers operators, so systemd need not wait.
            if matches!(*before, NodeState::Opening) {
                supervisor::notify_ready(&consensus);
            }
        };
        let options = self.cluster_options();
        let listener = self
            .listeners
            .cluster
            .as_ref()
            .ok_or_else(ServeError::no_cluster_port)?;
        tokio::select! {
            // A node with nothing to convert must not reject the clients that wait for its start.
            biased;
            converted = holdfast_cluster::await_conversion(&options, stores, listener, report) => Ok(converted?),
            () = self.listeners.reject_clients() => Ok(()),
        }
    }

    fn set_no_data(&self, missing: Option<Missing>) {
        self.node_state.store(Arc::new(match missing {
            Some(missing) => {
                tracing::error!("{missing}. To do: {}", missing.fix());
                NodeState::Missing(missing)
            }
            None => {
                tracing::info!("this node belongs to no cluster yet; waiting for init or join");
                NodeState::NoCluster
            }
        }));
    }

    /// Opens the history for `mail trace`. A failure is only logged, because mail does not depend on the history.
    pub(super) fn history(&self, data_dir: &Path) -> Option<History> {
        let dir = data_dir.join("history");
        let keep = self.config.load().history.keep;
        let opened = History::open(&dir, keep).inspect_err(|error| {
            tracing::error!(
                "no history can be kept in {}, so `mail trace` will not show what this node did: {error}",
                dir.display()
            );
        });
        let history = opened.ok()?;
        self.metrics.register(|registry| history.register(registry));
        Some(history)
    }
}

fn prepare_data_dir(dir: &Path) -> Result<(), ServeError> {
    let unusable = |error| ServeError::DataDir {
        path: dir.to_owned(),
        error,
    };
    // Only the owner may read mail.
    let mut maker = std::fs::DirBuilder::new();
    maker
        .recursive(true)
        .mode(0o700)
        .create(dir)
        .map_err(unusable)?;
    if let Err(error) = permissions::check_writable(dir)
        && error.kind() == std::io::ErrorKind::ReadOnlyFilesystem
        && Missing::disk_of(dir).is_none()
    {
        return Err(unusable(error));
    }
    permissions::check_data(dir)?;
    // Even the admin socket needs some space.
    release_reserve(dir);
    Ok(())
}

/// Opens the admin socket. If that fails for lack of space, say, it tries again in the background.
fn open_admin_socket(config: &Config, admin: &Admin) -> Result<(), ServeError> {
    let socket = config.admin_socket();
    let path = socket.clone();
    let admin = admin.clone();
    let open = move || admin.serve(&path);
    match open() {
        Ok(()) => {}
        Err(error) if Severity::from_error(&error.to_string()).is_waiting() => {
            tracing::warn!(
                "the admin socket {} cannot be created yet, and is tried again: {error}",
                socket.display()
            );
            spawn(async move {
                while open().is_err() {
                    tokio::time::sleep(RETRY_OPEN_EVERY).await;
                }
            });
        }
        Err(error) => {
            return Err(ServeError::Admin {
                path: socket,
                error,
            });
        }
    }
    Ok(())
}

fn stop_at_signals(stop: CancellationToken) -> Result<(), ServeError> {
    let mut terminate = signal(SignalKind::terminate()).map_err(ServeError::Signals)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(ServeError::Signals)?;
    spawn(async move {
        tokio::select! {
            _ = terminate.recv() => {}
            _ = interrupt.recv() => {}
        }
        stop.cancel();
    });
    Ok(())
}
