//! A domain's MX hosts in the order in which senders try them.

use std::time::Duration;

use askama::Template;
use holdfast_context::Cluster;
use holdfast_ledger::members::UNKNOWN_REGION;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{KvError, KvRead, Policy, Primary};
use holdfast_mail::address::to_unicode;
use holdfast_mail::checkup::Leaves;
use holdfast_mail::readable::span_in_words;
use holdfast_mail::{Timestamp, Unreached};
use holdfast_operations::domains::mx_coverage::{MxCoverage, is_host_of};
use holdfast_operations::domains::state::{Audience, HostService, ServerListing};
use holdfast_transport::primary::health;

const IN_DNS: &str = "Listed in the DNS";
const NOT_IN_DNS: &str = "Missing from the DNS";

#[derive(Template)]
#[template(path = "protection/mx_chain.html")]
pub(crate) struct MxChain {
    /// In the order of their preference.
    tiers: [Tier; 2],
    is_watched: bool,
}

struct Tier {
    title: &'static str,
    is_ours: bool,
    hosts: Vec<MxHostTile>,
}

struct MxHostTile {
    name: String,
    /// Its region, or an unusual port.
    detail: Option<String>,
    facts: Vec<HostFact>,
}

struct HostFact {
    mark: FactMark,
    text: String,
}

/// The worst comes last.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum FactMark {
    Unknown,
    Fine,
    Lacking,
}

impl FactMark {
    fn says(self, text: impl Into<String>) -> HostFact {
        let text = text.into();
        HostFact { mark: self, text }
    }

    /// A class in `protection.css`.
    fn class(self) -> &'static str {
        match self {
            Self::Unknown => "is-unknown",
            Self::Fine => "is-fine",
            Self::Lacking => "is-lacking",
        }
    }
}

impl MxHostTile {
    fn class(&self) -> &'static str {
        let marks = self.facts.iter().map(|it| it.mark);
        marks.max().unwrap_or(FactMark::Unknown).class()
    }
}

impl MxChain {
    pub(super) fn read(
        cluster: &Cluster,
        view: &dyn KvRead,
        record: &DomainRecord,
        mx: &MxCoverage,
        audience: Audience,
        now: Timestamp,
    ) -> Result<Self, KvError> {
        let policy = query::policy(view, &record.name)?;
        let is_watched = health::leaves(&policy) == Leaves::Delivered;
        let listing = ServerListing::read(view, record)?;
        let is_bypassed = listing.is_some_and(ServerListing::is_bypassed) && !mx.listed.is_empty();
        let is_ours_first = listing.is_none() && policy.first_mx || !is_watched || is_bypassed;
        let theirs = Tier {
            title: match audience {
                Audience::Customer => "Your mail server",
                Audience::Operator => "The customer's server",
            },
            is_ours: false,
            hosts: vec![own_server(view, record, &policy, listing, now)?],
        };
        let ours = Tier {
            title: if is_ours_first {
                "Our hosts accept the mail"
            } else {
                "While it is down, our hosts keep the mail"
            },
            is_ours: true,
            hosts: our_hosts(cluster, view, record, mx, now)?,
        };
        let tiers = if is_ours_first {
            [ours, theirs]
        } else {
            [theirs, ours]
        };
        Ok(Self { tiers, is_watched })
    }

    /// Whether the nodes check the customer's server, and record its outages.
    pub(super) fn is_watched(&self) -> bool {
        self.is_watched
    }
}

