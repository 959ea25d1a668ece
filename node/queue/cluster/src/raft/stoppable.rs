//! Wraps openraft, so that a node can stop while requests still arrive.
//!
//! openraft logs an error for each call that its stop interrupts, and for each later one. So the calls end here first,
//! with the result that openraft would give. Methods that only read, such as the metrics, are reached through `Deref`.

use std::ops::Deref;

use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use openraft::ChangeMembers;
use openraft::errors::{ClientWriteError, Fatal, RaftError, ShutdownError};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, ClientWriteResponse, SnapshotResponse,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use tokio_util::sync::CancellationToken;

use super::snapshot_transfer::Snapshot;
use super::state_machine::StateMachine;
use super::types::{Proposal, RaftNode, Types, Vote};

type Openraft = openraft::Raft<Types, StateMachine>;
type WriteResult = Result<ClientWriteResponse<Types>, RaftError<Types, ClientWriteError<Types>>>;

#[derive(Clone)]
pub(crate) struct Stoppable {
    raft: Openraft,
    stopped: CancellationToken,
}

impl Deref for Stoppable {
    type Target = Openraft;

    fn deref(&self) -> &Openraft {
        &self.raft
    }
}

impl Stoppable {
    pub(crate) fn new(raft: Openraft) -> Self {
        let stopped = CancellationToken::new();
        Self { raft, stopped }
    }

    /// Ends all calls, and then openraft.
    pub(crate) async fn shutdown(&self) -> Result<(), ShutdownError> {
        self.stopped.cancel();
        self.raft.try_shutdown().await
    }

    async fn unless_stopped<T, E: From<Fatal<Types>>>(
        &self,
        call: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        tokio::select! {
            biased;
            () = self.stopped.cancelled() => Err(Fatal::Stopped.into()),
            result = call => result,
        }
    }

    pub(crate) async fn append_entries(
        &self,
        rpc: AppendEntriesRequest<Types>,
    ) -> Result<AppendResult<Types>, RaftError<Types>> {
        self.unless_stopped(self.raft.append_entries(rpc)).await
    }

    /// openraft reads the requests in a task of its own. That ends when the results are dropped.
    pub(crate) fn stream_append<S>(
        &self,
        requests: S,
    ) -> BoxStream<'static, Result<AppendResult<Types>, Fatal<Types>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + 'static,
    {
        let stopped = || self.stopped.clone().cancelled_owned();
        let results = self.raft.stream_append(requests.take_until(stopped()));
        results.take_until(stopped()).boxed()
    }

    pub(crate) async fn vote(
        &self,
        rpc: VoteRequest<Types>,
    ) -> Result<VoteResponse<Types>, RaftError<Types>> {
        self.unless_stopped(self.raft.vote(rpc)).await
    }

    pub(crate) async fn pre_vote(
        &self,
        rpc: VoteRequest<Types>,
    ) -> Result<VoteResponse<Types>, RaftError<Types>> {
        self.unless_stopped(self.raft.pre_vote(rpc)).await
    }

    pub(crate) async fn handle_transfer_leader(
        &self,
        rpc: TransferLeaderRequest<Types>,
    ) -> Result<TransferLeaderResponse<Types>, Fatal<Types>> {
        self.unless_stopped(self.raft.handle_transfer_leader(rpc))
            .await
    }

    pub(crate) async fn install_full_snapshot(
        &self,
        vote: Vote,
        snapshot: Snapshot,
    ) -> Result<SnapshotResponse<Types>, Fatal<Types>> {
        self.unless_stopped(self.raft.install_full_snapshot(vote, snapshot))
            .await
    }

    pub(crate) async fn client_write(&self, proposal: Proposal) -> WriteResult {
        self.unless_stopped(self.raft.client_write(proposal)).await
    }

    pub(crate) async fn write_blank(&self) -> WriteResult {
        self.unless_stopped(self.raft.write_blank()).await
    }

    pub(crate) async fn add_learner(&self, id: u64, node: RaftNode, blocking: bool) -> WriteResult {
        self.unless_stopped(self.raft.add_learner(id, node, blocking))
            .await
    }

    pub(crate) async fn change_membership(
        &self,
        change: impl Into<ChangeMembers<u64, RaftNode>>,
        retain: bool,
    ) -> WriteResult {
        self.unless_stopped(self.raft.change_membership(change, retain))
            .await
    }
}
