//! This node's answers to other nodes.
//!
//! Every request except a join names its sender, its receiver and the cluster, and must match the certificate. A
//! request is refused before it is read further if it comes from a removed node or from another cluster, or if it
//! is for another node.

use std::io;
use std::pin::Pin;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{Stream, StreamExt, TryStreamExt};
use holdfast_cluster_proto as wire;
use holdfast_ledger::query;
use holdfast_mail::{NodeId, mutant};
use holdfast_net::grpc::ConnectInfo;
use holdfast_system::{blocking, spawn};
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use tokio::sync::{Semaphore, mpsc};
use tonic::{Extensions, Request, Response, Status, Streaming};

use crate::bodies::{BULK_BODIES, LogState, gate};
use crate::handle::{Inner, Replica};
use crate::links::probe;
use crate::membership::admission::{self, WAITING_MAX};
use crate::membership::codec::member_from_wire;
use crate::membership::leadership::hand_over_here;
use crate::membership::promotion::promote_here;
use crate::membership::removal::remove_here;
use crate::membership::replace::replace_here;
use crate::membership::{announce, name_of, renewal, step};
use crate::raft::snapshot::{SnapshotFile, Snapshots};
use crate::raft::snapshot_transfer::{self, Snapshot, SnapshotData};
use crate::raft::types::SnapshotMeta;
use crate::raft::{batches, codec, divergence, follower};
use crate::rpc::peers::{CLONE, REMOVED};
use crate::rpc::requests::{Requests, SenderCheck};

/// The services of this node. Clones share the data.
#[derive(Clone)]
pub(crate) struct Service {
    replica: Arc<Inner>,
    snapshots: Snapshots,
    /// Limits the requests to join that wait for an unknown invitation.
    waiting: Arc<Semaphore>,
}

type Reply<T> = Result<Response<T>, Status>;
type ReplyStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl Service {
    pub(crate) fn new(replica: Arc<Inner>, snapshots: Snapshots) -> Self {
        Self {
            replica,
            snapshots,
            waiting: Arc::new(Semaphore::new(WAITING_MAX)),
        }
    }

    pub(crate) fn requests(&self) -> &Requests {
        &self.replica.hooks.requests
    }

    /// The sender of a request, after it was checked. An error says why the request is refused.
    pub(crate) async fn sender<T: Sync>(
        &self,
        request: &Request<T>,
        envelope: fn(&T) -> &Option<wire::Envelope>,
    ) -> Result<u64, Status> {
        let envelope = envelope(request.get_ref()).as_ref();
        let node = self.authenticate(request.extensions(), envelope)?;
        self.replica.faults.admit(NodeId(node)).await?;
        Ok(node)
    }

    /// Each call of consensus passes this, because a process that is refused as a clone answers none.
    fn takes_part(&self) -> Result<(), Status> {
        if mutant("refused-clone-acknowledges") {
            return Ok(());
        }
        self.replica.peers.refusals.check()
    }

    fn authenticate(
        &self,
        extensions: &Extensions,
        envelope: Option<&wire::Envelope>,
    ) -> Result<u64, Status> {
        self.check(peer_of(extensions), envelope)
            .inspect_err(|status| {
                // A clone is logged once, as an incident.
                if !status.metadata().contains_key(CLONE) {
                    tracing::warn!(
                        "a request from another node was refused: {}",
                        status.message()
                    );
                }
            })
    }

    fn check(
        &self,
        peer: Option<(NodeId, [u8; 16])>,
        envelope: Option<&wire::Envelope>,
    ) -> Result<u64, Status> {
        let node = caller(
            peer,
            envelope,
            self.replica.identity.cluster_id,
            self.replica.me.id,
        )?;
        let view = self.replica.store.view();
        if query::is_removed(&view, node).map_err(|e| Status::internal(e.0))? {
            let why = format!(
                "node {node} was removed from this cluster; to bring the machine back, move its data directory away, \
                 join with a new token, and keep the old data until `holdfast status` says that all is well"
            );
            return Err(refusal(REMOVED, why));
        }
        if envelope.is_some_and(|it| !self.replica.clones.admits(node.0, it.process)) {
            return Err(refusal(CLONE, self.two_processes(node, "another")));
        }
        Ok(node.0)
    }

    fn two_processes(&self, node: NodeId, second: &str) -> String {
        let name = name_of(&Replica(self.replica.clone()), node);
        let address = self
            .replica
            .peers
            .addresses
            .for_node(node.0)
            .unwrap_or_default();
        format!(
            "two processes claim to be {name}: {me} has reached one at {address}, and refuses {second}. Stop the \
             copy, and point the address of {name} at the machine that stays",
            me = self.replica.me.name
        )
    }

    /// The refusal of a status request, which names the caller's address. The caller shows this text. Records an
    /// incident too, if the caller certainly still runs.
    fn refuse_clone(&self, request: &Request<wire::MemberStatusRequest>) -> Option<Status> {
        let asked = request.get_ref();
        let envelope = asked.envelope.as_ref()?;
        let info = request.extensions().get::<ConnectInfo>()?;
        let mut second = format!("one that calls from {}", info.address.ip().to_canonical());
        if let Some(probe) = &asked.probe {
            second += &format!(" with cluster.address {}", probe.address);
        }
        let text = self.two_processes(NodeId(envelope.from), &second);
        let clones = &self.replica.clones;
        if asked.probe.is_some() && clones.keeps_probing(envelope.from, envelope.process) {
            self.replica.incidents.cloned(envelope.from, text.clone());
        }
        Some(refusal(CLONE, text))
    }
}

