//! Port 25 accepts mail for configured domains. Submission accepts mail from customers who log in. Both answer
//! `250` only when a quorum has the message on disk, or the primary has accepted it.
//!
//! 1. `transaction/` answers the questions of an SMTP session (`holdfast_smtp::server`): who may send what.
//! 2. The `Received` line and the content go to the acceptor (`holdfast_cluster::acceptor`) while the client is still
//!    sending.
//! 3. At the end of the content the sender is checked (`holdfast_transport::sender_check`), and filters judge the
//!    message (`filters/`).
//! 4. The acceptor commits the message. If the outcome stays unknown, the node closes the connection without an answer.
//! 5. The acceptor learns whether the client got its `250`. A client that did not sends the message again.
//!
//! A message may also be passed through to a primary that is up (`pass_through/mod.rs`). Then nothing is proposed.
//!
//! | folder or file | has |
//! |---|---|
//! | `transaction/` | why a sender, a recipient or a message is rejected |
//! | `admission/` | whether a sender goes to a better host, and whether a recipient exists |
//! | `submission/` | the rules for mail that customers write, their logins, and DKIM signing |
//! | `filters/` | blocklists and rspamd |
//! | `pass_through/`, `deferred/` | what senders get while the primary is up |
//! | `recipient_verification.rs`, `postmaster.rs` | callouts to the primary, and mail to `<postmaster>` |
//! | `etrn.rs`, `primary_returned.rs` | two ways in which a client starts the delivery of queued mail |
//! | `failed_handshakes.rs` | which failed TLS handshakes are recorded |

pub mod admission;
mod deferred;
mod etrn;
mod failed_handshakes;
pub mod filters;
pub mod metrics;
mod pass_through;
mod postmaster;
mod primary_returned;
mod recipient_verification;
pub mod submission;
#[cfg(test)]
mod tests;
mod transaction;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures::future::BoxFuture;
use futures::future::join_all;
use holdfast_cluster::now;
use holdfast_cluster_proto::TraceEvent;
use holdfast_context::Cluster;
use holdfast_context::history::trace_event;
use holdfast_context::observe::Metrics;
use holdfast_ledger::query;
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_mail::{Address, Domain, Timestamp};
use holdfast_net::TcpConnection;
use holdfast_net::accept::{self, ConnectionHandler};
use holdfast_net::connection_limits::{ConnectionCounter, ConnectionLimits, ConnectionSlot};
use holdfast_net::dns::Resolver;
use holdfast_net::listen::Listener;
use holdfast_net::tls::SmtpServer;
use holdfast_smtp::reply::Reply;
use holdfast_smtp::server::{self, Service, Session};
use holdfast_system::spawn;
use holdfast_system::ticker::Ticker;
use holdfast_transport::pickup::PickupRequests;
use holdfast_transport::primary::better_host::BetterHosts;
use holdfast_transport::smtp_io::server::{HandshakeFailure, Stream, serve};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

pub use deferred::DeferredSenders;
use failed_handshakes::FailedHandshakes;
use filters::Filters;
use metrics::Counters;
use pass_through::limits::PassLimits;
use primary_returned::Primaries;
use recipient_verification::RecipientVerification;
use submission::Logins;
use transaction::Transaction;
pub use transaction::recipient::{is_invalid, names_another_host};

/// How long open transactions may take to finish when the node stops.
const FINISH_TIME_MAX: Duration = Duration::from_secs(15);

/// With both services, submission gets one fifth of the connections, so that neither can starve the other.
const SUBMISSION_SHARE: usize = 5;

/// The operator's settings. A session keeps the settings with which it began.
#[derive(Clone)]
pub struct Options {
    /// The name in the greeting and in `Received` lines.
    pub name: String,
    /// The mailbox for mail to `<postmaster>` without a domain, if the operator has set one.
    pub postmaster: Option<Address>,
    pub message_bytes_max: u64,
    /// Open sessions, for both services together. Each costs a task, a read buffer and a piece of content.
    pub connections_max: usize,
    /// Open sessions from one address, so that one sender cannot block the others.
    pub connections_per_client_max: usize,
    pub filters: Arc<Filters>,
    pub tls: SmtpServer,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListenerKind {
    /// Any client may send mail to the cluster's domains.
    Exchange,
    /// Customers who log in may send mail to any address.
    Submission {
        /// Implicit TLS (RFC 8314).
        tls: bool,
    },
}

struct OpenConnections {
    exchange: ConnectionCounter,
    submission: ConnectionCounter,
    has_both_services: bool,
}

impl OpenConnections {
    fn new(listeners: &[(ListenerKind, Listener)]) -> Self {
        let exchange = listeners
            .iter()
            .filter(|(kind, _)| *kind == ListenerKind::Exchange)
            .count();
        Self {
            exchange: ConnectionCounter::default(),
            submission: ConnectionCounter::default(),
            has_both_services: (1..listeners.len()).contains(&exchange),
        }
    }

