//! Ends a connection whose client acknowledges nothing. The time for that depends on the response.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::http::header;
use axum::response::Response;
use holdfast_net::TcpConnection;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// A receive session (`customer/receive.rs`) must end soon after its machine is gone. On a slow line, this is enough
/// for three attempts.
const FOR_PAGES: Duration = Duration::from_secs(8);

/// A download survives a phone's short loss of signal.
const FOR_DOWNLOADS: Duration = Duration::from_secs(60);

/// The limit that the socket gets before its next write. The HTTP server owns the socket, so a response cannot set it.
#[derive(Clone, Default)]
pub(super) struct SilenceLimit(Arc<Mutex<Option<Duration>>>);

impl SilenceLimit {
    pub(super) fn choose_for(&self, response: &Response) {
        let is_download = response.headers().contains_key(header::CONTENT_DISPOSITION);
        *self.0.lock() = Some(if is_download {
            FOR_DOWNLOADS
        } else {
            FOR_PAGES
        });
    }

    /// Makes `stream` follow this limit. `socket` finds the socket below its TLS.
    pub(super) fn apply_to<S>(&self, stream: S, socket: fn(&S) -> &TcpConnection) -> Limited<S> {
        Limited {
            stream,
            socket,
            limit: self.clone(),
        }
    }
}

pub(super) struct Limited<S> {
    stream: S,
    socket: fn(&S) -> &TcpConnection,
    limit: SilenceLimit,
}

impl<S: AsyncRead + Unpin> AsyncRead for Limited<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Limited<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.as_mut()
            .poll_write_vectored(context, &[io::IoSlice::new(data)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        data: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let chosen = self.limit.0.lock().take();
        if let Some(limit) = chosen
            && let Err(error) = (self.socket)(&self.stream).end_when_silent(limit)
        {
            tracing::debug!("cannot set the TCP timeout for a browser: {error}");
        }
        Pin::new(&mut self.stream).poll_write_vectored(context, data)
    }

    /// Without vectored writes, hyper copies each response into a buffer that stays with the connection.
    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
