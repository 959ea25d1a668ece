//! Drains the body of a request that was answered without reading it, for example with an error.
//!
//! Unless the body has arrived already, hyper closes the connection after such a response without announcing it, and
//! the client's next request fails. So a small body is drained, and otherwise the response gets `Connection: close`.

use std::mem;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody, to_bytes};
use axum::http::{HeaderValue, header};
use axum::response::Response;
use hyper::body::{Frame, SizeHint};
use tokio::sync::oneshot;
use tokio::time::timeout;

/// More than a form or a usual request of the API has.
const BYTES_MAX: usize = 16 * 1024;

/// A client sends a small body right after the head.
const TIME_MAX: Duration = Duration::from_secs(1);

/// The part of a body that the handler has not read.
pub(super) struct Unread(oneshot::Receiver<Body>);

impl Unread {
    /// Wraps `body` for the handler, so that its unread rest comes back here.
    pub(super) fn watch(body: Body) -> (Body, Self) {
        let (rest, unread) = oneshot::channel();
        let rest = Some(rest);
        (Body::new(Watched { body, rest }), Self(unread))
    }

    /// Drains the rest, or adds `Connection: close`.
    pub(super) async fn finish(mut self, response: &mut Response) {
        let Ok(rest) = self.0.try_recv() else {
            return;
        };
        let is_read = rest.size_hint().lower() <= BYTES_MAX as u64
            && matches!(
                timeout(TIME_MAX, to_bytes(rest, BYTES_MAX)).await,
                Ok(Ok(_))
            );
        if !is_read {
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(header::CONNECTION, close);
        }
    }
}

/// Sends its body to [`Unread`] if it is dropped before the end.
struct Watched {
    body: Body,
    /// `None`: the body has ended.
    rest: Option<oneshot::Sender<Body>>,
}

impl HttpBody for Watched {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if frame.is_none() {
            self.rest = None;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for Watched {
    fn drop(&mut self) {
        if let Some(rest) = self.rest.take() {
            // The answer may be on its way already.
            drop(rest.send(mem::take(&mut self.body)));
        }
    }
}