fn own_server(
    view: &dyn KvRead,
    record: &DomainRecord,
    policy: &Policy,
    listing: Option<ServerListing>,
    now: Timestamp,
) -> Result<MxHostTile, KvError> {
    use FactMark::{Fine, Lacking, Unknown};
    let by_mx = query::route(view, &record.name)?.by_mx;
    let Primary { host, port } = &record.primary;
    let name = match health::leaves(policy) {
        Leaves::SignedIn => "The machine that signs in".to_owned(),
        _ if by_mx => format!("The first MX of {}", record.name.to_unicode()),
        _ => to_unicode(host).into_owned(),
    };
    let has_port = health::leaves(policy) == Leaves::Delivered && *port != 25;
    let mut facts = Vec::new();
    if health::leaves(policy) == Leaves::Delivered {
        facts.extend(listing.map(|listing| match listing {
            ServerListing::First => Fine.says(IN_DNS),
            ServerListing::BehindAnother => Unknown.says("Not the first MX in the DNS"),
            ServerListing::Replaced => Lacking.says("No longer the first MX"),
            ServerListing::BehindNodes => Lacking.says("Not listed before our hosts"),
            ServerListing::Missing => Lacking.says(NOT_IN_DNS),
        }));
        facts.push(match query::reach(view, &record.name)? {
            None => Unknown.says("Not checked yet"),
            Some(reach) if reach.down.is_none() => Fine.says(reached(reach.at, now)),
            Some(reach) if reach.how == Unreached::Stalled => {
                Lacking.says("Answers, but accepts no mail")
            }
            Some(reach) => Lacking.says(format!("Down for {}", minutes(reach.since, now))),
        });
    } else {
        facts.push(Unknown.says("Fetches its mail from us"));
    }
    Ok(MxHostTile {
        name,
        detail: has_port.then(|| format!("Port {port}")),
        facts,
    })
}

fn our_hosts(
    cluster: &Cluster,
    view: &dyn KvRead,
    record: &DomainRecord,
    mx: &MxCoverage,
    now: Timestamp,
) -> Result<Vec<MxHostTile>, KvError> {
    use FactMark::{Fine, Lacking, Unknown};
    let members = query::members(view)?;
    let (service, ports) = (cluster.service(), cluster.ports_reached());
    let is_checked = *mx != MxCoverage::default();
    let mut hosts = if is_checked {
        [&mx.listed[..], &mx.missing].concat()
    } else {
        MxCoverage::planned(view, &record.name, &members)?
    };
    hosts.sort_unstable();
    let tile = |host: &String| {
        // While a node is being replaced, two have the name.
        let nodes = members.iter().filter(|it| is_host_of(it, host));
        let node = nodes.max_by_key(|it| ports.get(&it.id));
        let dns = match (is_checked, mx.listed.contains(host)) {
            (false, _) => Unknown.says("DNS not checked yet"),
            (true, true) => Fine.says(IN_DNS),
            (true, false) => Lacking.says(NOT_IN_DNS),
        };
        let reached_at = node.and_then(|it| ports.get(&it.id));
        let is_this_node = is_host_of(cluster.me(), host);
        let port = match (HostService::judge(&service, host, is_this_node), reached_at) {
            (HostService::Closed, _) => Lacking.says("Not accepting mail now"),
            (HostService::Unknown, _) => Unknown.says("State not known here"),
            (HostService::Open, Some(at)) => Fine.says(reached(*at, now)),
            (HostService::Open, None) => Unknown.says("No check from outside yet"),
        };
        MxHostTile {
            name: to_unicode(host).into_owned(),
            detail: node
                .filter(|it| it.region != UNKNOWN_REGION)
                .map(|it| format!("Region {}", it.region)),
            facts: vec![dns, port],
        }
    };
    Ok(hosts.iter().map(tile).collect())
}

fn reached(at: Timestamp, now: Timestamp) -> String {
    if now.since(at).as_secs() < 60 {
        return "Reached just now".to_owned();
    }
    format!("Reached {} ago", minutes(at, now))
}

/// Seconds would change an open page each second.
fn minutes(since: Timestamp, now: Timestamp) -> String {
    match now.since(since).as_secs() / 60 {
        0 => "under a minute".to_owned(),
        minutes => span_in_words(Duration::from_secs(minutes * 60)),
    }
}