    /// Counts a new connection, or returns the limit that it exceeds. `all` is the limit for both services together.
    fn enter(
        &self,
        kind: ListenerKind,
        client: IpAddr,
        all: usize,
        each_max: usize,
    ) -> Result<ConnectionSlot, &'static str> {
        // Each service has at least one connection.
        let share = (all / SUBMISSION_SHARE).max(1);
        let (counter, all_max) = match (kind, self.has_both_services) {
            (ListenerKind::Exchange, true) => (&self.exchange, all.saturating_sub(share).max(1)),
            (ListenerKind::Exchange, false) => (&self.exchange, all),
            (ListenerKind::Submission { .. }, true) => (&self.submission, share),
            (ListenerKind::Submission { .. }, false) => (&self.submission, all),
        };
        counter.enter(client, ConnectionLimits { all_max, each_max })
    }
}

pub struct Dependencies {
    pub cluster: Cluster,
    pub pickup_requests: Arc<PickupRequests>,
    pub resolver: Resolver,
    /// Whether the DNS can have the zones of the domains. Those of a sandbox are in no public zone.
    pub has_zones: bool,
    /// `None`: no client can log in.
    pub logins: Option<Arc<dyn Logins>>,
    pub metrics: Metrics,
}

struct Shared {
    cluster: Cluster,
    logins: Option<Arc<dyn Logins>>,
    counters: Counters,
    pickup_requests: Arc<PickupRequests>,
    verification: Arc<RecipientVerification>,
    better_hosts: Option<Arc<BetterHosts>>,
    deferred_senders: Arc<Mutex<DeferredSenders>>,
    pass_limits: PassLimits,
    failed_handshakes: FailedHandshakes,
    resolver: Resolver,
    /// The clock that says how long a primary has been up. Tests set it ahead.
    clock: fn() -> Timestamp,
}

impl Shared {
    fn new(dependencies: Dependencies) -> Self {
        let cluster = dependencies.cluster;
        let resolver = dependencies.resolver;
        let metrics = dependencies.metrics;
        let counters = Counters::default();
        metrics.register(|registry| counters.register(registry));
        Self {
            verification: RecipientVerification::new(cluster.clone(), resolver.clone()),
            better_hosts: (dependencies.has_zones)
                .then(|| BetterHosts::new(cluster.clone(), resolver.clone())),
            deferred_senders: Arc::default(),
            pass_limits: PassLimits::default(),
            failed_handshakes: FailedHandshakes::default(),
            pickup_requests: dependencies.pickup_requests,
            logins: dependencies.logins,
            cluster,
            counters,
            resolver,
            clock: now,
        }
    }
}

/// Serves `listeners` until `stop` is cancelled. Then it lets open transactions finish.
pub fn run(
    options: Arc<ArcSwap<Options>>,
    dependencies: Dependencies,
    listeners: Vec<(ListenerKind, Listener)>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let shared = Arc::new(Shared::new(dependencies));
        let open_connections = Arc::new(OpenConnections::new(&listeners));
        let primaries = Primaries::default();
        // These tasks end with this function.
        let mut background = JoinSet::new();
        start_background(&mut background, &shared, &primaries);
        let closing = shared.cluster.closing(&stop);
        let accepting = listeners.into_iter().map(|(kind, listener)| {
            let port = Port {
                kind,
                shared: shared.clone(),
                options: options.clone(),
                open_connections: open_connections.clone(),
                primaries: primaries.clone(),
                closing: closing.clone(),
            };
            accept::serve(listener, Arc::new(port), stop.cancelled())
        });
        let open = join_all(accepting).await;
        let finishing = open
            .into_iter()
            .map(|sessions| accept::finish(sessions, FINISH_TIME_MAX));
        let cut_off: usize = join_all(finishing).await.into_iter().sum();
        if cut_off > 0 {
            tracing::info!(
                sessions = cut_off,
                "sessions are cut off; nothing they sent was acknowledged"
            );
        }
    })
}

fn start_background(background: &mut JoinSet<()>, shared: &Arc<Shared>, primaries: &Primaries) {
    let cluster = || shared.cluster.clone();
    background.spawn(deferred::share(shared.deferred_senders.clone(), cluster()));
    background.spawn(shared.cluster.acceptor().report_unanswered());
    let resolver = shared.resolver.clone();
    background.spawn(primaries.clone().keep(cluster(), resolver));
}

struct Port {
    kind: ListenerKind,
    shared: Arc<Shared>,
    options: Arc<ArcSwap<Options>>,
    open_connections: Arc<OpenConnections>,
    primaries: Primaries,
    closing: watch::Receiver<bool>,
}

