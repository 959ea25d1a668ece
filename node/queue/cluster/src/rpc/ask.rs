//! How a feature sends requests to other nodes, and answers theirs.

use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster_proto::members_server::SERVICE_NAME;
use holdfast_mail::NodeId;
use holdfast_system::select;
use tokio::time::sleep;
use tonic::codegen::http;
use tonic::{Code, Request, Status};
use tonic_prost::ProstCodec;

use crate::handle::Replica;
use crate::links::probe;
use crate::rpc::peers::{MESSAGE_BYTES_MAX, Purpose};
use crate::rpc::requests::PeerRequest;

const PROBE_EVERY: Duration = Duration::from_millis(250);

impl Replica {
    /// Sets the function that answers requests `R` from other nodes.
    pub fn answer<R, F>(&self, answer: impl Fn(NodeId, R::Message) -> F + Send + Sync + 'static)
    where
        R: PeerRequest,
        F: Future<Output = Result<R::Reply, String>> + Send + 'static,
    {
        self.0.hooks.requests.add::<R, F>(answer);
    }

    /// As [`Self::ask`], for a question that a person waits for. The node has its time only while it answers probes.
    pub async fn ask_unless_silent<R: PeerRequest>(
        &self,
        node: NodeId,
        message: R::Message,
    ) -> Result<R::Reply, String> {
        select! {
            reply = self.ask::<R>(node, message) => reply,
            why = self.silence_of(node) => Err(why),
        }
    }

    /// Resolves with the reason when the node does not answer.
    fn silence_of(&self, node: NodeId) -> BoxFuture<'_, String> {
        Box::pin(async move {
            loop {
                sleep(PROBE_EVERY).await;
                let limit = self.answer_time_max(node.0);
                if let Err(why) = probe::send(self, node.0, Purpose::Probe, limit).await {
                    return why;
                }
            }
        })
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
            // A node that is starting has no function for the request yet.
            Ok(Err(status)) if status.code() == Code::Unimplemented => {
                Err("it does not answer this request yet".to_owned())
            }
            Ok(Err(status)) => Err(status.message().to_owned()),
            Err(_) => Err("no answer in time".to_owned()),
        }
    }
}
