//! Decides which name server is asked, and whose answer counts.
//!
//! The servers are asked in their order, as by the C library. The next one is asked when a server fails, and also when
//! it is late: the C library waits five seconds, and most checks do not have that time. The first answer counts.
//!
//! For DANE, a server that might validate DNSSEC is replaced only by one that does. SERVFAIL is how a server reports a
//! forged answer, and a server that does not validate would pass that answer on.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream, FuturesUnordered};
use futures::{FutureExt as _, StreamExt as _};
use hickory_resolver::NameServerPool;
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, DnsHandle, NetError};
use hickory_resolver::proto::op::{
    DnsRequest, DnsRequestOptions, DnsResponse, Query, ResponseCode,
};
use hickory_resolver::proto::rr::{Name, RecordType};
use holdfast_system::spawn;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout, timeout_at};

use super::without_records;

/// After this time, all servers have been asked. The shortest deadline of a check is a second.
const FALLBACK_DELAY: Duration = Duration::from_millis(700);

/// The shorter wait for a server that was late before. One check may ask dozens of questions in a row.
const SHORT_FALLBACK_DELAY: Duration = Duration::from_millis(50);

/// The library reports a missing record as an error.
type Outcome = Result<DnsResponse, NetError>;

/// The name servers, in their order. Clones share what is known about them.
#[derive(Clone)]
pub(super) struct Servers {
    all: Arc<[Arc<Server>]>,
    /// Held by the one finished query that still waits for late servers in the background.
    listening: Arc<tokio::sync::Mutex<()>>,
}

struct Server {
    /// A pool with only this server. The pool retransmits lost packets, and changes to TCP for a long answer.
    pool: NameServerPool<TokioRuntimeProvider>,
    /// The server has missed its deadline, and has not answered since.
    is_late: AtomicBool,
    /// The server's last question got no response at all.
    is_silent: AtomicBool,
    is_probed: AtomicBool,
    /// Whether the server validates DNSSEC. `None`: it has not shown that yet.
    validates: Mutex<Option<bool>>,
}

impl Servers {
    pub(super) fn new(pools: impl Iterator<Item = NameServerPool<TokioRuntimeProvider>>) -> Self {
        let server = |pool| Server {
            pool,
            is_late: AtomicBool::new(false),
            is_silent: AtomicBool::new(false),
            is_probed: AtomicBool::new(false),
            validates: Mutex::new(None),
        };
        Self {
            all: pools.map(server).map(Arc::new).collect(),
            listening: Arc::default(),
        }
    }

    pub(super) fn has_fallback(&self) -> bool {
        self.all.len() > 1
    }

    /// Whether any server responds, even with an error.
    pub(super) async fn respond(&self) -> bool {
        let responds = |outcome: &Outcome| matches!(outcome, Ok(_) | Err(NetError::Dns(_)));
        let ask = |_, server: Arc<Server>| server.ask(root()).boxed();
        responds(&self.in_order(ask, responds).await)
    }

    /// An answer for DANE: it has the flag AD if its records are validated.
    pub(super) async fn flagged(&self, query: Query) -> Outcome {
        let request = with_dnssec_ok(query);
        let validator = self.validator().map_or(usize::MAX, |(rank, _)| rank);
        let ask = |rank: usize, server: Arc<Server>| {
            let asked = server.clone().ask(request.clone());
            let believed = async move {
                let outcome = asked.await;
                if rank > validator && is_answer(&outcome) && !server.is_validating().await {
                    return Err(
                        "a name server fails, and its fallback does not validate DNSSEC".into(),
                    );
                }
                outcome
            };
            believed.boxed()
        };
        self.in_order(ask, is_answer).await
    }

    /// Whether the [`Self::validator`] has a fallback, and does not even answer for the root zone.
    pub(super) async fn is_validator_down(&self) -> bool {
        let Some((_, server)) = self.validator().filter(|_| self.has_fallback()) else {
            return false;
        };
        let outcome = timeout(server.fallback_delay(), server.clone().ask(root())).await;
        !outcome.is_ok_and(|outcome| is_answer(&outcome))
    }

    /// The first server that validates DNSSEC or has not shown yet whether it does, with its index.
    fn validator(&self) -> Option<(usize, &Arc<Server>)> {
        let mut all = self.all.iter().enumerate();
        all.find(|(_, server)| *server.validates.lock() != Some(false))
    }

