//! On-demand mail relay (RFC 2645), port 366. A customer behind NAT, or with an address that changes, connects, logs in
//! and sends ATRN. Then client and server swap roles, and queued mail goes over the same connection.
//!
//! The node with the connection delivers. The ledger names it (`RenewReceiveSession`), and the other nodes do not
//! deliver for the domain meanwhile.

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::future::BoxFuture;
use holdfast_cluster::{now, random_id};
use holdfast_context::Cluster;
use holdfast_ledger::customers::account::{Account, Scopes};
use holdfast_ledger::{KvError, KvRead, Refusal, RouteTls, Stop, query};
use holdfast_mail::{Domain, Network};
use holdfast_net::TcpConnection;
use holdfast_net::accept;
use holdfast_net::accept::ConnectionHandler;
use holdfast_net::connection_limits::{ConnectionCounter, ConnectionLimits, ConnectionSlot};
use holdfast_net::listen::Listener;
use holdfast_net::rate_limit::RateLimit;
use holdfast_net::tls::SmtpServer;
use holdfast_smtp::reply::Reply;
use holdfast_smtp::server::{Named, Options, Question, Service, Session};
use holdfast_transport::primary::dial::CONNECT_TIMEOUT;
use holdfast_transport::primary::reversed::ReversedConnections;
use holdfast_transport::smtp_io::by_line::ByLine;
use holdfast_transport::smtp_io::client::{Connection, Dialing};
use holdfast_transport::smtp_io::server;
use holdfast_transport::smtp_io::server::{Caller, Stream};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, interval, timeout};
use tokio_util::sync::CancellationToken;

use crate::accounts::{Authenticator, Credentials, NotSignedIn};
use crate::pickup::receive_session::{RENEW_EVERY, ReceiveSession};
use crate::watch::unanswered_mail;

/// Concurrent connections. Each has a session, and a delivery while mail is sent.
const CUSTOMERS_MAX: usize = 500;

/// Connections of one client at a time. A customer needs one, and an office with several servers a few. Without this
/// limit, one host that never logs in could take all connections.
const CUSTOMERS_PER_CLIENT_MAX: usize = 10;

/// New connections of one client within [`CLIENT_PERIOD`].
const CLIENT_CALLS_MAX: u32 = 30;
const CLIENT_PERIOD: Duration = Duration::from_secs(60);

/// The time from the connection to the login. A customer's server logs in at once. This is enough for the slowest line
/// and a wrong password or two.
const LOGIN_TIME_MAX: Duration = Duration::from_secs(60);

/// How long the server waits for the first byte before it sends the greeting. A client with implicit TLS, such as
/// fetchmail, speaks first. Others wait for the greeting.
const TLS_WAIT_MAX: Duration = Duration::from_millis(500);

/// The first byte of a TLS handshake (RFC 8446 section 5.1).
const TLS_HANDSHAKE: u8 = 22;

/// Domains in one session. Their mail is sent one domain after the other.
const DOMAINS_MAX: usize = 100;

/// How long the customer's server may take for each step until it has answered EHLO. RFC 5321 section 4.5.3.2.1 allows
/// five minutes, but this server has just connected.
const OPENING_WAIT_MAX: Duration = Duration::from_secs(60);

/// How long the connection waits until a delivery takes it. Another node may have the domain's lease, and needs less
/// time than this to release it.
const DELIVERY_WAIT_MAX: Duration = Duration::from_secs(30);

pub struct OnDemand {
    pub name: String,
    pub cluster: Cluster,
    pub tls: Arc<ArcSwap<SmtpServer>>,
    pub authenticator: Arc<Authenticator>,
    pub reversed: ReversedConnections,
}

/// Serves `listener` until `stop` is cancelled. From then on, sessions end before client and server swap roles.
/// Mail that is under way over such a connection is left to the delivery, which stops later.
pub fn run(
    service: OnDemand,
    listener: Listener,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let port = Port {
            closing: service.cluster.closing(&stop),
            service,
            calls: Mutex::default(),
            connections: ConnectionCounter::default(),
        };
        let mut open = accept::serve(listener, Arc::new(port), stop.cancelled()).await;
        open.detach_all();
    })
}

struct Port {
    service: OnDemand,
    closing: watch::Receiver<bool>,
    /// The connection rate of each client.
    calls: Mutex<RateLimit<Network>>,
    connections: ConnectionCounter,
}

