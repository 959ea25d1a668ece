//! The operators' API: on this node's local socket and, where `admin.listen` says so, for operators elsewhere
//! with a certificate of the cluster. Any node answers for the whole cluster.
//!
//! An operator's certificate and a node's come from one authority, and differ in name and use. The ledger says which
//! certificate of a name is valid, and for what. Every call is checked against it.
//!
//! `service.rs` has one line for each call, and `error.rs` turns the error of an operation into a status. What several
//! doors do is in `holdfast_operations`. Here is what only operators do: members, certificates and access, and the reports
//! that the command line and the console show (`status/mod.rs`, `events/`, `trace.rs`; in words `reports/`).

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
mod service;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use holdfast_admin_proto as wire;
use holdfast_context::Cluster;
use holdfast_ledger::{Command, Reply};
use holdfast_net::listen::Listener;
use holdfast_operations::accounts::Authenticator;
use holdfast_operations::audit::{commit, deadline};
use holdfast_operations::watch::Surveys;
use holdfast_operations::{Error, Person};
use tokio::sync::{mpsc, oneshot};

use access::authentication::{Gate, Way};
use members::missing_data::Missing;

pub use error::text_for_operators;

/// A remote operator's connection that answers no ping has failed. Its long answers end.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(30);

/// The longest request, octets: a list with the most recipients that a domain may have, each with the longest address.
const REQUEST_OCTETS_MAX: usize = 32 << 20;

/// A request that only the node as a whole can fulfil.
pub enum MembershipRequest {
    /// Found a new cluster with this node as its only member.
    Init {
        done: oneshot::Sender<Result<Cluster, Error>>,
    },
    /// Join with a token; progress goes to `progress`, and its end is the answer.
    Join {
        token: String,
        progress: mpsc::Sender<Result<wire::Progress, Error>>,
    },
}

/// How the answer of a node begins that runs, but waits for something before it opens its data.
pub const WAITS: &str = "this node waits before it opens its data";

/// Whether this node is a member of a cluster, or why that is not known.
#[derive(Clone)]
pub enum NodeState {
    /// Not known before the data directory has been opened.
    Opening,
    /// The data directory does not open yet. This says what has to be done first.
    Waiting(&'static str),
    NoCluster,
    /// This node was a member, and its data is not here.
    Missing(Missing),
    Member(Cluster),
}

/// The API's server.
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
        let mut server = tonic::transport::Server::builder().layer(self.gate(Way::Socket));
        let serving = server
            .add_service(self.service())
            .serve_with_incoming(incoming);
        tokio::spawn(report_end("socket", serving));
        Ok(())
    }

    /// Serves the API to remote operators until the process ends.
    pub fn serve_remote(&self, listener: Listener, cluster: &Cluster) {
        let incoming = holdfast_net::grpc::people_incoming(listener, cluster.operator_tls());
        let server =
            tonic::transport::Server::builder().http2_keepalive_interval(Some(KEEPALIVE_EVERY));
        let mut server = server.layer(self.gate(Way::Remote));
        let serving = server
            .add_service(self.service())
            .serve_with_incoming(incoming);
        tokio::spawn(report_end("port", serving));
    }

    fn gate(&self, way: Way) -> Gate {
        let node_state = self.node_state.clone();
        Gate { way, node_state }
    }

    fn service(&self) -> wire::admin_server::AdminServer<Self> {
        wire::admin_server::AdminServer::new(self.clone())
            .max_decoding_message_size(REQUEST_OCTETS_MAX)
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

/// One call that has passed the gate.
#[derive(Clone)]
struct Call {
    admin: Admin,
    person: Person,
    /// The gate has checked it for the call. An object of the call may need a higher one.
    role: holdfast_ledger::Role,
}

impl Call {
    /// The cluster that this node belongs to. `None`: it belongs to none.
    fn member_of(&self) -> Result<Option<Cluster>, Error> {
        match self.admin.node_state.load().as_ref() {
            // Not `None`: an operator, or a script, would found a second cluster over the first.
            NodeState::Opening => Err(Error::unavailable(
                "this node is still opening its data directory; try again in a moment",
            )),
            NodeState::Waiting(what) => Err(Error::unavailable(format!(
                "{WAITS}: {what}. Nothing that it acknowledged is lost, and it goes on by itself\nfix: look whether it \
                 has gone on: holdfast status"
            ))),
            NodeState::NoCluster => Ok(None),
            NodeState::Missing(missing) => {
                let text = format!("{missing}\nfix: {}", missing.fix());
                Err(Error::conflict(text))
            }
            NodeState::Member(cluster) => Ok(Some(cluster.clone())),
        }
    }

    fn cluster(&self) -> Result<Cluster, Error> {
        self.member_of()?.ok_or_else(|| {
            Error::conflict(
                "this node belongs to no cluster yet\nfix: if it was a member before, its disk is not mounted: mount it, \
                 and restart the node; a new node: holdfast cluster init, or holdfast cluster join TOKEN",
            )
        })
    }

    /// Whether this node may join a cluster. A member that has lost its disk may join again.
    fn may_join(&self) -> Result<(), Error> {
        match self.admin.node_state.load().as_ref() {
            NodeState::Missing(Missing::Member { .. }) => Ok(()),
            _ => self.must_be_free(),
        }
    }

    /// Whether this node belongs to no cluster.
    fn must_be_free(&self) -> Result<(), Error> {
        match self.member_of()? {
            None => Ok(()),
            Some(_) => Err(taken()),
        }
    }

    async fn propose(&self, command: Command) -> Result<Reply, Error> {
        self.person.propose(&self.cluster()?, command).await
    }

    /// Does the same for a command that has no entry in the audit, and adds an entry.
    async fn propose_and_note(&self, command: Command, what: String) -> Result<Reply, Error> {
        let cluster = self.cluster()?;
        let reply = commit(&cluster, command, deadline()).await?;
        self.person.notes(&cluster, what).await;
        cluster.read_barrier().await;
        Ok(reply)
    }
}

/// The answer to `init` or `join` at a member.
pub fn taken() -> Error {
    Error::exists(
        "this node belongs to a cluster already; nothing was changed\nfix: see `holdfast status`. If that cluster was \
         created by mistake, and has no other node and no mail: stop the node, empty its data_dir, start it, and join",
    )
}
