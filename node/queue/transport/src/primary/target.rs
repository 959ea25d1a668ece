//! Reads from the ledger where a domain's mail goes now, and opens an SMTP session with that server.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster::random_id;
use holdfast_ledger::members::drill::DRILL_DOMAIN;
use holdfast_ledger::{KvError, KvRead, Route, RouteTls, level, query};
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_mail::{Domain, DownReason, Unreached};
use holdfast_net::dns::{Exchangers, Resolver};
use holdfast_net::tls::Trust;
use holdfast_smtp::PORT;
use holdfast_smtp::client::{OriginalClient, Protocol, Xclient};
use holdfast_smtp::login::Login;
use tokio::time::timeout;

use super::hosts::{self, Host};
use super::relay::Relay;
use super::{dial, original_client, tls_policy, zone_requests};
use crate::primary::dial::{CONNECT_TIMEOUT, NoSession, Target, literal};
use crate::primary::reversed::ReversedConnections;
use crate::smtp_io::client::{ClientInfo, Connection, Dialing, Security};
use holdfast_context::Cluster;

/// The timeout for the reverse DNS of the original client. After it, XCLIENT sends `[TEMPUNAVAIL]` as the name, and
/// Postfix defers the mail.
const NAMES_TIME_MAX: Duration = Duration::from_secs(5);

/// The timeout for the MX records of a domain with a named primary.
const EXCHANGERS_TIME_MAX: Duration = Duration::from_secs(5);

pub struct Destination {
    pub cluster: Cluster,
    pub resolver: Arc<Resolver>,
    pub domain: Domain,
    /// Connections that customers have reversed with ATRN, and that wait for mail.
    pub reversed: ReversedConnections,
    pub relay: Option<Arc<Relay>>,
}

#[derive(Clone, Copy, Debug)]
pub struct Purpose<'a> {
    /// Caps each wait until the session is ready for mail.
    pub opening_wait_max: Duration,
    /// The client that brought the mail. `None`: the session is a check, or for mail that this cluster wrote.
    pub client: Option<&'a OriginalClient>,
    /// Sessions under TLS keep breaking. Then mail goes in clear text, unless the route requires TLS.
    pub avoid_tls: bool,
    /// The addresses that have deferred the message in this attempt.
    pub tried: &'a [SocketAddr],
    /// Whether the domain's DNS records apply to a session with a named primary. They do not apply to a check of the
    /// server, whose result also counts for the server's other domains.
    pub reads_zone: bool,
}

impl Purpose<'_> {
    /// A session that carries no client's mail.
    pub fn own(opening_wait_max: Duration) -> Self {
        Self {
            opening_wait_max,
            client: None,
            avoid_tls: false,
            tried: &[],
            reads_zone: true,
        }
    }

    /// A session that shows how the server is, whatever the domain's zone says.
    pub fn of_server(opening_wait_max: Duration) -> Self {
        Self {
            reads_zone: false,
            ..Self::own(opening_wait_max)
        }
    }
}

