//! Makes the callouts that ask a primary whether it accepts a recipient, and records the answers (`CacheAnswer`).
//! `admission/` decides when to ask, and what an answer means.
//!
//! A *callout* is an SMTP session without content. Its sender is the postmaster of this node: some mailboxes refuse the
//! null sender, and an answer about the client's sender would not apply to others. It takes ten seconds at most.
//!
//! Senders choose the names, and each callout costs the primary a connection. So there is one callout for a spelling of
//! a name at a time, and a few for a domain. A primary that does not answer gets no callout for a moment. The cluster
//! remembers ten thousand names of a domain, and prefers those that the primary has accepted.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::random_id;
use holdfast_context::Cluster;
use holdfast_ledger::{Command, KvError};
use holdfast_mail::ip::network::enclosing_networks;
use holdfast_mail::{Address, Domain, Network};
use holdfast_net::dns::{Exchangers, Resolver};
use holdfast_net::rate_limit::RateLimit;
use holdfast_system::spawn;
use holdfast_transport::primary::callout;
use holdfast_transport::primary::reversed::ReversedConnections;
use holdfast_transport::primary::target::Destination;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout, timeout_at};

use crate::admission::callout::{CalloutCase, CalloutReplies, CalloutResult};

/// How long the primary may take from the connection to its answer. The client waits five minutes for the reply to RCPT
/// (RFC 5321 section 4.5.3.2.3), and may have a hundred recipients.
const ASK_TIME_MAX: Duration = Duration::from_secs(10);

/// How long one step of the session's opening may take, so that a second address can be tried.
const OPENING_WAIT_MAX: Duration = Duration::from_secs(5);

/// How long the cluster may take to record an answer. Without a quorum the message is not accepted either.
const NOTE_TIME_MAX: Duration = Duration::from_secs(5);

/// How long the DNS may take for the name of a host. After this time, mail for the host is accepted.
const LOOK_UP_TIME_MAX: Duration = Duration::from_secs(3);

/// After a callout without an answer, the primary gets no callout for this time.
const BACKOFF: Duration = Duration::from_secs(10);

/// Open callouts for one domain on this node. Each uses a connection that the primary could have for mail.
const CALLOUTS_MAX: usize = 4;

/// One client's share of the open callouts. A client that invents names must not delay the mail of others.
const CALLOUTS_PER_CLIENT_MAX: usize = 2;

/// How long a recipient waits for its turn while too many callouts are open. By then those have ended.
const TURN_WAIT_MAX: Duration = Duration::from_secs(12);

/// The limit on callouts without a positive answer for one client within [`CLIENT_PERIOD`], for all domains. An honest
/// sender has fewer.
const CLIENT_CALLOUTS_MAX: u32 = 120;
const CLIENT_PERIOD: Duration = Duration::from_secs(60);

/// Domains in memory: those with an open callout, and those whose primary did not answer. If there are more, no callout
/// is made for another domain.
const DOMAINS_MAX: usize = 1_000;

pub(super) struct RecipientVerification {
    cluster: Cluster,
    resolver: Arc<Resolver>,
    domains: Mutex<HashMap<Domain, Callouts>>,
    clients: Mutex<RateLimit<Network>>,
    callout_ended: Notify,
}

#[derive(Default)]
struct Callouts {
    /// By the local part as the client wrote it.
    open: HashMap<String, Callout>,
    failed_at: Option<Instant>,
}

struct Callout {
    answer: watch::Receiver<Option<CalloutResult>>,
    /// The client that caused the callout.
    client: IpAddr,
}

enum CalloutTurn {
    Begun(watch::Receiver<Option<CalloutResult>>),
    /// Too many callouts are open.
    Later,
    Never(CalloutResult),
}

impl RecipientVerification {
    pub(super) fn new(cluster: Cluster, resolver: Resolver) -> Arc<Self> {
        Arc::new(Self {
            cluster,
            resolver: Arc::new(resolver),
            domains: Mutex::default(),
            clients: Mutex::default(),
            callout_ended: Notify::new(),
        })
    }

