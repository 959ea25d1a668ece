//! Tells the primary which client a message came from, so that the primary can check the sender itself.
//!
//! There are two ways, and both apply to a whole connection: Postfix's XCLIENT command (XCLIENT_README), and the header
//! of the PROXY protocol, version 2 (HAProxy's `proxy-protocol.txt`).

use std::fmt::Write as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use holdfast_mail::{Domain, Envelope};

/// The longest command, with its CRLF (RFC 5321 section 4.5.3.1.4).
const COMMAND_BYTES_MAX: usize = 512;

const UNAVAILABLE: &str = "[UNAVAILABLE]";

/// The client that brought a message to this cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OriginalClient {
    pub address: IpAddr,
    /// The argument of HELO or EHLO.
    pub helo: String,
}

/// The result of a look-up of a client's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HostName {
    Known(String),
    Missing,
    /// The DNS did not answer. XCLIENT sends `[TEMPUNAVAIL]`.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientNames {
    /// The name in the PTR record.
    pub reverse: HostName,
    /// The PTR name, if its forward look-up returns the client's address.
    pub confirmed: HostName,
}

impl ClientNames {
    pub fn both(name: HostName) -> Self {
        Self {
            reverse: name.clone(),
            confirmed: name,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Xclient {
    pub client: OriginalClient,
    pub names: ClientNames,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyHeader {
    /// `None`: the header has the command LOCAL, and names no client.
    pub client: Option<OriginalClient>,
    pub primary: SocketAddr,
}

impl OriginalClient {
    /// `None` for a message that no client brought, such as a notification of this cluster, and for one of a customer
    /// who logged in. The customer's computer is no mail server, and no primary accepts mail from it.
    pub fn from_envelope(envelope: &Envelope) -> Option<Self> {
        if envelope.is_submitted() {
            return None;
        }
        let address: IpAddr = envelope.client.parse().ok()?;
        Some(Self {
            address: address.to_canonical(),
            helo: envelope.helo.clone(),
        })
    }

    /// The client's name for EHLO, or its address literal if servers would not accept that name.
    pub(super) fn greeting_name(&self) -> String {
        let is_usable = self.helo.contains(['.', '[']) && Domain::parse(&self.helo).is_ok();
        match self.address {
            _ if is_usable => self.helo.clone(),
            IpAddr::V4(address) => format!("[{address}]"),
            IpAddr::V6(address) => format!("[IPv6:{address}]"),
        }
    }
}

impl Xclient {
    /// The command with those attributes that the primary accepts.
    pub(super) fn command(&self, accepted: &[String]) -> String {
        let value = |name: &HostName| match name {
            HostName::Known(name) => xtext(name),
            HostName::Missing => UNAVAILABLE.to_owned(),
            HostName::Unknown => "[TEMPUNAVAIL]".to_owned(),
        };
        let name = value(&self.names.confirmed);
        let reverse_name = value(&self.names.reverse);
        let address = match self.client.address {
            IpAddr::V4(address) => address.to_string(),
            IpAddr::V6(address) => format!("IPV6:{address}"),
        };
        let helo = match self.client.helo.as_str() {
            "" => UNAVAILABLE.to_owned(),
            helo => xtext(helo),
        };
        let mut command = "XCLIENT".to_owned();
        for (attribute, value) in [
            ("NAME", name.as_str()),
            ("ADDR", address.as_str()),
            // REVERSE_NAME must follow NAME, which sets it too in Postfix.
            ("REVERSE_NAME", reverse_name.as_str()),
            // Without PORT, the primary would take the port of this connection for the client's.
            ("PORT", UNAVAILABLE),
            ("PROTO", "ESMTP"),
            // HELO is last, so it is left out if the line is full. The EHLO that follows has the name too.
            ("HELO", helo.as_str()),
        ] {
            let part = format!(" {attribute}={value}");
            let has_room = command.len() + part.len() + "\r\n".len() <= COMMAND_BYTES_MAX;
            if has_room && accepted.iter().any(|name| name == attribute) {
                command.push_str(&part);
            }
        }
        command + "\r\n"
    }
}

/// RFC 3461 section 4.
fn xtext(text: &str) -> String {
    let mut encoded = String::with_capacity(text.len());
    for byte in text.bytes() {
        if byte.is_ascii_graphic() && !matches!(byte, b'+' | b'=') {
            encoded.push(char::from(byte));
        } else {
            let _ = write!(encoded, "+{byte:02X}");
        }
    }
    encoded
}

impl ProxyHeader {
    pub fn to_bytes(&self) -> Vec<u8> {
        proxy_header(self.client.as_ref().map(|it| it.address), self.primary)
    }
}

/// The source port is unknown, and is 0. The destination address is 0 if client and primary differ in address family.
fn proxy_header(client: Option<IpAddr>, primary: SocketAddr) -> Vec<u8> {
    const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
    /// Version 2 in the upper half, the command in the lower one.
    const LOCAL: u8 = 0x20;
    const PROXY: u8 = 0x21;
    const UNSPECIFIED: u8 = 0x00;
    const TCP_OVER_IPV4: u8 = 0x11;
    const TCP_OVER_IPV6: u8 = 0x21;
    let mut header = SIGNATURE.to_vec();
    let primary_ip = primary.ip().to_canonical();
    match client.map(|client| client.to_canonical()) {
        None => {
            header.extend([LOCAL, UNSPECIFIED, 0, 0]);
            return header;
        }
        Some(IpAddr::V4(client)) => {
            let to = match primary_ip {
                IpAddr::V4(ip) => ip,
                IpAddr::V6(_) => Ipv4Addr::UNSPECIFIED,
            };
            header.extend([PROXY, TCP_OVER_IPV4, 0, 12]);
            header.extend(client.octets());
            header.extend(to.octets());
        }
        Some(IpAddr::V6(client)) => {
            let to = match primary_ip {
                IpAddr::V6(ip) => ip,
                IpAddr::V4(_) => Ipv6Addr::UNSPECIFIED,
            };
            header.extend([PROXY, TCP_OVER_IPV6, 0, 36]);
            header.extend(client.octets());
            header.extend(to.octets());
        }
    }
    header.extend([0, 0]);
    header.extend(primary.port().to_be_bytes());
    header
}

#[cfg(test)]
mod tests {
    use holdfast_mail::{Authentication, BodyRef, MessageId, Timestamp};

    use super::*;

    #[test]
    fn the_client_of_a_message_is_named_unless_it_logged_in() {
        let id = MessageId::new(Timestamp(1), 1);
        let body = BodyRef {
            id,
            len: 0,
            digest: [0; 32],
        };
        let recipients = Vec::new();
        let mut envelope = Envelope {
            received_at: Timestamp(1),
            helo: "client.example".to_owned(),
            client: "::ffff:192.0.2.7".to_owned(),
            ..Envelope::new(body, recipients)
        };
        let client = xclient("192.0.2.7", "client.example").client;
        assert_eq!(OriginalClient::from_envelope(&envelope), Some(client));
        envelope.authentication = Some(Authentication::by_login());
        assert_eq!(OriginalClient::from_envelope(&envelope), None);
        envelope.authentication = None;
        envelope.client.clear();
        assert_eq!(OriginalClient::from_envelope(&envelope), None);
    }

    fn xclient(address: &str, helo: &str) -> Xclient {
        Xclient {
            client: OriginalClient {
                address: address.parse().unwrap(),
                helo: helo.to_owned(),
            },
            names: ClientNames::both(HostName::Missing),
        }
    }

    fn all() -> Vec<String> {
        ["NAME", "ADDR", "PORT", "PROTO", "HELO", "LOGIN"]
            .map(str::to_owned)
            .to_vec()
    }

    #[test]
    fn a_command_is_never_too_long_and_no_value_can_add_an_attribute() {
        let odd = xclient("2001:db8::7", "a b=c+d");
        assert_eq!(
            odd.command(&all()),
            "XCLIENT NAME=[UNAVAILABLE] ADDR=IPV6:2001:db8::7 PORT=[UNAVAILABLE] PROTO=ESMTP HELO=a+20b+3Dc+2Bd\r\n"
        );
        let long = Xclient {
            names: ClientNames::both(HostName::Known("n".repeat(253))),
            ..xclient("192.0.2.7", &"h".repeat(255))
        };
        let command = long.command(&all());
        assert!(command.len() <= COMMAND_BYTES_MAX && !command.contains("HELO"));
    }

    #[test]
    fn ehlo_has_the_clients_name_only_where_a_server_accepts_it() {
        for (helo, is_usable) in [
            ("client.example", true),
            ("[192.0.2.7]", true),
            ("PC?von?J?rg", false),
            ("localhost", false),
            ("unknown", false),
            ("", false),
        ] {
            let client = xclient("192.0.2.7", helo).client;
            let expected = if is_usable { helo } else { "[192.0.2.7]" };
            assert_eq!(client.greeting_name(), expected);
        }
    }

    #[test]
    fn a_proxy_header_has_two_addresses_of_the_clients_family() {
        let ip = |text: &str| Some(text.parse().unwrap());
        for (client, primary, length) in [
            (None, "192.0.2.1:25", 0),
            (ip("203.0.113.9"), "192.0.2.1:25", 12),
            (ip("::ffff:203.0.113.9"), "[2001:db8::1]:25", 12),
            (ip("2001:db8::9"), "192.0.2.1:25", 36),
        ] {
            let header = proxy_header(client, primary.parse().unwrap());
            assert_eq!(header.len(), 16 + length, "{client:?}");
            assert_eq!(header[14..16], [0, length as u8]);
        }
    }
}
