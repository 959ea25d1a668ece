//! Requests to deliver a domain's queued mail now, by ETRN, finger or the portal: who may ask, and how often.
//!
//! Any node answers for the whole cluster, with the cluster's counts. Mail goes only to the configured primary, so
//! other clients gain no mail by a request. But each request for a domain with mail costs a log entry and a
//! connection, and the answer can contain the number of waiting messages. Three rules limit this:
//!
//! - The owner of a domain says which clients may ask. An unknown domain and a forbidden one get the same answer.
//!   Only a client in a listed network learns the number.
//! - Delivery for a domain is started every few seconds at most.
//! - Each client has a limit of requests.

use std::net::IpAddr;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::future::join_all;
use holdfast_context::Cluster;
use holdfast_ledger::migration::mail::names;
use holdfast_ledger::{Command, KvError, KvRead, PickupAcl, Refusal, Reply, Stop, query};
use holdfast_mail::{Domain, Network};
use holdfast_net::rate_limit::RateLimit;
use parking_lot::Mutex;
use tokio::time::Instant;

/// How long an answer may take. RFC 1985 section 5.2 wants it at once.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);

/// Domains that one command with `@domain` starts.
const DOMAINS_MAX: usize = 100;

/// The shortest time between two starts for one domain. The node tries the primary meanwhile.
const DOMAIN_PERIOD: Duration = Duration::from_secs(5);

/// Requests of one client within [`CLIENT_PERIOD`], by all protocols together. A customer has one host that asks, for a
/// few domains.
const CLIENT_REQUESTS_MAX: u32 = 30;
const CLIENT_PERIOD: Duration = Duration::from_secs(60);

/// The rate limits of these requests. All protocols of a node share them.
#[derive(Default)]
pub struct PickupRequests {
    clients: Mutex<RateLimit<Network>>,
    domains: Mutex<RateLimit<Domain>>,
}

#[derive(Clone, Debug)]
pub enum PickupTarget {
    Domain(Domain),
    /// A configured domain and all its subdomains.
    Below(Domain),
    /// A name that no domain has.
    Nothing,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pending {
    Known(u64),
    /// Delivery was started a moment ago.
    Started,
    /// The client may be a stranger, or there are more domains than one command starts.
    Uncounted,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotStarted {
    #[error("too many requests; try again in a minute")]
    TooOften,
    /// The domain is unknown, or its access list excludes this client.
    #[error("this server has no such domain for your address")]
    NotAllowed,
    #[error("delivery is paused, and the mail stays queued; end the pause first")]
    Paused,
    #[error(
        "the domain's first MX has changed; the mail stays queued until its primary is confirmed or changed"
    )]
    Moved,
    #[error("{0}")]
    Unable(String),
}

