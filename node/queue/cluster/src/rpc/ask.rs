//! How a feature sends requests to other nodes, and answers theirs.

use holdfast_cluster_proto::members_server::SERVICE_NAME;
use holdfast_mail::NodeId;
use tonic::codegen::http;
use tonic::{Request, Status};
use tonic_prost::ProstCodec;

use crate::handle::Replica;
use crate::rpc::peers::{MESSAGE_BYTES_MAX, Purpose};
use crate::rpc::requests::PeerRequest;

impl Replica {
    /// Sets the function that answers requests `R` from other nodes.
    pub fn answer<R, F>(&self, answer: impl Fn(NodeId, R::Message) -> F + Send + Sync + 'static)
    where
        R: PeerRequest,
        F: Future<Output = Result<R::Reply, String>> + Send + 'static,
    {
        self.0.hooks.requests.add::<R, F>(answer);
    }

    pub async fn ask<R: PeerRequest>(
        &self,
        node: NodeId,
        mut message: R::Message,
    ) -> Result<R::Reply, String> {
        let peers = &self.0.peers;
        let channel = peers.channel(node.0, Purpose::Log);
        let channel = channel.ok_or("its address is not known")?;
        *R::envelope(&mut message) = peers.envelope(node.0);
        let path = format!("/{SERVICE_NAME}/{}", R::METHOD);
        let path = path.parse::<http::uri::PathAndQuery>();
        let path = path.map_err(|error| error.to_string())?;
        let asked = async {
            let client = tonic::client::Grpc::new(channel);
            let mut client = client.max_decoding_message_size(MESSAGE_BYTES_MAX);
            let ready = client.ready().await;
            ready.map_err(|error| Status::unavailable(error.to_string()))?;
            let codec = ProstCodec::<R::Message, R::Reply>::default();
            client.unary(Request::new(message), path, codec).await
        };
        match tokio::time::timeout(R::TIME_MAX, asked).await {
            Ok(Ok(reply)) => Ok(reply.into_inner()),
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err("no answer in time".to_owned()),
        }
    }
}
