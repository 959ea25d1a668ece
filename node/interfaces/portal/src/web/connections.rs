//! Decides which connection is closed when a new one exceeds a limit.
//!
//! The connection that has been idle longest goes first: its browser connects again when it needs to. If all
//! connections of the site are busy, the address with the most loses its newest one. So an office can have many
//! connections, and yet a few addresses cannot keep others out.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Weak};
use std::time::Duration;

use holdfast_mail::Network;
use holdfast_mail::ip::network::enclosing_networks;
use holdfast_net::connection_limits::ConnectionLimits;
use parking_lot::Mutex;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// A new connection has this time for its handshake and first request. After that it counts as idle.
const FIRST_REQUEST_TIME: Duration = Duration::from_secs(3);

pub(super) struct Connections {
    limits: ConnectionLimits,
    /// The oldest first.
    open: Mutex<Vec<(Network, Weak<Connection>)>>,
}

#[derive(Default)]
pub(super) struct Connection {
    /// `None`: a request or its response is on its way.
    idle_from: Mutex<Option<Instant>>,
    pub(super) evicted: CancellationToken,
}

/// The connection is busy until this is dropped.
pub(super) struct InUse(Arc<Connection>);

impl Connections {
    pub(super) fn new(limits: ConnectionLimits) -> Self {
        let open = Mutex::default();
        Self { limits, open }
    }

    /// `None`: a limit is reached, and no other connection can be closed for this one.
    pub(super) fn enter(&self, client: IpAddr) -> Option<Arc<Connection>> {
        let (network, _) = enclosing_networks(client).next()?;
        let mut open = self.open.lock();
        open.retain(|(_, connection)| connection.strong_count() > 0);
        let own = open.iter().filter(|(other, _)| *other == network).count();
        let evicted = if own >= self.limits.each_max {
            Some(longest_idle(&open, Some(network))?)
        } else if open.len() >= self.limits.all_max {
            Some(longest_idle(&open, None).or_else(|| newest_of_largest(&open, own + 1))?)
        } else {
            None
        };
        if let Some(connection) = evicted.and_then(|at| open.remove(at).1.upgrade()) {
            connection.evicted.cancel();
        }
        let connection = Arc::new(Connection {
            idle_from: Mutex::new(Some(Instant::now() + FIRST_REQUEST_TIME)),
            evicted: CancellationToken::new(),
        });
        open.push((network, Arc::downgrade(&connection)));
        Some(connection)
    }
}

fn longest_idle(open: &[(Network, Weak<Connection>)], only: Option<Network>) -> Option<usize> {
    let now = Instant::now();
    let idle = open
        .iter()
        .enumerate()
        .filter_map(|(at, (network, connection))| {
            let from = (*connection.upgrade()?.idle_from.lock())?;
            (from <= now && only.is_none_or(|only| only == *network)).then_some((from, at))
        });
    idle.min().map(|(_, at)| at)
}

/// The newest connection of the network with the most, if it has more than `more_than`.
fn newest_of_largest(open: &[(Network, Weak<Connection>)], more_than: usize) -> Option<usize> {
    let mut networks = HashMap::<Network, (usize, usize)>::new();
    for (at, (network, _)) in open.iter().enumerate() {
        let (count, newest) = networks.entry(*network).or_default();
        *count += 1;
        *newest = at;
    }
    let (count, newest) = networks.into_values().max()?;
    (count > more_than).then_some(newest)
}

impl Connection {
    pub(super) fn begin_request(self: &Arc<Self>) -> InUse {
        *self.idle_from.lock() = None;
        InUse(self.clone())
    }
}

impl Drop for InUse {
    fn drop(&mut self) {
        *self.0.idle_from.lock() = Some(Instant::now());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: ConnectionLimits = ConnectionLimits {
        all_max: 5,
        each_max: 3,
    };

    fn from(connections: &Connections, host: u8) -> Option<Arc<Connection>> {
        connections.enter([192, 0, 2, host].into())
    }

    #[tokio::test(start_paused = true)]
    async fn an_office_replaces_its_idle_connections_and_keeps_the_busy_one() {
        let connections = Connections::new(LIMITS);
        let other = from(&connections, 2).unwrap();
        drop(other.begin_request());
        let download = from(&connections, 1).unwrap();
        let _busy = download.begin_request();
        let lists = Vec::from_iter((0..4_000).map(|_| {
            let list = from(&connections, 1).unwrap();
            drop(list.begin_request());
            list
        }));
        let first_open = lists.iter().position(|it| !it.evicted.is_cancelled());
        assert_eq!(first_open, Some(3_998));
        assert!(!download.evicted.is_cancelled() && !other.evicted.is_cancelled());
    }

    #[tokio::test(start_paused = true)]
    async fn two_busy_addresses_do_not_keep_a_third_one_out() {
        let connections = Connections::new(LIMITS);
        let busy = [1, 1, 1, 2, 2].map(|host| from(&connections, host).unwrap().begin_request());
        assert!(from(&connections, 1).is_none() && from(&connections, 2).is_none());
        assert!(from(&connections, 3).is_some());
        let evicted = busy.map(|it| it.0.evicted.is_cancelled());
        assert_eq!(evicted, [false, false, true, false, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_connection_without_a_request_soon_counts_as_idle() {
        let connections = Connections::new(LIMITS);
        let silent = [1, 1, 1].map(|host| from(&connections, host).unwrap());
        assert!(from(&connections, 1).is_none());
        tokio::time::sleep(FIRST_REQUEST_TIME).await;
        assert!(from(&connections, 1).is_some() && silent[0].evicted.is_cancelled());
    }
}
