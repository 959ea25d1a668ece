//! Tries the addresses of a domain's hosts in order, until one of them opens an SMTP session.
//!
//! The connection goes to exactly the address that was checked, because a second look-up could return another one. This
//! is never one of our own nodes, because mail would loop. It is a private address only if an operator allows that,
//! because an intruder could use this node to reach hosts inside its network. If the DNS does not answer, a node of
//! ours is still known by its greeting, before any mail is sent to it.

use std::io::ErrorKind::{
    AddrNotAvailable, ConnectionRefused, ConnectionReset, NetworkUnreachable,
};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster::random_id;
use holdfast_mail::answer::{Demand, Subject};
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_mail::routing::route::NullMx;
use holdfast_mail::{Domain, DownReason, Unreached};
use holdfast_net::dns::Resolver;
use holdfast_net::tls::Trust;
use holdfast_smtp::client::Closed;
use holdfast_system::spawn;

use super::failed_hosts::FailedHosts;
use super::hosts::Host;
use super::tls_policy::TlsPolicy;
use crate::primary::own_nodes::OwnNodes;
use crate::smtp_io::client;
use crate::smtp_io::client::{Connection, Dialing, Security, Unavailable};
use holdfast_context::Cluster;

/// How long one TCP connect may take. The kernel repeats a lost SYN after one and three seconds, so an attempt still
/// reaches a primary that comes back meanwhile.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Addresses tried in a row (RFC 5321 section 5.1: "SHOULD try at least two").
const ADDRESSES_MAX: usize = 8;

/// Sessions that one message gets in one attempt, each with another host or address.
pub const SESSIONS_MAX: usize = 3;

pub(crate) const DRILL: &str = "a drill simulates that the server is down";

/// The hosts to try for a domain's mail.
#[derive(Debug)]
pub struct Target<'a> {
    pub(crate) domain: &'a Domain,
    /// Sorted from the best to the worst.
    pub hosts: Vec<Host>,
    pub port: u16,
    /// Whether private addresses are allowed.
    pub(crate) private: bool,
    /// The hosts are the domain's mail exchangers.
    pub(crate) is_by_mx: bool,
    /// The domain's MTA-STS and DANE apply to the hosts.
    pub(crate) has_tls_policy: bool,
}

#[derive(Debug, thiserror::Error)]
pub enum NoSession {
    #[error("there is no domain {0}")]
    NoDomain(Domain),
    #[error(transparent)]
    NullMx(#[from] NullMx),
    #[error("the DNS has no address of any server that takes mail for the domain ({0})")]
    NoServer(String),
    #[error("we are the domain's best mail exchanger, and know of no other place for its mail")]
    Loop,
    #[error(
        "the domain's best mail exchanger, {0}, was a node of ours and may be a stranger's now; mail is kept; correct \
         the MX records, or name the primary"
    )]
    FormerNode(String),
    #[error("{}", DownReason::kept(.0))]
    NotNow(String),
    #[error("no address of {host} is known: {why}; mail is kept; check the name and the DNS")]
    NoAddress { host: String, why: String },
    #[error("{}", DownReason::kept(DRILL))]
    Drill,
    /// The host does not have the TLS that MTA-STS or DANE demands.
    #[error("{}", DownReason::kept(.0))]
    Policy(String),
    #[error(
        "{address}, an address of {host}, is a node of this cluster, so mail would come back to \
         us; mail is kept; set the domain's real primary"
    )]
    Ourselves { host: String, address: SocketAddr },
    /// The text names no domain: all domains of a server share the result of one check.
    #[error(
        "{address}, an address of {host}, is private; mail is kept; if it is right, allow private addresses with \
         `domain route`"
    )]
    Private { host: String, address: IpAddr },
    #[error(transparent)]
    Unavailable(#[from] Unavailable),
}

impl NoSession {
    pub(crate) fn how(&self) -> Unreached {
        match self {
            Self::NoDomain(_)
            | Self::NullMx(_)
            | Self::NoServer(_)
            | Self::NoAddress { .. }
            | Self::NotNow(_) => Unreached::NotInDns,
            Self::Loop | Self::FormerNode(_) | Self::Ourselves { .. } | Self::Private { .. } => {
                Unreached::WrongAddress
            }
            Self::Drill => Unreached::Drill,
            Self::Policy(_) => Unreached::Tls,
            Self::Unavailable(why) => why.how(),
        }
    }

    /// Waiting does not help: an operator or the customer has to change something.
    pub fn needs_an_operator(&self) -> bool {
        self.is_loop() || matches!(self, Self::Private { .. }) || self.is_final()
    }

