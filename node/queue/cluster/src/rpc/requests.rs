//! Requests between nodes that other modules and crates add. The cluster transports them, and does not know their
//! contents.
//!
//! On the wire, each is a method of the service `Members`.

use std::collections::HashMap;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster_proto as wire;
use holdfast_mail::NodeId;
use parking_lot::RwLock;
use prost::Message;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::UnaryService;
use tonic::{Extensions, Request, Response, Status};
use tonic_prost::ProstCodec;

use crate::rpc::peers::MESSAGE_BYTES_MAX;

/// A request from one node to another that a feature answers.
pub trait PeerRequest: 'static {
    type Message: Message + Default + 'static;
    type Reply: Message + Default + 'static;
    /// The request's method in the service `Members`.
    const METHOD: &'static str;
    /// How long the other node may take.
    const TIME_MAX: Duration;
    /// Whether the request is answered while a drill cuts this node off.
    const IN_DRILLS: bool = false;

    fn envelope(message: &mut Self::Message) -> &mut Option<wire::Envelope>;
}

type Served = BoxFuture<'static, http::Response<Body>>;
type Answer = Arc<dyn Fn(Arc<dyn SenderCheck>, http::Request<Body>) -> Served + Send + Sync>;

/// Finds out which node has sent a request.
pub(crate) trait SenderCheck: Send + Sync {
    /// The sender of a request. With `in_drills`, the request is admitted even while a drill cuts this node off.
    fn sender<'a>(
        &'a self,
        extensions: &'a Extensions,
        envelope: Option<&'a wire::Envelope>,
        in_drills: bool,
    ) -> BoxFuture<'a, Result<NodeId, Status>>;
}

/// The function that answers each method.
#[derive(Default)]
pub(crate) struct Requests(RwLock<HashMap<&'static str, Answer>>);

impl Requests {
    pub(crate) fn add<R, F>(&self, answer: impl Fn(NodeId, R::Message) -> F + Send + Sync + 'static)
    where
        R: PeerRequest,
        F: Future<Output = Result<R::Reply, String>> + Send + 'static,
    {
        let answer = Arc::new(answer);
        let served: Answer = Arc::new(move |check, request| {
            let checked = CheckingHandler::<R, _> {
                check,
                answer: answer.clone(),
                request: PhantomData,
            };
            Box::pin(async move {
                let codec = ProstCodec::<R::Reply, R::Message>::default();
                tonic::server::Grpc::new(codec)
                    .apply_max_message_size_config(Some(MESSAGE_BYTES_MAX), None)
                    .unary(checked, request)
                    .await
            })
        });
        let mut answers = self.0.write();
        answers.insert(R::METHOD, served);
    }

    pub(crate) fn find(&self, method: &str) -> Option<Answer> {
        let answers = self.0.read();
        answers.get(method).cloned()
    }
}

/// Answers requests after their sender was checked.
struct CheckingHandler<R, F> {
    check: Arc<dyn SenderCheck>,
    answer: Arc<F>,
    request: PhantomData<fn(R)>,
}

impl<R, F, A> UnaryService<R::Message> for CheckingHandler<R, F>
where
    R: PeerRequest,
    F: Fn(NodeId, R::Message) -> A + Send + Sync + 'static,
    A: Future<Output = Result<R::Reply, String>> + Send + 'static,
{
    type Response = R::Reply;
    type Future = BoxFuture<'static, Result<Response<R::Reply>, Status>>;

    fn call(&mut self, mut request: Request<R::Message>) -> Self::Future {
        let check = self.check.clone();
        let answer = self.answer.clone();
        Box::pin(async move {
            let envelope = R::envelope(request.get_mut()).take();
            let from = check
                .sender(request.extensions(), envelope.as_ref(), R::IN_DRILLS)
                .await?;
            let answered = answer(from, request.into_inner()).await;
            answered.map(Response::new).map_err(Status::unavailable)
        })
    }
}