impl PickupRequests {
    pub fn ask<'a>(
        &'a self,
        cluster: &'a Cluster,
        client: IpAddr,
        wanted: PickupTarget,
        via: &'static str,
    ) -> BoxFuture<'a, Result<Pending, NotStarted>> {
        Box::pin(async move {
            if !self.may_ask(client) {
                return Err(NotStarted::TooOften);
            }
            let domains = cluster.read_long(move |view| allowed(view, client, wanted));
            let domains = domains.await.map_err(|error| {
                tracing::error!("{error}");
                NotStarted::Unable("the list of domains cannot be read".into())
            })?;
            if domains.is_empty() {
                return Err(NotStarted::NotAllowed);
            }
            let is_listed = |domain| {
                let acl = query::pickup_acl(&cluster.view(), domain);
                matches!(acl, Ok(PickupAcl::Networks(_)))
            };
            let is_counted = domains.len() < DOMAINS_MAX && domains.iter().all(is_listed);
            // All at once, because a hundred domains in turn would take too long for the client.
            let started = domains
                .into_iter()
                .map(|domain| self.start(cluster, domain, via));
            let mut pending = Pending::Known(0);
            for started in join_all(started).await {
                pending = match (pending, started?) {
                    (Pending::Known(sum), Pending::Known(more)) => Pending::Known(sum + more),
                    _ => Pending::Started,
                };
            }
            Ok(if is_counted {
                pending
            } else {
                Pending::Uncounted
            })
        })
    }

    /// Starts delivery for a domain's authenticated owner. The rate limits apply, but the access list does not.
    pub async fn order(
        &self,
        cluster: &Cluster,
        client: IpAddr,
        domain: Domain,
        via: &'static str,
    ) -> Result<Pending, NotStarted> {
        if !self.may_ask(client) {
            return Err(NotStarted::TooOften);
        }
        self.start(cluster, domain, via).await
    }

    fn may_ask(&self, client: IpAddr) -> bool {
        RateLimit::client_within(&self.clients, client, CLIENT_PERIOD, CLIENT_REQUESTS_MAX)
    }

    /// Proposes `Flush` for a domain with mail, within the domain's rate limit. No client is checked.
    pub fn start<'a>(
        &'a self,
        cluster: &'a Cluster,
        domain: Domain,
        via: &'static str,
    ) -> BoxFuture<'a, Result<Pending, NotStarted>> {
        Box::pin(async move {
            let unable = |why: &dyn std::fmt::Display| NotStarted::Unable(why.to_string());
            let now = Instant::now();
            match cluster
                .may_leave(&domain)
                .map_err(|error| unable(&error))?
                .stop()
            {
                Some(Stop::Paused(_)) => return Err(NotStarted::Paused),
                Some(Stop::Moved { .. }) => return Err(NotStarted::Moved),
                None => {}
            }
            let (is_empty, counted) = counted(cluster, &domain).map_err(|error| unable(&error))?;
            // Without mail there is no log entry.
            if is_empty && cluster.is_current() {
                return Ok(Pending::Known(0));
            }
            if !RateLimit::within(&self.domains, counted.clone(), DOMAIN_PERIOD, 1) {
                return Ok(if is_empty {
                    Pending::Known(0)
                } else {
                    Pending::Started
                });
            }
            let via = via.to_owned();
            match cluster
                .propose(Command::Flush { domain, via }, now + ANSWER_TIME_MAX)
                .await
            {
                Ok(Reply::Flushed { messages }) => Ok(Pending::Known(messages)),
                // The domain was removed a moment ago, and had no queued mail.
                Ok(Reply::Refused(Refusal::UnknownDomain)) => Ok(Pending::Known(0)),
                Ok(Reply::Refused(Refusal::Paused)) => Err(NotStarted::Paused),
                Ok(Reply::Refused(Refusal::Moved)) => Err(NotStarted::Moved),
                Ok(other) => {
                    RateLimit::forget(&self.domains, &counted);
                    Err(NotStarted::Unable(format!("unexpected: {other:?}")))
                }
                Err(error) => {
                    // Nothing was started, so the client may ask again at once.
                    RateLimit::forget(&self.domains, &counted);
                    Err(unable(&error))
                }
            }
        })
    }
}

/// Whether the domain has no queued mail on record, and the name under which its starts are counted. A host without
/// mail counts as its parent domain, because clients can invent host names.
fn counted(cluster: &Cluster, domain: &Domain) -> Result<(bool, Domain), KvError> {
    let view = cluster.view();
    let is_empty = query::queued(&view, domain, None, 1)?.is_empty();
    let parent = if is_empty {
        query::parent_domain(&view, domain)?
    } else {
        None
    };
    Ok((is_empty, parent.unwrap_or_else(|| domain.clone())))
}

/// The configured domains that are wanted and that `client` may ask for.
fn allowed(
    view: &dyn KvRead,
    client: IpAddr,
    wanted: PickupTarget,
) -> Result<Vec<Domain>, KvError> {
    let is_in_acl = |domain: &Domain| Ok(query::pickup_acl(view, domain)?.include(client));
    match wanted {
        PickupTarget::Domain(domain) => {
            let domain = names::stored(view, &domain)?;
            let is_known = query::domain(view, &domain)?.is_some()
                || query::parent_domain(view, &domain)?.is_some();
            let is_allowed = is_known && is_in_acl(&domain)?;
            Ok(is_allowed.then_some(domain).into_iter().collect())
        }
        PickupTarget::Nothing => Ok(Vec::new()),
        PickupTarget::Below(above) => {
            let above = names::stored(view, &above)?;
            // `@com` would start the domains of all customers.
            if query::domain(view, &above)?.is_none() {
                return Ok(Vec::new());
            }
            let own = above.own_name();
            let suffix = format!(".{own}");
            let is_below = |name: &Domain| {
                let name = name.own_name();
                name == own || name.as_str().ends_with(&suffix)
            };
            let mut found = Vec::new();
            for record in query::all_domains(view) {
                let name = record?.name;
                if is_below(&name) && is_in_acl(&name)? {
                    found.push(name);
                }
                if found.len() == DOMAINS_MAX {
                    return Ok(found);
                }
            }
            // Hosts below a domain have no record. They are known only by their queued mail.
            for name in query::all(view, query::queued_domains, Domain::clone) {
                let name = name?;
                let is_host = is_below(&name) && query::parent_domain(view, &name)?.is_some();
                if is_host && is_in_acl(&name)? {
                    found.push(name);
                }
                if found.len() == DOMAINS_MAX {
                    return Ok(found);
                }
            }
            Ok(found)
        }
    }
}
