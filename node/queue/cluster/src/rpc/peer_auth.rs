//! Decides which requests the cluster port accepts. A caller without a node's certificate may only ask to join, in
//! a request of a few kilobytes. All other data from such a caller is refused unread, because a gRPC message must
//! be completely in memory before it can be checked.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::task::{Context, Poll};

use futures::future::Either;
use holdfast_net::grpc::ConnectInfo;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tonic::server::NamedService;
use tower::Service;

/// The only call that needs no certificate.
const JOIN: &str = "/Join";

/// A service for nodes. A caller without a certificate may only use it to join.
#[derive(Clone)]
pub(crate) struct PeerAuth<S> {
    nodes: S,
    /// The service with smaller limits, for callers without a certificate. `None`: they are refused.
    unauthenticated: Option<S>,
}

impl<S> PeerAuth<S> {
    pub(crate) fn before(nodes: S, unauthenticated: Option<S>) -> Self {
        Self {
            nodes,
            unauthenticated,
        }
    }
}

impl<S: NamedService> NamedService for PeerAuth<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for PeerAuth<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Either<S::Future, Ready<Result<Response<Body>, Infallible>>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.nodes.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let info = request.extensions().get::<ConnectInfo>();
        if info.is_some_and(|info| info.peer.is_some()) {
            return Either::Left(self.nodes.call(request));
        }
        match &mut self.unauthenticated {
            Some(service) if request.uri().path().ends_with(JOIN) => {
                Either::Left(service.call(request))
            }
            _ => {
                let why = "the caller has no certificate of this cluster";
                tracing::warn!(
                    rpc = request.uri().path(),
                    "a request from another node was refused: {why}"
                );
                Either::Right(ready(Ok(Status::unauthenticated(why).into_http())))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_mail::NodeId;

    use super::*;

    #[derive(Clone)]
    struct Named(&'static str);

    impl Service<Request<Body>> for Named {
        type Response = Response<Body>;
        type Error = Infallible;
        type Future = Ready<Result<Response<Body>, Infallible>>;

        fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
            Poll::Ready(Ok(()))
        }

        fn call(&mut self, _: Request<Body>) -> Self::Future {
            let mut answer = Response::new(Body::empty());
            answer.extensions_mut().insert(self.0);
            ready(Ok(answer))
        }
    }

    async fn served(layer: &mut PeerAuth<Named>, path: &str, node: bool) -> Option<&'static str> {
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = path.parse().unwrap();
        request.extensions_mut().insert(ConnectInfo {
            peer: node.then_some((NodeId(2), [0; 16])),
            certificate: None,
            address: ([127, 0, 0, 1], 1).into(),
        });
        let answer = layer.call(request).await.unwrap();
        answer.extensions().get::<&'static str>().copied()
    }

    #[tokio::test]
    async fn a_caller_without_a_certificate_may_only_join() {
        let mut members = PeerAuth::before(Named("members"), Some(Named("unauthenticated")));
        let mut raft = PeerAuth::before(Named("members"), None);
        let join = "/holdfast.Members/Join";
        let other = "/holdfast.Members/Propose";
        assert_eq!(served(&mut members, join, true).await, Some("members"));
        assert_eq!(served(&mut members, other, true).await, Some("members"));
        assert_eq!(
            served(&mut members, join, false).await,
            Some("unauthenticated")
        );
        assert_eq!(served(&mut members, other, false).await, None);
        assert_eq!(
            served(&mut raft, "/holdfast.Raft/Append", true).await,
            Some("members")
        );
        assert_eq!(served(&mut raft, "/holdfast.Raft/Join", false).await, None);
    }
}
