//! Limits the connections to one server, across all its domains and all nodes.
//!
//! A server is identified by its address. Each connection needs a [`ConnectionSlot`], which its domain gets through a
//! [`SlotRequester`]. `share.rs` assigns the slots, `exchange.rs` tells the other nodes, and `probes.rs` limits probes.

mod exchange;
pub(crate) mod probes;
mod share;

use std::collections::{BTreeMap, HashMap};
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_context::Cluster;
use holdfast_mail::{Domain, NodeId};
use holdfast_transport::primary::server::Server as Settings;
use holdfast_transport::primary::target::Destination;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::nearest::placement::BacklogPlacement;
use crate::queue::mailboxes::Provider;
pub(super) use exchange::compare;
pub(super) use share::Wait;
use share::{Share, SlotId};

/// A large provider has many servers under one name, and gets this many times the connections of one.
const PROVIDER_SERVERS: usize = 5;

/// How long the DNS may take to name a domain's server. After that, the domain connects without slots.
const LOOK_UP_TIME_MAX: Duration = Duration::from_secs(2);

/// Identifies a server in the same way on all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ServerName {
    text: String,
    is_provider: bool,
}

impl fmt::Display for ServerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl ServerName {
    /// The lowest address of the preferred hosts, so that a host with several addresses is one server.
    pub(super) async fn from_destination(destination: &Destination) -> Option<Self> {
        let target = timeout(LOOK_UP_TIME_MAX, destination.hosts())
            .await
            .ok()?
            .ok()?;
        let provider = Provider::recognise(&target.hosts.first()?.name, "");
        let addresses = target.hosts.iter().flat_map(|host| {
            let known = host.addresses.known.iter();
            known.map(|ip| (host.rank, *ip))
        });
        let (_, lowest) = addresses.min()?;
        Some(Self {
            text: match provider {
                Some(provider) => format!("{provider:?}"),
                None => SocketAddr::new(lowest, target.port).to_string(),
            },
            is_provider: provider.is_some(),
        })
    }
}

#[derive(Debug, Default)]
pub(super) struct Servers {
    all: Mutex<BTreeMap<String, Server>>,
    /// The servers whose backlog this node leaves to a nearer one, by their domains' settings. So the scheduler needs
    /// no DNS. Lock order: `all` first.
    moved: Mutex<HashMap<Settings, String>>,
    /// Notified when a domain waits for a slot, and the other nodes' counts are stale.
    needs_comparison: Notify,
}

#[derive(Debug, Default)]
struct Server {
    share: Share<Arc<Notify>>,
    placement: BacklogPlacement,
    /// Wakes idle sessions: another domain or node may want their slots.
    crowded: Arc<Notify>,
}

impl Server {
    fn wake_next(&self) {
        if let Some(wake) = self.share.next(Instant::now()) {
            wake.notify_one();
        }
    }
}

impl Servers {
    /// Changes the share of a server, and wakes the domain that can take a slot now.
    fn change<T>(
        &self,
        name: &str,
        change: impl FnOnce(&mut Share<Arc<Notify>>, Instant) -> T,
    ) -> Option<T> {
        let mut all = self.all.lock();
        let server = all.get_mut(name)?;
        let result = change(&mut server.share, Instant::now());
        server.wake_next();
        Some(result)
    }

    pub(super) fn placement<T>(
        &self,
        server: &ServerName,
        change: impl FnOnce(&mut BacklogPlacement, Instant) -> T,
    ) -> T {
        let mut all = self.all.lock();
        let server = all.entry(server.text.clone()).or_default();
        change(&mut server.placement, Instant::now())
    }

    /// The nearer node to which this one leaves the backlog of the domain's server.
    pub(super) fn nearer_node(&self, cluster: &Cluster, domain: &Domain) -> Option<NodeId> {
        if self.moved.lock().is_empty() {
            return None;
        }
        let settings = Settings::of_domain(cluster, domain)?;
        let all = self.all.lock();
        let server = all.get(self.moved.lock().get(&settings)?)?;
        server.placement.nearer_node(Instant::now())
    }
}

/// Requests connection slots for one domain at its server. Dropping it withdraws an open request.
pub(super) struct SlotRequester {
    servers: Arc<Servers>,
    pub(super) server: ServerName,
    ceiling: usize,
    domain: Domain,
    /// Notified when the domain's turn may have come.
    wake: Arc<Notify>,
    is_waiting: bool,
    /// The domain's part of the server's backlog.
    backlog: u64,
}

