//! The connections to one server, for all its domains and on all nodes.
//!
//! A server is known by its address, whatever name a domain has for it. A domain has a [`Place`] there, and each of its
//! workers needs a [`Seat`]. `share.rs` decides who gets one, and `exchange.rs` tells the other nodes.

mod exchange;
pub(crate) mod probes;
mod share;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_mail::Domain;
use holdfast_transport::primary::target::Destination;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use crate::queue::mailboxes::Provider;
pub(super) use exchange::compare;
pub(super) use share::Wait;
use share::{SeatId, Share};

/// A large provider has many servers under one name, and gets this many times the connections of one.
const PROVIDER_SERVERS: usize = 5;

/// How long the DNS may take to name a domain's server. After that the domain counts for none.
const LOOK_UP_TIME_MAX: Duration = Duration::from_secs(2);

/// All nodes have the same name for a server.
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
    /// The name under which domains share what the server thinks of a node. Each tenant of a provider has its own rules.
    pub(super) fn shared(&self) -> Option<String> {
        (!self.is_provider).then(|| self.text.clone())
    }

    /// The lowest address of the best hosts, so that a host with several addresses is one server.
    pub(super) async fn of(destination: &Destination) -> Option<Self> {
        let way = timeout(LOOK_UP_TIME_MAX, destination.hosts())
            .await
            .ok()?
            .ok()?;
        let provider = Provider::of(&way.hosts.first()?.name, "");
        let addresses = way.hosts.iter().flat_map(|host| {
            let known = host.addresses.known.iter();
            known.map(|ip| (host.rank, *ip))
        });
        let (_, lowest) = addresses.min()?;
        Some(Self {
            text: match provider {
                Some(provider) => format!("{provider:?}"),
                None => SocketAddr::new(lowest, way.port).to_string(),
            },
            is_provider: provider.is_some(),
        })
    }
}

/// The servers that this node delivers to.
#[derive(Debug, Default)]
pub(super) struct Servers {
    all: Mutex<BTreeMap<String, Server>>,
    /// A domain waits, and the other nodes were not asked lately.
    needs_comparison: Notify,
}

#[derive(Debug)]
struct Server {
    share: Share<Arc<Notify>>,
    /// Wakes the sessions without work: another domain or node may want their seats.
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
    fn all(&self) -> MutexGuard<'_, BTreeMap<String, Server>> {
        self.all.lock()
    }

    /// Changes the share of a server, and wakes the domain whose turn that makes it.
    fn change<T>(
        &self,
        name: &str,
        change: impl FnOnce(&mut Share<Arc<Notify>>, Instant) -> T,
    ) -> Option<T> {
        let mut all = self.all();
        let server = all.get_mut(name)?;
        let result = change(&mut server.share, Instant::now());
        server.wake_next();
        Some(result)
    }
}

/// A domain at its server. It waits for a seat no longer when this is dropped.
pub(super) struct Place {
    servers: Arc<Servers>,
    pub(super) server: ServerName,
    ceiling: usize,
    domain: Domain,
    /// Notified when the domain's turn may have come.
    wake: Arc<Notify>,
    is_waiting: bool,
}

impl Place {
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
        }
    }

    pub(super) fn is_waiting(&self) -> bool {
        self.is_waiting
    }

    /// Without a seat, the domain waits until it asks again or calls [`Self::withdraw`].
    pub(super) fn ask(&mut self) -> Result<Seat, Wait> {
        let (name, now) = (&self.server.text, Instant::now());
        let mut all = self.servers.all();
        let server = all.entry(name.clone()).or_insert_with(|| Server {
            share: Share::default(),
            crowded: Arc::default(),
        });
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
        Ok(Seat {
            id: taken?,
            servers: Arc::clone(&self.servers),
            server: name.clone(),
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

impl Drop for Place {
    fn drop(&mut self) {
        self.withdraw();
    }
}

/// The right to one connection. It is free again when this is dropped.
pub(super) struct Seat {
    id: SeatId,
    servers: Arc<Servers>,
    server: String,
    crowded: Arc<Notify>,
}

impl Seat {
    /// The server has accepted the session.
    pub(super) fn opened(&self) {
        self.servers
            .change(&self.server, |share, now| share.opened(self.id, now));
    }

    /// The session makes progress.
    pub(super) fn moves(&self) {
        self.servers
            .change(&self.server, |share, now| share.moves(self.id, now));
    }

    /// The server has refused the connection. Returns its limit, if others are open.
    pub(super) fn refused(&self) -> Option<usize> {
        self.servers.change(&self.server, Share::refused)?
    }

    /// Whether the session is to end now, between two messages.
    pub(super) fn gives_way(&self, is_idle: bool) -> bool {
        let gives_way = |share: &mut Share<_>, now| share.gives_way(self.id, is_idle, now);
        self.servers
            .change(&self.server, gives_way)
            .unwrap_or(false)
    }

    /// Returns when a session without work is to end.
    pub(super) async fn wanted(&self) {
        loop {
            let crowded = self.crowded.notified();
            if self.gives_way(true) {
                return;
            }
            crowded.await;
        }
    }
}

impl Drop for Seat {
    fn drop(&mut self) {
        self.servers
            .change(&self.server, |share, _| share.release(self.id));
    }
}