impl Port {
    /// The error is the reply to a client that is not served.
    fn enter(&self, client: IpAddr) -> Result<ConnectionSlot, Vec<u8>> {
        let Shared {
            cluster, counters, ..
        } = &*self.shared;
        // If the state cannot be read, the session reports the error.
        if query::is_rehearsal(&cluster.view()).unwrap_or(false) {
            let text =
                "this server is a rehearsal of a restore; the other mail exchangers take your mail";
            return Err(rejection(3, 2, text));
        }
        if cluster.is_drained() {
            tracing::debug!(%client, "sent to another node: this node is drained");
            let text = "this server is being maintained; the other mail exchangers take your mail";
            return Err(rejection(3, 2, text));
        }
        let options = self.options.load();
        let entered = self.open_connections.enter(
            self.kind,
            client,
            options.connections_max,
            options.connections_per_client_max,
        );
        entered.map_err(|why| {
            counters.turned_away.inc();
            tracing::info!(%client, "a connection was refused: {why}");
            cluster.note(TraceEvent {
                client: client.to_string(),
                text: why.into(),
                ..trace_event("turned_away")
            });
            let text = format!("{why}; try again later or at another of our mail exchangers");
            rejection(7, 0, &text)
        })
    }
}

impl ConnectionHandler for Port {
    fn admit(&self, client: IpAddr) -> Result<ConnectionSlot, Vec<u8>> {
        let Shared {
            cluster, counters, ..
        } = &*self.shared;
        // In a drill, this node looks like a host that is down.
        if cluster.fault_injector().is_dead() {
            return Err(Vec::new());
        }
        let admitted = self.enter(client);
        // A session that is served counts itself (`transaction/arrival.rs`).
        admitted.inspect_err(|_| {
            counters.connections.inc();
        })
    }

    async fn serve(&self, stream: TcpConnection, client: SocketAddr) {
        let shared = &self.shared;
        let client = client.ip();
        if self.kind == ListenerKind::Exchange && is_public(client) {
            let cluster = &shared.cluster;
            cluster.activity().reached_from_outside(cluster.time());
            cluster.activity().note_public_client(client);
        }
        let domains = self.primaries.at(client);
        if !domains.is_empty() {
            let under_way = Ticker::for_task("a primary has connected");
            spawn(start_delivery(shared.clone(), domains, under_way));
        }
        let options = self.options.load_full();
        let _served = shared.cluster.track_session();
        tokio::select! {
            () = session(shared, &options, self.kind, stream, client, self.closing.clone()) => {}
            () = shared.cluster.fault_injector().dies() => {}
        }
    }
}

/// The reply to a client that is not served now.
fn rejection(subject: u16, detail: u16, text: &str) -> Vec<u8> {
    Reply::new(421, subject, detail, text).to_bytes()
}

/// The greeting of a node that belongs to no cluster. Without a greeting, a client would wait for five minutes (RFC
/// 5321 section 4.5.3.2.1) before it tries the next mail exchanger.
pub fn not_in_service() -> Vec<u8> {
    let text =
        "this server is not in service yet; please try another mail exchanger, or try again later";
    rejection(3, 2, text)
}

/// Starts the delivery of queued mail, because the primary of these domains has connected to this node.
async fn start_delivery(shared: Arc<Shared>, domains: Vec<Domain>, _under_way: Ticker) {
    for domain in domains {
        let requests = &shared.pickup_requests;
        let started = requests.start(&shared.cluster, domain, "inbound");
        if let Err(why) = started.await {
            tracing::debug!("a primary connected, but its mail waits for the next try: {why}");
        }
    }
}

async fn session(
    shared: &Shared,
    options: &Options,
    kind: ListenerKind,
    stream: TcpConnection,
    client: IpAddr,
    stopped: watch::Receiver<bool>,
) {
    let is_tls = kind == ListenerKind::Submission { tls: true };
    let session = Session::new(server::Options {
        service: match kind {
            ListenerKind::Exchange => Service::Exchange,
            ListenerKind::Submission { .. } => Service::Submission,
        },
        secure: is_tls,
        ..server::Options::new(&options.name, options.message_bytes_max, !is_tls)
    });
    let mut transaction = Transaction::new(shared, options, client, stopped.clone());
    let stream = if is_tls {
        match Stream::secured(stream, &options.tls).await {
            Ok(stream) => stream,
            Err(error) => return broke_off(shared, client, &error),
        }
    } else {
        stream.into()
    };
    let tls = Some(options.tls.clone());
    match serve(stream, session, tls, &mut transaction, stopped).await {
        Ok(_) => transaction.ended("the client left"),
        Err(error) => {
            broke_off(shared, client, &error);
            transaction.ended(&error.to_string());
        }
    }
}

fn broke_off(shared: &Shared, client: IpAddr, error: &io::Error) {
    tracing::debug!(%client, "a session broke off: {error}");
    if let Some(failure) = HandshakeFailure::in_error(error) {
        (shared.failed_handshakes).record(&shared.cluster, client, failure);
    }
}
