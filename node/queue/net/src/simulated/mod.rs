//! A network in memory for the simulation. It has streams between hosts, and one DNS zone. Data takes time, waits while
//! a link is cut, and is lost when a host dies. While it is installed, this crate opens no socket on its thread.
//!
//! As with TCP, the data of one stream arrives in order or not at all, and lost data arrives late. Different
//! streams have no common order. Nodes use no TLS: a caller is the node that its certificate names.

mod pipe;
mod zone;

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;
use holdfast_mail::NodeId;
use holdfast_system::simulated as world;
use parking_lot::Mutex;
use tokio::io::DuplexStream;
use tokio::sync::mpsc;

use crate::grpc::ConnectInfo;
pub use pipe::Pipe;
pub use zone::{SimulatedZone, ZoneRecord};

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

/// No packet goes there: [`SimulatedZone`] answers.
pub(crate) const NAME_SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 53);

/// A listener for any port gets the first free one from here on.
const FIRST_FREE_PORT: u16 = 40_000;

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
    /// The hosts without power.
    down: BTreeSet<usize>,
    /// By host and port.
    listeners: BTreeMap<(usize, u16), mpsc::UnboundedSender<(Pipe, ConnectInfo)>>,
    zone: SimulatedZone,
    primary: Option<Primary>,
    trace: blake3::Hasher,
}

/// Serves a connection to an outside machine. These links are fast and never cut.
pub type Primary = Arc<dyn Fn(DuplexStream) + Send + Sync>;

/// A port of a host that accepts connections, until this is dropped.
#[derive(Debug)]
pub(crate) struct ListeningPort {
    pub(crate) address: SocketAddr,
    accepted: tokio::sync::Mutex<mpsc::UnboundedReceiver<(Pipe, ConnectInfo)>>,
}

impl ListeningPort {
    pub(crate) async fn accept(&self) -> (Pipe, ConnectInfo) {
        match self.accepted.lock().await.recv().await {
            Some(accepted) => accepted,
            None => std::future::pending().await,
        }
    }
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
    /// The receiver has closed its end, so its host answers with a reset.
    is_unread: bool,
    reader: Option<Waker>,
}

/// The public address of a host.
pub fn ip(host: usize) -> Ipv4Addr {
    let last = u8::try_from(host + 1).expect("no simulation has so many hosts");
    Ipv4Addr::new(203, 0, 113, last)
}

/// The host that has this public address.
pub fn host_at(address: IpAddr) -> Option<usize> {
    match address {
        IpAddr::V4(v4) if v4.octets()[..3] == [203, 0, 113] => {
            usize::from(v4.octets()[3]).checked_sub(1)
        }
        _ => None,
    }
}

/// The hosts have no IPv6.
pub(crate) fn source_address(destination: IpAddr) -> Option<IpAddr> {
    match destination {
        IpAddr::V4(v4) if v4.is_loopback() => Some(destination),
        IpAddr::V4(_) => Some(ip(this_host()).into()),
        IpAddr::V6(_) => None,
    }
}

fn this_host() -> usize {
    world::here().map_or(0, |machine| machine.host)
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

    pub fn zone(&self) -> SimulatedZone {
        self.0.lock().zone.clone()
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
        let mut inner = self.0.lock();
        inner.down.insert(host);
        inner.listeners.retain(|(at, _), _| *at != host);
    }

    /// Brings the host back. It has lost its streams.
    pub fn up(&self, host: usize) {
        let mut inner = self.0.lock();
        inner.down.remove(&host);
        inner.reset(|flow| flow.from == host || flow.to == host);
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

    /// Advances the time, and delivers the data that is due.
    pub fn advance(&self, ms: u64) {
        let mut inner = self.0.lock();
        inner.now += ms;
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

    pub(crate) fn answers_ping(&self, address: IpAddr) -> bool {
        let inner = self.0.lock();
        host_at(address).is_some_and(|to| inner.is_reachable(this_host(), to))
    }

    /// Connects this host to `address`, as soon as its host can be reached. `node` is in the caller's certificate.
    pub(crate) async fn connect(
        self,
        address: SocketAddr,
        node: Option<(NodeId, [u8; 16])>,
    ) -> io::Result<Pipe> {
        let from = this_host();
        let source = source_address(address.ip()).ok_or(io::ErrorKind::NetworkUnreachable)?;
        let to = host_at(address.ip()).or(source.is_loopback().then_some(from));
        let to = to.ok_or(io::ErrorKind::HostUnreachable)?;
        let distance = self.0.lock().distance;
        if distance > 0 {
            // TCP and TLS take a round trip each.
            tokio::time::sleep(Duration::from_millis(4 * distance)).await;
        }
        let listener = loop {
            tokio::time::sleep(Duration::from_millis(10)).await;
            let inner = self.0.lock();
            if inner.refused.contains(&(from, to)) {
                break None;
            }
            if inner.is_reachable(from, to) && !inner.only_open.contains(&(from, to)) {
                break inner.listeners.get(&(to, address.port())).cloned();
            }
        };
        let listener = listener.ok_or(io::ErrorKind::ConnectionRefused)?;
        let (ours, theirs) = Pipe::pair(&self, from, to);
        let client = ConnectInfo {
            certificate: None,
            peer: node,
            address: (source, FIRST_FREE_PORT).into(),
        };
        match listener.send((theirs, client)) {
            Ok(()) => Ok(ours),
            Err(_) => Err(io::ErrorKind::ConnectionRefused.into()),
        }
    }

    /// Opens a port of this host, at all its addresses.
    pub(crate) fn listen(&self, mut address: SocketAddr) -> io::Result<ListeningPort> {
        let host = this_host();
        let listeners = &mut self.0.lock().listeners;
        let is_free = |port: &u16| (listeners.get(&(host, *port))).is_none_or(|it| it.is_closed());
        let port = match address.port() {
            0 => (FIRST_FREE_PORT..).find(is_free),
            port => Some(port).filter(is_free),
        };
        address.set_port(port.ok_or(io::ErrorKind::AddrInUse)?);
        let (sender, accepted) = mpsc::unbounded_channel();
        listeners.insert((host, address.port()), sender);
        let accepted = accepted.into();
        Ok(ListeningPort { address, accepted })
    }
}

impl Inner {
    fn is_reachable(&self, from: usize, to: usize) -> bool {
        let is_cut = self.cut.contains(&(from, to)) || self.cut.contains(&(to, from));
        !is_cut && !self.down.contains(&to)
    }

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