    /// The mail would come back to this cluster, or go where a node of it was.
    pub(crate) fn is_loop(&self) -> bool {
        matches!(
            self,
            Self::Loop | Self::Ourselves { .. } | Self::FormerNode(_)
        )
    }

    /// The DNS says that no server accepts the domain's mail, and waiting does not help.
    pub(crate) fn is_final(&self) -> bool {
        matches!(
            self,
            Self::NoDomain(_) | Self::NullMx(_) | Self::NoServer(_)
        )
    }

    /// The attempt has kept a session of the host busy: no answer came in time, or it broke after the greeting.
    pub fn is_session_lost(&self) -> bool {
        let Self::Unavailable(Unavailable::Session { why, .. }) = self else {
            return false;
        };
        matches!(why, Closed::Lost { .. }) && !self.is_turned_away()
    }

    /// The host is up, and limits the rate of this cluster's mail.
    pub fn is_rate_limit(&self) -> bool {
        self.subject() == Some(Subject::Rate)
    }

    /// Whether the host has refused or dropped the connection, as servers do at their connection limit.
    pub(crate) fn is_turned_away(&self) -> bool {
        match self {
            Self::Unavailable(Unavailable::Connect { why, .. }) => {
                matches!(why.kind(), ConnectionRefused | ConnectionReset)
            }
            Self::Unavailable(Unavailable::Session { why, .. }) => match why {
                Closed::Busy(reply) => reply.starts_with('4') || self.is_rate_limit(),
                _ => why.is_before_greeting() && !why.is_silence(),
            },
            _ => false,
        }
    }

    /// The host has sent an SMTP reply, instead of only closing the connection.
    pub fn is_answer(&self) -> bool {
        self.subject().is_some()
    }

    /// A connection to port 25 got no answer at all, as when this node's hoster blocks that port.
    pub fn may_be_blocked_port_25(&self) -> bool {
        let Self::Unavailable(why @ Unavailable::Connect { address, .. }) = self else {
            return false;
        };
        address.port() == holdfast_smtp::PORT && why.how() != Unreached::Refused
    }

    /// This machine has no route for the address's family.
    pub(super) fn is_without_route(&self) -> bool {
        let Self::Unavailable(Unavailable::Connect { why, .. }) = self else {
            return false;
        };
        matches!(why.kind(), NetworkUnreachable | AddrNotAvailable)
    }

    /// The host refuses this cluster: its login, its address or its rate. Many hosts count such attempts, and ban an
    /// address that makes too many.
    pub fn refuses_cluster(&self) -> bool {
        matches!(self.subject(), Some(Subject::Rate | Subject::Us(_)))
    }

    /// What the answer that ended the session was about.
    fn subject(&self) -> Option<Subject> {
        let Self::Unavailable(Unavailable::Session { why, .. }) = self else {
            return None;
        };
        match why {
            Closed::Busy(reply) => Subject::of_recorded(reply, false),
            Closed::LoginRefused(_) => Some(Subject::Us(Demand::Login)),
            _ => None,
        }
    }
}

/// Opens a session with the first address that accepts one. `tried` are the addresses that have deferred the message
/// in this attempt: then only an address that has not failed lately is worth another session.
pub fn dial<'a>(
    cluster: &'a Cluster,
    resolver: &'a Resolver,
    dialing: &'a Dialing,
    target: &'a Target<'_>,
    tried: &'a [SocketAddr],
) -> BoxFuture<'a, Result<Connection, NoSession>> {
    Box::pin(async move {
        let failed = cluster.cache::<FailedHosts>();
        let all = target.addresses();
        let has_choice = all.len() > 1;
        let untried = all.into_iter().filter(|(_, it)| !tried.contains(it));
        let (mut addresses, last): (Vec<_>, Vec<_>) =
            untried.partition(|(_, it)| !has_choice || !failed.has(target.domain, *it));
        let promising = addresses.len();
        addresses.extend(last.into_iter().filter(|_| tried.is_empty()));
        if addresses.is_empty() {
            return Err(target.without_address());
        }
        let ours = OwnNodes::at(cluster, resolver, target.port).await;
        // With a pinned key, the operator has said which server is the right one.
        let policy = match dialing.security {
            Security::Required(Trust::Key(_)) => None,
            _ if target.has_tls_policy => {
                Some(TlsPolicy::look_up(cluster, resolver, target.domain, target.private).await)
            }
            _ => None,
        };
        let mut reason = None;
        let mut own_rank = usize::MAX;
        for (index, (host, address)) in addresses.into_iter().enumerate().take(ADDRESSES_MAX) {
            if host.rank >= own_rank {
                continue;
            }
            match dial_one(&ours, policy.as_ref(), dialing, target, &host.name, address).await {
                Ok(mut connection) => {
                    connection.has_others = index + 1 < promising;
                    connection.chunking_failures = cluster.cache();
                    return Ok(connection);
                }
                // This MX host turns out to be a node, so hosts of equal or worse preference are skipped. An earlier error
                // is kept, because other nodes may reach that better host.
                Err(why) if why.is_loop() && target.is_by_mx => {
                    own_rank = host.rank;
                    reason.get_or_insert(why);
                }
                Err(why) => {
                    if has_choice {
                        failed.remember(target.domain, address);
                    }
                    if reason.is_none() || !why.is_without_route() {
                        reason = Some(why);
                    }
                }
            }
        }
        Err(reason.unwrap_or_else(|| target.without_address()))
    })
}

