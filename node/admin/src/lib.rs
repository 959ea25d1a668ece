//! The operators' API: on this node's local socket and, where `admin.listen` says so, for operators elsewhere
//! with a certificate of the cluster. Any node answers for the whole cluster.
//!
//! An operator's certificate and a node's come from one authority, and differ in name and use. The ledger says which
//! certificate of a name is valid, and for what. Every call is checked against it.
//!
//! `service.rs` has one function for each call. It passes the work to the file of the noun.

mod access;
mod accounts;
mod acme;
mod audit;
pub mod blocked;
mod brand;
mod callers;
mod copies;
pub mod domains;
mod drain;
mod drills;
mod erasure;
mod events;
mod health;
mod lifetime;
mod mail;
mod mail_list;
mod members;
mod message;
mod notices;
mod oldest_mail;
mod operator_tokens;
pub mod orders;
mod pages;
pub mod plans;
mod progress;
mod recipients;
mod removal;
mod replace;
mod roles;
mod rotation;
mod route;
mod self_service;
mod service;
mod setup;
mod signing;
mod snapshot;
mod source;
mod status;
mod trace;
mod transfer;
mod upgrade;
mod verify_cache;
mod zone;

use std::path::Path;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::Stream;
use holdfast_cluster::ProposeError;
use holdfast_ledger::{Command, Refusal, Reply};
use holdfast_net::listen::Listener;
use holdfast_proto::admin as wire;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tonic::{Response, Status};

use crate::accounts::Authenticator;
use crate::cluster::Cluster;
use crate::missing_data::Missing;
pub use callers::as_caller;
use callers::{Gate, Way, caller};
pub(crate) use copies::DAMAGED_COUNTED;
pub use health::{is_joining, judge_for_older_node};
pub(crate) use members::membership_status;

/// How long an operator's command may wait for a quorum.
const COMMAND_TIME_MAX: Duration = Duration::from_secs(20);

/// A remote operator's connection that answers no ping has failed. Its long answers end.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(30);

/// The longest request, octets: a list with the most recipients that a domain may have, each with the longest address.
const REQUEST_OCTETS_MAX: usize = 32 << 20;

/// A request that only the node as a whole can fulfil.
pub enum MembershipRequest {
    /// Found a new cluster with this node as its only member.
    Init {
        done: oneshot::Sender<Result<Cluster, Status>>,
    },
    /// Join with a token; progress goes to `progress`, and its end is the answer.
    Join {
        token: String,
        progress: mpsc::Sender<Result<wire::Progress, Status>>,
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
    node_state: Arc<ArcSwap<NodeState>>,
    requests: mpsc::Sender<MembershipRequest>,
    authenticator: Arc<Authenticator>,
}

type Answer<T> = Result<Response<T>, Status>;
type AnswerStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

/// Serves the API on the socket at `path` until the process ends. A returned error means that
/// the socket could not be made.
pub fn serve(
    path: &Path,
    node_state: Arc<ArcSwap<NodeState>>,
    requests: mpsc::Sender<MembershipRequest>,
    authenticator: Arc<Authenticator>,
) -> std::io::Result<()> {
    let incoming = holdfast_net::grpc::unix_incoming(path)?;
    let gate = Gate {
        way: Way::Socket,
        node_state: node_state.clone(),
    };
    let server = server(Admin {
        node_state,
        requests,
        authenticator,
    });
    tokio::spawn(async move {
        let served = tonic::transport::Server::builder()
            .layer(gate)
            .add_service(server)
            .serve_with_incoming(incoming)
            .await;
        if let Err(error) = served {
            tracing::error!("the admin socket stopped: {error}");
        }
    });
    Ok(())
}

/// Serves the API to remote operators until the process ends.
pub fn serve_remote(listener: Listener, cluster: &Cluster, authenticator: Arc<Authenticator>) {
    let admin = Admin::of(cluster, authenticator);
    let gate = Gate {
        way: Way::Remote,
        node_state: admin.node_state.clone(),
    };
    let server = server(admin);
    let incoming = holdfast_net::grpc::people_incoming(listener, cluster.operator_tls());
    tokio::spawn(async move {
        let served = tonic::transport::Server::builder()
            .http2_keepalive_interval(Some(KEEPALIVE_EVERY))
            .layer(gate)
            .add_service(server)
            .serve_with_incoming(incoming)
            .await;
        if let Err(error) = served {
            tracing::error!("the admin port stopped: {error}");
        }
    });
}

fn server(admin: Admin) -> wire::admin_server::AdminServer<Admin> {
    wire::admin_server::AdminServer::new(admin).max_decoding_message_size(REQUEST_OCTETS_MAX)
}

impl Admin {
    /// The operations of a member, for remote operators, the provisioning API and the console.
    pub fn of(cluster: &Cluster, authenticator: Arc<Authenticator>) -> Self {
        Self {
            node_state: Arc::new(ArcSwap::from_pointee(NodeState::Member(cluster.clone()))),
            // The receiver is dropped: a member refuses `init` and `join` before it asks.
            requests: mpsc::channel(1).0,
            authenticator,
        }
    }

