//! The operators' API: on this node's local socket and, where `admin.listen` says so, for operators elsewhere
//! with a certificate of the cluster. Any node answers for the whole cluster.
//!
//! An operator's certificate and a node's come from one authority, and differ in name and use. The ledger says which
//! certificate of an operator is valid, and with which role. Every call is checked against it.
//!
//! `service.rs` has one line for each call, `error.rs` turns an error into a gRPC status, and `pages.rs` streams long
//! replies. `access/` authenticates callers. `members/` has the steps of changing and maintaining nodes, which only
//! this interface offers. `domains/`, `mail/` and the other files translate the calls of one noun each, for
//! `holdfast_operations`, `holdfast_reports` or the ledger.

mod access;
mod accounts;
mod acme;
mod audit;
mod brand;
mod domains;
mod drills;
mod error;
mod mail;
pub mod members;
mod notices;
mod pages;
mod plans;
mod senders;
mod service;
mod settings;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use holdfast_admin_proto as wire;
use holdfast_context::Cluster;
use holdfast_ledger::{Command, Reply};
use holdfast_net::listen::Listener;
use holdfast_operations::accounts::Authenticator;
use holdfast_operations::watch::Surveys;
use holdfast_operations::{Error, Fix, Person};
use holdfast_system::spawn;
use tokio::sync::{mpsc, oneshot};

use access::authentication::{Authentication, Endpoint};
use members::missing_data::Missing;

pub use error::text_for_operators;

/// The interval of HTTP/2 pings to remote operators. They end the streams of a dead connection.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(30);

/// The longest request, bytes: a list with the most recipients that a domain may have, each with the longest address.
const REQUEST_BYTES_MAX: usize = 32 << 20;

/// A request to the node's main task, which owns the data directory and starts Raft.
pub enum MembershipRequest {
    /// Found a new cluster with this node as its only member.
    Init {
        done: oneshot::Sender<Result<Cluster, Error>>,
    },
    /// Join with a token. The last item sent to `progress` is the result.
    Join {
        token: String,
        progress: mpsc::Sender<Result<wire::Progress, Error>>,
    },
}

/// Whether this node is a member of a cluster, or why that is not known.
#[derive(Clone)]
pub enum NodeState {
    /// Not known before the data directory has been opened.
    Opening,
    /// The data directory does not open yet. This says what has to be done first.
    Waiting(&'static str),
    /// The data is of an older release. The text says what the node waits for.
    Converting(String),
    NoCluster,
    /// This node was a member, and its data is not here.
    Missing(Missing),
    Member(Cluster),
}

#[derive(Clone)]
pub struct Admin {
    pub node_state: Arc<ArcSwap<NodeState>>,
    pub requests: mpsc::Sender<MembershipRequest>,
    pub authenticator: Arc<Authenticator>,
    pub surveys: Arc<Surveys>,
}

impl Admin {
    /// Serves the API on the socket at `path` until the process ends. Fails if the socket cannot be made.
    pub fn serve(&self, path: &Path) -> std::io::Result<()> {
        let incoming = holdfast_net::grpc::unix_incoming(path)?;
        let mut server = tonic::transport::Server::builder().layer(self.auth(Endpoint::Socket));
        let serving = server
            .add_service(self.service())
            .serve_with_incoming(incoming);
        spawn(report_end("socket", serving));
        Ok(())
    }

    /// Serves the API to remote operators until the process ends.
    pub fn serve_remote(&self, listener: Listener, cluster: &Cluster) {
        let incoming = holdfast_net::grpc::people_incoming(listener, cluster.operator_tls());
        let server =
            tonic::transport::Server::builder().http2_keepalive_interval(Some(KEEPALIVE_EVERY));
        let mut server = server.layer(self.auth(Endpoint::Remote));
        let serving = server
            .add_service(self.service())
            .serve_with_incoming(incoming);
        spawn(report_end("port", serving));
    }

    fn auth(&self, endpoint: Endpoint) -> Authentication {
        let node_state = self.node_state.clone();
        Authentication {
            endpoint,
            node_state,
        }
    }

    fn service(&self) -> wire::admin_server::AdminServer<Self> {
        wire::admin_server::AdminServer::new(self.clone())
            .max_decoding_message_size(REQUEST_BYTES_MAX)
    }
}

async fn report_end(
    what: &str,
    serving: impl Future<Output = Result<(), tonic::transport::Error>>,
) {
    if let Err(error) = serving.await {
        tracing::error!("the admin {what} stopped: {error}");
    }
}

/// An authenticated call.
#[derive(Clone)]
struct Call {
    admin: Admin,
    person: Person,
    /// The caller's role. It suffices for the call, but some arguments need a higher one.
    role: holdfast_ledger::Role,
}

impl Call {
    /// The cluster that this node belongs to. `None`: it belongs to none.
    fn member_of(&self) -> Result<Option<Cluster>, Error> {
        match self.admin.node_state.load().as_ref() {
            // Not `None`, because then an operator or a script could found a second cluster over the first.
            NodeState::Opening => Err(Error::unavailable(
                "this node is still opening its data directory; try again in a moment",
            )),
            NodeState::Waiting(what) => {
                let why = format!(
                    "this node waits before it opens its data: {what}. Nothing that it acknowledged is lost, and it \
                     goes on by itself"
                );
                Err(Error::unavailable(why).with(Fix::AwaitStart))
            }
            NodeState::Converting(why) => {
                let why = format!("this node defers mail: {why}");
                Err(Error::unavailable(why).with(Fix::AwaitConversion))
            }
            NodeState::NoCluster => Ok(None),
            NodeState::Missing(missing) => {
                Err(Error::conflict(missing).operator_fix(missing.fix()))
            }
            NodeState::Member(cluster) => Ok(Some(cluster.clone())),
        }
    }

    fn cluster(&self) -> Result<Cluster, Error> {
        self.member_of()?.ok_or_else(|| {
            let why = "this node belongs to no cluster yet";
            let fix = "if it was a member before, its disk is not mounted: mount it, and restart the node; a new \
                       node: holdfast cluster init, or holdfast cluster join TOKEN";
            Error::conflict(why).operator_fix(fix)
        })
    }

    /// Whether this node may join a cluster. A member that has lost its disk may join again.
    fn may_join(&self) -> Result<(), Error> {
        match self.admin.node_state.load().as_ref() {
            NodeState::Missing(Missing::Member { .. }) => Ok(()),
            _ => self.check_not_member(),
        }
    }

    fn check_not_member(&self) -> Result<(), Error> {
        match self.member_of()? {
            None => Ok(()),
            Some(_) => Err(already_member()),
        }
    }

    async fn propose(&self, command: Command) -> Result<Reply, Error> {
        self.person.propose(&self.cluster()?, command).await
    }
}

pub fn already_member() -> Error {
    let why = "this node belongs to a cluster already; nothing was changed";
    let fix = "see `holdfast status`. If that cluster was created by mistake, and has no other node and no mail: \
               stop the node, empty its data_dir, start it, and join";
    Error::exists(why).operator_fix(fix)
}
