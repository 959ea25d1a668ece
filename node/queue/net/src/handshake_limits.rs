//! Limits failed handshakes: networks with too many of them are ignored for a while.

use std::net::IpAddr;
use std::time::Duration;

use holdfast_mail::Network;
use holdfast_mail::ip::network::enclosing_networks;
use tokio::time::Instant;

use crate::rate_limit::RateLimit;

/// Failed handshakes within [`PERIOD`]. A client with an outdated certificate tries again a few times and gets an
/// error. An attacker needs many more tries.
const FAILURES_MAX: u32 = 10;

const PERIOD: Duration = Duration::from_secs(60);

/// Failed handshakes for each network that an address belongs to.
#[derive(Default)]
pub(crate) struct FailedHandshakes {
    failures: RateLimit<Network>,
}

impl FailedHandshakes {
    /// Whether a connection from this address is dropped without a handshake.
    pub(crate) fn is_banned(&self, address: IpAddr, now: Instant) -> bool {
        let count = |network| self.failures.count(&network, now, PERIOD);
        enclosing_networks(address).any(|(network, factor)| count(network) >= FAILURES_MAX * factor)
    }

    pub(crate) fn failed(&mut self, address: IpAddr, now: Instant) {
        for (network, _) in enclosing_networks(address) {
            self.failures.note(network, now, PERIOD);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rate_limit::REMEMBERED_MAX;

    #[test]
    fn after_ten_failures_within_a_minute_an_address_is_not_heard_for_that_minute() {
        let mut failed_handshakes = FailedHandshakes::default();
        let from = [192, 0, 2, 1].into();
        let other = [192, 0, 2, 2].into();
        let now = Instant::now();
        for _ in 0..FAILURES_MAX {
            assert!(!failed_handshakes.is_banned(from, now));
            failed_handshakes.failed(from, now);
        }
        assert!(failed_handshakes.is_banned(from, now) && !failed_handshakes.is_banned(other, now));
        assert!(
            !failed_handshakes.is_banned(from, now + PERIOD),
            "it may try again"
        );
        failed_handshakes.failed(from, now + PERIOD);
        assert!(
            !failed_handshakes.is_banned(from, now + PERIOD),
            "and its count starts again"
        );
    }

    #[test]
    fn a_client_that_has_a_whole_network_of_ipv6_is_one() {
        let mut failed_handshakes = FailedHandshakes::default();
        let now = Instant::now();
        for host in 0..FAILURES_MAX {
            let ip = std::net::Ipv6Addr::from(0x2001_0db8 << 96 | u128::from(host));
            failed_handshakes.failed(ip.into(), now);
        }
        assert!(failed_handshakes.is_banned("2001:db8::ffff".parse().unwrap(), now));
        assert!(!failed_handshakes.is_banned("2001:db8:0:1::1".parse().unwrap(), now));
    }

    #[test]
    fn however_many_addresses_there_are_few_are_remembered_and_the_last_are_not_forgotten() {
        let mut failed_handshakes = FailedHandshakes::default();
        let now = Instant::now();
        let hosts = u32::try_from(REMEMBERED_MAX).unwrap();
        for host in 0..hosts {
            failed_handshakes.failed(std::net::Ipv4Addr::from(host).into(), now);
        }
        let later = now + PERIOD / 2;
        let from = [192, 0, 2, 1].into();
        for _ in 0..FAILURES_MAX {
            failed_handshakes.failed(from, later);
        }
        failed_handshakes.failed([192, 0, 2, 2].into(), later);
        assert!(failed_handshakes.failures.0.len() <= REMEMBERED_MAX);
        assert!(failed_handshakes.is_banned(from, later));
    }

    #[test]
    fn a_client_that_has_many_networks_of_ipv6_is_out_with_all_of_them() {
        let mut failed_handshakes = FailedHandshakes::default();
        let now = Instant::now();
        let ip =
            |site: u16, network| std::net::Ipv6Addr::new(0x2001, 0xdb8, site, network, 0, 0, 0, 1);
        for network in 0..2 * u16::try_from(FAILURES_MAX).unwrap() {
            failed_handshakes.failed(ip(1, network).into(), now);
        }
        assert!(
            failed_handshakes.is_banned(ip(1, 0xff).into(), now),
            "of the same /56"
        );
        assert!(
            !failed_handshakes.is_banned(ip(1, 0x100).into(), now)
                && !failed_handshakes.is_banned(ip(2, 0).into(), now)
        );
    }
}
