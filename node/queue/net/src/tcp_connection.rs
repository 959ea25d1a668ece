//! The connection that services get from this crate: a socket, or a stream of the simulated network.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;

#[derive(Debug)]
pub enum TcpConnection {
    Socket(TcpStream),
    #[cfg(any(test, feature = "simulation"))]
    Simulated(crate::simulated::Pipe),
}

/// Evaluates `$call` for the stream of either kind.
macro_rules! with_stream {
    ($connection:expr, $stream:ident => $call:expr) => {
        match $connection {
            TcpConnection::Socket($stream) => $call,
            #[cfg(any(test, feature = "simulation"))]
            TcpConnection::Simulated($stream) => $call,
        }
    };
}

impl TcpConnection {
    /// Writes what fits into the send buffer now.
    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        with_stream!(self, stream => stream.try_write(bytes))
    }

    /// Waits for bytes, and leaves them for the next read.
    pub async fn peek(&self, bytes: &mut [u8]) -> io::Result<usize> {
        with_stream!(self, stream => stream.peek(bytes).await)
    }

    /// Whether the other end has answered a write with a reset, or the connection has failed in another way.
    pub fn has_failed(&self) -> bool {
        with_stream!(self, stream => !matches!(stream.take_error(), Ok(None)))
    }

    /// Sets `TCP_QUICKACK`.
    pub fn acknowledge_at_once(&self) -> io::Result<()> {
        self.set_option(|socket| socket.set_quickack(true))
    }

    /// Sets `TCP_NODELAY`. Connections of this crate have it from the start.
    pub fn set_nodelay(&self, is_on: bool) -> io::Result<()> {
        self.set_option(|socket| socket.set_nodelay(is_on))
    }

    /// Sets `TCP_USER_TIMEOUT`: the connection ends when sent data stays unacknowledged for `limit`.
    ///
    /// # Errors
    /// The kernel does not support this. Then the connection ends much later.
    pub fn end_when_silent(&self, limit: Duration) -> io::Result<()> {
        self.set_option(|socket| SockRef::from(socket).set_tcp_user_timeout(Some(limit)))
    }

    fn set_option(&self, set: impl FnOnce(&TcpStream) -> io::Result<()>) -> io::Result<()> {
        match self {
            Self::Socket(socket) => set(socket),
            #[cfg(any(test, feature = "simulation"))]
            Self::Simulated(_) => Ok(()),
        }
    }
}

impl AsyncRead for TcpConnection {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        with_stream!(self.get_mut(), stream => Pin::new(stream).poll_read(context, buffer))
    }
}

impl AsyncWrite for TcpConnection {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        with_stream!(self.get_mut(), stream => Pin::new(stream).poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        with_stream!(self.get_mut(), stream => Pin::new(stream).poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        with_stream!(self, stream => stream.is_write_vectored())
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        with_stream!(self.get_mut(), stream => Pin::new(stream).poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        with_stream!(self.get_mut(), stream => Pin::new(stream).poll_shutdown(context))
    }
}
