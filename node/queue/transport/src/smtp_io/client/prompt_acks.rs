//! A connection that sets `TCP_QUICKACK` when it has read a part of the replies, and waits for the rest.
//!
//! Many servers write their replies to pipelined commands one by one, and Nagle's algorithm keeps the second until the
//! first is acknowledged. Linux delays that acknowledgement by 40 ms. Mail that goes in order would then arrive at 25
//! messages a second. A server that writes its replies together causes no further system call or packet here.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};

use holdfast_net::TcpConnection;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

pub(super) struct PromptAcks<S> {
    stream: S,
    socket: fn(&S) -> &TcpConnection,
    /// Bytes were read since the last write, which would have acknowledged them.
    has_unacknowledged: bool,
}

impl<S> PromptAcks<S> {
    pub(super) fn new(stream: S, socket: fn(&S) -> &TcpConnection) -> Self {
        Self {
            stream,
            socket,
            has_unacknowledged: false,
        }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for PromptAcks<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.stream).poll_read(context, buffer);
        if read.is_pending() && self.has_unacknowledged {
            // If this fails, the answer only comes later.
            let _ = (self.socket)(&self.stream).acknowledge_at_once();
        }
        self.has_unacknowledged = read.is_ready();
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for PromptAcks<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.has_unacknowledged = false;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdfast_net::connect;
    use holdfast_net::listen::Listener;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::Instant;

    use super::*;

    #[tokio::test]
    async fn a_server_that_writes_its_replies_one_by_one_answers_at_once() {
        const ROUNDS: usize = 60;
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let client = connect::tcp(listener.address().unwrap(), Duration::from_secs(60));
        let mut client = PromptAcks::new(client.await.unwrap(), |socket| socket);
        let (mut server, _) = listener.accept().await;
        server.set_nodelay(false).unwrap();
        let mut times = Vec::new();
        for _ in 0..ROUNDS {
            let begun = Instant::now();
            client.write_all(b"?").await.unwrap();
            server.read_u8().await.unwrap();
            for reply in [b"1", b"2"] {
                server.write_all(reply).await.unwrap();
            }
            client.read_exact(&mut [0; 2]).await.unwrap();
            times.push(begun.elapsed());
        }
        times.sort_unstable();
        assert!(times[ROUNDS / 2] < Duration::from_millis(30), "{times:?}");
    }
}