/// Why there is no session with the primary. Mail stays queued in every case.
#[derive(Debug, thiserror::Error)]
pub enum Unreachable {
    #[error("the domain has no record of its primary; mail is kept; configure the domain again")]
    NoPrimary,
    #[error("the customer is not signed in to receive the domain's mail; mail is kept until then")]
    NotSignedIn,
    #[error(transparent)]
    State(#[from] KvError),
    #[error(transparent)]
    NoSession(#[from] NoSession),
}

impl Unreachable {
    pub fn reason(&self) -> DownReason {
        match self {
            Self::NoSession(NoSession::NotNow(cause) | NoSession::Policy(cause)) => {
                DownReason::kept(cause)
            }
            Self::NoSession(NoSession::Unavailable(why)) => DownReason::kept(why.cause()),
            Self::NoSession(NoSession::Drill) => DownReason::kept(dial::DRILL),
            other => DownReason::plain(other.to_string()),
        }
    }

    pub fn how(&self) -> Unreached {
        match self {
            Self::NoSession(why) => why.how(),
            Self::NoPrimary | Self::NotSignedIn | Self::State(_) => Unreached::Other,
        }
    }

    /// The DNS says that no server accepts the domain's mail, and waiting does not help. Returns the reply for the
    /// sender, which begins with a status (RFC 3463, RFC 7505 section 4.2).
    pub fn final_reply(&self) -> Option<String> {
        match self {
            Self::NoSession(NoSession::NoDomain(_)) => Some(format!("5.1.2 {self}")),
            Self::NoSession(NoSession::NullMx(_)) => Some(format!("5.1.10 {self}")),
            Self::NoSession(NoSession::NoServer(_)) => Some(format!("5.4.4 {self}")),
            _ => None,
        }
    }

    /// Waiting does not help: an operator has to change the domain's record.
    pub fn needs_an_operator(&self) -> bool {
        match self {
            Self::NoPrimary => true,
            Self::NotSignedIn | Self::State(_) => false,
            Self::NoSession(why) => why.needs_an_operator(),
        }
    }

    /// The reason is not this node's connection, so other nodes would fail too.
    pub fn is_same_for_all_nodes(&self) -> bool {
        self.needs_an_operator() || matches!(self, Self::NotSignedIn | Self::State(_))
    }

    /// The host that was tried last.
    pub fn host(&self) -> Option<IpAddr> {
        match self {
            Self::NoSession(NoSession::Unavailable(why)) => Some(why.address().ip()),
            _ => None,
        }
    }

    pub fn is_session_lost(&self) -> bool {
        matches!(self, Self::NoSession(why) if why.is_session_lost())
    }

    /// The error, if it suggests that the host is at its connection limit.
    pub fn turned_away(&self) -> Option<&NoSession> {
        match self {
            Self::NoSession(why) if why.is_turned_away() => Some(why),
            _ => None,
        }
    }

    pub fn is_rate_limit(&self) -> bool {
        matches!(self, Self::NoSession(why) if why.is_rate_limit())
    }

    /// The primary refuses this cluster, and may ban an address that tries too often.
    pub fn refuses_cluster(&self) -> bool {
        matches!(self, Self::NoSession(why) if why.refuses_cluster())
    }
}

/// Where a domain's mail goes and with which settings, read from one snapshot.
#[derive(PartialEq)]
pub struct NextHop {
    endpoint: Endpoint,
    route: Route,
}

impl NextHop {
    /// Whether the primary may get the original client of each message, by XCLIENT or PROXY.
    pub fn names_clients(&self) -> bool {
        let is_reversed = matches!(
            self.endpoint,
            Endpoint::Reversed | Endpoint::ReversedElsewhere
        );
        self.route.client_info != holdfast_ledger::ClientInfo::Never && !is_reversed
    }

    pub fn is_tls_optional(&self) -> bool {
        self.route.tls.is_optional()
    }
}

#[derive(PartialEq)]
enum Endpoint {
    Host(String, u16),
    /// The address in the customer's `ReceiveSession`.
    ReceiveSession(SocketAddr),
    /// The hosts in the domain's MX records.
    Exchangers,
    /// A host below a customer's domain: its MX hosts that rank before ours, or else the host itself.
    Subdomain,
    Relay(Arc<Relay>),
    /// A connection that the customer made to this node (ATRN).
    Reversed,
    /// An ATRN connection to another node.
    ReversedElsewhere,
    /// This node's substitute for a primary, in a drill.
    Sink(SocketAddr),
}

impl Destination {
    /// A session that carries no client's mail.
    pub async fn open(&self, opening_wait_max: Duration) -> Result<Connection, Unreachable> {
        self.open_for(Purpose::own(opening_wait_max)).await
    }

    pub fn open_for<'a>(
        &'a self,
        purpose: Purpose<'a>,
    ) -> BoxFuture<'a, Result<Connection, Unreachable>> {
        Box::pin(async move {
            let NextHop { endpoint, route } = self.read_next_hop()?;
            match endpoint {
                Endpoint::Reversed => self
                    .reversed
                    .take(&self.domain)
                    .ok_or(Unreachable::NotSignedIn),
                endpoint => self.open_at(endpoint, route, purpose).await,
            }
        })
    }