    /// Asks the primary, or waits for the answer to an equal callout. The callout continues if the client leaves,
    /// because the next client may need the answer.
    pub(super) async fn ask(
        self: &Arc<Self>,
        address: &Address,
        domain: &Domain,
        client: IpAddr,
    ) -> CalloutResult {
        let deadline = Instant::now() + TURN_WAIT_MAX;
        loop {
            let ended = self.callout_ended.notified();
            match self.begin(address, domain, client) {
                CalloutTurn::Begun(mut answer) => {
                    let answer = answer.wait_for(Option::is_some).await;
                    return answer
                        .ok()
                        .and_then(|it| *it)
                        .unwrap_or(CalloutResult::NoAnswer);
                }
                CalloutTurn::Never(result) => return result,
                CalloutTurn::Later if timeout_at(deadline, ended).await.is_err() => {
                    return CalloutResult::Limited;
                }
                CalloutTurn::Later => {}
            }
        }
    }

    fn begin(self: &Arc<Self>, address: &Address, domain: &Domain, client: IpAddr) -> CalloutTurn {
        let mut domains = self.domains.lock();
        if domains.len() >= DOMAINS_MAX {
            domains.retain(|_, callouts| !callouts.is_unused());
        }
        // A node that is behind might ask a former primary, and all nodes would believe the answer.
        if self.cluster.behind_for().is_some()
            || domains.len() >= DOMAINS_MAX && !domains.contains_key(domain)
        {
            return CalloutTurn::Never(CalloutResult::NoAnswer);
        }
        let name = address.local().to_owned();
        let callouts = domains.entry(domain.clone()).or_default();
        if let Some(callout) = callouts.open.get(&name) {
            return CalloutTurn::Begun(callout.answer.clone());
        }
        if callouts.is_backing_off() {
            return CalloutTurn::Never(CalloutResult::NoAnswer);
        }
        if !(self.clients.lock()).has_room_for(client, CLIENT_PERIOD, CLIENT_CALLOUTS_MAX) {
            return CalloutTurn::Never(CalloutResult::Limited);
        }
        if !callouts.has_room(client) {
            return CalloutTurn::Later;
        }
        let (answered, answer) = watch::channel(None);
        let callout = Callout {
            answer: answer.clone(),
            client,
        };
        callouts.open.insert(name, callout);
        drop(domains);
        let (verification, address, domain) = (self.clone(), address.clone(), domain.clone());
        spawn(async move {
            let result = verification.run(&address, &domain, client).await;
            answered.send_replace(Some(result));
        });
        CalloutTurn::Begun(answer)
    }

    async fn run(&self, address: &Address, domain: &Domain, client: IpAddr) -> CalloutResult {
        let replies = timeout(ASK_TIME_MAX, self.callout(address, domain)).await;
        let replies = replies.unwrap_or_else(|_| Err("it took too long".to_owned()));
        let (result, said) = match &replies {
            Ok(replies) => (
                self.note(address, domain, replies).await,
                &replies.name.reply,
            ),
            Err(why) => (CalloutResult::NoAnswer, why),
        };
        if result == CalloutResult::NoAnswer {
            tracing::info!(%domain, "the primary did not say whether it has a recipient: {said}");
        }
        if !matches!(result, CalloutResult::Known { .. }) {
            RateLimit::client_within(&self.clients, client, CLIENT_PERIOD, CLIENT_CALLOUTS_MAX);
        }
        let mut domains = self.domains.lock();
        if let Some(callouts) = domains.get_mut(domain) {
            callouts.open.remove(address.local());
            callouts.failed_at = replies.is_err().then(Instant::now);
            if callouts.is_unused() {
                domains.remove(domain);
            }
        }
        self.callout_ended.notify_waiters();
        result
    }