impl ConnectionHandler for Port {
    fn admit(&self, client: IpAddr) -> Result<ConnectionSlot, Vec<u8>> {
        if !RateLimit::client_within(&self.calls, client, CLIENT_PERIOD, CLIENT_CALLS_MAX) {
            return Err(refusal(7, 0, "too many connections; try again in a minute"));
        }
        if self.service.cluster.is_drained() {
            let why = "this server is under maintenance; connect to another one";
            return Err(refusal(3, 2, why));
        }
        let limits = ConnectionLimits {
            all_max: CUSTOMERS_MAX,
            each_max: CUSTOMERS_PER_CLIENT_MAX,
        };
        let entered = self.connections.enter(client, limits);
        entered.map_err(|why| refusal(7, 0, why))
    }

    async fn serve(&self, stream: TcpConnection, client: SocketAddr) {
        let _served = self.service.cluster.track_session();
        if let Err(why) = serve_one(&self.service, stream, client, self.closing.clone()).await {
            tracing::debug!(client = %client.ip(), "an ATRN session was aborted: {why}");
        }
    }
}

/// The 421 reply to a connection that is not admitted.
fn refusal(subject: u16, detail: u16, why: &str) -> Vec<u8> {
    Reply::new(421, subject, detail, why).to_bytes()
}

async fn serve_one(
    service: &OnDemand,
    stream: TcpConnection,
    peer: SocketAddr,
    stopped: watch::Receiver<bool>,
) -> io::Result<()> {
    let secure = begins_tls(&stream).await;
    let session = Session::new(Options {
        service: Service::OnDemand,
        secure,
        challenge: Some(format!("<{:x}.{}@{}>", random_id(), now().0, service.name)),
        // No mail is accepted here.
        ..Options::new(&service.name, 0, !secure)
    });
    let (login_pending, login) = oneshot::channel();
    let mut handler = AtrnSession {
        service,
        peer,
        login_pending: Some(login_pending),
        customer: None,
        reads_by_line: false,
        granted: Vec::new(),
    };
    let tls = service.tls.load().as_ref().clone();
    let stream = if secure {
        Stream::secured(stream, &tls).await?
    } else {
        stream.into()
    };
    let connection = tokio::select! {
        served = server::serve(stream, session, Some(tls), &mut handler, stopped) => served?,
        () = login_timeout(login) => return Err(io::ErrorKind::TimedOut.into()),
    };
    if let (Some(mut connection), Some(customer)) = (connection, handler.customer) {
        if handler.reads_by_line {
            connection = Box::new(ByLine(connection));
        }
        deliver(service, connection, &customer, handler.granted).await;
    }
    Ok(())
}

async fn begins_tls(stream: &TcpConnection) -> bool {
    let mut first = [0];
    let peeked = timeout(TLS_WAIT_MAX, stream.peek(&mut first)).await;
    matches!(peeked, Ok(Ok(1))) && first == [TLS_HANDSHAKE]
}

/// Resolves if the client does not log in in time. The other end of `login` is dropped at the login.
async fn login_timeout(login: oneshot::Receiver<Infallible>) {
    if timeout(LOGIN_TIME_MAX, login).await.is_ok() {
        std::future::pending().await
    }
}

struct AtrnSession<'a> {
    service: &'a OnDemand,
    peer: SocketAddr,
    /// Dropping this sender at the login cancels the timeout in [`login_timeout`].
    login_pending: Option<oneshot::Sender<Infallible>>,
    customer: Option<Customer>,
    /// The client logged in with CRAM-MD5, so it is fetchmail, which reads one line at a time.
    reads_by_line: bool,
    granted: Vec<ReceiveSession>,
}

/// A client that has logged in.
struct Customer {
    account: Account,
    credentials: Credentials,
    peer: SocketAddr,
}

impl server::SessionHandler for AtrnSession<'_> {
    fn replica(&self) -> Option<holdfast_cluster::Replica> {
        Some((*self.service.cluster).clone())
    }

    async fn ask(&mut self, question: Question, _session: &Session) -> Option<Reply> {
        Some(match question {
            Question::Login(login) => {
                let authenticator = &self.service.authenticator;
                let cluster = &self.service.cluster;
                let customer =
                    authenticator.program(cluster, &login, self.peer.ip(), self.scopes());
                self.log_in(customer.await)
            }
            Question::Proof(proof) => {
                let authenticator = &self.service.authenticator;
                let cluster = &self.service.cluster;
                let customer = authenticator.proof(cluster, &proof, self.peer.ip(), self.scopes());
                self.reads_by_line = true;
                self.log_in(customer.await)
            }
            Question::Atrn(domains) => self.atrn(domains).await,
            // The session rejects mail here.
            _ => Reply::new(502, 5, 1, "not here"),
        })
    }

    async fn body(&mut self, _bytes: Vec<u8>) {}

    fn rejected(&mut self, reply: &Reply, _: Option<Named>) {
        tracing::info!(client = %self.peer.ip(), code = reply.code, text = ?reply.lines, "an ATRN client was refused");
    }

    fn reset(&mut self) {}
}

