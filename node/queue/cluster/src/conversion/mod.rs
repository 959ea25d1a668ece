//! Converts a cluster whose data is older than the previous release's feature level (`ledger/src/migration/`).
//!
//! Such a node cannot convert its directory alone: replicas stop at different entries, and one entry would get the old
//! rules on one node and today's on another. So the node does not start Raft. It waits, and changes nothing, until all
//! members run this release. Then the member with the most recent log converts, because that log has every committed
//! entry. The others copy its state. No node starts before all have the same state, so no old program can take part
//! afterwards.
//!
//! A node that has only missed a finalization finds its peers running, and copies their state in the same way.
//!
//! | file | |
//! |---|---|
//! | `decision.rs` | what a waiting node does next |
//! | `stored.rs` | how far this node's data has come, and the writes that advance it |
//! | `service.rs` | the answers to other nodes |
//! | `log_tail.rs` | the entries that an old log has beyond its state |
//! | `domain_names.rs` | renames the domains of the first release in a running cluster |

mod decision;
pub(crate) mod domain_names;
pub(crate) mod log_tail;
pub(crate) mod service;
pub(crate) mod stored;

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use holdfast_cluster_proto::conversion_client::ConversionClient;
use holdfast_cluster_proto::{self as wire, ConversionStage};
use holdfast_net::grpc;
use holdfast_net::listen::Listener;
use holdfast_storage::Store;
use holdfast_system::blocking;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::membership::credentials::NodeCredentials;
use crate::raft::divergence;
use crate::raft::snapshot::Snapshots;
use crate::raft::snapshot_transfer;
use crate::raft::types::RaftNode;
use crate::rpc::peer_auth::PeerAuth;
use crate::rpc::peers::{MESSAGE_BYTES_MAX, Peers, Purpose};
use crate::{Options, StartError, Stores};
use decision::ConversionStep;
use service::ConversionService;

const ASK_EVERY: Duration = Duration::from_millis(500);

/// The pause after a failed copy. The cause may last, and each attempt transfers the whole state.
const COPY_AGAIN_AFTER: Duration = Duration::from_secs(10);

/// How long a member may take to say how far it is.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);

/// Returns when this node's data can be used, which is at once unless it is older than the previous feature level.
/// `report` gets the reason for the wait whenever it changes. If the future is dropped, the data is either as it was
/// or converted.
pub fn await_conversion<'a>(
    options: &'a Options,
    stores: &'a Stores,
    listener: &'a Listener,
    report: impl Fn(&str) + Send + Sync + 'a,
) -> BoxFuture<'a, Result<(), StartError>> {
    Box::pin(async move {
        if !stored::is_waiting(&stores.ledger)? {
            return Ok(());
        }
        // Such a node may have the only copy of some mail. It must neither lose its state nor pass it on.
        if let Some(why) = divergence::mark(&options.data_dir)? {
            return Err(StartError::Diverged(why));
        }
        let identity = Arc::new(stores.identity.clone());
        let credentials = NodeCredentials::open(&options.data_dir, &identity)
            .map_err(|error| StartError::Tls(error.to_string()))?;
        let peers = Peers::new(
            identity.clone(),
            credentials.client(),
            options.finder.clone(),
        );
        let node = WaitingNode {
            options,
            id: identity.node_id.0,
            store: stores.ledger.clone(),
            peers: Arc::new(peers),
        };
        let service =
            ConversionService::server(identity, node.store.clone(), Some(node.peers.clone()));
        let router =
            tonic::transport::Server::builder().add_service(PeerAuth::before(service, None));
        holdfast_system::select! {
            served = grpc::serve(router, listener.try_clone()?, credentials.nodes()) => {
                Err(io::Error::other(format!("the cluster listener stopped: {served:?}")).into())
            }
            converted = node.run(&report) => converted.map_err(StartError::Conversion),
        }
    })
}

struct WaitingNode<'a> {
    options: &'a Options,
    id: u64,
    store: Arc<Store>,
    peers: Arc<Peers>,
}

