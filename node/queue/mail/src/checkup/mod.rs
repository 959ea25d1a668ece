//! Checks a domain's DNS records, and says what is wrong and how to fix it.
//!
//! The crate `operations` asks the DNS, and fills in the [`Evidence`]. `rules.rs` turns that into findings, and
//! `protection.rs` into the nodes that senders can use. `zone.rs` and `spf.rs` write the records to publish.

mod first_mx;
mod protection;
mod rules;
mod spf;
#[cfg(test)]
mod tests;
mod zone;

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use crate::Domain;
use crate::routing::route::Exchanger;
use crate::routing::sts;

pub use first_mx::{FirstMx, MxOrder, first_mx, hosts_before_nodes, mx_order};
pub use protection::{Protection, protection};
pub use rules::{fault_of_hosts, judge};
pub use spf::{TxtRecord, spf_records};
pub use zone::{Preferences, Record, Zone};

/// How many of the cluster's hosts a zone names, unless the operator or the domain's plan sets another number. With
/// three, mail still arrives if one is down and another is cut off.
const HOSTS_DEFAULT: usize = 3;

/// More hosts only make senders try longer.
const HOSTS_MAX: usize = 10;

/// How many of the cluster's hosts a zone should name. `configured` is what the operator or the plan set; 0 means that
/// neither did.
pub fn hosts_wanted(configured: u32) -> usize {
    match configured {
        0 => HOSTS_DEFAULT,
        configured => (configured as usize).min(HOSTS_MAX),
    }
}

/// How a domain's mail leaves the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Leaves {
    /// Nodes connect to the domain's server.
    Delivered,
    /// Nodes connect to the domain's server, or the customer fetches the mail. The server may be unreachable from
    /// outside.
    DeliveredOrFetched,
    /// Nodes send mail only during a receive session, to the IP address from which the customer has opened it.
    SignedIn,
    /// Nodes connect to the domain's server, but only during a receive session, which can come from any address.
    SignedInAtHost,
}

/// What the DNS says about a domain, and how its primary answered a node.
#[derive(Clone, Debug)]
pub struct Evidence {
    pub domain: Domain,
    /// The configured primary's host: a name or an address. `None`: the MX records that come before the cluster's
    /// name it.
    pub primary: Option<String>,
    /// An earlier check has found that this primary is the first MX.
    pub was_primary_first: bool,
    pub leaves: Leaves,
    /// The names of the cluster's nodes, as in their greeting.
    pub ours: Vec<String>,
    /// The nodes that accept no mail now.
    pub out_of_service: Vec<String>,
    /// Names that nodes have had, and that none has now.
    pub former: Vec<String>,
    /// The nodes are meant to be the best MX hosts. Only with a named primary.
    pub is_first_mx: bool,
    /// How many nodes the zone should name, if there are that many.
    pub hosts_wanted: usize,
    pub mail: Mail,
    /// What the DNS says about each host of an MX record, the primary and the nodes.
    pub hosts: BTreeMap<String, Host>,
    /// Whether the primary greeted the node that checked it, or why not.
    pub greeted: Result<(), String>,
    /// The node that ran the check: its name in its greeting, and the PTR names of its addresses.
    pub me: String,
    pub my_pointers: Vec<(IpAddr, Result<Vec<String>, String>)>,
    pub mta_sts: Sts,
    /// MX hosts of the cluster whose certificate the domain's MTA-STS policy or their TLSA records do not admit, each
    /// with the name of that rule.
    pub untrusted: Vec<(String, &'static str)>,
    /// The nodes whose certificates MTA-STS or DANE constrains, and could not be checked because the node is silent.
    pub unverified: Vec<String>,
}

/// The result of a look-up of an MTA-STS policy (RFC 8461).
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sts {
    /// There is no `_mta-sts` record.
    None,
    /// The DNS did not answer for the record.
    Unknown(String),
    Policy(sts::Policy),
    /// The record exists, but no policy that a sender could use.
    Unusable(String),
}

/// The result of the look-up of a domain's MX records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mail {
    NoDomain,
    NoRecord,
    Exchangers(Vec<Exchanger>),
    /// The DNS did not answer.
    Unknown(String),
}