/// A refusal that the caller recognises by a key in the metadata.
fn refusal(key: &'static str, why: String) -> Status {
    let mut status = Status::permission_denied(why);
    status
        .metadata_mut()
        .insert(key, tonic::metadata::MetadataValue::from_static("1"));
    status
}

impl SenderCheck for Service {
    fn sender<'a>(
        &'a self,
        extensions: &'a Extensions,
        envelope: Option<&'a wire::Envelope>,
        in_drills: bool,
    ) -> BoxFuture<'a, Result<NodeId, Status>> {
        Box::pin(async move {
            let node = NodeId(self.authenticate(extensions, envelope)?);
            if !in_drills {
                self.replica.faults.admit(node).await?;
            }
            Ok(node)
        })
    }
}

/// The node and the cluster in the caller's certificate.
fn peer_of(extensions: &Extensions) -> Option<(NodeId, [u8; 16])> {
    extensions.get::<ConnectInfo>().and_then(|info| info.peer)
}

/// The sender of a request, if certificate and envelope match and the request is for this node.
pub(crate) fn caller(
    peer: Option<(NodeId, [u8; 16])>,
    envelope: Option<&wire::Envelope>,
    ours: [u8; 16],
    me: NodeId,
) -> Result<NodeId, Status> {
    let Some((node, cluster_id)) = peer else {
        return Err(Status::unauthenticated(
            "the caller has no certificate of this cluster",
        ));
    };
    let envelope =
        envelope.ok_or_else(|| Status::invalid_argument("the request names no receiver"))?;
    let is_other_cluster = cluster_id != ours || envelope.cluster_id[..] != ours[..];
    if is_other_cluster && !mutant("cluster-id-not-checked") {
        return Err(Status::permission_denied(
            "the caller belongs to another cluster; check the addresses in its configuration",
        ));
    }
    if envelope.from != node.0 {
        return Err(Status::permission_denied(format!(
            "the caller says it is node {} but its certificate is node {node}'s",
            envelope.from
        )));
    }
    if envelope.to != me.0 {
        return Err(Status::permission_denied(format!(
            "this is node {me}, not node {}: an address is used by another node now",
            envelope.to
        )));
    }
    Ok(node)
}

