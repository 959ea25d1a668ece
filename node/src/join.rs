//! How a node becomes a member: it founds a cluster, or joins one with a token.

use std::time::Duration;

use holdfast_admin as admin;
use holdfast_admin::MembershipRequest;
use holdfast_admin_proto::Progress;
use holdfast_cluster::membership;
use holdfast_cluster_proto as wire;
use holdfast_config::Config;
use holdfast_context::Cluster;
use holdfast_mail::Advised;
use holdfast_net::dns::{Memory, Resolver};
use holdfast_net::node_finder::NodeFinder;
use holdfast_operations::{Error, Kind};
use holdfast_system::spawn;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::error::ServeError;
use super::join_progress::JoinProgress;
use super::node::Node;
use super::permissions;
use super::settings::ClientSettings;
use crate::services::{Prerequisites, RunningMember};

/// How long the name servers of a new member may take to answer.
const DNS_TIME_MAX: Duration = Duration::from_secs(5);

/// How often an operator is told how far a new member has caught up.
const PROGRESS_EVERY: Duration = Duration::from_secs(2);

impl Node {
    /// Answers `cluster init` or `cluster join`. Sets `member` on success.
    pub(super) async fn answer(
        &mut self,
        request: MembershipRequest,
        member: &mut Option<RunningMember>,
    ) {
        match request {
            // Two operators may have asked at the same time.
            MembershipRequest::Init { done } if member.is_some() => {
                let _is_gone = done.send(Err(admin::already_member()));
            }
            MembershipRequest::Join { progress, .. } if member.is_some() => {
                let _is_gone = progress.send(Err(admin::already_member())).await;
            }
            MembershipRequest::Init { done } => {
                let founded = self.found().await;
                let reply = founded.map(|new| member.insert(new).cluster.clone());
                let _is_gone = done.send(reply);
            }
            MembershipRequest::Join { token, progress } => match self.join(&token).await {
                Ok((new, members)) => {
                    let cluster = member.insert(new).cluster.clone();
                    spawn(catch_up(cluster, members, progress));
                }
                Err(status) => {
                    let _is_gone = progress.send(Err(status)).await;
                }
            },
        }
    }

    pub(super) async fn found(&mut self) -> Result<RunningMember, Error> {
        let ready = self.check_before_joining().await;
        let ready = ready.map_err(|error| failed_check(&error))?;
        let options = self.cluster_options();
        let founded = async {
            let (identity, bootstrap) = holdfast_cluster::found(&options.member)?;
            let stores = holdfast_cluster::create(&options, identity).await?;
            self.start_member(stores, Some(bootstrap), ready).await
        };
        founded.await.map_err(|error| {
            let why = format!("the new cluster does not start: {error}. It has no mail");
            Error::in_doubt(why).operator_fix(format!(
                "stop the node, empty {}, start the node, and try again",
                options.data_dir.display()
            ))
        })
    }

    async fn join(&mut self, token: &str) -> Result<(RunningMember, Vec<wire::Member>), Error> {
        let ready = self.check_before_joining().await;
        let ready = ready.map_err(|error| failed_check(&error))?;
        let options = self.cluster_options();
        let (identity, members) =
            membership::redeem(token, &options.member, options.profile, &options.finder).await?;
        let name = &options.member.name;
        let stores = holdfast_cluster::create(&options, identity).await;
        let stores = stores.map_err(|error| {
            let why = format!("the cluster has admitted {name}, but its data cannot be written here: {error}");
            Error::in_doubt(why).operator_fix(format!(
                "remove the node on another one: holdfast cluster leave {name}; then join with a new token"
            ))
        })?;
        let member = self.start_member(stores, None, ready).await;
        let member = member.map_err(|error| {
            let why =
                format!("the cluster has admitted {name}, but the node does not start: {error}");
            Error::in_doubt(why).operator_fix("restart this node; it then continues by itself")
        })?;
        Ok((member, members))
    }