/// What the DNS says about a host.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Host {
    /// The host is an alias (CNAME) of this name.
    pub alias_of: Option<String>,
    pub addresses: Vec<IpAddr>,
    /// Why the DNS did not answer, if it did not.
    pub unknown: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Weight {
    /// Mail is lost, or is misrouted.
    Fault,
    Warning,
    Good,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    pub weight: Weight,
    pub what: String,
    /// What to do about it. Empty if nothing needs to be done.
    pub fix: String,
    pub about: About,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum About {
    /// The domain's DNS records or settings.
    Zone,
    /// How the primary answers.
    Primary,
    Node,
}

/// A new finding is about the zone, until [`Self::about`] says otherwise.
impl Finding {
    fn new(weight: Weight, what: String, fix: String) -> Self {
        Self {
            weight,
            what,
            fix,
            about: About::Zone,
        }
    }

    pub fn fault(what: String, fix: impl Into<String>) -> Self {
        Self::new(Weight::Fault, what, fix.into())
    }

    pub fn warning(what: String, fix: impl Into<String>) -> Self {
        Self::new(Weight::Warning, what, fix.into())
    }

    pub fn good(what: String) -> Self {
        Self::new(Weight::Good, what, String::new())
    }

    #[must_use]
    pub fn about(self, about: About) -> Self {
        Self { about, ..self }
    }

    /// Whether the operator has to fix this, and not the customer.
    pub fn is_ours(&self) -> bool {
        self.about == About::Node
    }

    pub fn is_about_primary(&self) -> bool {
        self.about == About::Primary
    }
}

impl Evidence {
    /// The MX hosts that are nodes, each with the node's own name.
    pub fn named_nodes(&self) -> Vec<(&str, &str)> {
        let Mail::Exchangers(list) = &self.mail else {
            return Vec::new();
        };
        let pairs = list.iter().flat_map(|mx| {
            let nodes = self.ours.iter().filter(|node| self.is_node(&mx.host, node));
            nodes.map(|node| (mx.host.as_str(), node.as_str()))
        });
        pairs.collect()
    }

    /// The own names of the nodes behind the MX hosts. One host can lead to several nodes, and several to one.
    fn nodes_behind_mx(&self) -> BTreeSet<&str> {
        self.named_nodes().into_iter().map(|it| it.1).collect()
    }

    fn addresses(&self, name: &str) -> &[IpAddr] {
        self.hosts.get(name).map_or(&[][..], |host| &host.addresses)
    }

    /// Whether a host is one of the cluster's nodes, under any name.
    fn is_ours(&self, host: &str) -> bool {
        self.ours.iter().any(|node| self.is_node(host, node))
    }

    fn is_node(&self, host: &str, node: &str) -> bool {
        leads_to((host, self.addresses(host)), (node, self.addresses(node)))
    }

    /// Whether a host was a node, and leads to none now. An operator may have made it the primary.
    fn is_former(&self, host: &str) -> bool {
        let is_primary = self.primary.as_ref().is_some_and(|it| same(it, host));
        self.former.iter().any(|it| same(it, host)) && !self.is_ours(host) && !is_primary
    }

    /// Why the DNS could not show whether a host is one of the cluster's nodes under another name.
    fn may_be_ours(&self, host: &str) -> Option<&str> {
        let ours = self.ours.iter().map(String::as_str);
        let mut hosts = std::iter::once(host)
            .chain(ours)
            .filter_map(|name| self.hosts.get(name));
        hosts.find_map(|host| host.unknown.as_deref())
    }

    /// Whether a host is the primary. `None`: the DNS did not answer.
    fn is_primary(&self, host: &str, primary: &str) -> Option<bool> {
        if same(host, primary) {
            return Some(true);
        }
        let of_host = self.addresses(host);
        let is_it = match primary.parse() {
            Ok(address) => of_host.contains(&address),
            Err(_) => {
                let of_primary = self.addresses(primary);
                of_host.iter().any(|address| of_primary.contains(address))
            }
        };
        let is_unknown = |name| {
            self.hosts
                .get(name)
                .is_some_and(|host| host.unknown.is_some())
        };
        (is_it || !is_unknown(host) && !is_unknown(primary)).then_some(is_it)
    }

    /// Whether no other server has to come before the cluster's hosts: senders cannot reach the customer's server,
    /// or should not.
    fn has_no_server(&self) -> bool {
        match self.leaves {
            Leaves::Delivered => false,
            Leaves::DeliveredOrFetched | Leaves::SignedInAtHost => self.greeted.is_err(),
            Leaves::SignedIn => true,
        }
    }
}

/// Whether senders reach a node through an MX host. Each is given by its name and its addresses.
pub fn leads_to(host: (&str, &[IpAddr]), node: (&str, &[IpAddr])) -> bool {
    same(host.0, node.0) || host.1.iter().any(|address| node.1.contains(address))
}

/// Whether the host of an MX record says that the domain takes no mail (RFC 7505).
pub fn is_null(host: &str) -> bool {
    matches!(host, "" | ".")
}

fn same(a: &str, b: &str) -> bool {
    a.trim_end_matches('.')
        .eq_ignore_ascii_case(b.trim_end_matches('.'))
}
