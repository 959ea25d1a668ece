//! Routes requests to their services.

use std::convert::Infallible;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster_proto::bodies_server::BodiesServer;
use holdfast_cluster_proto::conversion_server::ConversionServer;
use holdfast_cluster_proto::members_server::{MembersServer, SERVICE_NAME};
use holdfast_cluster_proto::raft_server::RaftServer;
use holdfast_net::grpc::{CONNECTION_WINDOW, FRAME_BYTES_MAX, STREAM_WINDOW};
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::NamedService;

use crate::conversion::service::ConversionService;
use crate::membership::admission::JOIN_BYTES_MAX;
use crate::rpc::peer_auth::PeerAuth;
use crate::rpc::peers::MESSAGE_BYTES_MAX;
use crate::rpc::service::Service;

/// Concurrent requests on one connection. Every message that any node receives needs several.
const STREAMS_MAX: u32 = 4096;

pub(crate) fn router(
    service: Service,
    conversions: ConversionServer<ConversionService>,
) -> tonic::transport::server::Router {
    tonic::transport::Server::builder()
        .max_frame_size(FRAME_BYTES_MAX)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .http2_keepalive_interval(Some(Duration::from_secs(10)))
        .http2_keepalive_timeout(Some(Duration::from_secs(20)))
        .max_concurrent_streams(STREAMS_MAX)
        // By default, 20 requests that are cancelled before they are read end the connection, with all proposals on it.
        .http2_max_pending_accept_reset_streams(Some(STREAMS_MAX as usize))
        .add_service(PeerAuth::before(
            RaftServer::new(service.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX),
            None,
        ))
        .add_service(PeerAuth::before(
            BodiesServer::new(service.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX),
            None,
        ))
        .add_service(PeerAuth::before(conversions, None))
        .add_service(PeerAuth::before(
            Members::new(service.clone(), MESSAGE_BYTES_MAX),
            Some(Members::new(service, JOIN_BYTES_MAX)),
        ))
}

/// The service `Members`, with its own methods and those of features.
#[derive(Clone)]
struct Members {
    service: Service,
    own: MembersServer<Service>,
}

impl Members {
    fn new(service: Service, message_bytes_max: usize) -> Self {
        let own = MembersServer::new(service.clone());
        Self {
            service,
            own: own.max_decoding_message_size(message_bytes_max),
        }
    }
}

impl NamedService for Members {
    const NAME: &'static str = SERVICE_NAME;
}

impl tower::Service<http::Request<Body>> for Members {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Self::Response, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let method = request.uri().path().rsplit('/').next().unwrap_or_default();
        match self.service.requests().find(method) {
            Some(answer) => {
                let answered = answer(Arc::new(self.service.clone()), request);
                Box::pin(async move { Ok(answered.await) })
            }
            None => self.own.call(request),
        }
    }
}