impl WaitingNode<'_> {
    async fn run(&self, report: &(impl Fn(&str) + Sync)) -> io::Result<()> {
        let mut reported = String::new();
        let mut report = |reason: String| {
            if reason != reported {
                report(&reason);
                reported = reason;
            }
        };
        // Each pass begins with new data.
        while stored::is_waiting(&self.store)? {
            let own = stored::progress(&self.store)?;
            let members = self.other_members()?;
            loop {
                let answers = self.ask(&members).await;
                let known = answers
                    .iter()
                    .map(|(id, it)| (*id, it.as_ref().ok().copied()));
                match decision::next_step(self.id, own, &known.collect()) {
                    ConversionStep::Start => break stored::agree(&self.store).await?,
                    ConversionStep::Convert => {
                        report("it converts the data of an older release".to_owned());
                        break stored::convert(self.store.clone(), self.id).await?;
                    }
                    ConversionStep::CopyFrom(source) => match self.copy_from(source).await {
                        Ok(()) => break,
                        Err(error) => {
                            report(format!(
                                "its data is of an older release, and the copy of {}'s state has failed: {}",
                                members[&source].name,
                                error.message()
                            ));
                            sleep(COPY_AGAIN_AFTER).await;
                        }
                    },
                    ConversionStep::WaitFor(behind) => report(format!(
                        "its data is of an older release, and {} runs with a state that is behind it. If that \
                         member finds no quorum, create a new cluster with `holdfast cluster recover start`",
                        members[&behind].name
                    )),
                    ConversionStep::Wait => report(reason_to_wait(own, &members, &answers)),
                }
                sleep(ASK_EVERY).await;
            }
        }
        Ok(())
    }

    /// Also learns their addresses.
    fn other_members(&self) -> io::Result<BTreeMap<u64, RaftNode>> {
        let mut members = stored::members(&self.store)?;
        members.remove(&self.id);
        for (id, member) in &members {
            self.peers
                .addresses
                .learn_from_raft(*id, &member.cluster_address);
        }
        Ok(members)
    }

    async fn ask(&self, members: &BTreeMap<u64, RaftNode>) -> BTreeMap<u64, Answer> {
        let ask = async |node: u64| {
            let mut client = self.client(node, Purpose::Pulse)?;
            let answer = timeout(ANSWER_TIME_MAX, client.progress(self.request(node))).await;
            let answer = answer.map_err(|_| Status::unavailable("no answer"))?;
            Ok(answer?.into_inner())
        };
        let answers = join_all(members.keys().map(|node| ask(*node))).await;
        members.keys().copied().zip(answers).collect()
    }

    async fn copy_from(&self, source: u64) -> Result<(), Status> {
        let failed = |error: io::Error| Status::internal(error.to_string());
        let mut client = self.client(source, Purpose::Bulk)?;
        let mut parts = client.state(self.request(source)).await?.into_inner();
        let head = parts.message().await?;
        let head = head.ok_or_else(|| Status::data_loss("it has no beginning"))?;
        let snapshots = Snapshots::open(&self.options.data_dir).map_err(failed)?;
        let file = snapshot_transfer::receive(&snapshots, source, parts).await?;
        let store = self.store.clone();
        let installed = blocking(move || stored::install(&store, &file, &head)).await;
        installed.flatten().map_err(failed)
    }

    fn client(&self, node: u64, purpose: Purpose) -> Result<ConversionClient<Channel>, Status> {
        let channel = self.peers.channel(node, purpose);
        let channel = channel.ok_or_else(|| Status::unavailable("its address is unknown"))?;
        Ok(ConversionClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    fn request(&self, node: u64) -> wire::ConversionRequest {
        wire::ConversionRequest {
            envelope: self.peers.envelope(node),
            address: self.options.member.cluster_address.clone(),
        }
    }
}

type Answer = Result<wire::ConversionProgress, Status>;

fn reason_to_wait(
    own: wire::ConversionProgress,
    members: &BTreeMap<u64, RaftNode>,
    answers: &BTreeMap<u64, Answer>,
) -> String {
    let absent = answers.iter().filter_map(|(id, answer)| {
        let why = match answer.as_ref().err()? {
            error if error.code() == Code::Unimplemented => "it runs an older release",
            error if error.code() == Code::PermissionDenied => error.message(),
            _ => "it does not answer",
        };
        Some(format!("{} ({why})", members[id].name))
    });
    let absent = Vec::from_iter(absent).join(", ");
    if absent.is_empty() {
        "the members convert the data of an older release".to_owned()
    } else if own.stage() == ConversionStage::Old {
        format!(
            "the data is of an older release, and is converted when all members run this one; it waits for {absent}. \
             This node's data is unchanged, so the older release can run here again. If a member is lost, remove it \
             with that release"
        )
    } else {
        format!(
            "the data of an older release is converted, and is used when all members have it; it waits for {absent}. \
             If a member is lost, create a new cluster with `holdfast cluster recover start`"
        )
    }
}