    /// The cluster that this node belongs to. `None`: it belongs to none.
    fn member_of(&self) -> Result<Option<Cluster>, Status> {
        match self.node_state.load().as_ref() {
            // Not `None`: an operator, or a script, would found a second cluster over the first.
            NodeState::Opening => Err(Status::unavailable(
                "this node is still opening its data directory; try again in a moment",
            )),
            NodeState::Waiting(what) => Err(Status::unavailable(format!(
                "{WAITS}: {what}. Nothing that it acknowledged is lost, and it goes on by itself\nfix: look whether it \
                 has gone on: holdfast status"
            ))),
            NodeState::NoCluster => Ok(None),
            NodeState::Missing(missing) => {
                let text = format!("{missing}\nfix: {}", missing.fix());
                Err(Status::failed_precondition(text))
            }
            NodeState::Member(cluster) => Ok(Some(cluster.clone())),
        }
    }

    fn cluster(&self) -> Result<Cluster, Status> {
        self.member_of()?.ok_or_else(|| {
            Status::failed_precondition(
                "this node belongs to no cluster yet\nfix: if it was a member before, its disk is not mounted: mount it, \
                 and restart the node; a new node: holdfast cluster init, or holdfast cluster join TOKEN",
            )
        })
    }

    /// Whether this node may join a cluster. A member that has lost its disk may join again.
    fn may_join(&self) -> Result<(), Status> {
        match self.node_state.load().as_ref() {
            NodeState::Missing(Missing::Member { .. }) => Ok(()),
            _ => self.must_be_free(),
        }
    }

    /// Whether this node belongs to no cluster.
    fn must_be_free(&self) -> Result<(), Status> {
        match self.member_of()? {
            None => Ok(()),
            Some(_) => Err(taken()),
        }
    }

    /// Proposes and turns a refusal into a status.
    async fn propose(&self, command: Command) -> Result<Reply, Status> {
        let cluster = self.cluster()?;
        let until = Instant::now() + COMMAND_TIME_MAX;
        done(caller().propose(&cluster, command, until).await)
    }

    /// Does the same for a command that has no entry in the audit, and adds an entry.
    async fn propose_and_note(&self, command: Command, what: String) -> Result<Reply, Status> {
        let cluster = self.cluster()?;
        let until = Instant::now() + COMMAND_TIME_MAX;
        let reply = done(cluster.propose(command, until).await)?;
        caller().notes(&cluster, what).await;
        cluster.read_barrier().await;
        Ok(reply)
    }
}

fn done(outcome: Result<Reply, ProposeError>) -> Result<Reply, Status> {
    match outcome {
        Ok(Reply::Refused(refusal)) => Err(refused(&refusal)),
        Ok(reply) => Ok(reply),
        Err(error) => Err(not_proposed(error)),
    }
}

fn not_proposed(error: ProposeError) -> Status {
    match error {
        ProposeError::NotProposed(why) => {
            Status::unavailable(format!("{why}; nothing was changed, try again"))
        }
        ProposeError::Unknown(why) => Status::deadline_exceeded(format!(
            "{why}; it may still happen: look before trying again"
        )),
    }
}

/// The answer to `init` or `join` at a member.
pub(crate) fn taken() -> Status {
    Status::already_exists(
        "this node belongs to a cluster already; nothing was changed\nfix: see `holdfast status`. If that cluster was \
         created by mistake, and has no other node and no mail: stop the node, empty its data_dir, start it, and join",
    )
}

fn refused(refusal: &Refusal) -> Status {
    let mut status = status_of(refusal);
    status.set_source(Arc::new(*refusal));
    status
}

/// If a name does not exist, the answer says how to list those that do.
fn status_of(refusal: &Refusal) -> Status {
    let missing =
        |what: &str| Status::not_found(format!("No such {what}. See: holdfast {what} list"));
    match refusal {
        Refusal::UnknownDomain => missing("domain"),
        Refusal::UnknownAccount => missing("account"),
        Refusal::UnknownPlan => missing("plan"),
        Refusal::NotGranted => missing("access"),
        Refusal::UnknownToken => missing("access token"),
        Refusal::NotProven => Status::failed_precondition(format!(
            "{refusal}\nfix: see whose order it is: holdfast domain show DOMAIN. `domain remove` cancels it"
        )),
        Refusal::UnknownNode | Refusal::NoAcme | Refusal::UnknownDrill => {
            Status::not_found(refusal.to_string())
        }
        Refusal::DomainExists
        | Refusal::AccountExists
        | Refusal::PlanExists
        | Refusal::TokenExists => Status::already_exists(refusal.to_string()),
        _ => Status::failed_precondition(refusal.to_string()),
    }
}

fn broken(error: holdfast_ledger::KvError) -> Status {
    Status::internal(format!("this node cannot read its state: {}", error.0))
}

fn stream<T: Send + 'static>(mut queue: mpsc::Receiver<Result<T, Status>>) -> AnswerStream<T> {
    Box::pin(futures::stream::poll_fn(move |cx| queue.poll_recv(cx)))
}

/// Lower-case hexadecimal.
fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}