    /// The first outcome that `counts`. If there is none, the failure of the first server in the order that has one.
    async fn in_order(
        &self,
        ask: impl Fn(usize, Arc<Server>) -> BoxFuture<'static, Outcome>,
        counts: impl Fn(&Outcome) -> bool,
    ) -> Outcome {
        let shares = u32::try_from(self.all.len()).map_or(1, |count| count.max(2) - 1);
        let mut open = FuturesUnordered::new();
        let mut failures = BTreeMap::new();
        for (rank, server) in self.all.iter().enumerate() {
            open.push(ask(rank, server.clone()).map(move |outcome| (rank, outcome)));
            let is_last = rank + 1 == self.all.len();
            let late_at = Instant::now() + server.fallback_delay() / shares;
            while is_last || !failures.contains_key(&rank) {
                let ended = if !is_last {
                    timeout_at(late_at, open.next()).await
                } else if self.are_others_silent(&failures) {
                    timeout(FALLBACK_DELAY, open.next()).await
                } else {
                    Ok(open.next().await)
                };
                match ended {
                    Ok(Some((_, outcome))) if counts(&outcome) => {
                        self.await_late_answers(open);
                        return outcome;
                    }
                    Ok(Some((by, failure))) => drop(failures.insert(by, failure)),
                    Ok(None) => break,
                    Err(_) => {
                        server.is_late.store(true, Ordering::Relaxed);
                        break;
                    }
                }
            }
        }
        self.await_late_answers(open);
        let first = failures.into_values().next();
        first.unwrap_or(Err(NetError::NoConnections))
    }

    /// Whether a question has failed at some servers, and all others were silent before.
    fn are_others_silent(&self, failures: &BTreeMap<usize, Outcome>) -> bool {
        let all = self.all.iter().enumerate();
        let mut left = all.filter(|(rank, _)| !failures.contains_key(rank));
        !failures.is_empty() && left.all(|(_, server)| server.is_silent.load(Ordering::Relaxed))
    }

    /// A late answer shows that its server works. Only one question waits for it, because each waiting question keeps
    /// sockets open.
    fn await_late_answers(&self, open: FuturesUnordered<impl Future + Send + 'static>) {
        if !open.is_empty()
            && let Ok(guard) = self.listening.clone().try_lock_owned()
        {
            spawn(open.count().map(move |_| drop(guard)));
        }
    }
}

impl DnsHandle for Servers {
    type Response = BoxStream<'static, Outcome>;
    type Runtime = TokioRuntimeProvider;

    fn send(&self, request: DnsRequest) -> Self::Response {
        let servers = self.clone();
        let asked = async move {
            let ask = |rank: usize, server: Arc<Server>| {
                let has_next = rank + 1 < servers.all.len();
                let asked = server.clone().ask(request.clone());
                // Find out now whether the server validates. DANE needs to know that when the server is down.
                let probe = move |outcome: &Outcome| {
                    if has_next && is_answer(outcome) {
                        server.probe_once();
                    }
                };
                asked.inspect(probe).boxed()
            };
            servers.in_order(ask, is_answer).await
        };
        stream::once(asked).boxed()
    }
}

impl Server {
    fn fallback_delay(&self) -> Duration {
        if self.is_late.load(Ordering::Relaxed) {
            SHORT_FALLBACK_DELAY
        } else {
            FALLBACK_DELAY
        }
    }

    async fn ask(self: Arc<Self>, request: DnsRequest) -> Outcome {
        let is_for_root = request.queries.iter().all(|query| query.name.is_root());
        let shows_validation = is_for_root && request.options().edns_set_dnssec_ok;
        let outcome = self.exchange(request).await;
        let is_silent = matches!(outcome, Err(NetError::Timeout));
        self.is_silent.store(is_silent, Ordering::Relaxed);
        if let Ok(response) = &outcome {
            // The library takes a code that it does not know for a success.
            if let code @ ResponseCode::Unknown(_) = response.metadata.response_code {
                return Err(DnsError::ResponseCode(code).into());
            }
            let mut validates = self.validates.lock();
            if response.metadata.authentic_data {
                *validates = Some(true);
            } else if shows_validation {
                validates.get_or_insert(false);
            }
        }
        if is_answer(&outcome) {
            self.is_late.store(false, Ordering::Relaxed);
        }
        outcome
    }

    async fn exchange(&self, request: DnsRequest) -> Outcome {
        #[cfg(any(test, feature = "simulation"))]
        if let Some(switch) = crate::simulated::switch() {
            return switch.zone().answer(&request).await;
        }
        let outcome = self.pool.send(request).next().await;
        outcome.unwrap_or(Err(NetError::Timeout))
    }

    async fn is_validating(self: Arc<Self>) -> bool {
        if self.validates.lock().is_none() {
            let _is_noted = self.clone().ask(root()).await;
        }
        *self.validates.lock() == Some(true)
    }

    fn probe_once(self: Arc<Self>) {
        if !self.is_probed.swap(true, Ordering::Relaxed) {
            spawn(self.is_validating());
        }
    }
}

/// Whether a server has given the records, or has said that there are none.
fn is_answer(outcome: &Outcome) -> bool {
    let error = outcome.as_ref().err();
    error.is_none_or(|error| without_records(error.clone()).is_ok())
}

/// A query for the signed root zone. If the answer lacks the flag AD, the server does not validate.
fn root() -> DnsRequest {
    with_dnssec_ok(Query::query(Name::root(), RecordType::NS))
}

fn with_dnssec_ok(query: Query) -> DnsRequest {
    let mut options = DnsRequestOptions::default();
    options.edns_set_dnssec_ok = true;
    DnsRequest::from_query(query, options)
}
