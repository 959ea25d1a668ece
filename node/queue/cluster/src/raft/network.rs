//! Sends openraft's calls to other nodes over gRPC.
//!
//! Entries go to a follower one request at a time until it has stored one. Then they are pipelined until something
//! fails. Heartbeats are always single requests.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{Stream, StreamExt};
use holdfast_cluster_proto as wire;
use holdfast_mail::{Timestamp, mutant};
use holdfast_system::{failpoint, select};
use openraft::alias::VoteOf;
use openraft::errors::{NetworkError, RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tonic::{Code, Request, Response, Status};

use super::pipeline::{self, Results};
use super::stall::Stall;
use super::{codec, divergence};
use crate::membership::leadership::succession::Silence;
use crate::raft::snapshot_transfer::{self, Snapshot, SnapshotData};
use crate::raft::types::{LogId, RaftNode, Types};
use crate::rpc::peers::{Peers, Purpose};
use crate::status::incidents::Incidents;
use crate::upkeep::disk_space::{DiskSpace, Report};

/// How long one request may take at a follower that must fetch bodies before it can store the entries. Then the
/// leader asks again. This is longer than the gate waits.
pub(super) const APPEND_TIME_MAX: Duration = Duration::from_secs(20);

type Client = wire::raft_client::RaftClient<tonic::transport::Channel>;

#[derive(Clone)]
pub(crate) struct Network {
    pub(crate) peers: Arc<Peers>,
    pub(crate) disk_space: Arc<DiskSpace>,
    pub(crate) stall: Arc<Stall>,
    pub(crate) silence: Arc<Silence>,
    pub(crate) incidents: Arc<Incidents>,
}

/// openraft's connection to one peer for one purpose.
pub(crate) struct Connection {
    network: Network,
    target: u64,
    name: String,
    purpose: Purpose,
    /// The last entry that the follower has acknowledged.
    stored: Option<u64>,
    /// The last request was a success.
    may_stream: bool,
}

/// The entry before those of a request, and the last one.
#[derive(Clone, Copy)]
pub(super) struct Span {
    prev: Option<LogId>,
    last: Option<LogId>,
}

impl Span {
    pub(super) fn from_request(rpc: &AppendEntriesRequest<Types>) -> Self {
        let prev = rpc.prev_log_id;
        let last = rpc.entries.last().map(|entry| entry.log_id).or(prev);
        Self { prev, last }
    }
}

impl Network {
    fn connection(&self, target: u64, raft_node: &RaftNode, purpose: Purpose) -> Connection {
        self.peers
            .addresses
            .learn_from_raft(target, &raft_node.cluster_address);
        Connection {
            network: self.clone(),
            target,
            name: raft_node.name.clone(),
            purpose,
            stored: None,
            may_stream: false,
        }
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, raft_node: &RaftNode) -> Connection {
        self.connection(target, raft_node, Purpose::Log)
    }

    async fn new_heartbeat_client(&mut self, target: u64, raft_node: &RaftNode) -> Connection {
        self.connection(target, raft_node, Purpose::Pulse)
    }

    async fn new_snapshot_client(&mut self, target: u64, raft_node: &RaftNode) -> Connection {
        self.connection(target, raft_node, Purpose::Bulk)
    }
}

impl Connection {
    pub(super) fn client(&self) -> Result<Client, RPCError<Types>> {
        self.client_for(self.purpose)
    }

    fn client_for(&self, purpose: Purpose) -> Result<Client, RPCError<Types>> {
        let refused = |it: Status| RPCError::Unreachable(Unreachable::from_string(it.message()));
        self.network.peers.refusals.check().map_err(refused)?;
        let client = self.network.peers.raft(self.target, purpose);
        client.ok_or_else(|| {
            RPCError::Unreachable(Unreachable::from_string(format!(
                "the address of node {} is not known yet",
                self.target
            )))
        })
    }

    pub(super) fn may_send(&self) -> Result<(), Status> {
        if self.network.silence.is_on() {
            Err(Status::unavailable(
                "this leader is silent, because its links are bad",
            ))
        } else {
            self.network.peers.refusals.check()
        }
    }

    pub(super) fn is_pipelined(&self) -> bool {
        self.may_stream && self.purpose == Purpose::Log && !mutant("appends-are-not-pipelined")
    }

    pub(super) fn request(&self, rpc: &AppendEntriesRequest<Types>) -> wire::AppendRequest {
        if !rpc.entries.is_empty() {
            failpoint::reach("before-send");
        }
        wire::AppendRequest {
            envelope: self.network.peers.envelope(self.target),
            vote: Some(codec::vote_to_wire(&rpc.vote)),
            prev: rpc.prev_log_id.as_ref().map(codec::log_id_to_wire),
            entries: rpc.entries.iter().map(codec::entry_to_bytes).collect(),
            leader_commit: rpc.leader_commit.as_ref().map(codec::log_id_to_wire),
            no_room: self.network.disk_space.check_quorum(),
            room: self.network.disk_space.check_room(),
            stalled: self.network.stall.is_on(),
        }
    }

    /// Sends one request, and waits for its reply.
    async fn append(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        heartbeat_time_max: Duration,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        self.may_send().map_err(|status| self.failed(&status))?;
        let span = Span::from_request(&rpc);
        let limit = if rpc.entries.is_empty() {
            heartbeat_time_max
        } else {
            APPEND_TIME_MAX
        };
        let request = self.request(&rpc);
        let mut client = self.client()?;
        match call_with_timeout(limit, request, |request| client.append(request)).await {
            Ok(reply) => self.result(span, reply),
            Err(status) => Err(self.failed(&status)),
        }
    }

    /// Records the follower's clock and disk space from its reply, and converts the reply for openraft.
    pub(super) fn result(
        &mut self,
        span: Span,
        reply: wire::AppendReply,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        use wire::append_reply::Outcome;
        let clock = &self.network.peers.clock;
        clock.record(self.target, Timestamp(reply.clock_ms));
        let disk = Report {
            is_low: reply.disk_low,
            room: reply.room,
        };
        self.network.disk_space.record(self.target, disk);
        self.may_stream = matches!(reply.outcome, Some(Outcome::Success(_)));
        let stored = match (reply.outcome, span.prev) {
            (Some(Outcome::Success(_)), _) => span.last,
            (Some(Outcome::Partial(id)), _) => {
                (id != wire::LogId::default()).then(|| codec::log_id(&id))
            }
            (Some(Outcome::Conflict(_)), Some(prev)) => {
                self.handle_conflict(prev.index, reply.hint.as_ref());
                let hint = reply.hint.as_ref().map(codec::hint);
                return Ok(Err(AppendError::Conflict { log_id: prev, hint }));
            }
            (Some(Outcome::HigherVote(vote)), _) => {
                return Ok(Err(AppendError::HigherVote(codec::vote(&vote))));
            }
            (Some(Outcome::Conflict(_)) | None, _) => {
                return Err(self.failed(&Status::internal("an append reply without meaning")));
            }
        };
        self.stored = self.stored.max(stored.map(|id| id.index));
        Ok(Ok(stored))
    }

    /// Handles a follower without an entry at `prev`. At the beginning this is normal: the leader finds out what the
    /// follower has. Later it means that its disk was rolled back, or has lost flushed writes.
    fn handle_conflict(&mut self, prev: u64, hint: Option<&wire::ConflictHint>) {
        // A heartbeat names the last entry that the follower has acknowledged.
        let named = (self.purpose == Purpose::Pulse).then_some(prev);
        if let Some(stored) = self.stored.take_if(|stored| prev <= *stored).max(named) {
            let end = hint.and_then(|it| it.log_ids.last()).map(|id| id.index);
            self.network
                .incidents
                .set_back(self.target, &self.name, end, stored);
        }
    }

    pub(super) fn failed(&mut self, status: &Status) -> RPCError<Types> {
        self.may_stream = false;
        let text = format!(
            "node {}: {} ({:?})",
            self.target,
            status.message(),
            status.code()
        );
        match status.code() {
            Code::Unavailable | Code::PermissionDenied | Code::Unauthenticated => {
                RPCError::Unreachable(Unreachable::from_string(text))
            }
            _ => RPCError::Network(NetworkError::from_string(text)),
        }
    }
}

/// Limits the whole call to `limit`. openraft does not end a late call, and the time-out of gRPC begins only when the
/// connection is open.
async fn call_with_timeout<M, R, F>(
    limit: Duration,
    message: M,
    call: impl FnOnce(Request<M>) -> F,
) -> Result<R, Status>
where
    F: Future<Output = Result<Response<R>, Status>>,
{
    let mut request = Request::new(message);
    request.set_timeout(limit);
    match tokio::time::timeout(limit, call(request)).await {
        Ok(reply) => reply.map(Response::into_inner),
        Err(_) => Err(Status::deadline_exceeded("no reply in time")),
    }
}

impl RaftNetworkV2<Types> for Connection {
    type SnapshotData = SnapshotData;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<Types>,
        option: RPCOption,
    ) -> Result<AppendResult<Types>, RPCError<Types>> {
        self.append(rpc, option.hard_ttl()).await
    }

    fn stream_append<'s, S>(
        &'s mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'s, Result<Results<'s>, RPCError<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        if self.is_pipelined() {
            return Box::pin(std::future::ready(pipeline::send(self, input)));
        }
        let limit = option.hard_ttl();
        let results = futures::stream::unfold(Some((self, input)), move |state| async move {
            let (connection, mut input) = state?;
            let rpc = input.next().await?;
            let all = Span::from_request(&rpc).last;
            let result = connection.append(rpc, limit).await;
            // After the end, openraft calls this function again with the entries that are left.
            let goes_on =
                matches!(result, Ok(Ok(stored)) if stored == all) && !connection.is_pipelined();
            Some((result, goes_on.then_some((connection, input))))
        });
        Box::pin(std::future::ready(Ok(results.boxed())))
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_vote(rpc, option, false).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        self.ask_vote(rpc, option, true).await
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + openraft::OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        // This node may have applied entries of a new leader since it began to send. openraft panics at a follower
        // that gets them under the old vote.
        let last = snapshot.meta.last_log_id;
        if last.is_some_and(|id| id.leader_id > vote.leader_id) {
            let deposed = ReplicationClosed::new("this node is no longer the leader");
            return Err(StreamingError::Closed(deposed));
        }
        let term_bounds = match &snapshot.snapshot {
            SnapshotData::Own(view) => divergence::term_bounds(view),
            SnapshotData::Received(_) => Ok(Vec::new()),
        };
        let head = wire::SnapshotPart {
            conversion: None,
            envelope: self.network.peers.envelope(self.target),
            vote: Some(codec::vote_to_wire(&vote)),
            last: last.as_ref().map(codec::log_id_to_wire),
            membership: Some(codec::stored_membership_to_wire(
                &snapshot.meta.last_membership,
            )),
            data: Bytes::new(),
            term_bounds: term_bounds.map_err(|e| StreamingError::Network(NetworkError::new(&e)))?,
        };
        let parts = futures::stream::iter([head]).chain(snapshot_transfer::parts(snapshot));
        let mut client = self.client()?;
        select! {
            reply = client.install_snapshot(parts) => {
                let reply = reply.map_err(|s| self.failed(&s))?.into_inner();
                let vote = codec::some_vote(reply.vote.as_ref()).map_err(|e| {
                    StreamingError::Network(NetworkError::new(&e))
                })?;
                Ok(SnapshotResponse::new(vote))
            }
            closed = cancel => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        rpc: TransferLeaderRequest<Types>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<Types>, RPCError<Types>> {
        let request = wire::TransferRequest {
            envelope: self.network.peers.envelope(self.target),
            from_leader: Some(codec::vote_to_wire(rpc.from_leader())),
            to_node: *rpc.to_node_id(),
            last: rpc.last_log_id().map(codec::log_id_to_wire),
        };
        let mut client = self.client()?;
        let reply = call_with_timeout(option.hard_ttl(), request, |it| client.transfer_leader(it));
        let reply = reply.await.map_err(|s| self.failed(&s))?;
        match reply.outcome {
            Some(wire::transfer_reply::Outcome::Accepted(_)) => Ok(Ok(())),
            Some(wire::transfer_reply::Outcome::Refused(why)) => {
                Err(RPCError::Network(NetworkError::from_string(why)))
            }
            None => Err(RPCError::Network(NetworkError::from_string(
                "a transfer reply without outcome",
            ))),
        }
    }
}

impl Connection {
    async fn ask_vote(
        &mut self,
        rpc: VoteRequest<Types>,
        option: RPCOption,
        pre_vote: bool,
    ) -> Result<VoteResponse<Types>, RPCError<Types>> {
        let request = wire::VoteRequest {
            envelope: self.network.peers.envelope(self.target),
            pre_vote,
            ..codec::vote_request_to_wire(&rpc)
        };
        // openraft made this connection for entries. A vote must not wait behind them, so it shares the connection of
        // the heartbeats.
        let mut client = self.client_for(Purpose::Pulse)?;
        let reply = call_with_timeout(option.hard_ttl(), request, |it| client.vote(it));
        let reply = reply.await.map_err(|s| self.failed(&s))?;
        let vote = codec::some_vote(reply.vote.as_ref())
            .map_err(|e| RPCError::Network(NetworkError::new(&e)))?;
        Ok(VoteResponse::new(
            vote,
            reply.last.as_ref().map(codec::log_id),
            reply.granted,
        ))
    }
}
