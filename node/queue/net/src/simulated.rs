//! A network in memory for the simulation. It has streams between hosts. Data takes time, waits while a link is
//! cut, and is lost when a host dies.
//!
//! As with TCP, the data of one stream arrives in order or not at all, and lost data arrives late. Different
//! streams have no common order. There is no TLS: the simulation says who is at the other end.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes};
use holdfast_mail::NodeId;
use holdfast_system::simulated as world;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio::sync::mpsc;

use crate::grpc::{Conn, ConnectInfo};

thread_local! {
    static SWITCH: RefCell<Option<Switch>> = const { RefCell::new(None) };
}

/// The largest amount of data in transit to or from an outside machine.
const OUTSIDE_BYTES: usize = 64 << 10;

/// How long data takes, milliseconds.
const DELAY: (u64, u64) = (1, 20);
/// One packet in this many is lost and sent again.
const LOST_ONE_IN: u64 = 200;
const SENT_AGAIN_AFTER: u64 = 250;

/// The most bytes that pass at once where large packets are lost.
const SMALL_BYTES: usize = 1000;

/// The network of one simulation.
#[derive(Clone)]
pub struct Switch(Arc<Mutex<Inner>>);

#[derive(Default)]
struct Inner {
    now: u64,
    rng_state: u64,
    is_lossless: bool,
    /// The links that are cut: from, to.
    cut: BTreeSet<(usize, usize)>,
    /// The links on which the first host's connections to the second are refused.
    refused: BTreeSet<(usize, usize)>,
    /// The links on which the first host's new connections to the second get no answer.
    only_open: BTreeSet<(usize, usize)>,
    /// The links that lose large packets. All later data of the stream waits for such a packet.
    only_small: BTreeSet<(usize, usize)>,
    /// The bytes per millisecond of each stream on a slow link.
    slow: BTreeMap<(usize, usize), u64>,
    /// The additional latency of every link, milliseconds.
    distance: u64,
    /// The links with their own additional latency: from, to.
    distances: BTreeMap<(usize, usize), u64>,
    flows: Vec<Arc<Mutex<Flow>>>,
    hosts: BTreeMap<usize, Host>,
    primary: Option<Primary>,
    trace: blake3::Hasher,
}

/// Serves a connection to an outside machine. These links are fast and never cut.
pub type Primary = Arc<dyn Fn(DuplexStream) + Send + Sync>;

struct Host {
    peer: (NodeId, [u8; 16]),
    listener: Option<mpsc::UnboundedSender<Conn<Pipe>>>,
}

/// One direction of a stream.
#[derive(Default)]
struct Flow {
    /// The host that has opened the stream, and the one that has accepted it.
    opened: (usize, usize),
    from: usize,
    to: usize,
    /// Each packet with its time of arrival. An empty packet ends the stream.
    in_flight: VecDeque<(u64, Bytes)>,
    arrived: VecDeque<Bytes>,
    last_due: u64,
    broken: bool,
    reader: Option<Waker>,
}

pub fn address(host: usize) -> String {
    format!("host-{host}.simulated:1")
}

/// The network of this thread's hosts, if they are simulated.
pub fn switch() -> Option<Switch> {
    SWITCH.with_borrow(Clone::clone)
}

impl Switch {
    /// Creates a network for this thread's hosts.
    pub fn install(seed: u64) -> Self {
        let switch = Self(Arc::new(Mutex::new(Inner {
            rng_state: seed,
            ..Inner::default()
        })));
        SWITCH.set(Some(switch.clone()));
        switch
    }

    pub fn uninstall() {
        SWITCH.set(None);
    }

    pub fn host(&self, host: usize, peer: (NodeId, [u8; 16])) {
        let listener = None;
        self.0.lock().hosts.insert(host, Host { peer, listener });
    }

    /// Sets the server that answers for all outside machines.
    pub fn set_primary(&self, primary: Primary) {
        self.0.lock().primary = Some(primary);
    }