    /// Opens a session for a domain that belongs to no customer, even if no mail is queued for it.
    pub fn open_external<'a>(
        &'a self,
        purpose: Purpose<'a>,
    ) -> BoxFuture<'a, Result<Connection, Unreachable>> {
        Box::pin(async move {
            self.open_at(self.external(), route_to_strangers(), purpose)
                .await
        })
    }

    /// The hosts that mail goes to now. There are none if the customer makes the connection.
    pub async fn hosts(&self) -> Result<Target<'_>, Unreachable> {
        let NextHop { endpoint, route } = self.read_next_hop()?;
        self.hosts_at(&endpoint, &route).await
    }

    async fn hosts_at(
        &self,
        endpoint: &Endpoint,
        route: &Route,
    ) -> Result<Target<'_>, Unreachable> {
        let cluster = &self.cluster;
        let resolver = &*self.resolver;
        let domain = &self.domain;
        let by_mx = |hosts| Target {
            domain,
            hosts,
            port: PORT,
            private: route.private,
            is_by_mx: true,
            has_tls_policy: true,
        };
        // A configured address is allowed, private or not. The address of a `ReceiveSession` might be a proxy in front
        // of this node, or a machine in the same network.
        let (host, port, private) = match endpoint {
            Endpoint::ReceiveSession(to) => (to.ip().to_string(), to.port(), route.private),
            Endpoint::Host(host, port) => (
                host.clone(),
                *port,
                route.private || literal(host).is_some(),
            ),
            Endpoint::Relay(relay) => (relay.host.clone(), relay.port, true),
            Endpoint::Sink(to) => (to.ip().to_string(), to.port(), true),
            Endpoint::Reversed | Endpoint::ReversedElsewhere => {
                return Err(Unreachable::NotSignedIn);
            }
            Endpoint::Subdomain => {
                return Ok(by_mx(
                    hosts::of_subdomain(cluster, resolver, domain, random_id() as u32).await?,
                ));
            }
            Endpoint::Exchangers => {
                return Ok(by_mx(
                    hosts::exchangers(cluster, resolver, domain, random_id() as u32).await?,
                ));
            }
        };
        Ok(Target {
            domain,
            hosts: vec![Host::named(resolver, &host).await],
            port,
            private,
            is_by_mx: false,
            has_tls_policy: false,
        })
    }

    /// Applies the domain's zone to its named primary: notices a move, and gives an MX host the domain's TLS policy.
    async fn apply_zone(&self, target: &mut Target<'_>, route: &Route) -> Result<(), Unreachable> {
        let (cluster, domain) = (&self.cluster, &self.domain);
        let Some(host) = target.hosts.first_mut() else {
            return Ok(());
        };
        let as_first_mx = match query::domain(&cluster.view(), domain)? {
            Some(record) => query::zone_of_primary(&cluster.view(), &record)?,
            None => None,
        };
        let may_have_policy = route.tls == RouteTls::Auto
            && target.port == PORT
            && host.addresses.known.iter().any(|ip| is_public(*ip));
        if cluster.level() < level::ZONE_FACTS || as_first_mx.is_none() && !may_have_policy {
            return Ok(());
        }
        let found = timeout(
            EXCHANGERS_TIME_MAX,
            self.resolver.exchangers(domain.as_str()),
        );
        let name = match found.await {
            Ok(Ok(Exchangers::Mx(records))) => {
                if let Some(zone) = &as_first_mx {
                    zone_requests::catch_up(cluster, domain, zone, &records).await?;
                }
                if !may_have_policy {
                    return Ok(());
                }
                let name = tls_policy::name_as_exchanger(&self.resolver, host, &records);
                timeout(EXCHANGERS_TIME_MAX, name).await.ok().flatten()
            }
            Ok(Ok(Exchangers::Implicit | Exchangers::NoDomain)) => None,
            // An attacker who blocks the DNS must not turn the policy off, so the last check counts.
            Ok(Err(_)) | Err(_) => as_first_mx.filter(|_| may_have_policy).and_then(|zone| {
                let named = zone.first_mx.iter().find(|mx| **mx == host.name);
                named.or(zone.first_mx.first()).cloned()
            }),
        };
        if let Some(name) = name {
            (host.name, target.has_tls_policy) = (name, true);
        }
        Ok(())
    }

    fn open_at<'a>(
        &'a self,
        endpoint: Endpoint,
        route: Route,
        purpose: Purpose<'a>,
    ) -> BoxFuture<'a, Result<Connection, Unreachable>> {
        Box::pin(async move {
            let route = match &endpoint {
                Endpoint::Relay(relay) => relay.route().await?,
                _ => route,
            };
            let cluster = &self.cluster;
            let mut target = self.hosts_at(&endpoint, &route).await?;
            if purpose.reads_zone && matches!(endpoint, Endpoint::Host(..)) {
                Box::pin(self.apply_zone(&mut target, &route)).await?;
            }
            let client_info = self.client_info(&route, purpose.client).await;
            let identity = cluster.certificate().filter(|_| route.certificate);
            let dialing = Dialing {
                security: security(&route, purpose.avoid_tls),
                protocol: if route.lmtp {
                    Protocol::Lmtp
                } else {
                    Protocol::Smtp
                },
                login: route.login.map(|(user, secret)| Login { user, secret }),
                client_info,
                identity,
                ..Dialing::new(
                    &cluster.me().smtp_name,
                    CONNECT_TIMEOUT,
                    purpose.opening_wait_max,
                )
            };
            let mut connection =
                dial::dial(cluster, &self.resolver, &dialing, &target, purpose.tried).await?;
            connection.is_client_optional = route.client_info == holdfast_ledger::ClientInfo::Auto;
            Ok(connection)
        })
    }

    async fn client_info(&self, route: &Route, client: Option<&OriginalClient>) -> ClientInfo {
        use holdfast_ledger::ClientInfo as Wanted;
        let client = client.filter(|client| original_client::may_be_named(client));
        match (route.client_info, client) {
            (Wanted::Never, _) => ClientInfo::None,
            (Wanted::Proxy, client) => ClientInfo::Proxy(client.cloned()),
            (Wanted::Auto | Wanted::Xclient, None) => ClientInfo::Xclient(None),
            (Wanted::Auto | Wanted::Xclient, Some(client)) => ClientInfo::Xclient(Some(Xclient {
                names: original_client::names(&self.resolver, client.address, NAMES_TIME_MAX).await,
                client: client.clone(),
            })),
        }
    }

    /// Reads endpoint and route from one snapshot, so that no server gets the login that is meant for another one.
    fn read_next_hop(&self) -> Result<NextHop, Unreachable> {
        let view = self.cluster.view();
        Ok(NextHop {
            endpoint: self.endpoint(&view)?,
            route: self.route(&view)?,
        })
    }

    /// The route of the domain. A subdomain inherits its parent's route, except for the login, LMTP (RFC 2033 section
    /// 5), XCLIENT and PROXY: those are set up only on the parent's own server.
    fn route(&self, view: &dyn KvRead) -> Result<Route, Unreachable> {
        Ok(match query::parent_domain(view, &self.domain)? {
            Some(parent) => Route {
                login: None,
                lmtp: false,
                client_info: holdfast_ledger::ClientInfo::Never,
                ..query::route(view, &parent)?
            },
            None if query::is_external(view, &self.domain)? => route_to_strangers(),
            None => query::route(view, &self.domain)?,
        })
    }

    fn endpoint(&self, view: &dyn KvRead) -> Result<Endpoint, Unreachable> {
        if self.domain.as_str() == DRILL_DOMAIN {
            let faults = self.cluster.fault_injector();
            let sink = faults.sink().filter(|_| !faults.primary_is_down());
            let down = || NoSession::Drill;
            return Ok(Endpoint::Sink(sink.ok_or_else(down)?));
        }
        let Some(record) = query::domain(view, &self.domain)? else {
            if query::parent_domain(view, &self.domain)?.is_some() {
                let signed_in_only = query::policy(view, &self.domain)?.signed_in_only;
                return if signed_in_only {
                    Err(Unreachable::NotSignedIn)
                } else {
                    Ok(Endpoint::Subdomain)
                };
            }
            let has_outgoing_mail = query::counts(view, &self.domain)?.messages > 0;
            return has_outgoing_mail
                .then(|| self.external())
                .ok_or(Unreachable::NoPrimary);
        };
        let session = query::receive_session(view, &self.domain)?;
        let session = session.filter(|session| self.cluster.time() < session.until);
        let atrn_node = session.as_ref().and_then(|session| session.over);
        match atrn_node {
            Some(node) if node == self.cluster.me().id => return Ok(Endpoint::Reversed),
            Some(_) => return Ok(Endpoint::ReversedElsewhere),
            None => {}
        }
        let policy = query::policy(view, &self.domain)?;
        if policy.signed_in_only {
            let to = session.ok_or(Unreachable::NotSignedIn)?.to;
            if !policy.at_host {
                return Ok(Endpoint::ReceiveSession(to));
            }
        }
        if query::route(view, &self.domain)?.by_mx {
            return Ok(Endpoint::Exchangers);
        }
        // The record may have U-labels, which the DNS and certificates do not have.
        let host = match Domain::parse(&record.primary.host) {
            Ok(name) => name.to_string(),
            Err(_) => record.primary.host,
        };
        Ok(Endpoint::Host(host, record.primary.port))
    }

    fn external(&self) -> Endpoint {
        self.relay
            .clone()
            .map_or(Endpoint::Exchangers, Endpoint::Relay)
    }

    /// Whether the domain belongs to no customer. A customer has sent mail to it, which goes by its MX records.
    pub fn is_external(&self) -> Result<bool, KvError> {
        let view = self.cluster.view();
        Ok(self.domain.as_str() != DRILL_DOMAIN && query::is_external(&view, &self.domain)?)
    }

    /// `None`: the mail has no next hop now, or the state cannot be read.
    pub fn next_hop(&self) -> Option<NextHop> {
        self.read_next_hop().ok()
    }

    /// Whether `next_hop` is still current, so that a connection to it can carry another message. The `ReceiveSession`
    /// might have ended, or the route might require TLS now.
    pub fn is_next_hop(&self, next_hop: &Option<NextHop>) -> bool {
        next_hop.is_some() && self.next_hop() == *next_hop
    }

    /// Whether the customer has an ATRN connection to another node. Only that node can deliver.
    pub fn is_atrn_elsewhere(&self) -> bool {
        let endpoint = self.endpoint(&self.cluster.view());
        matches!(endpoint, Ok(Endpoint::ReversedElsewhere))
    }
}