    /// Whether the DNS says that the host does not exist. If the DNS does not answer, the host may exist.
    pub(super) async fn is_no_host(&self, host: &Domain) -> bool {
        let asked = self.resolver.exchangers(host.as_str());
        let asked = timeout(LOOK_UP_TIME_MAX, asked).await;
        matches!(asked, Ok(Ok(Exchangers::NoDomain)))
    }

    async fn callout(&self, address: &Address, domain: &Domain) -> Result<CalloutReplies, String> {
        let destination = Destination {
            cluster: self.cluster.clone(),
            resolver: self.resolver.clone(),
            domain: domain.clone(),
            reversed: ReversedConnections::default(),
            relay: None,
        };
        let mut also = None;
        let needs_invented_name =
            self.read_case(address, domain, |case| case.needs_invented_name());
        if needs_invented_name.map_err(|error| error.to_string())? {
            let invented = format!("no-such-mailbox-{:032x}@{domain}", random_id());
            also = Some(Address::parse(&invented, false).map_err(|e| e.to_string())?);
        }
        let asked = callout::ask(&destination, address.clone(), also, OPENING_WAIT_MAX);
        let (name, invented) = asked.await?;
        Ok(CalloutReplies { name, invented })
    }

    /// Records the answers in the ledger, and returns the result for the recipient.
    async fn note(
        &self,
        address: &Address,
        domain: &Domain,
        replies: &CalloutReplies,
    ) -> CalloutResult {
        let judged = self.read_case(address, domain, |case| case.judge(replies));
        let (result, commands) = judged.unwrap_or_else(|error| {
            tracing::error!("{error}");
            (CalloutResult::NoAnswer, Vec::new())
        });
        for command in commands {
            self.record(domain, command).await;
        }
        result
    }

    fn read_case<T>(
        &self,
        address: &Address,
        domain: &Domain,
        read: impl FnOnce(&CalloutCase<'_>) -> Result<T, KvError>,
    ) -> Result<T, KvError> {
        read(&CalloutCase {
            view: &self.cluster.view(),
            domain,
            local: address.local(),
            node: self.cluster.me().id,
            now: self.cluster.ledger_now(),
        })
    }

    async fn record(&self, domain: &Domain, command: Command) {
        let noted = (self.cluster).propose(command, Instant::now() + NOTE_TIME_MAX);
        match noted.await {
            Ok(holdfast_ledger::Reply::Refused(why)) => tracing::warn!(%domain, "{why}"),
            Ok(_) => {}
            Err(error) => {
                tracing::info!(%domain, "an answer of the primary was not recorded: {error}")
            }
        }
    }
}

impl Callouts {
    /// Whether this client may have another callout now.
    fn has_room(&self, client: IpAddr) -> bool {
        // All addresses of a site count as one client.
        let site = |client| enclosing_networks(client).next();
        let open = self.open.values();
        let mine = open.filter(|callout| site(callout.client) == site(client));
        self.open.len() < CALLOUTS_MAX && mine.count() < CALLOUTS_PER_CLIENT_MAX
    }

    fn is_backing_off(&self) -> bool {
        self.failed_at.is_some_and(|at| at.elapsed() < BACKOFF)
    }

    fn is_unused(&self) -> bool {
        self.open.is_empty() && !self.is_backing_off()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_makes_names_up_leaves_room_for_the_questions_of_others() {
        let mut callouts = Callouts::default();
        let mut ask = |name: &str, client: &str| {
            let client = client.parse().unwrap();
            let has_room = callouts.has_room(client);
            if has_room {
                let (_, answer) = watch::channel(None);
                let callout = Callout { answer, client };
                callouts.open.insert(name.to_owned(), callout);
            }
            has_room
        };
        assert!(ask("1", "2001:db8::1") && ask("2", "2001:db8:0:1::1"));
        assert!(!ask("3", "2001:db8:0:2::1"), "the same site");
        assert!(ask("3", "192.0.2.1") && ask("4", "192.0.2.2"));
        assert!(!ask("5", "192.0.2.3"), "the primary's connections");
    }
}
