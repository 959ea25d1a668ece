//! Limits on open connections, in total and for each client.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use holdfast_mail::Network;
use holdfast_mail::ip::network::enclosing_networks;
use parking_lot::Mutex;

/// Counts open connections, in total and for each network that they come from.
#[derive(Clone, Default)]
pub struct ConnectionCounter(Arc<Mutex<Counts>>);

#[derive(Clone, Copy)]
pub struct ConnectionLimits {
    pub all_max: usize,
    /// The limit for one client. A wider IPv6 network has a few times as much.
    pub each_max: usize,
}

#[derive(Default)]
struct Counts {
    all: usize,
    by_network: HashMap<Network, usize>,
}

/// An open connection. Dropping it frees its slot.
pub struct ConnectionSlot {
    connection_counter: ConnectionCounter,
    address: IpAddr,
}

impl ConnectionCounter {
    /// Counts a new connection, or returns the limit that it exceeds.
    pub fn enter(
        &self,
        address: IpAddr,
        limits: ConnectionLimits,
    ) -> Result<ConnectionSlot, &'static str> {
        let mut counts = self.0.lock();
        if counts.all >= limits.all_max {
            return Err("too many connections");
        }
        let is_full = |(network, multiple): (Network, u32)| {
            let open = counts.by_network.get(&network).copied().unwrap_or_default();
            open >= limits.each_max * multiple as usize
        };
        if enclosing_networks(address).any(is_full) {
            return Err("too many connections from your address");
        }
        for (network, _) in enclosing_networks(address) {
            *counts.by_network.entry(network).or_default() += 1;
        }
        counts.all += 1;
        Ok(ConnectionSlot {
            connection_counter: self.clone(),
            address,
        })
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut counts = self.connection_counter.0.lock();
        counts.all -= 1;
        for (network, _) in enclosing_networks(self.address) {
            if let Some(open) = counts.by_network.get_mut(&network) {
                *open -= 1;
                if *open == 0 {
                    counts.by_network.remove(&network);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_are_limited_in_all_and_per_client_and_freed() {
        let connection_counter = ConnectionCounter::default();
        let limits = ConnectionLimits {
            all_max: 3,
            each_max: 2,
        };
        let a: IpAddr = "192.0.2.1".parse().unwrap();
        let b: IpAddr = "2001:db8::1".parse().unwrap();
        let b2: IpAddr = "2001:db8::2".parse().unwrap();
        let first = connection_counter.enter(a, limits).unwrap();
        let _second = connection_counter.enter(a, limits).unwrap();
        assert!(connection_counter.enter(a, limits).is_err());
        let _third = connection_counter.enter(b, limits).unwrap();
        assert_eq!(
            connection_counter.enter(b2, limits).err(),
            Some("too many connections")
        );
        drop(first);
        let _fourth = connection_counter.enter(b2, limits).unwrap();
        assert_eq!(
            connection_counter.enter(a, limits).err(),
            Some("too many connections")
        );
    }

    #[test]
    fn a_client_that_has_many_networks_of_ipv6_takes_the_slots_of_a_few() {
        let connection_counter = ConnectionCounter::default();
        let limits = ConnectionLimits {
            all_max: 1_000,
            each_max: 2,
        };
        let from = |site: u16, network: u16| {
            let ip = std::net::Ipv6Addr::new(0x2001, 0xdb8, site, network, 0, 0, 0, 1);
            connection_counter.enter(ip.into(), limits)
        };
        let neighbours: Vec<_> = (0..100).filter_map(|n| from(1, n).ok()).collect();
        assert_eq!(neighbours.len(), 4, "of one /56, twice as many as of one");
        let site: Vec<_> = (1..100).filter_map(|n| from(1, n << 8).ok()).collect();
        assert_eq!(site.len(), 4, "of one /48, four times as many");
        assert!(from(2, 0).is_ok(), "another site has its own limit");
        drop((neighbours, site));
        assert!(from(1, 0).is_ok(), "a closed connection frees its place");
        assert!(connection_counter.0.lock().by_network.is_empty());
    }
}
