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
    dice: u64,
    /// The links that are cut: from, to.
    cut: BTreeSet<(usize, usize)>,
    /// The links on which the first host's connections to the second are refused.
    refused: BTreeSet<(usize, usize)>,
    /// The links that lose large packets. All later data of the stream waits for such a packet.
    only_small: BTreeSet<(usize, usize)>,
    /// The bytes per millisecond of each stream on a slow link.
    slow: BTreeMap<(usize, usize), u64>,
    /// How much longer data takes between distant hosts, milliseconds.
    distance: u64,
    /// The links whose distance is another one: from, to.
    distances: BTreeMap<(usize, usize), u64>,
    ways: Vec<Arc<Mutex<Way>>>,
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
struct Way {
    /// The host that has opened the stream, and the one that has accepted it.
    opened: (usize, usize),
    from: usize,
    to: usize,
    /// Each packet with its time of arrival. An empty packet ends the stream.
    under_way: VecDeque<(u64, Bytes)>,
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
            dice: seed,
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
            .reset(|way| way.from == host || way.to == host);
    }

    /// Resets the connections that `from` has opened to `to`, and refuses new ones. Those that `to` opens still work.
    pub fn refuse(&self, from: usize, to: usize) {
        let mut inner = self.0.lock();
        inner.refused.insert((from, to));
        inner.reset(|way| way.opened == (from, to));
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

    /// Puts all hosts so far apart that data takes this many milliseconds longer.
    pub fn set_distance(&self, ms: u64) {
        self.0.lock().distance = ms;
    }

    /// Sets the distance between two hosts.
    pub fn set_distance_between(&self, one: usize, other: usize, ms: u64) {
        let links = [((one, other), ms), ((other, one), ms)];
        self.0.lock().distances.extend(links);
    }

    pub fn heal(&self) {
        let mut inner = self.0.lock();
        inner.cut.clear();
        inner.refused.clear();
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
        inner.ways.retain(|way| Arc::strong_count(way) > 1);
        for way in inner.ways.clone() {
            let mut way = way.lock();
            if way.under_way.is_empty() || inner.cut.contains(&(way.from, way.to)) {
                continue;
            }
            let loses_large = inner.only_small.contains(&(way.from, way.to));
            let arrives = |(due, piece): &(u64, Bytes)| {
                *due <= now && !(loses_large && piece.len() > SMALL_BYTES)
            };
            while way.under_way.front().is_some_and(arrives) {
                let piece = way.under_way.pop_front().map(|(_, piece)| piece);
                way.arrived.extend(piece);
                inner.note(&[0, way.from as u64, way.to as u64]);
                wake.extend(way.reader.take());
            }
        }
        drop(inner);
        wake.into_iter().for_each(Waker::wake);
    }

    fn connection(&self, from: usize, to: usize) -> Option<Pipe> {
        let mut inner = self.0.lock();
        if inner.cut.contains(&(from, to)) || inner.cut.contains(&(to, from)) {
            return None;
        }
        let listener = inner.hosts.get(&to)?.listener.clone()?;
        let peer = inner.hosts.get(&from)?.peer;
        let opened = (from, to);
        let mut way = |from, to| {
            let way = Arc::new(Mutex::new(Way {
                opened,
                from,
                to,
                ..Way::default()
            }));
            inner.ways.push(way.clone());
            way
        };
        let (there, back) = (way(from, to), way(to, from));
        let pipe = |read: &Arc<Mutex<Way>>, write: &Arc<Mutex<Way>>| Pipe {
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
    fn reset(&mut self, is_gone: impl Fn(&Way) -> bool) {
        self.ways.retain(|way| {
            let mut way = way.lock();
            let gone = is_gone(&way);
            if gone {
                way.broken = true;
                way.reader.take().into_iter().for_each(Waker::wake);
            }
            !gone
        });
    }

    fn roll(&mut self) -> u64 {
        self.dice = self.dice.wrapping_add(0x9e37_79b9_7f4a_7c15);
        world::mix(self.dice)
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
    read: Arc<Mutex<Way>>,
    write: Arc<Mutex<Way>>,
}

impl Pipe {
    fn send(&self, piece: Bytes) -> io::Result<()> {
        let mut inner = self.switch.0.lock();
        let mut way = self.write.lock();
        let distance = inner.distances.get(&(way.from, way.to));
        let mut delay = distance.unwrap_or(&inner.distance) + DELAY.0;
        delay += inner.roll() % (DELAY.1 - DELAY.0);
        if inner.roll().is_multiple_of(LOST_ONE_IN) {
            delay += SENT_AGAIN_AFTER;
        }
        let now = inner.now;
        let slow = inner.slow.get(&(way.from, way.to));
        let takes = slow.map_or(0, |bytes| piece.len() as u64 / bytes);
        drop(inner);
        if way.broken {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        way.last_due = way.last_due.max(now + delay) + takes;
        let due = way.last_due;
        way.under_way.push_back((due, piece));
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
        let mut way = self.read.lock();
        if let Some(piece) = way.arrived.front_mut() {
            let now = piece.len().min(buf.remaining());
            buf.put_slice(&piece[..now]);
            piece.advance(now);
            // The empty packet at the end of the stream stays in the queue.
            if piece.is_empty() && now > 0 {
                way.arrived.pop_front();
            }
            return Poll::Ready(Ok(()));
        }
        if way.broken {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        way.reader = Some(cx.waker().clone());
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
