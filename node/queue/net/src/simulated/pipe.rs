//! The ends of a simulated stream.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::{fmt, io};

use bytes::{Buf, Bytes};
use holdfast_system::simulated as world;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{DELAY, Flow, LOST_ONE_IN, SENT_AGAIN_AFTER, Switch};

/// One end of a stream.
pub struct Pipe {
    switch: Switch,
    read: Arc<Mutex<Flow>>,
    write: Arc<Mutex<Flow>>,
}

impl Pipe {
    /// The end of the host that opens the stream, and that of the host that accepts it.
    pub(super) fn pair(switch: &Switch, from: usize, to: usize) -> (Self, Self) {
        let opened = (from, to);
        let flow = |from, to| {
            let flow = Arc::new(Mutex::new(Flow {
                opened,
                from,
                to,
                ..Flow::default()
            }));
            switch.0.lock().flows.push(flow.clone());
            flow
        };
        let (there, back) = (flow(from, to), flow(to, from));
        let end = |read: &Arc<Mutex<Flow>>, write: &Arc<Mutex<Flow>>| Self {
            switch: switch.clone(),
            read: read.clone(),
            write: write.clone(),
        };
        (end(&back, &there), end(&there, &back))
    }

    pub(crate) fn try_write(&self, bytes: &[u8]) -> io::Result<usize> {
        if !bytes.is_empty() {
            self.send(Bytes::copy_from_slice(bytes))?;
        }
        Ok(bytes.len())
    }

    pub(crate) async fn peek(&self, bytes: &mut [u8]) -> io::Result<usize> {
        poll_fn(|context| self.poll_peek(context, &mut ReadBuf::new(bytes))).await
    }

    pub(crate) fn take_error(&self) -> io::Result<Option<io::Error>> {
        let flow = self.write.lock();
        Ok((flow.broken || flow.is_unread).then(|| io::ErrorKind::ConnectionReset.into()))
    }

    /// Copies the beginning of the first packet that has arrived, and returns the number of bytes.
    fn poll_peek(
        &self,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<usize>> {
        let mut flow = self.read.lock();
        if let Some(piece) = flow.arrived.front() {
            let count = piece.len().min(buffer.remaining());
            buffer.put_slice(&piece[..count]);
            return Poll::Ready(Ok(count));
        }
        if flow.broken {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        flow.reader = Some(context.waker().clone());
        Poll::Pending
    }

    fn send(&self, piece: Bytes) -> io::Result<()> {
        let mut inner = self.switch.0.lock();
        let mut flow = self.write.lock();
        let distance = inner.distances.get(&(flow.from, flow.to));
        let mut delay = distance.unwrap_or(&inner.distance) + DELAY.0;
        delay += inner.random() % (DELAY.1 - DELAY.0);
        if inner.random().is_multiple_of(LOST_ONE_IN) && !inner.is_lossless {
            delay += SENT_AGAIN_AFTER;
        }
        let now = inner.now;
        let slow = inner.slow.get(&(flow.from, flow.to));
        let takes = slow.map_or(0, |bytes| piece.len() as u64 / bytes);
        drop(inner);
        if flow.broken {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        flow.last_due = flow.last_due.max(now + delay) + takes;
        let due = flow.last_due;
        flow.in_flight.push_back((due, piece));
        Ok(())
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        // A running host closes its stream. A dead host sends nothing.
        let alive = world::here().is_some_and(|machine| machine.host == self.write.lock().from);
        if alive {
            self.read.lock().is_unread = true;
            let _broken = self.send(Bytes::new());
        }
    }
}

impl fmt::Debug for Pipe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Flow { from, to, .. } = *self.write.lock();
        write!(f, "a stream from host {from} to host {to}")
    }
}

impl AsyncRead for Pipe {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.poll_peek(cx, buf).map_ok(|count| {
            let arrived = &mut self.read.lock().arrived;
            arrived[0].advance(count);
            // The empty packet at the end of the stream stays in the queue.
            if arrived[0].is_empty() && count > 0 {
                arrived.pop_front();
            }
        })
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Poll::Ready(self.try_write(bytes))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.send(Bytes::new()))
    }
}
