//! Whether a *better host* answers now: one that a domain's zone lists before the nodes, at a public address, on port 25.
//! Then senders are asked to deliver there (`--while-up defer`).
//!
//! A sender comes to a node because that host has failed it, or to get past its checks. Only a probe that begins after
//! the sender came can tell which. So each sender waits for the next probe, and all senders and domains of a server share
//! it. A server gets one probe in a second at most.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::{KvError, KvRead, Policy, WhileUp, query};
use holdfast_mail::checkup::Leaves;
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_mail::{Domain, Network, mutant};
use holdfast_net::dns::Resolver;
use holdfast_net::rate_limit::RateLimit;
use holdfast_smtp::PORT;
use holdfast_system::spawn;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until, timeout};

use super::dial::{self, CONNECT_TIMEOUT, SESSIONS_MAX, Target};
use super::hosts::{self, Host};
use super::{callout, health};
use crate::smtp_io::client::Dialing;

/// The time between the beginnings of two probes of a server. A failure counts for as long.
const PROBE_GAP: Duration = Duration::from_secs(1);

/// The timeouts for each step up to the reply to EHLO, and for a whole probe. Senders are not sent to a slower host.
const OPENING_WAIT_MAX: Duration = Duration::from_secs(10);
const PROBE_TIME_MAX: Duration = Duration::from_secs(25);

/// If a probe has failed within this time, senders do not wait for the timeouts of the next one.
const FAILURE_REMEMBERED: Duration = Duration::from_secs(60);

/// A client with more transactions in a minute gets a result of up to [`FLOOD_RESULT_AGE_MAX`] at once. Otherwise a
/// flood would fill the node's sessions while it waits for probes.
const FLOOD_PERIOD: Duration = Duration::from_secs(60);
const FLOOD_AFTER: u32 = 20;
const FLOOD_RESULT_AGE_MAX: Duration = Duration::from_secs(2);

/// The timeout for the DNS look-up. If it finds no better host, the next one is delayed by its duration times
/// `LOOK_UP_DELAY_FACTOR`.
const LOOK_UP_TIME_MAX: Duration = Duration::from_secs(3);
const LOOK_UP_DELAY_FACTOR: u32 = 10;

/// Entries that no longer count are dropped when a table has this many.
const ENTRIES_MAX: usize = 4_096;

/// Whether the settings let a node defer the domain's senders. A customer who fetches the mail, or who has paused
/// delivery, wants it queued.
pub fn may_defer(policy: &Policy) -> bool {
    policy.while_up == WhileUp::Defer
        && !policy.first_mx
        && policy.pause().is_none()
        && health::leaves(policy) == Leaves::Delivered
        && !mutant("senders-are-relayed")
}

/// Whether senders are deferred while the domain's first MX answers, by the last check of its zone. This is for display.
pub fn is_expected(view: &dyn KvRead, domain: &Domain, policy: &Policy) -> Result<bool, KvError> {
    let zone = query::zone(view, domain)?.and_then(|record| record.zone);
    Ok(may_defer(policy)
        && zone.is_some_and(|zone| !zone.first_mx.is_empty() || !zone.first_primary.is_empty()))
}

pub struct BetterHosts {
    cluster: Cluster,
    resolver: Resolver,
    /// Until when each domain counts as having no better host that answers.
    without: Mutex<HashMap<Domain, Instant>>,
    /// The probed servers. The key is the sorted addresses of the better hosts.
    servers: Mutex<HashMap<Vec<IpAddr>, Arc<ProbedServer>>>,
    clients: Mutex<RateLimit<Network>>,
}

#[derive(Default)]
struct ProbedServer {
    /// This lock is held during a probe, so that a server gets one at a time.
    turn: tokio::sync::Mutex<()>,
    last: Mutex<Option<ProbeResult>>,
}

#[derive(Clone, Copy)]
struct ProbeResult {
    began: Instant,
    ended: Instant,
    answers: bool,
}

impl ProbedServer {
    /// The last result, if it counts for a sender that needs a probe from this time on.
    fn result_for(&self, since: Instant) -> Option<bool> {
        let last = (*self.last.lock())?;
        let counts = last.began >= since || !last.answers && last.ended + PROBE_GAP > since;
        counts.then_some(last.answers)
    }

    fn has_failed_lately(&self) -> bool {
        (self.last.lock()).is_some_and(|it| !it.answers && it.ended.elapsed() < FAILURE_REMEMBERED)
    }
}

impl BetterHosts {
    pub fn new(cluster: Cluster, resolver: Resolver) -> Arc<Self> {
        Arc::new(Self {
            cluster,
            resolver,
            without: Mutex::default(),
            servers: Mutex::default(),
            clients: Mutex::default(),
        })
    }

