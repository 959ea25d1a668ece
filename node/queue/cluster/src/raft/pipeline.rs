//! Sends entries to a follower without waiting for its replies to the earlier ones.
//!
//! While the window is full, entries collect in the log, and then travel in one request.

use std::collections::VecDeque;
use std::future::pending;

use futures::channel::mpsc;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt, TryFutureExt, stream};
use holdfast_cluster_proto as wire;
use holdfast_system::select;
use openraft::errors::RPCError;
use openraft::raft::{AppendEntriesRequest, AppendResult};
use prost::Message;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use super::log_storage::REPLICATE_BYTES_MAX;
use super::network::{APPEND_TIME_MAX, Connection, Span};
use super::types::Types;

/// The window: requests without a reply, and their bytes. openraft's follower takes as many requests at a time.
pub(super) const REQUESTS_MAX: usize = 64;
const BYTES_MAX: usize = 2 * REPLICATE_BYTES_MAX;

pub(super) type Results<'a> = BoxStream<'a, Result<AppendResult<Types>, RPCError<Types>>>;

struct Pipeline<'a, S> {
    connection: &'a mut Connection,
    /// Only this task reads the input. The input may hold a lock of openraft, which would stay taken if HTTP/2 kept a
    /// broken stream.
    input: Option<S>,
    requests: mpsc::UnboundedSender<wire::AppendRequest>,
    replies: BoxStream<'static, Result<wire::AppendReply, Status>>,
    /// The requests without a reply, each with its bytes.
    window: VecDeque<(Span, usize)>,
    /// When the time-out of the oldest request in the window began.
    since: Instant,
}

/// The results of all requests, up to the first that fails.
pub(super) fn send<S>(connection: &mut Connection, input: S) -> Result<Results<'_>, RPCError<Types>>
where
    S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
{
    let mut client = connection.client()?;
    let (requests, sent) = mpsc::unbounded();
    let replies = async move { Ok(client.append_stream(sent).await?.into_inner()) };
    let pipeline = Pipeline {
        connection,
        input: Some(input),
        requests,
        replies: replies.try_flatten_stream().boxed(),
        window: VecDeque::new(),
        since: Instant::now(),
    };
    let results = stream::unfold(Some(pipeline), |pipeline| async move {
        let mut pipeline = pipeline?;
        let result = pipeline.next().await?;
        let goes_on = pipeline.connection.is_pipelined();
        Some((result, goes_on.then_some(pipeline)))
    });
    Ok(results.boxed())
}

impl<S: Stream<Item = AppendEntriesRequest<Types>> + Unpin> Pipeline<'_, S> {
    /// Sends requests until the next reply is there. `None`: all are answered, and no more come.
    async fn next(&mut self) -> Option<Result<AppendResult<Types>, RPCError<Types>>> {
        let reply = loop {
            let is_idle = self.window.is_empty();
            if is_idle && self.input.is_none() {
                return None;
            }
            let bytes: usize = self.window.iter().map(|(_, bytes)| bytes).sum();
            let has_room = self.window.len() < REQUESTS_MAX && bytes < BYTES_MAX;
            let input = self.input.as_mut().filter(|_| has_room);
            let next_request = async {
                match input {
                    Some(input) => input.next().await,
                    None => pending().await,
                }
            };
            select! {
                reply = self.replies.next() => break reply,
                rpc = next_request => match self.connection.may_send() {
                    Ok(()) => self.send(rpc),
                    Err(status) => break Some(Err(status)),
                },
                () = sleep_until(self.since + APPEND_TIME_MAX), if !is_idle => {
                    break Some(Err(Status::deadline_exceeded("no reply to entries in time")));
                }
            }
        };
        self.since = Instant::now();
        Some(match (reply, self.window.pop_front()) {
            (Some(Ok(reply)), Some((span, _))) => self.connection.result(span, reply),
            (Some(Err(status)), _) => Err(self.connection.failed(&status)),
            _ => Err(self
                .connection
                .failed(&Status::aborted("the replies do not match the entries"))),
        })
    }

    fn send(&mut self, rpc: Option<AppendEntriesRequest<Types>>) {
        let Some(rpc) = rpc else {
            self.input = None;
            return;
        };
        if self.window.is_empty() {
            self.since = Instant::now();
        }
        let request = self.connection.request(&rpc);
        self.window
            .push_back((Span::from_request(&rpc), request.encoded_len()));
        // If the stream has broken, the replies say why.
        let _broken = self.requests.unbounded_send(request);
    }
}