    /// Gathers what a member needs. Changes nothing, so it can be repeated. `read` reads the settings for clients.
    pub(super) fn prerequisites(
        &mut self,
        read: impl FnOnce(&Config) -> Result<(ClientSettings, Config), ServeError>,
    ) -> Result<Prerequisites, ServeError> {
        let config = self.config.load_full();
        let resolver = |memory| Resolver::new(&config.dns.servers, memory).map_err(ServeError::Dns);
        let uncached = resolver(Memory::None)?;
        let resolver = resolver(Memory::Kept)?;
        let (clients, config) = read(&config)?;
        self.listeners.reopen_cluster(&config)?;
        Ok(Prerequisites {
            uncached,
            resolver,
            clients,
            config,
        })
    }

    /// Checks in advance everything that a new member needs, so that a mistake shows before anything is changed.
    async fn check_before_joining(&mut self) -> Result<Prerequisites, ServeError> {
        let config = self.config.load_full();
        let dir = &config.data_dir;
        // The disk may have been mounted since the start.
        if holdfast_cluster::is_there(dir) {
            return Err(ServeError::Data(dir.clone()));
        }
        permissions::check_writable(dir).map_err(|error| ServeError::DataDir {
            path: dir.clone(),
            error,
        })?;
        let ready =
            self.prerequisites(|config| Ok((ClientSettings::read(config, None)?, config.clone())))?;
        let address = &config.cluster.address;
        let found = NodeFinder::new(&config.dns.servers).find(address).await;
        found.map_err(|error| ServeError::Address {
            address: address.clone(),
            error,
        })?;
        let servers = &config.dns.servers;
        // Tests in a sandbox may do without name servers.
        let is_needed = !servers.is_empty() && config.sandbox_clock.is_none();
        if is_needed && !ready.uncached.answers(DNS_TIME_MAX).await {
            let servers: Vec<String> = servers.iter().map(ToString::to_string).collect();
            return Err(ServeError::SilentDns(servers.join(", ")));
        }
        Ok(ready)
    }
}

/// The error for a check that failed before anything was changed.
fn failed_check(error: &ServeError) -> Error {
    let advised = Advised {
        why: error.why(),
        fix: error.fix(),
    };
    Error::advised(Kind::Conflict, advised)
}

/// Makes a new member a voter, and tells the operator how far it has caught up.
async fn catch_up(
    cluster: Cluster,
    members: Vec<wire::Member>,
    progress: mpsc::Sender<Result<Progress, Error>>,
) {
    let node_id = cluster.me().id.0;
    let step = |step: &str| Progress {
        step: step.into(),
        node_id,
        ..Progress::default()
    };
    // The node goes on even if the operator is gone.
    let send_progress = async |report: Result<Progress, Error>| {
        let _is_gone = progress.send(report).await;
    };
    send_progress(Ok(step("admitted, certificate received"))).await;
    let mut copying = JoinProgress::default();
    let mut show_progress = async || {
        if let Some(lacking) = membership::mail_to_copy(&cluster, &members).await {
            let shown = copying.advance(lacking, Instant::now());
            send_progress(Ok(Progress { node_id, ..shown })).await;
        }
    };
    // The operator sees the total before the first message is copied.
    show_progress().await;
    let keep_showing = async {
        loop {
            sleep(PROGRESS_EVERY).await;
            show_progress().await;
        }
    };
    let promoted = tokio::select! {
        promoted = membership::promote(&cluster, &members) => promoted,
        never = keep_showing => never,
    };
    let end = match promoted {
        Ok(()) => {
            // The next command finds a node that is ready.
            cluster.test_anew().await;
            Ok(Progress {
                done: true,
                ..step("voter")
            })
        }
        Err(error) => {
            tracing::error!("this node is not a voter yet: {error}");
            let mut error = Error::from(error);
            error.kind = Kind::InDoubt;
            Err(error)
        }
    };
    send_progress(end).await;
}