pub(crate) fn broken(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

impl From<gate::Closed> for Status {
    fn from(closed: gate::Closed) -> Self {
        let text = closed.to_string();
        match closed {
            gate::Closed::Missing(_) => Self::unavailable(text),
            gate::Closed::DiskFull => Self::resource_exhausted(text),
            gate::Closed::Store(_) | gate::Closed::State(_) => Self::internal(text),
        }
    }
}

#[tonic::async_trait]
impl wire::raft_server::Raft for Service {
    type AppendStreamStream = ReplyStream<wire::AppendReply>;

    async fn append(&self, request: Request<wire::AppendRequest>) -> Reply<wire::AppendReply> {
        let from = self.sender(&request, |it| &it.envelope).await?;
        self.takes_part()?;
        let reply = follower::append(&self.replica, (request.into_inner(), from));
        reply.await.map(Response::new)
    }

    async fn append_stream(
        &self,
        request: Request<Streaming<wire::AppendRequest>>,
    ) -> Reply<Self::AppendStreamStream> {
        let peer = peer_of(request.extensions());
        let service = self.clone();
        // Each request is checked: the leader may be removed, or a drill may begin, while the stream is open.
        let requests = request.into_inner().and_then(move |request| {
            let service = service.clone();
            async move {
                let from = service.check(peer, request.envelope.as_ref())?;
                service.replica.faults.admit(NodeId(from)).await?;
                service.takes_part()?;
                Ok((request, from))
            }
        });
        let replies = follower::append_all(self.replica.clone(), requests);
        Ok(Response::new(Box::pin(replies)))
    }

    async fn vote(&self, request: Request<wire::VoteRequest>) -> Reply<wire::VoteReply> {
        self.sender(&request, |it| &it.envelope).await?;
        self.takes_part()?;
        let request = request.into_inner();
        let rpc = codec::vote_request(&request).map_err(broken)?;
        let response = if request.pre_vote {
            self.replica.raft.pre_vote(rpc).await
        } else {
            self.replica.raft.vote(rpc).await
        }
        .map_err(broken)?;
        Ok(Response::new(wire::VoteReply {
            vote: Some(codec::vote_to_wire(&response.vote)),
            granted: response.vote_granted,
            last: response.last_log_id.as_ref().map(codec::log_id_to_wire),
        }))
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferRequest>,
    ) -> Reply<wire::TransferReply> {
        self.sender(&request, |it| &it.envelope).await?;
        self.takes_part()?;
        let request = request.into_inner();
        let from = codec::some_vote(request.from_leader.as_ref()).map_err(broken)?;
        let last = request.last.as_ref().map(codec::log_id);
        let rpc = TransferLeaderRequest::new(from, request.to_node, last);
        use wire::transfer_reply::Outcome;
        let handled = self.replica.raft.handle_transfer_leader(rpc).await;
        let outcome = match handled.map_err(broken)? {
            Ok(()) => {
                if !Replica(self.replica.clone()).talks_with(NodeId(request.to_node)) {
                    let delay_max = self.replica.profile.heartbeat_gap_max();
                    self.replica.leader_contact.end(delay_max);
                }
                Outcome::Accepted(true)
            }
            Err(refused) => Outcome::Refused(refused.to_string()),
        };
        Ok(Response::new(wire::TransferReply {
            outcome: Some(outcome),
        }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<wire::SnapshotPart>>,
    ) -> Reply<wire::SnapshotReply> {
        let peer = peer_of(request.extensions());
        let mut parts = request.into_inner();
        let early = || Status::invalid_argument("the snapshot ended before it began");
        let head = parts.message().await?.ok_or_else(early)?;
        let from = self.check(peer, head.envelope.as_ref())?;
        self.takes_part()?;
        self.replica.leader_contact.arrived(from);
        let vote = codec::some_vote(head.vote.as_ref()).map_err(broken)?;
        let ids = head.term_bounds.iter().chain(&head.last);
        divergence::check(&self.replica, vote, ids.map(codec::log_id))?;
        let snapshot = snapshot_transfer::receive(&self.snapshots, from, parts).await?;
        let meta = self.gather_bodies(snapshot.clone(), from).await?;
        follower::check_leader_contact(&self.replica, from)?;
        self.takes_part()?;
        let snapshot = SnapshotData::Received(snapshot);
        let response = self
            .replica
            .raft
            .install_full_snapshot(vote, Snapshot { meta, snapshot })
            .await
            .map_err(broken)?;
        Ok(Response::new(wire::SnapshotReply {
            vote: Some(codec::vote_to_wire(&response.vote)),
        }))
    }
}

impl Service {
    /// Reads a snapshot file once, and so checks its digest. The bodies of the new state must be here before the state
    /// is installed, so they are fetched meanwhile, some thousands at a time.
    async fn gather_bodies(
        &self,
        snapshot: SnapshotFile,
        from: u64,
    ) -> Result<SnapshotMeta, Status> {
        let (meta, mut rows) = blocking(move || snapshot.rows())
            .await
            .flatten()
            .map_err(broken)?;
        let index = meta.last_log_id.map_or(0, |id| id.index);
        tracing::info!("a snapshot arrived; fetching the bodies it needs");
        loop {
            let bodies = self.replica.bodies.clone();
            let next = move || {
                let mut missing = Vec::new();
                while missing.len() < BULK_BODIES
                    && let Some((key, value)) = rows.next().transpose()?
                {
                    let body =
                        query::body_of_row(&key, &value).map_err(|e| io::Error::other(e.0))?;
                    if let Some(body) = body
                        && !bodies.present(body.id)?
                    {
                        missing.push(body);
                    }
                }
                Ok((missing, rows))
            };
            let missing;
            (missing, rows) = blocking(next).await.flatten().map_err(broken)?;
            let is_last = missing.len() < BULK_BODIES;
            gate::before_snapshot(&self.replica.bodies, missing, index, from).await?;
            if is_last {
                return Ok(meta);
            }
        }
    }
}

#[tonic::async_trait]
impl wire::bodies_server::Bodies for Service {
    type PushStream = ReplyStream<wire::BodyStored>;
    type PullStream = ReplyStream<wire::BodyPiece>;
    type PullManyStream = ReplyStream<wire::BodyPiece>;

    async fn push(&self, request: Request<Streaming<wire::BodyPiece>>) -> Reply<Self::PushStream> {
        let peer = peer_of(request.extensions());
        let mut pieces = request.into_inner();
        let early = || Status::invalid_argument("the stream ended before it began");
        let first = pieces.message().await?.ok_or_else(early)?;
        let from = self.check(peer, first.envelope.as_ref())?;
        let rest = pieces.scan((), |(), piece| std::future::ready(piece.ok()));
        let lane = first.lane();
        let pieces = futures::stream::iter([first]).chain(rest);
        let answers = self.replica.bodies.receive(from, lane, pieces);
        Ok(Response::new(Box::pin(answers.map(Ok))))
    }

    async fn pull(&self, request: Request<wire::PullRequest>) -> Reply<Self::PullStream> {
        self.sender(&request, |it| &it.envelope).await?;
        let log = LogState {
            applied: self.replica.applied.borrow().map(|id| id.index),
            last: self.replica.raft.metrics().borrow_watched().last_log_index,
        };
        let pieces = self.replica.bodies.serve(request.get_ref(), log)?;
        Ok(Response::new(stream(pieces)))
    }

    async fn pull_many(
        &self,
        request: Request<wire::PullManyRequest>,
    ) -> Reply<Self::PullManyStream> {
        self.sender(&request, |it| &it.envelope).await?;
        let pieces = self.replica.bodies.serve_many(&request.get_ref().bodies)?;
        Ok(Response::new(stream(pieces)))
    }
}

fn stream<T: Send + 'static>(mut queue: mpsc::Receiver<Result<T, Status>>) -> ReplyStream<T> {
    Box::pin(futures::stream::poll_fn(move |cx| queue.poll_recv(cx)))
}

#[tonic::async_trait]
impl wire::members_server::Members for Service {
    async fn propose(&self, request: Request<wire::ProposeRequest>) -> Reply<wire::ProposeReply> {
        let from = self.sender(&request, |it| &it.envelope).await?;
        let batch = request.into_inner().batch;
        // The caller may disconnect, but every command that has entered the log needs an answer.
        let replica = self.replica.clone();
        let answer = spawn(async move { batches::answer(&replica, batch, from).await });
        Ok(Response::new(answer.await.map_err(broken)?))
    }

    async fn join(&self, request: Request<wire::JoinRequest>) -> Reply<wire::JoinReply> {
        let replica = Replica(self.replica.clone());
        admission::admit(&replica, &self.waiting, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn standing(
        &self,
        request: Request<wire::MemberStatusRequest>,
    ) -> Reply<wire::MemberStatus> {
        let from = match self.sender(&request, |it| &it.envelope).await {
            Err(status) if status.metadata().contains_key(CLONE) => {
                return Err(self.refuse_clone(&request).unwrap_or(status));
            }
            from => from?,
        };
        let mut asked = request.into_inner();
        let replica = Replica(self.replica.clone());
        if let Some(probe) = asked.probe.take() {
            return Ok(Response::new(probe::answer(&replica, from, probe)));
        }
        if let node @ 1.. = std::mem::take(&mut asked.of_node) {
            let status = replica.request_status_with(node, asked).await;
            return status.map(Response::new).map_err(Status::unavailable);
        }
        let process = asked.envelope.as_ref().map(|it| it.process);
        for member in &asked.members {
            let by_itself = process.filter(|_| member.id == from);
            announce::receive(&replica, member_from_wire(member), by_itself);
        }
        if asked.with_missing {
            replica.bodies().checked().await;
        }
        Ok(Response::new(replica.tested_status(&asked).await))
    }

    async fn promote(
        &self,
        request: Request<wire::PromoteRequest>,
    ) -> Reply<wire::MembershipReply> {
        self.sender(&request, |it| &it.envelope).await?;
        let node = NodeId(request.into_inner().node_id);
        let replica = Replica(self.replica.clone());
        let done = spawn(async move { promote_here(&replica, node).await });
        Ok(Response::new(step::reply(done.await.map_err(broken)?)))
    }

    async fn leave(&self, request: Request<wire::LeaveRequest>) -> Reply<wire::MembershipReply> {
        self.sender(&request, |it| &it.envelope).await?;
        let node = NodeId(request.into_inner().node_id);
        let replica = Replica(self.replica.clone());
        let done = spawn(async move { remove_here(&replica, node).await });
        Ok(Response::new(step::reply(done.await.map_err(broken)?)))
    }

    async fn renew(&self, request: Request<wire::RenewRequest>) -> Reply<wire::RenewReply> {
        let from = self.sender(&request, |it| &it.envelope).await?;
        let replica = Replica(self.replica.clone());
        let asked = &request.get_ref().certificate_request;
        let certificate = renewal::sign_for(&replica, NodeId(from), asked)?;
        Ok(Response::new(wire::RenewReply {
            certificate: certificate.into(),
        }))
    }

    async fn hand_over(
        &self,
        request: Request<wire::LeaveRequest>,
    ) -> Reply<wire::MembershipReply> {
        self.sender(&request, |it| &it.envelope).await?;
        let node = request.into_inner().node_id;
        let to = (node != 0).then_some(NodeId(node));
        let done = hand_over_here(&Replica(self.replica.clone()), to).await;
        Ok(Response::new(step::reply(done)))
    }

    async fn replace(
        &self,
        request: Request<wire::ReplaceRequest>,
    ) -> Reply<wire::MembershipReply> {
        self.sender(&request, |it| &it.envelope).await?;
        let request = request.into_inner();
        let (dead, new) = (NodeId(request.dead), NodeId(request.new));
        let replica = Replica(self.replica.clone());
        // The step continues if the caller disconnects.
        let done = spawn(async move { replace_here(&replica, dead, new).await });
        Ok(Response::new(step::reply(done.await.map_err(broken)?)))
    }

    async fn retire(
        &self,
        request: Request<wire::MemberStatusRequest>,
    ) -> Reply<wire::MembershipReply> {
        self.sender(&request, |it| &it.envelope).await?;
        Replica(self.replica.clone()).retire().await;
        Ok(Response::new(wire::MembershipReply::default()))
    }
}