impl Target<'_> {
    fn addresses(&self) -> Vec<(&Host, SocketAddr)> {
        let mut all: Vec<(&Host, SocketAddr)> = Vec::new();
        for host in &self.hosts {
            let known = host.addresses.known.clone();
            let draw = if known.len() > 1 { random_id() } else { 0 };
            for address in rotated(known, draw)
                .into_iter()
                .map(|ip| (ip, self.port).into())
            {
                if all.iter().all(|(_, other)| *other != address) {
                    all.push((host, address));
                }
            }
        }
        all
    }

    fn without_address(&self) -> NoSession {
        let mut hosts = self.hosts.iter();
        let unknown = hosts.find_map(|host| Some((host, host.addresses.missing.clone()?)));
        let names: Vec<&str> = self.hosts.iter().map(|host| host.name.as_str()).collect();
        let (host, why) = match unknown {
            _ if self.hosts.iter().any(|it| !it.addresses.known.is_empty()) => {
                return NoSession::NotNow("all hosts were tried".to_owned());
            }
            Some((host, why)) => (host.name.clone(), why),
            // RFC 5321 section 5.1: where no exchanger is usable, "this situation MUST be reported as an error".
            None if self.is_by_mx => return NoSession::NoServer(names.join(", ")),
            None => (names.join(", "), "it has no address in the DNS".to_owned()),
        };
        NoSession::NoAddress { host, why }
    }
}

/// Rotates the addresses by one if `draw` is odd. The address families alternate, so either can come first, as in
/// Postfix: a server might refuse the IPv6 address of this node and accept the IPv4 address.
fn rotated(mut addresses: Vec<IpAddr>, draw: u128) -> Vec<IpAddr> {
    if draw % 2 == 1 && addresses.len() > 1 {
        addresses.rotate_left(1);
    }
    addresses
}

/// Opens a session with one address of `host`, if mail may go there.
async fn dial_one(
    ours: &OwnNodes,
    policy: Option<&TlsPolicy<'_>>,
    dialing: &Dialing,
    target: &Target<'_>,
    host: &str,
    address: SocketAddr,
) -> Result<Connection, NoSession> {
    let host = host.to_owned();
    let ip = address.ip();
    if ours.has_address(ip, &host) {
        return Err(NoSession::Ourselves { host, address });
    }
    if !target.private && !is_public(ip) {
        return Err(NoSession::Private { host, address: ip });
    }
    // An operator who names a private address has a path of their own, such as a VPN.
    let demand = match policy.filter(|_| target.is_by_mx || is_public(ip)) {
        Some(policy) => policy.demand(&host, address, &dialing.security).await?,
        None => None,
    };
    let connection = match demand {
        None => client::open(dialing, address, &host).await?,
        Some(demand) => {
            let dialing = Dialing {
                security: demand.security,
                ..dialing.clone()
            };
            match client::open(&dialing, address, &host).await {
                Err(why) if why.is_about_tls() => {
                    let by = demand.by;
                    let why = why.cause();
                    return Err(NoSession::Policy(format!(
                        "TLS is demanded by {by}, but {why}"
                    )));
                }
                other => other?,
            }
        }
    };
    if ours.has_greeting(connection.greeting()) {
        spawn(connection.quit());
        return Err(NoSession::Ourselves { host, address });
    }
    Ok(connection)
}

pub(crate) fn split(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host, port.parse().ok()?))
}

