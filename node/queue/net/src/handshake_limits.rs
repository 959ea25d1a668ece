//! Limits failed handshakes: networks with too many of them are ignored for a while.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use holdfast_mail::Network;
use holdfast_mail::ip::network::circles;
use tokio::time::Instant;

/// Failed handshakes within [`PERIOD`]. A client with an outdated certificate tries again a few times and gets an
/// error. An attacker needs many more tries.
const FAILURES_MAX: u32 = 10;

const PERIOD: Duration = Duration::from_secs(60);

/// Networks in memory at a time. Beyond that, the oldest ones are dropped.
const NETWORKS_MAX: usize = 10_000;

/// How many networks are dropped together, so that the search for the oldest is rare. Never all of them, or a
/// client with many addresses could reset its own count.
const FORGOTTEN_AT_ONCE: usize = NETWORKS_MAX / 10;

/// Failed handshakes for each network that an address belongs to.
#[derive(Default)]
pub(crate) struct FailedHandshakes {
    failures: HashMap<Network, (u32, Instant)>,
}

impl FailedHandshakes {
    /// Whether a connection from this address is dropped without a handshake.
    pub(crate) fn is_out(&self, address: IpAddr, now: Instant) -> bool {
        circles(address).any(|(network, room)| {
            let failed = self.failures.get(&network);
            failed.is_some_and(|(count, since)| {
                *count >= FAILURES_MAX * room && now < *since + PERIOD
            })
        })
    }

    pub(crate) fn failed(&mut self, address: IpAddr, now: Instant) {
        for (network, _) in circles(address) {
            if self.failures.len() >= NETWORKS_MAX && !self.failures.contains_key(&network) {
                self.make_room(now);
            }
            let (count, since) = self.failures.entry(network).or_insert((0, now));
            if now >= *since + PERIOD {
                (*count, *since) = (0, now);
            }
            *count += 1;
        }
    }

    fn make_room(&mut self, now: Instant) {
        self.failures.retain(|_, (_, since)| now < *since + PERIOD);
        if self.failures.len() < NETWORKS_MAX {
            return;
        }
        let mut begun: Vec<Instant> = self.failures.values().map(|(_, since)| *since).collect();
        let (_, last, _) = begun.select_nth_unstable(FORGOTTEN_AT_ONCE - 1);
        let last = *last;
        let mut left = FORGOTTEN_AT_ONCE;
        self.failures.retain(|_, (_, since)| {
            let is_old = *since <= last && left > 0;
            left -= usize::from(is_old);
            !is_old
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_ten_failures_within_a_minute_an_address_is_not_heard_for_that_minute() {
        let mut failed_handshakes = FailedHandshakes::default();
        let (from, other) = ([192, 0, 2, 1].into(), [192, 0, 2, 2].into());
        let now = Instant::now();
        for _ in 0..FAILURES_MAX {
            assert!(!failed_handshakes.is_out(from, now));
            failed_handshakes.failed(from, now);
        }
        assert!(failed_handshakes.is_out(from, now) && !failed_handshakes.is_out(other, now));
        assert!(
            !failed_handshakes.is_out(from, now + PERIOD),
            "it may try again"
        );
        failed_handshakes.failed(from, now + PERIOD);
        assert!(
            !failed_handshakes.is_out(from, now + PERIOD),
            "and its count starts again"
        );
    }

    #[test]
    fn who_has_a_whole_network_of_ipv6_is_one() {
        let mut failed_handshakes = FailedHandshakes::default();
        let now = Instant::now();
        for host in 0..FAILURES_MAX {
            let ip = std::net::Ipv6Addr::from(0x2001_0db8 << 96 | u128::from(host));
            failed_handshakes.failed(ip.into(), now);
        }
        assert!(failed_handshakes.is_out("2001:db8::ffff".parse().unwrap(), now));
        assert!(!failed_handshakes.is_out("2001:db8:0:1::1".parse().unwrap(), now));
    }

    #[test]
    fn however_many_addresses_there_are_few_are_remembered_and_the_last_are_not_forgotten() {
        let mut failed_handshakes = FailedHandshakes::default();
        let now = Instant::now();
        let hosts = u32::try_from(NETWORKS_MAX).unwrap();
        for host in 0..hosts {
            failed_handshakes.failed(std::net::Ipv4Addr::from(host).into(), now);
        }
        let (later, from) = (now + PERIOD / 2, [192, 0, 2, 1].into());
        for _ in 0..FAILURES_MAX {
            failed_handshakes.failed(from, later);
        }
        failed_handshakes.failed([192, 0, 2, 2].into(), later);
        assert!(failed_handshakes.failures.len() <= NETWORKS_MAX);
        assert!(failed_handshakes.is_out(from, later));
    }

    #[test]
    fn who_has_many_networks_of_ipv6_is_out_with_all_of_them() {
        let mut failed_handshakes = FailedHandshakes::default();
        let now = Instant::now();
        let ip =
            |site: u16, network| std::net::Ipv6Addr::new(0x2001, 0xdb8, site, network, 0, 0, 0, 1);
        for network in 0..2 * u16::try_from(FAILURES_MAX).unwrap() {
            failed_handshakes.failed(ip(1, network).into(), now);
        }
        assert!(
            failed_handshakes.is_out(ip(1, 0xff).into(), now),
            "of the same /56"
        );
        assert!(
            !failed_handshakes.is_out(ip(1, 0x100).into(), now)
                && !failed_handshakes.is_out(ip(2, 0).into(), now)
        );
    }
}