impl Customer {
    /// Why a domain's mail must not go over this connection, if so. A password can be stolen, so the operator says for
    /// which domains a password is enough, and from which addresses.
    fn denial(&self, view: &dyn KvRead, domain: &Domain) -> Result<Option<&'static str>, KvError> {
        let route = query::route(view, domain)?;
        let policy = query::policy(view, domain)?;
        Ok(if !policy.atrn {
            Some("ATRN is off for this domain; ask your provider")
        } else if let Some(stop) = query::may_leave(view, domain, query::now(view)?)?.stop() {
            match stop {
                Stop::Paused(_) => Some("delivery is paused; end the pause in the portal"),
                Stop::Moved { .. } => Some("the domain's first MX has changed; ask your provider"),
            }
        } else if !query::pickup_acl(view, domain)?.include(self.peer.ip()) {
            Some("not from your address")
        } else if route.key.is_some() || route.tls == RouteTls::Verified {
            // On this connection the customer's server is the TLS client, and has no certificate.
            Some("the domain's mail may only go to a server with a verified certificate")
        } else {
            None
        })
    }

    /// Why a domain's mail must no longer go to the customer, if so. A session may last for hours, and password and
    /// rights may change in that time.
    fn lost_access(
        &self,
        view: &dyn KvRead,
        domain: &Domain,
    ) -> Result<Option<&'static str>, KvError> {
        Ok(match self.credentials.account(view, now())? {
            None => Some("the password or token is no longer valid"),
            Some(account) if !account.domains.contains(domain) => {
                Some("the domain no longer belongs to the account")
            }
            Some(_) => self.denial(view, domain)?,
        })
    }

    async fn renew(&self, receive_session: &ReceiveSession) -> Result<(), String> {
        let may_answer = receive_session.cluster.may_answer_people();
        may_answer.map_err(|behind| behind.to_string())?;
        let lost = self.lost_access(&receive_session.cluster.view(), &receive_session.domain);
        if let Some(why) = lost.map_err(|error| error.to_string())? {
            return Err(why.to_owned());
        }
        receive_session.renew().await.map_err(|why| why.to_string())
    }
}

impl AtrnSession<'_> {
    fn scopes(&self) -> Scopes {
        Scopes {
            fetch: true,
            ..Scopes::default()
        }
    }

    fn log_in(&mut self, outcome: Result<(Account, Credentials), NotSignedIn>) -> Reply {
        match outcome {
            Ok((account, credentials)) => {
                self.login_pending = None;
                self.customer = Some(Customer {
                    account,
                    credentials,
                    peer: self.peer,
                });
                Reply::new(235, 7, 0, "welcome")
            }
            Err(why) => why.to_reply(),
        }
    }

    /// The replies are those of RFC 2645 section 5.2.1.
    async fn atrn(&mut self, asked: Vec<Domain>) -> Reply {
        let Some(customer) = &self.customer else {
            return Reply::new(530, 7, 0, "log in first (AUTH)");
        };
        if let Err(behind) = self.service.cluster.may_answer_people() {
            return Reply::new(451, 3, 0, format!("unable to process ATRN now: {behind}"));
        }
        let account = &customer.account;
        let owned = |name: &Domain| {
            let mut domains = account.domains.iter();
            domains.find(|domain| domain.own_name() == *name).cloned()
        };
        // RFC 2645 section 5.2.1: if one domain is denied, all are.
        let Some(asked) = asked.iter().map(owned).collect::<Option<Vec<_>>>() else {
            let text = "ATRN request refused: a domain does not belong to your account";
            return Reply::new(450, 7, 1, text);
        };
        let view = self.service.cluster.view();
        let unreadable = |error: KvError| {
            tracing::error!("{error}");
            Reply::new(451, 3, 0, "the state cannot be read; try again")
        };
        // Without names, the client gets those of its domains that are allowed.
        let is_named = !asked.is_empty();
        let candidates = if is_named { &asked } else { &account.domains };
        let mut denied = None;
        let mut wanted = Vec::new();
        for domain in candidates {
            match customer.denial(&view, domain) {
                Ok(None) => wanted.push(domain.clone()),
                Ok(Some(why)) => denied = Some(why),
                Err(error) => return unreadable(error),
            }
        }
        if let Some(why) = denied.filter(|_| is_named || wanted.is_empty()) {
            return Reply::new(450, 7, 1, format!("ATRN request refused: {why}"));
        }
        for domain in &wanted {
            if let Err(error) = unanswered_mail::requeue(&self.service.cluster, domain).await {
                return unreadable(error);
            }
        }
        let view = self.service.cluster.view();
        let has_mail =
            |domain: &Domain| query::queued(&view, domain, None, 1).map(|h| !h.is_empty());
        let mut waiting = Vec::new();
        for domain in wanted {
            match has_mail(&domain) {
                Ok(true) => waiting.push(domain),
                Ok(false) => {}
                Err(error) => return unreadable(error),
            }
        }
        if waiting.is_empty() && !self.service.cluster.is_current() {
            let text = "this node is catching up; try again or connect to another one";
            return Reply::new(451, 3, 0, text);
        }
        if waiting.is_empty() {
            return Reply::new(453, 0, 0, "You have no mail");
        }
        waiting.truncate(DOMAINS_MAX);
        let me = self.service.cluster.me().id;
        let mut granted = Vec::new();
        for domain in waiting {
            let cluster = self.service.cluster.clone();
            let begun = ReceiveSession::begin(cluster, domain, &account.name, self.peer, Some(me));
            match begun.await {
                Ok(receive_session) => granted.push(receive_session),
                Err(why) if why.reason == Some(Refusal::OtherReceiveSession) => {
                    tracing::info!(client = %self.peer.ip(), %why, "ATRN was refused");
                    let text =
                        "ATRN request refused: the mail is being delivered to another address now";
                    return Reply::new(450, 3, 2, text);
                }
                Err(why) => {
                    return Reply::new(451, 3, 2, format!("unable to process ATRN now: {why}"));
                }
            }
        }
        self.granted = granted;
        Reply::new(250, 0, 0, "OK now reversing the connection")
    }
}