impl SlotRequester {
    pub(super) fn new(
        servers: Arc<Servers>,
        server: ServerName,
        connections_max: usize,
        domain: Domain,
        wake: Arc<Notify>,
    ) -> Self {
        let times = if server.is_provider {
            PROVIDER_SERVERS
        } else {
            1
        };
        Self {
            servers,
            server,
            ceiling: connections_max * times,
            domain,
            wake,
            is_waiting: false,
            backlog: 0,
        }
    }

    pub(super) fn placement<T>(
        &self,
        change: impl FnOnce(&mut BacklogPlacement, Instant) -> T,
    ) -> T {
        self.servers.placement(&self.server, change)
    }

    pub(super) fn set_backlog(&mut self, messages: u64) {
        let before = std::mem::replace(&mut self.backlog, messages);
        if before != messages {
            self.placement(|placement, _| placement.count(before, messages));
        }
    }

    /// Leaves all domains with these settings to the nearer node, for as long as it takes the backlog.
    pub(super) fn note_move(&self, settings: Settings) {
        let server = self.server.text.clone();
        self.servers.moved.lock().insert(settings, server);
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Without a slot, the domain waits until it asks again or calls [`Self::withdraw`].
    pub(super) fn ask(&mut self) -> Result<ConnectionSlot, Wait> {
        let name = &self.server.text;
        let now = Instant::now();
        let mut all = self.servers.all.lock();
        let server = all.entry(name.clone()).or_default();
        server.share.set_ceiling(self.ceiling);
        let taken = server.share.take(&self.domain, &self.wake, now);
        if taken.is_err() && !self.is_waiting {
            server.crowded.notify_waiters();
        }
        if taken.is_err() && !server.share.is_compared(now) {
            self.servers.needs_comparison.notify_one();
        }
        self.is_waiting = taken.is_err();
        server.wake_next();
        Ok(ConnectionSlot {
            id: taken?,
            servers: Arc::clone(&self.servers),
            server: self.server.clone(),
            crowded: Arc::clone(&server.crowded),
        })
    }

    /// The server has refused a probe. Returns its limit, if other connections are open.
    pub(super) fn refused(&self) -> Option<usize> {
        self.servers.change(&self.server.text, Share::refused)?
    }

    pub(super) fn withdraw(&mut self) {
        if std::mem::take(&mut self.is_waiting) {
            let withdraw = |share: &mut Share<_>, _| share.withdraw(&self.domain);
            self.servers.change(&self.server.text, withdraw);
        }
    }
}

impl Drop for SlotRequester {
    fn drop(&mut self) {
        self.withdraw();
        self.set_backlog(0);
    }
}

/// The right to one connection. It is free again when this is dropped.
pub(super) struct ConnectionSlot {
    id: SlotId,
    servers: Arc<Servers>,
    pub(super) server: ServerName,
    crowded: Arc<Notify>,
}

impl ConnectionSlot {
    pub(super) fn placement<T>(
        &self,
        change: impl FnOnce(&mut BacklogPlacement, Instant) -> T,
    ) -> T {
        self.servers.placement(&self.server, change)
    }

    /// The server has accepted the session.
    pub(super) fn opened(&self) {
        self.servers
            .change(&self.server.text, |share, now| share.opened(self.id, now));
    }

    pub(super) fn progressed(&self) {
        self.servers.change(&self.server.text, |share, now| {
            share.progressed(self.id, now)
        });
    }

    pub(super) fn delivered_quickly(&self) {
        self.servers
            .change(&self.server.text, |share, _| share.delivered_quickly());
    }

    /// The server has refused the connection. Returns its limit, if others are open.
    pub(super) fn refused(&self) -> Option<usize> {
        self.servers.change(&self.server.text, Share::refused)?
    }

    /// Whether the session must close now, between two messages.
    pub(super) fn should_close(&self, is_idle: bool) -> bool {
        let should_close = |share: &mut Share<_>, now| share.should_close(self.id, is_idle, now);
        self.servers
            .change(&self.server.text, should_close)
            .unwrap_or(false)
    }

    /// Returns when this idle session must close, to free its slot.
    pub(super) async fn wanted(&self) {
        loop {
            let crowded = self.crowded.notified();
            if self.should_close(true) {
                return;
            }
            crowded.await;
        }
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        self.servers
            .change(&self.server.text, |share, _| share.release(self.id));
    }
}