/// Only a customer's own server learns the original client.
fn route_to_strangers() -> Route {
    Route {
        client_info: holdfast_ledger::ClientInfo::Never,
        ..Route::default()
    }
}

fn security(route: &Route, avoid_tls: bool) -> Security {
    match (route.tls, route.key) {
        (RouteTls::Auto | RouteTls::Opportunistic, _) if avoid_tls => Security::ClearText,
        (RouteTls::Auto | RouteTls::Opportunistic, _) => Security::Opportunistic,
        (_, Some(key)) => Security::Required(Trust::Key(key)),
        (RouteTls::Required, None) => Security::Required(Trust::Anyone),
        (RouteTls::Verified, None) => Security::Required(Trust::Roots),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mail_goes_in_clear_text_only_where_tls_is_optional() {
        let route = |tls| Route {
            tls,
            ..Route::default()
        };
        for (tls, security_then) in [
            (RouteTls::Opportunistic, Security::ClearText),
            (RouteTls::Required, Security::Required(Trust::Anyone)),
            (RouteTls::Verified, Security::Required(Trust::Roots)),
        ] {
            assert_eq!(security(&route(tls), true), security_then);
        }
        assert_eq!(security(&Route::default(), false), Security::Opportunistic);
    }

    #[test]
    fn a_reason_is_stored_as_in_0_3_0_and_read_back() {
        let why = Unreachable::from(NoSession::Unavailable(
            crate::smtp_io::client::Unavailable::Connect {
                address: ([192, 0, 2, 1], 25).into(),
                why: std::io::Error::other("refused"),
            },
        ));
        let stored = "no connection to 192.0.2.1:25: refused; mail is kept";
        assert_eq!([why.to_string(), why.reason().to_string()], [stored; 2]);
        for why in [why, Unreachable::NoPrimary, NoSession::Loop.into()] {
            let read = holdfast_mail::own_sentences::down_reason(&why.to_string());
            assert_eq!(read, why.reason());
        }
    }
}
