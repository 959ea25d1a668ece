//! Answers nodes that wait for a conversion. A running node answers too, so the service needs only the store.

use std::pin::Pin;
use std::sync::Arc;

use futures::{Stream, StreamExt, stream};
use holdfast_cluster_proto::conversion_server::{Conversion, ConversionServer};
use holdfast_cluster_proto::{self as wire, ConversionStage};
use holdfast_ledger::query;
use holdfast_net::grpc::ConnectInfo;
use holdfast_storage::Store;
use holdfast_system::blocking;
use tonic::{Request, Response, Status};

use super::stored;
use crate::Identity;
use crate::raft::{divergence, snapshot_transfer};
use crate::rpc::peers::Peers;
use crate::rpc::service::{broken, caller};

pub(crate) struct ConversionService {
    identity: Arc<Identity>,
    store: Arc<Store>,
    /// Learns the addresses of callers while the node waits. A running node has other ways.
    waiting_peers: Option<Arc<Peers>>,
}

impl ConversionService {
    pub(crate) fn server(
        identity: Arc<Identity>,
        store: Arc<Store>,
        waiting_peers: Option<Arc<Peers>>,
    ) -> ConversionServer<Self> {
        ConversionServer::new(Self {
            identity,
            store,
            waiting_peers,
        })
    }

    fn check(&self, request: &Request<wire::ConversionRequest>) -> Result<(), Status> {
        let peer = request
            .extensions()
            .get::<ConnectInfo>()
            .and_then(|info| info.peer);
        let asked = request.get_ref();
        let (cluster, me) = (self.identity.cluster_id, self.identity.node_id);
        let node = caller(peer, asked.envelope.as_ref(), cluster, me)?;
        if query::is_removed(&self.store.view(), node).map_err(broken)? {
            return Err(Status::permission_denied(
                "it says that this node was removed from the cluster",
            ));
        }
        if let Some(peers) = &self.waiting_peers {
            peers.addresses.learn(node.0, &asked.address);
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl Conversion for ConversionService {
    type StateStream = Pin<Box<dyn Stream<Item = Result<wire::SnapshotPart, Status>> + Send>>;

    async fn progress(
        &self,
        request: Request<wire::ConversionRequest>,
    ) -> Result<Response<wire::ConversionProgress>, Status> {
        self.check(&request)?;
        let store = self.store.clone();
        let progress = blocking(move || stored::progress(&store)).await;
        progress.flatten().map(Response::new).map_err(broken)
    }

    async fn state(
        &self,
        request: Request<wire::ConversionRequest>,
    ) -> Result<Response<Self::StateStream>, Status> {
        self.check(&request)?;
        let view = self.store.view();
        let progress = stored::of_converted_state(&view).map_err(broken)?;
        if progress.stage() == ConversionStage::Empty {
            return Err(Status::failed_precondition("it has no converted state"));
        }
        let head = wire::SnapshotPart {
            conversion: Some(progress),
            term_bounds: divergence::term_bounds(&view).map_err(broken)?,
            ..wire::SnapshotPart::default()
        };
        let rows = snapshot_transfer::parts(snapshot_transfer::of_view(view).map_err(broken)?);
        Ok(Response::new(Box::pin(
            stream::iter([head]).chain(rows).map(Ok),
        )))
    }
}
