//! Checks whether a customer's outgoing mail is authenticated: SPF must not fail, and DMARC must pass by DKIM or SPF.

use std::net::IpAddr;
use std::sync::LazyLock;
use std::time::Duration;

use futures::future::join_all;
use holdfast_context::Cluster;
use holdfast_ledger::customers::signing::Key;
use holdfast_ledger::query;
use holdfast_mail::Domain;
use holdfast_mail::auth::dkim_record::PublishedKey;
use holdfast_mail::auth::dmarc::{Policy, Request};
use holdfast_mail::auth::dns::{Dns, DnsFailed};
use holdfast_mail::auth::spf;
use holdfast_mail::checkup::Finding;
use holdfast_net::rate_limit::RateLimit;
use parking_lot::Mutex;
use tokio::time::timeout;

use super::{DNS_TIME_MAX, Error, findings, publication};
use crate::domains::setup::node_addresses::Published;

/// Checks of one domain at this node within [`CHECKED_PERIOD`].
static CHECKED: LazyLock<Mutex<RateLimit<Domain>>> = LazyLock::new(Mutex::default);
const CHECKED_MAX: u32 = 30;
const CHECKED_PERIOD: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Verdict {
    /// The DNS has the key that signs.
    Dkim,
    /// No signature can be verified, but SPF allows every node.
    Spf,
    Fail,
    /// The DNS did not answer a question that decides it.
    Unknown,
}

impl Verdict {
    pub fn word(self) -> &'static str {
        self.into()
    }

    pub fn passes(self) -> bool {
        matches!(self, Self::Dkim | Self::Spf)
    }
}

#[derive(Clone, Debug)]
pub struct Check {
    pub verdict: Verdict,
    /// Servers will reject the mail, and not only suspect it.
    pub is_rejected: bool,
    /// The verdict in words.
    pub sentence: &'static str,
    /// About the keys, SPF and the policy, in this order.
    pub findings: Vec<Finding>,
    /// The term that the domain's SPF record needs, if the record forbids the nodes. No key helps then.
    pub needed_in_spf: Option<String>,
}

/// The name of a key's record, and what the DNS has there.
pub(super) type Record = (String, Result<PublishedKey, DnsFailed>);

/// The worst SPF result of all nodes: `Allows` is pass, `Forbids` is fail, and `Silent` is any other final result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Spf {
    Allows,
    Silent,
    /// Receivers may reject before they see a signature (RFC 7489 section 10.1). policyd-spf does so by default, also
    /// for the name in EHLO.
    Forbids,
}

pub(super) struct Evidence {
    pub(super) active: Option<Record>,
    pub(super) waiting: Option<Record>,
    pub(super) spf: Result<Spf, DnsFailed>,
    /// The name of the nodes' own SPF record.
    pub(super) nodes: String,
    pub(super) policy: Result<Option<Request>, DnsFailed>,
}

impl Evidence {
    pub(super) fn verdict(&self) -> Verdict {
        match (self.active.as_ref().map(|(_, found)| *found), self.spf) {
            (_, Ok(Spf::Forbids)) => Verdict::Fail,
            (_, Err(DnsFailed)) => Verdict::Unknown,
            (Some(Ok(PublishedKey::Key)), _) => Verdict::Dkim,
            (_, Ok(Spf::Allows)) => Verdict::Spf,
            (Some(Err(DnsFailed)), _) => Verdict::Unknown,
            (_, Ok(Spf::Silent)) => Verdict::Fail,
        }
    }
}

/// Activates a waiting key that is ready, and then calls [`judge`].
///
/// # Errors
/// The domain was checked too often, the state cannot be read, or a key that was found cannot be recorded.
pub async fn check(cluster: &Cluster, domain: &Domain) -> Result<Check, Error> {
    if !RateLimit::within(&CHECKED, domain.clone(), CHECKED_PERIOD, CHECKED_MAX) {
        return Err(Error::too_often(
            "the domain was checked too often; try again in a minute",
        ));
    }
    publication::advance(cluster, domain).await?;
    judge(cluster, domain).await
}

/// Evaluates the domain's DKIM, SPF and DMARC records, and changes nothing.
pub async fn judge(cluster: &Cluster, domain: &Domain) -> Result<Check, Error> {
    let nodes = Published::look_up(cluster).await;
    let keys = query::signing_keys(&cluster.view(), domain)?;
    let dns = cluster.resolver();
    let name = domain.own_name();
    let (active, waiting, spf, policy) = tokio::join!(
        record(dns, &name, keys.active),
        record(dns, &name, keys.waiting),
        timeout(DNS_TIME_MAX, spf_allows(dns, &name, &nodes)),
        timeout(DNS_TIME_MAX, Policy::discover(dns, &name)),
    );
    let policy = policy.unwrap_or(Err(DnsFailed));
    Ok(findings::judge(&Evidence {
        active,
        waiting,
        spf: spf.unwrap_or(Err(DnsFailed)),
        nodes: nodes.name,
        policy: policy.map(|policy| policy.map(|it| it.request)),
    }))
}

async fn record(dns: &impl Dns, domain: &Domain, key: Option<Key>) -> Option<Record> {
    let key = key?;
    let found = publication::look_up(dns, domain, &key).await;
    Some((key.selector + "._domainkey", found))
}

/// Evaluates SPF for each node. Any node can deliver a message, so all must be allowed.
async fn spf_allows(dns: &impl Dns, domain: &Domain, nodes: &Published) -> Result<Spf, DnsFailed> {
    let mut senders: Vec<(&str, IpAddr)> = Vec::new();
    for node in &nodes.nodes {
        senders.extend(node.addresses.iter().map(|it| (node.host.as_str(), *it)));
    }
    if senders.is_empty() {
        let texts = dns.texts(domain.as_str()).await?;
        let has_record = (texts.iter()).any(|it| it.to_ascii_lowercase().starts_with("v=spf1"));
        return if has_record {
            Err(DnsFailed)
        } else {
            Ok(Spf::Silent)
        };
    }
    let ask = |domain, (helo, client)| {
        spf::check(
            dns,
            spf::Sender {
                client,
                local_part: "",
                domain,
                helo,
            },
        )
    };
    let (mut verdicts, of_names) = tokio::join!(
        join_all(senders.iter().map(|it| ask(domain.as_str(), *it))),
        join_all(senders.iter().map(|it| ask(it.0, *it)))
    );
    if verdicts
        .iter()
        .chain(&of_names)
        .any(|it| *it == spf::Verdict::Fail)
    {
        return Ok(Spf::Forbids);
    }
    verdicts.retain(|verdict| *verdict != spf::Verdict::Pass);
    match &verdicts[..] {
        [] if nodes.gaps().is_empty() => Ok(Spf::Allows),
        [] => Err(DnsFailed),
        others if others.contains(&spf::Verdict::TempError) => Err(DnsFailed),
        _ => Ok(Spf::Silent),
    }
}
