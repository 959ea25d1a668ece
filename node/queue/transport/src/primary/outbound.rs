//! Tries whether this node's connections get out. The sessions carry no mail, and pass the guards of `dial.rs`.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster_proto::Trial;
use holdfast_cluster_proto::trial::Outcome;
use holdfast_context::Cluster;
use holdfast_mail::Domain;
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_net::dns::Addresses;
use holdfast_smtp::PORT;
use holdfast_smtp::client::Closed;
use holdfast_system::spawn;
use tokio::time::timeout;

use super::dial::{CONNECT_TIMEOUT, NoSession, Target, dial};
use super::hosts::Host;
use super::own_nodes::is_greeting_of_ours;
use super::relay::Relay;
use super::reversed::ReversedConnections;
use super::target::{Destination, Purpose};
use crate::smtp_io::client::{self, Dialing, Security, Unavailable};

/// How long each function here takes at most.
pub const TIME_MAX: Duration = Duration::from_secs(25);

/// Some servers delay their greeting on purpose.
const OPENING_WAIT_MAX: Duration = Duration::from_secs(15);

/// A node greets at once. A load balancer in front of it may take a moment.
const BANNER_WAIT_MAX: Duration = Duration::from_secs(7);

/// Addresses of each family that are tried.
const ADDRESSES_MAX: usize = 2;

/// The address that has answered, or why none has.
type TrialResult = Result<SocketAddr, (Outcome, String)>;

/// Whether the host sends anything, even a refusal. `private`: it may have a private address.
pub fn try_server(
    cluster: &Cluster,
    host: String,
    port: u16,
    private: bool,
) -> BoxFuture<'_, Trial> {
    Box::pin(async move { limited(host.clone(), any_answer(cluster, &host, port, private)).await })
}

/// Whether the relay opens a session as for mail, with TLS and login.
pub fn try_relay(cluster: &Cluster, relay: Relay) -> BoxFuture<'_, Trial> {
    Box::pin(async move { limited(relay.host.clone(), session(cluster, relay)).await })
}

/// What port 25 of an address has said.
#[derive(Debug)]
pub enum Banner {
    /// The greeting of a node of this cluster.
    Ours,
    /// Another greeting, or a refusal.
    Other(String),
    /// Why there is none.
    Missing(String),
}

/// Reads the greeting at an address of `host`, and ends the session after EHLO.
pub fn read_banner<'a>(cluster: &'a Cluster, host: &'a str, ip: IpAddr) -> BoxFuture<'a, Banner> {
    Box::pin(async move {
        let dialing = Dialing {
            security: Security::ClearText,
            ..Dialing::new(&cluster.me().smtp_name, CONNECT_TIMEOUT, BANNER_WAIT_MAX)
        };
        match client::open(&dialing, (ip, PORT).into(), host).await {
            Ok(connection) => {
                let banner = connection.greeting().to_owned();
                spawn(connection.quit());
                if is_greeting_of_ours(&cluster.members(), &banner) {
                    Banner::Ours
                } else {
                    Banner::Other(format!("another server greets: {banner}"))
                }
            }
            Err(why) => match silence(&why) {
                Some(why) => Banner::Missing(why),
                None => Banner::Other(match why {
                    Unavailable::Session {
                        why: Closed::Busy(reply),
                        ..
                    } => reply,
                    _ => "the server does not speak SMTP".to_owned(),
                }),
            },
        }
    })
}

/// Why the server has sent nothing. `None`: it has sent something.
fn silence(why: &Unavailable) -> Option<String> {
    match why {
        Unavailable::Connect { why, .. } => Some(why.kind().to_string()),
        Unavailable::Session { why, .. } if why.is_before_greeting() => {
            Some("no greeting".to_owned())
        }
        _ => None,
    }
}

async fn limited(host: String, trying: impl Future<Output = TrialResult>) -> Trial {
    let tried = timeout(TIME_MAX, Box::pin(trying)).await;
    let tried = tried.unwrap_or_else(|_| Err(not_tried("there was no result in time")));
    let is_public_port_25 = matches!(&tried, Ok(it) if it.port() == PORT && is_public(it.ip()));
    let is_ipv6 = tried.as_ref().is_ok_and(SocketAddr::is_ipv6);
    let (outcome, why) = tried.err().unwrap_or((Outcome::Answered, String::new()));
    Trial {
        host,
        outcome: outcome.into(),
        why,
        is_public_port_25,
        is_ipv6,
    }
}

fn not_tried(why: impl ToString) -> (Outcome, String) {
    (Outcome::NotTried, why.to_string())
}

/// A session is always for a domain. This one never exists (RFC 2606 section 2).
fn no_domain() -> Result<Domain, (Outcome, String)> {
    Domain::parse("check.invalid").map_err(not_tried)
}

async fn session(cluster: &Cluster, relay: Relay) -> TrialResult {
    let destination = Destination {
        cluster: cluster.clone(),
        resolver: Arc::new(cluster.resolver().clone()),
        domain: no_domain()?,
        reversed: ReversedConnections::default(),
        relay: Some(Arc::new(relay)),
    };
    let opened = destination
        .open_external(Purpose::own(OPENING_WAIT_MAX))
        .await;
    let connection = opened.map_err(|why| (Outcome::Failed, why.reason().cause))?;
    let address = connection.address();
    spawn(connection.quit());
    Ok(address)
}

/// Many mail servers have only IPv4. So an answer over IPv6 counts only if the host or this node has no IPv4.
async fn any_answer(cluster: &Cluster, host: &str, port: u16, private: bool) -> TrialResult {
    let Addresses { mut known, missing } = Host::named(cluster.resolver(), host).await.addresses;
    known.sort();
    let (mut v4, mut v6): (Vec<_>, Vec<_>) = known.into_iter().partition(IpAddr::is_ipv4);
    v4.truncate(ADDRESSES_MAX);
    v6.truncate(ADDRESSES_MAX);
    let dialing = Dialing {
        security: Security::ClearText,
        ..Dialing::new(&cluster.me().smtp_name, CONNECT_TIMEOUT, OPENING_WAIT_MAX)
    };
    let domain = &no_domain()?;
    let mut failure = not_tried(missing.as_deref().unwrap_or("it has no address in the DNS"));
    let mut has_ipv4 = false;
    for ip in [v4, v6].concat() {
        if ip.is_ipv6() && has_ipv4 {
            break;
        }
        let target = Target {
            domain,
            hosts: vec![Host::named(cluster.resolver(), &ip.to_string()).await],
            port,
            private,
            is_by_mx: false,
            has_tls_policy: false,
        };
        let why = match dial(cluster, cluster.resolver(), &dialing, &target, &[]).await {
            Ok(connection) => {
                spawn(connection.quit());
                return Ok((ip, port).into());
            }
            Err(why) => why,
        };
        has_ipv4 |= ip.is_ipv4() && !why.is_without_route();
        failure = match why {
            NoSession::Unavailable(why) => match silence(&why) {
                Some(why) => (Outcome::Failed, why),
                None => return Ok(why.address()),
            },
            NoSession::Ourselves { .. } => not_tried("it is a node of this cluster"),
            NoSession::Private { .. } => not_tried("it has a private address"),
            other => not_tried(other),
        };
    }
    Err(failure)
}
