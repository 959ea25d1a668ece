//! Asks the primary whether it accepts mail for a recipient, and records the answer in the cluster (`CacheAnswer`).
//!
//! A *callout* is an SMTP session without content. Its sender is the postmaster of this node: some mailboxes refuse the
//! null sender, and an answer about the client's sender would not apply to others. It takes ten seconds at most. By
//! default, a yes counts for a day, and a no for half an hour. While the primary does not answer, an old yes stays
//! valid for 366 days, and the sender of mail for an unknown recipient gets 451.
//!
//! Senders choose the names, and each callout costs the primary a connection. So there is one callout for a name at a
//! time, and a few for a domain. A primary that does not answer gets no callout for a moment. The cluster remembers ten
//! thousand names of a domain, and prefers those with a yes.
//!
//! Senders also choose how a name is written. An answer in the cluster's state counts for all spellings of a name, and
//! U+212A KELVIN SIGN is a spelling of `k`. But the no to `\u{212A}arl` is not about `karl`. So the node records a no
//! only if the name has the spelling that the state has, and only equal spellings share an answer.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::random_id;
use holdfast_context::Cluster;
use holdfast_ledger::{Command, KvError, RecipientStatus, query, verification_counts};
use holdfast_mail::address::LOCAL_PART_BYTES_MAX;
use holdfast_mail::answer::{MailboxState, Subject};
use holdfast_mail::ip::network::enclosing_networks;
use holdfast_mail::{Address, Domain, Network, mutant};
use holdfast_net::dns::{Exchangers, Resolver};
use holdfast_net::rate_limit::RateLimit;
use holdfast_smtp::client::{RcptStatus, RecipientResult};
use holdfast_system::spawn;
use holdfast_transport::primary::callout;
use holdfast_transport::primary::reversed::ReversedConnections;
use holdfast_transport::primary::target::Destination;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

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

/// Questions for one client within [`CLIENT_PERIOD`], for all domains. An honest sender has fewer new recipients.
const CLIENT_CALLOUTS_MAX: u32 = 120;
const CLIENT_PERIOD: Duration = Duration::from_secs(60);

/// Domains in memory: those with an open callout, and those whose primary did not answer. If there are more, no callout
/// is made for another domain.
const DOMAINS_MAX: usize = 1_000;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Taken,
    Unknown,
    /// The mailbox is full. `for_now`: the primary asks to try again.
    Full {
        for_now: bool,
    },
    /// No reliable answer, and the reason.
    Silent(String),
}

pub(super) struct RecipientVerification {
    cluster: Cluster,
    resolver: Arc<Resolver>,
    domains: Mutex<HashMap<Domain, Callouts>>,
    clients: Mutex<RateLimit<Network>>,
}

#[derive(Default)]
struct Callouts {
    /// By the local part as the client wrote it.
    open: HashMap<String, Callout>,
    failed_at: Option<Instant>,
}

struct Callout {
    answer: watch::Receiver<Option<Answer>>,
    /// The client that caused the callout.
    client: IpAddr,
}

impl RecipientVerification {
    pub(super) fn new(cluster: Cluster, resolver: Resolver) -> Arc<Self> {
        Arc::new(Self {
            cluster,
            resolver: Arc::new(resolver),
            domains: Mutex::default(),
            clients: Mutex::default(),
        })
    }

    /// Asks the primary, or waits for the answer to an equal callout. The callout continues if the client leaves,
    /// because the next client may need the answer.
    pub(super) async fn ask(
        self: &Arc<Self>,
        address: &Address,
        domain: &Domain,
        client: IpAddr,
    ) -> Answer {
        let mut answer = match self.begin(address, domain, client) {
            Ok(answer) => answer,
            Err(why) => return Answer::Silent(why.to_owned()),
        };
        match answer.wait_for(Option::is_some).await {
            Ok(answer) => answer.clone(),
            Err(_) => None,
        }
        .unwrap_or_else(|| Answer::Silent("the question was abandoned".to_owned()))
    }