    /// A connection to an outside machine, if there is one.
    pub fn outside(&self) -> Option<DuplexStream> {
        let primary = self.0.lock().primary.clone()?;
        let (ours, theirs) = tokio::io::duplex(OUTSIDE_BYTES);
        primary(theirs);
        Some(ours)
    }

    /// Takes the host down. Its peers hear nothing until it is back.
    pub fn down(&self, host: usize) {
        if let Some(host) = self.0.lock().hosts.get_mut(&host) {
            host.listener = None;
        }
    }

    /// Brings the host back. It has lost its streams.
    pub fn up(&self, host: usize) {
        self.0
            .lock()
            .reset(|flow| flow.from == host || flow.to == host);
    }

    /// Resets the connections that `from` has opened to `to`, and refuses new ones. Those that `to` opens still work.
    pub fn refuse(&self, from: usize, to: usize) {
        let mut inner = self.0.lock();
        inner.refused.insert((from, to));
        inner.reset(|flow| flow.opened == (from, to));
    }

    /// Drops the new connections from `from` to `to`, as a stateful firewall does. Open ones still work.
    pub fn pass_only_open(&self, from: usize, to: usize) {
        self.0.lock().only_open.insert((from, to));
    }

    pub fn pass_only_small(&self, from: usize, to: usize) {
        self.0.lock().only_small.insert((from, to));
    }

    pub fn cut(&self, from: usize, to: usize) {
        self.0.lock().cut.insert((from, to));
    }

    /// Limits every stream between the two hosts to so many bytes per millisecond.
    pub fn slow(&self, from: usize, to: usize, bytes: u64) {
        self.0.lock().slow.insert((from, to), bytes);
    }

    /// Sets the additional one-way latency of all links.
    pub fn set_distance(&self, ms: u64) {
        self.0.lock().distance = ms;
    }

    /// Sets the additional one-way latency between two hosts.
    pub fn set_distance_between(&self, one: usize, other: usize, ms: u64) {
        let links = [((one, other), ms), ((other, one), ms)];
        self.0.lock().distances.extend(links);
    }

    /// No packet is lost from now on.
    pub fn set_lossless(&self) {
        self.0.lock().is_lossless = true;
    }

    pub fn heal(&self) {
        let mut inner = self.0.lock();
        inner.cut.clear();
        inner.refused.clear();
        inner.only_open.clear();
        inner.only_small.clear();
    }

    /// Milliseconds since the network was installed.
    pub fn now(&self) -> u64 {
        self.0.lock().now
    }

    /// Records an event and its time.
    pub fn note(&self, what: &[u64]) {
        self.0.lock().note(what);
    }

    pub fn trace(&self) -> String {
        self.0.lock().trace.finalize().to_hex()[..16].to_owned()
    }

    /// Advances the time by a millisecond, and delivers the data that is due.
    pub fn tick(&self) {
        let mut inner = self.0.lock();
        inner.now += 1;
        let now = inner.now;
        let mut wake = Vec::new();
        let mut flows = std::mem::take(&mut inner.flows);
        flows.retain(|flow| Arc::strong_count(flow) > 1);
        for flow in &flows {
            let mut flow = flow.lock();
            if flow.in_flight.is_empty() || inner.cut.contains(&(flow.from, flow.to)) {
                continue;
            }
            let loses_large = inner.only_small.contains(&(flow.from, flow.to));
            let arrives = |(due, piece): &(u64, Bytes)| {
                *due <= now && !(loses_large && piece.len() > SMALL_BYTES)
            };
            while flow.in_flight.front().is_some_and(arrives) {
                let piece = flow.in_flight.pop_front().map(|(_, piece)| piece);
                flow.arrived.extend(piece);
                inner.note(&[0, flow.from as u64, flow.to as u64]);
                wake.extend(flow.reader.take());
            }
        }
        inner.flows = flows;
        drop(inner);
        wake.into_iter().for_each(Waker::wake);
    }

