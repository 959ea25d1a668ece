//! IP networks, and which addresses count as one client.

use std::fmt;
use std::net::IpAddr;

use ipnet::{IpNet, Ipv6Net};

/// All addresses that begin with the same bits, as in `192.0.2.0/24`. All bits after the prefix are zero.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Network(IpNet);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NetworkError {
    #[error("it is neither an address nor ADDRESS/BITS, such as 192.0.2.0/24 or 2001:db8::/32")]
    Syntax,
    /// `192.0.2.7/8` is probably a mistake, and would allow millions of addresses.
    #[error("its address has bits after the prefix")]
    HostBits,
}

impl Network {
    /// Reads a network such as `192.0.2.0/24`, or one address. An IPv4 network must be written as IPv4, not as
    /// mapped IPv6.
    pub fn parse(text: &str) -> Result<Self, NetworkError> {
        let (address, prefix) = match text.split_once('/') {
            Some((address, prefix)) => (address, Some(prefix)),
            None => (text, None),
        };
        let address: IpAddr = address.parse().map_err(|_| NetworkError::Syntax)?;
        let network = match prefix {
            None => Some(IpNet::from(address)),
            // A sign or a leading zero is refused, so that each network has only one text.
            Some(text) if text.starts_with(['+', '0']) && text != "0" => None,
            Some(text) => text
                .parse()
                .ok()
                .and_then(|prefix| IpNet::new(address, prefix).ok()),
        };
        let network = network.ok_or(NetworkError::Syntax)?;
        if network.network() != address {
            return Err(NetworkError::HostBits);
        }
        Ok(Self(network))
    }

    /// The network of `address` with this prefix length. `None`: the prefix is longer than the address.
    pub fn around(address: IpAddr, prefix: u8) -> Option<Self> {
        Some(Self(IpNet::new(address, prefix).ok()?.trunc()))
    }

    /// The first address of the network.
    pub fn address(&self) -> IpAddr {
        self.0.network()
    }

    /// The length of the prefix, in bits.
    pub fn prefix(&self) -> u8 {
        self.0.prefix_len()
    }

    /// An IPv4 client on an IPv6 socket counts as an IPv4 client.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.contains(&address.to_canonical())
    }
}

/// The network that has only this address.
impl From<IpAddr> for Network {
    fn from(address: IpAddr) -> Self {
        Self(address.into())
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The address or network that counts as one client. An IPv6 customer has at least a /64, so limits on single IPv6
/// addresses would have no effect.
pub fn client(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(v6) => Ipv6Net::new_assert(v6, 64).network().into(),
        v4 @ IpAddr::V4(_) => v4,
    }
}

/// The networks that contain an address, the widest first, each with its limit as a multiple of one client's limit.
/// IPv6 customers can get a /56 or a /48 from their provider on request. If only the /64 counted, one host could
/// act as any number of clients.
pub fn enclosing_networks(address: IpAddr) -> impl Iterator<Item = (Network, u32)> {
    const V4: &[(u8, u32)] = &[(32, 1)];
    const V6: &[(u8, u32)] = &[(48, 4), (56, 2), (64, 1)];
    let address = address.to_canonical();
    let prefixes = if address.is_ipv4() { V4 } else { V6 };
    prefixes
        .iter()
        .filter_map(move |&(prefix, multiple)| Some((Network::around(address, prefix)?, multiple)))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn a_network_has_the_addresses_that_begin_with_its_bits() {
        for (network, inside, outside) in [
            ("192.0.2.0/24", "192.0.2.255", "192.0.3.0"),
            ("192.0.2.7/32", "192.0.2.7", "192.0.2.6"),
            ("0.0.0.0/0", "203.0.113.1", "2001:db8::1"),
            ("2001:db8::/32", "2001:db8:ffff::1", "2001:db9::"),
            ("::/0", "::1", "192.0.2.1"),
            ("192.0.2.0/24", "::ffff:192.0.2.9", "::192.0.2.9"),
        ] {
            let parsed = Network::parse(network).unwrap();
            assert!(parsed.contains(ip(inside)), "{network} {inside}");
            assert!(!parsed.contains(ip(outside)), "{network} {outside}");
            assert_eq!(parsed.to_string(), network);
        }
        assert_eq!(Network::parse("::1").unwrap().to_string(), "::1/128");
    }

    #[test]
    fn what_is_no_network_says_why() {
        for text in [
            "",
            "/8",
            "10.0.0.0/33",
            "::/129",
            "10.0.0.0/",
            "10.0.0.0/+8",
            "10.0.0.0/08",
            "mx.example",
            "10.0.0.0/8/8",
            "10.0.0.0/-1",
        ] {
            assert_eq!(Network::parse(text), Err(NetworkError::Syntax), "{text}");
        }
        assert_eq!(Network::parse("10.0.0.1/8"), Err(NetworkError::HostBits));
        assert_eq!(
            Network::parse("2001:db8::1/64"),
            Err(NetworkError::HostBits)
        );
    }

    #[test]
    fn an_ipv6_customer_is_one_client() {
        assert_eq!(client(ip("2001:db8::1")), client(ip("2001:db8::2")));
        assert_ne!(client(ip("2001:db8::1")), client(ip("2001:db8:0:1::1")));
        assert_eq!(client(ip("::ffff:192.0.2.1")), ip("192.0.2.1"));
    }

    #[test]
    fn an_ipv6_address_counts_for_wider_networks_too_which_have_more_room() {
        let shown = |text| -> Vec<_> {
            let shown = |(network, multiple): (Network, u32)| (network.to_string(), multiple);
            enclosing_networks(ip(text)).map(shown).collect()
        };
        let of = |network: &str, multiple| (network.to_owned(), multiple);
        assert_eq!(
            shown("2001:db8:1:1234::1"),
            [
                of("2001:db8:1::/48", 4),
                of("2001:db8:1:1200::/56", 2),
                of("2001:db8:1:1234::/64", 1)
            ]
        );
        assert_eq!(shown("192.0.2.1"), [of("192.0.2.1/32", 1)]);
        assert_eq!(shown("::ffff:192.0.2.1"), [of("192.0.2.1/32", 1)]);
    }
}