    fn begin(
        self: &Arc<Self>,
        address: &Address,
        domain: &Domain,
        client: IpAddr,
    ) -> Result<watch::Receiver<Option<Answer>>, &'static str> {
        // A node that is behind might ask a former primary, and all nodes would believe the answer.
        if self.cluster.behind_for().is_some() {
            return Err("this server is still catching up");
        }
        let name = address.local().to_owned();
        let mut domains = self.domains.lock();
        if domains.len() >= DOMAINS_MAX {
            domains.retain(|_, callouts| !callouts.is_unused());
        }
        if domains.len() >= DOMAINS_MAX && !domains.contains_key(domain) {
            return Err("too many domains are being verified");
        }
        let callouts = domains.entry(domain.clone()).or_default();
        if let Some(callout) = callouts.open.get(&name) {
            return Ok(callout.answer.clone());
        }
        if let Some(why) = callouts.reached_limit(client) {
            return Err(why);
        }
        if !RateLimit::client_within(&self.clients, client, CLIENT_PERIOD, CLIENT_CALLOUTS_MAX) {
            return Err("too many recipients to verify from your address");
        }
        let (answered, answer) = watch::channel(None);
        let callout = Callout {
            answer: answer.clone(),
            client,
        };
        callouts.open.insert(name.clone(), callout);
        drop(domains);
        let verification = self.clone();
        let address = address.clone();
        let domain = domain.clone();
        spawn(async move {
            let answers = timeout(ASK_TIME_MAX, verification.callout(&address, &domain)).await;
            let answers = answers.unwrap_or_else(|_| Err("it took too long".to_owned()));
            let answer = match &answers {
                Ok(answers) => verification.note(&address, &domain, answers).await,
                Err(why) => Answer::Silent(why.clone()),
            };
            if let Answer::Silent(why) = &answer {
                tracing::info!(%domain, "the primary did not say whether it has a recipient: {why}");
            }
            let mut domains = verification.domains.lock();
            if let Some(callouts) = domains.get_mut(&domain) {
                callouts.open.remove(&name);
                callouts.failed_at = answers.is_err().then(Instant::now);
                if callouts.is_unused() {
                    domains.remove(&domain);
                }
            }
            drop(domains);
            answered.send_replace(Some(answer));
        });
        Ok(answer)
    }

    /// Whether the DNS says that the host does not exist. If the DNS does not answer, the host may exist.
    pub(super) async fn is_no_host(&self, host: &Domain) -> bool {
        let asked = self.resolver.exchangers(host.as_str());
        let asked = timeout(LOOK_UP_TIME_MAX, asked).await;
        matches!(asked, Ok(Ok(Exchangers::NoDomain)))
    }

    /// The primary's answer about the address. If the last check is too old, the primary is also asked about an
    /// invented address, to find out whether it is a catch-all.
    async fn callout(&self, address: &Address, domain: &Domain) -> Result<Answers, String> {
        let destination = Destination {
            cluster: self.cluster.clone(),
            resolver: self.resolver.clone(),
            domain: domain.clone(),
            reversed: ReversedConnections::default(),
            relay: None,
        };
        let mut also = None;
        if self
            .is_catch_all_check_due(domain)
            .map_err(|e| e.to_string())?
        {
            let invented = format!("no-such-mailbox-{:032x}@{domain}", random_id());
            also = Some(Address::parse(&invented, false).map_err(|e| e.to_string())?);
        }
        let asked = callout::ask(&destination, address.clone(), also, OPENING_WAIT_MAX);
        let (name, invented) = asked.await?;
        Ok(Answers { name, invented })
    }

    fn is_catch_all_check_due(&self, domain: &Domain) -> Result<bool, KvError> {
        let view = self.cluster.view();
        let policy = query::policy(&view, domain)?;
        Ok(query::cached_answer(&view, domain, "")?
            .is_none_or(|known| known.at.plus(policy.yes) <= self.cluster.ledger_now()))
    }

    /// Records the answers in the ledger, and returns the result for the recipient.
    async fn note(&self, address: &Address, domain: &Domain, answers: &Answers) -> Answer {
        let is_decided = |result: &&RecipientResult| result.fate != RcptStatus::Deferred;
        if let Some(invented) = answers.invented.as_ref().filter(is_decided) {
            let takes = invented.fate == RcptStatus::Known;
            self.cache_answer(domain, "", takes, &invented.reply).await;
            // The primary accepts every address, so its answer about one means nothing.
            if takes {
                return Answer::Taken;
            }
        }
        let RecipientResult {
            fate, about, reply, ..
        } = &answers.name;
        let is_full = *about == Some(Subject::Mailbox)
            && MailboxState::from_reply(reply) == Some(MailboxState::Full);
        match fate {
            RcptStatus::Known => {
                self.cache_answer(domain, address.local(), true, reply)
                    .await;
                Answer::Taken
            }
            RcptStatus::Refused if self.is_doubtful(address, domain) => Answer::Silent(format!(
                "the primary has just come back, and may not have all its recipients yet: {reply}"
            )),
            RcptStatus::Refused => {
                if is_lower_case(address.local()) {
                    self.cache_answer(domain, address.local(), false, reply)
                        .await;
                }
                Answer::Unknown
            }
            // The mailbox may have room again in a moment, so this is not recorded.
            RcptStatus::Deferred if is_full => Answer::Full {
                for_now: reply.starts_with('4'),
            },
            RcptStatus::Delivered | RcptStatus::Deferred => Answer::Silent(reply.clone()),
        }
    }

    /// Whether a refusal is not trusted yet. A partly restored primary might refuse recipients that it will soon have.
    fn is_doubtful(&self, address: &Address, domain: &Domain) -> bool {
        let view = self.cluster.view();
        let now = self.cluster.time();
        let doubtful = || -> Result<bool, KvError> {
            let listing = query::recipient_status(&view, domain, address.local(), now)?;
            let reach = query::reach(&view, domain)?;
            let is_known = matches!(
                listing,
                RecipientStatus::Taken | RecipientStatus::TakenUnlessRefused
            );
            let probation = query::policy(&view, domain)?.probation;
            let (health, level) = (query::health(&view, domain)?, query::level(&view)?);
            Ok(!verification_counts(
                probation,
                &health,
                reach.as_ref(),
                is_known,
                level,
                now,
            ))
        };
        doubtful().unwrap_or(true)
    }

    async fn cache_answer(&self, domain: &Domain, name: &str, takes: bool, reply: &str) {
        // The ledger does not store longer names.
        if name.len() > LOCAL_PART_BYTES_MAX || takes && mutant("yes-is-not-kept") {
            return;
        }
        let command = Command::CacheAnswer {
            domain: domain.clone(),
            name: name.to_owned(),
            node: self.cluster.me().id,
            takes,
            reply: reply.to_owned(),
        };
        let noted = self
            .cluster
            .propose(command, Instant::now() + NOTE_TIME_MAX);
        match noted.await {
            Ok(holdfast_ledger::Reply::Refused(why)) => tracing::warn!(%domain, "{why}"),
            Ok(_) => {}
            Err(error) => {
                tracing::info!(%domain, "an answer of the primary was not recorded: {error}")
            }
        }
    }
}