    fn connection(&self, from: usize, to: usize) -> Option<Pipe> {
        let mut inner = self.0.lock();
        let is_cut = inner.cut.contains(&(from, to)) || inner.cut.contains(&(to, from));
        if is_cut || inner.only_open.contains(&(from, to)) {
            return None;
        }
        let listener = inner.hosts.get(&to)?.listener.clone()?;
        let peer = inner.hosts.get(&from)?.peer;
        let opened = (from, to);
        let mut flow = |from, to| {
            let flow = Arc::new(Mutex::new(Flow {
                opened,
                from,
                to,
                ..Flow::default()
            }));
            inner.flows.push(flow.clone());
            flow
        };
        let (there, back) = (flow(from, to), flow(to, from));
        let pipe = |read: &Arc<Mutex<Flow>>, write: &Arc<Mutex<Flow>>| Pipe {
            switch: self.clone(),
            read: read.clone(),
            write: write.clone(),
        };
        let info = ConnectInfo {
            certificate: None,
            peer: Some(peer),
            address: ([127, 0, 0, 1], 1).into(),
        };
        let accepted = Conn::new(pipe(&there, &back), info);
        listener.send(accepted).ok()?;
        Some(pipe(&back, &there))
    }

    /// Connects this host to the one at `target`, as soon as it can be reached.
    pub async fn connect(self, target: String) -> io::Result<Pipe> {
        let from = world::here().map_or(0, |machine| machine.host);
        let distance = self.0.lock().distance;
        if distance > 0 {
            // TCP and TLS take a round trip each.
            tokio::time::sleep(Duration::from_millis(4 * distance)).await;
        }
        loop {
            tokio::time::sleep(Duration::from_millis(10)).await;
            let to = {
                let inner = self.0.lock();
                inner
                    .hosts
                    .keys()
                    .copied()
                    .find(|host| address(*host) == target)
            };
            let to = to.ok_or(io::ErrorKind::NotFound)?;
            if self.0.lock().refused.contains(&(from, to)) {
                return Err(io::ErrorKind::ConnectionRefused.into());
            }
            if let Some(pipe) = self.connection(from, to) {
                return Ok(pipe);
            }
        }
    }

    /// The connections that this host accepts.
    pub fn listen(&self) -> mpsc::UnboundedReceiver<Conn<Pipe>> {
        let (tx, rx) = mpsc::unbounded_channel();
        let here = world::here().map_or(0, |machine| machine.host);
        if let Some(host) = self.0.lock().hosts.get_mut(&here) {
            host.listener = Some(tx);
        }
        rx
    }
}

impl Inner {
    fn reset(&mut self, is_gone: impl Fn(&Flow) -> bool) {
        self.flows.retain(|flow| {
            let mut flow = flow.lock();
            let gone = is_gone(&flow);
            if gone {
                flow.broken = true;
                flow.reader.take().into_iter().for_each(Waker::wake);
            }
            !gone
        });
    }

    fn random(&mut self) -> u64 {
        self.rng_state = self.rng_state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        world::mix(self.rng_state)
    }

    fn note(&mut self, what: &[u64]) {
        self.trace.update(&self.now.to_be_bytes());
        for number in what {
            self.trace.update(&number.to_be_bytes());
        }
    }
}

/// One end of a stream.
pub struct Pipe {
    switch: Switch,
    read: Arc<Mutex<Flow>>,
    write: Arc<Mutex<Flow>>,
}

impl Pipe {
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
            let _broken = self.send(Bytes::new());
        }
    }
}

impl AsyncRead for Pipe {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut flow = self.read.lock();
        if let Some(piece) = flow.arrived.front_mut() {
            let now = piece.len().min(buf.remaining());
            buf.put_slice(&piece[..now]);
            piece.advance(now);
            // The empty packet at the end of the stream stays in the queue.
            if piece.is_empty() && now > 0 {
                flow.arrived.pop_front();
            }
            return Poll::Ready(Ok(()));
        }
        if flow.broken {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        flow.reader = Some(cx.waker().clone());
        Poll::Pending
    }
}

impl AsyncWrite for Pipe {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if bytes.is_empty() {
            return Poll::Ready(Ok(0));
        }
        Poll::Ready(
            self.send(Bytes::copy_from_slice(bytes))
                .map(|()| bytes.len()),
        )
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(self.send(Bytes::new()))
    }
}