    /// Whether a better host has answered since `client` began its transaction at the time `came`.
    pub fn answers<'a>(
        self: &'a Arc<Self>,
        domain: &'a Domain,
        client: IpAddr,
        came: Instant,
    ) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let began = Instant::now();
            if (self.without.lock().get(domain)).is_some_and(|until| began < *until) {
                return false;
            }
            let found = hosts::exchangers(&self.cluster, &self.resolver, domain, 0);
            let found = timeout(LOOK_UP_TIME_MAX, found).await;
            let delay = (began.elapsed() * LOOK_UP_DELAY_FACTOR).max(PROBE_GAP);
            let hosts = found.ok().and_then(Result::ok).unwrap_or_default();
            let Some(server) = self.server_at(&hosts) else {
                self.note_without(domain, delay);
                return false;
            };
            let is_flood =
                !RateLimit::client_within(&self.clients, client, FLOOD_PERIOD, FLOOD_AFTER);
            let earlier = came.checked_sub(FLOOD_RESULT_AGE_MAX).filter(|_| is_flood);
            let answers = self.result(server, domain, hosts, earlier.unwrap_or(came));
            let answers = answers.await;
            if !answers {
                self.note_without(domain, PROBE_GAP);
            }
            answers
        })
    }

    /// The result of a probe that has begun at `since` or later.
    async fn result(
        self: &Arc<Self>,
        server: Arc<ProbedServer>,
        domain: &Domain,
        hosts: Vec<Host>,
        since: Instant,
    ) -> bool {
        if let Some(answers) = server.result_for(since) {
            return answers;
        }
        let has_failed = server.has_failed_lately();
        if has_failed && server.turn.try_lock().is_err() {
            return false;
        }
        let (this, domain) = (Arc::clone(self), domain.clone());
        // The probe has its own task, because other senders wait for it even if this one leaves.
        let probing = spawn(async move {
            let _turn = server.turn.lock().await;
            if let Some(answers) = server.result_for(since) {
                return answers;
            }
            let last = *server.last.lock();
            if let Some(last) = last {
                sleep_until(last.began + PROBE_GAP).await;
            }
            let began = Instant::now();
            let answers = timeout(PROBE_TIME_MAX, this.probe(&domain, hosts)).await == Ok(true);
            let ended = Instant::now();
            *server.last.lock() = Some(ProbeResult {
                began,
                ended,
                answers,
            });
            answers
        });
        let wait_max = if has_failed { PROBE_GAP } else { Duration::MAX };
        matches!(timeout(wait_max, probing).await, Ok(Ok(true)))
    }

    /// Tries the hosts in order, as a sender would. The domain's TLS policy does not apply, because the probe is shared.
    async fn probe(&self, domain: &Domain, hosts: Vec<Host>) -> bool {
        let target = Target {
            domain,
            hosts,
            port: PORT,
            private: false,
            is_by_mx: true,
            has_tls_policy: false,
        };
        let cluster = &self.cluster;
        let dialing = Dialing::new(&cluster.me().smtp_name, CONNECT_TIMEOUT, OPENING_WAIT_MAX);
        let mut tried = Vec::new();
        while tried.len() < SESSIONS_MAX {
            let opened = dial::dial(cluster, &self.resolver, &dialing, &target, &tried).await;
            let Ok(connection) = opened else { break };
            tried.push(connection.address());
            if callout::is_answered(connection, cluster, domain).await {
                return true;
            }
        }
        false
    }

    /// `None`: the hosts have no public address.
    fn server_at(&self, hosts: &[Host]) -> Option<Arc<ProbedServer>> {
        let addresses = hosts.iter().flat_map(|host| &host.addresses.known);
        let mut addresses = Vec::from_iter(addresses.copied().filter(|ip| is_public(*ip)));
        if addresses.is_empty() {
            return None;
        }
        addresses.sort_unstable();
        addresses.dedup();
        let mut servers = self.servers.lock();
        if servers.len() >= ENTRIES_MAX {
            servers.retain(|_, server| {
                let is_recent =
                    (server.last.lock()).is_some_and(|it| it.ended.elapsed() < PROBE_GAP);
                is_recent || Arc::strong_count(server) > 1
            });
        }
        Some(Arc::clone(servers.entry(addresses).or_default()))
    }

    fn note_without(&self, domain: &Domain, time: Duration) {
        let now = Instant::now();
        let mut without = self.without.lock();
        if without.len() >= ENTRIES_MAX {
            without.retain(|_, until| now < *until);
        }
        without.insert(domain.clone(), now + time);
    }
}