/// Whether the name is in lower case, as the ledger stores it.
fn is_lower_case(name: &str) -> bool {
    name.to_lowercase() == name
}

impl Callouts {
    /// The limit or back-off that forbids another callout for this client now.
    fn reached_limit(&self, client: IpAddr) -> Option<&'static str> {
        if self.is_backing_off() {
            return Some("the primary did not answer a moment ago");
        }
        if self.open.len() >= CALLOUTS_MAX {
            return Some("the primary is being asked about others");
        }
        // All addresses of a site count as one client.
        let site = |client| enclosing_networks(client).next();
        let open = self.open.values();
        let mine = open.filter(|callout| site(callout.client) == site(client));
        (mine.count() >= CALLOUTS_PER_CLIENT_MAX)
            .then_some("the primary is being asked about others from your address")
    }

    fn is_backing_off(&self) -> bool {
        self.failed_at.is_some_and(|at| at.elapsed() < BACKOFF)
    }

    fn is_unused(&self) -> bool {
        self.open.is_empty() && !self.is_backing_off()
    }
}

/// The primary's answers about the recipient, and about an invented address.
struct Answers {
    name: RecipientResult,
    invented: Option<RecipientResult>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_no_is_learnt_of_the_spelling_that_it_was_said_of() {
        for name in ["karl", "j\u{fc}rgen", "\"a b\"", "joe+x"] {
            assert!(is_lower_case(name), "{name}");
        }
        // The last are KELVIN SIGN and a letter that grows.
        for name in ["Karl", "J\u{dc}RGEN", "\u{212a}arl", "\u{130}"] {
            assert!(!is_lower_case(name), "{name}");
        }
    }

    #[test]
    fn who_makes_names_up_leaves_room_for_the_questions_of_others() {
        let mut callouts = Callouts::default();
        let mut ask = |name: &str, client: &str| {
            let client = client.parse().unwrap();
            let refused = callouts.reached_limit(client);
            if refused.is_none() {
                let (_, answer) = watch::channel(None);
                let callout = Callout { answer, client };
                callouts.open.insert(name.to_owned(), callout);
            }
            refused.is_none()
        };
        assert!(ask("1", "2001:db8::1") && ask("2", "2001:db8:0:1::1"));
        assert!(!ask("3", "2001:db8:0:2::1"), "the same site");
        assert!(ask("3", "192.0.2.1") && ask("4", "192.0.2.2"));
        assert!(!ask("5", "192.0.2.3"), "the primary's connections");
    }
}