/// Reads an IP address, with or without the brackets of a URL or an address literal.
pub fn literal(host: &str) -> Option<IpAddr> {
    let inside = host
        .strip_prefix('[')
        .and_then(|rest| rest.strip_suffix(']'))
        .unwrap_or(host);
    inside.parse().ok()
}

#[cfg(test)]
mod tests {
    use holdfast_net::listen::Listener;
    use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
    use tokio_util::task::AbortOnDropHandle;

    use super::*;

    /// A server with this greeting. It ends when the handle is dropped.
    async fn server(greeting: &'static str) -> (SocketAddr, AbortOnDropHandle<()>) {
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.address().unwrap();
        let serving = tokio::spawn(async move {
            loop {
                let (mut stream, _) = listener.accept().await;
                let _sent = stream
                    .write_all(format!("220 {greeting}\r\n").as_bytes())
                    .await;
                let mut lines = BufReader::new(stream).lines();
                while let Ok(Some(line)) = lines.next_line().await {
                    assert!(line.starts_with("EHLO") || line == "QUIT", "{line}");
                    let _sent = lines.get_mut().write_all(b"250 ok\r\n").await;
                }
            }
        });
        (address, AbortOnDropHandle::new(serving))
    }

    #[test]
    fn a_host_that_refuses_this_cluster_is_told_from_one_that_is_away() {
        let address = "192.0.2.1:25".parse().unwrap();
        let lost = Closed::Lost {
            awaited: Some(holdfast_smtp::client::Timeout::Banner),
            why: holdfast_smtp::client::Loss::Disconnected,
        };
        let busy = |reply: &str| Closed::Busy(reply.to_owned());
        let login_refused = Closed::LoginRefused("535 5.7.8 no".to_owned());
        for (why, is_rate_limit, refuses_cluster) in [
            (busy("421 4.7.28 unusual rate of mail"), true, true),
            (busy("421 4.7.0 too many connections from us"), true, true),
            (busy("554 5.7.1 your IP is blocked"), false, true),
            (login_refused, false, true),
            (busy("421 4.3.2 shutting down"), false, false),
            (lost, false, false),
        ] {
            let why = NoSession::Unavailable(Unavailable::Session { address, why });
            assert_eq!(why.is_rate_limit(), is_rate_limit, "{why}");
            assert_eq!(why.refuses_cluster(), refuses_cluster, "{why}");
        }
    }

    #[tokio::test]
    async fn a_node_of_ours_that_no_look_up_shows_is_known_by_its_greeting() {
        let ours = OwnNodes::greeting_as("mx1.ours.example");
        let wait_max = Duration::from_secs(5);
        let dialing = Dialing::new("mx1.ours.example", wait_max, wait_max);
        for (greeting, is_ours) in [
            ("mx1.ours.example ESMTP Holdfast", true),
            // This greeting is that of another program on the same machine.
            ("mx1.ours.example ESMTP Postfix", false),
            ("mail.a.example ESMTP Holdfast", false),
        ] {
            let (address, _serving) = server(greeting).await;
            let target = Target {
                domain: &Domain::parse("a.example").unwrap(),
                hosts: Vec::new(),
                port: address.port(),
                private: true,
                is_by_mx: false,
                has_tls_policy: false,
            };
            let dialed =
                dial_one(&ours, None, &dialing, &target, "backup.a.example", address).await;
            match dialed {
                Ok(connection) => assert!(!is_ours, "{}", connection.greeting()),
                Err(why) => assert!(
                    is_ours && matches!(why, NoSession::Ourselves { .. }),
                    "{why}"
                ),
            }
        }
    }

    #[test]
    fn a_session_may_begin_with_either_address_family() {
        let [v6, v4]: [IpAddr; 2] = ["2001:db8::1", "192.0.2.1"].map(|ip| ip.parse().unwrap());
        assert_eq!(rotated(vec![v6, v4], 6), [v6, v4]);
        assert_eq!(rotated(vec![v6, v4], 7), [v4, v6]);
        assert_eq!(rotated(vec![v4], 7), [v4]);
    }

    #[test]
    fn addresses_are_taken_apart_in_all_their_forms() {
        assert_eq!(split("[::1]:25"), Some(("[::1]", 25)));
        assert_eq!(split("mx.example:2525"), Some(("mx.example", 2525)));
        assert_eq!(split("mx.example"), None);
        assert_eq!(literal("[::1]"), Some("::1".parse().unwrap()));
        assert_eq!(literal("192.0.2.1"), Some("192.0.2.1".parse().unwrap()));
        assert_eq!(literal("mx.example"), None);
    }
}