/// Sends the mail of one domain after the other to the customer's server.
async fn deliver(
    service: &OnDemand,
    connection: Caller,
    customer: &Customer,
    granted: Vec<ReceiveSession>,
) {
    let peer = customer.peer;
    let helo = &service.cluster.me().smtp_name;
    let dialing = Dialing::new(helo, CONNECT_TIMEOUT, OPENING_WAIT_MAX);
    let opened = async {
        // The customer's server may be slow to greet. The receive sessions must not end meanwhile.
        let mut renewals = interval(RENEW_EVERY);
        let opening = Connection::reversed(connection, peer, &dialing, service.cluster.cache());
        tokio::pin!(opening);
        loop {
            tokio::select! {
                opened = &mut opening => return opened.map_err(|why| why.to_string()),
                _ = renewals.tick() => for receive_session in &granted {
                    customer.renew(receive_session).await?;
                },
            }
        }
    };
    let mut connection = match opened.await {
        Ok(connection) => connection,
        Err(why) => {
            tracing::info!(client = %peer.ip(), "the client of an ATRN session does not accept mail: {why}");
            return;
        }
    };
    let mut rest = granted.into_iter();
    while let Some(receive_session) = rest.next() {
        if service.cluster.is_drained() {
            // The client connects to another node for the rest.
            break;
        }
        let domain = receive_session.domain.clone();
        tracing::info!(%domain, client = %peer.ip(), account = receive_session.account, "mail is delivered over an ATRN connection");
        let (return_sender, returned) = oneshot::channel();
        connection.returns_to(return_sender);
        service.reversed.offer(domain.clone(), connection);
        let later = rest.as_slice();
        match until_returned(service, customer, &receive_session, later, returned).await {
            Some(returned) => connection = returned,
            None => return,
        }
    }
    connection.quit().await;
}

/// Renews the receive sessions until the delivery returns the connection. `None`: the connection is lost.
async fn until_returned(
    service: &OnDemand,
    customer: &Customer,
    now: &ReceiveSession,
    later: &[ReceiveSession],
    mut returned: oneshot::Receiver<Connection>,
) -> Option<Connection> {
    let begun = Instant::now();
    let mut renewals = interval(RENEW_EVERY);
    loop {
        tokio::select! {
            connection = &mut returned => return connection.ok(),
            _ = renewals.tick() => {
                for receive_session in std::iter::once(now).chain(later) {
                    if let Err(why) = customer.renew(receive_session).await {
                        tracing::info!(domain = %receive_session.domain, "an ATRN session ends: {why}");
                        drop(service.reversed.take(&now.domain));
                        return None;
                    }
                }
                if begun.elapsed() >= DELIVERY_WAIT_MAX
                    && let Some(mut untaken) = service.reversed.take(&now.domain)
                {
                    untaken.cancel_return();
                    return Some(untaken);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn only_a_client_without_a_login_is_disconnected() {
        let begun = Instant::now();
        let (login_pending, login) = oneshot::channel();
        login_timeout(login).await;
        assert_eq!(begun.elapsed(), LOGIN_TIME_MAX);
        drop(login_pending);

        let (login_pending, login) = oneshot::channel();
        drop(login_pending);
        let late = timeout(2 * LOGIN_TIME_MAX, login_timeout(login));
        assert!(late.await.is_err());
    }
}
