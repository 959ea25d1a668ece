//! Checks a domain's DNS records, and says what is wrong and how to fix it.
//!
//! This file only judges the evidence that it gets. `node/service/operations/src/domain_check` asks the DNS.

mod protection;
mod spf;
#[cfg(test)]
mod tests;
mod zone;

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::Domain;
use crate::routing::route::Exchanger;
use crate::routing::sts::{self, Mode};

pub use protection::{Protection, protection};
pub use spf::{TxtRecord, spf_records};
use zone::PREFERENCE_OF_PRIMARY;
pub use zone::{Preferences, Record, Zone};

/// How many of the cluster's hosts a zone names, unless the operator or the domain's plan sets another number. With
/// three, mail still arrives if one is down and another is cut off.
const HOSTS_DEFAULT: usize = 3;

/// More hosts only make senders try longer.
const HOSTS_MAX: usize = 10;

/// How many of the cluster's hosts a zone should name. `configured` is what the operator or the plan set; 0 means that
/// neither did.
#[must_use]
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
    /// Nodes send mail only to the address from which the customer is signed in.
    SignedIn,
    /// Nodes connect to the domain's server, but only while the customer is signed in, from any address.
    SignedInAtHost,
}

/// What the DNS says about a domain, and how its primary answered a node.
#[derive(Clone, Debug)]
pub struct Evidence {
    pub domain: Domain,
    /// The configured primary's host: a name or an address. `None`: the MX records that come before the cluster's
    /// name it.
    pub primary: Option<String>,
    pub leaves: Leaves,
    /// The names of the cluster's nodes, as in their greeting.
    pub ours: Vec<String>,
    /// Those of them that take no mail now.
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
    /// The MX hosts whose certificates matter to such senders, and whose nodes do not answer.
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

/// A domain's MX records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Mail {
    NoDomain,
    NoRecord,
    Exchangers(Vec<Exchanger>),
    /// The DNS did not answer.
    Unknown(String),
}

/// The advice if the DNS did not answer.
const LOOK_AGAIN: &str = "look again; if it stays so, look at the name servers of its domain";

/// How findings about the node that ran the check begin.
const OUR_OWN: &str = "our own ";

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
    /// Mail is lost, or takes the wrong way.
    Fault,
    /// Something may go wrong.
    Warning,
    Good,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Finding {
    pub weight: Weight,
    pub what: String,
    /// What to do about it. Empty if nothing needs to be done.
    pub fix: String,
}

impl Finding {
    /// Whether this is about the node that ran the check. Then its operator has to fix it, not the customer.
    #[must_use]
    pub fn is_ours(&self) -> bool {
        self.what.starts_with(OUR_OWN)
    }

    /// Whether this is about the primary's answers, and not about the zone.
    #[must_use]
    pub fn is_about_primary(&self) -> bool {
        self.what.starts_with("the primary ")
    }
}

/// All that is wrong, and what is right where that is useful, worst first.
#[must_use]
pub fn judge(evidence: &Evidence) -> Vec<Finding> {
    let mut found = Vec::new();
    let mut say = |weight, what: String, fix: String| found.push(Finding { weight, what, fix });
    match usable_records(evidence) {
        Err(fault) => say(fault.weight, fault.what, fault.fix),
        Ok(list) => {
            let (former, list): (Vec<_>, Vec<_>) =
                (list.iter().cloned()).partition(|mx| evidence.is_former(&mx.host));
            let former = former.iter().map(|mx| former_node(&mx.host));
            for fault in former.chain(evidence.untrusted.iter().map(untrusted)) {
                say(fault.weight, fault.what, fault.fix);
            }
            order(evidence, &list, &mut say);
            in_service(evidence, &mut say);
            for mx in list {
                host(evidence, &mx.host, &mut say);
            }
        }
    }
    let primary = match &evidence.primary {
        Some(host) => format!("the primary {host}"),
        None => "the primary that the MX records name".to_owned(),
    };
    match (&evidence.greeted, evidence.leaves) {
        (_, Leaves::SignedIn) => say(
            Weight::Good,
            "mail waits until the customer signs in, and then goes to the address they sign in from".to_owned(),
            String::new(),
        ),
        (Ok(()), Leaves::SignedInAtHost) => say(
            Weight::Good,
            format!("{primary} answers, and mail goes there while the customer is signed in"),
            String::new(),
        ),
        (Err(why), Leaves::SignedInAtHost) => say(
            Weight::Good,
            format!(
                "{primary} does not answer, so mail waits until it does and the customer is signed in: {why}"
            ),
            String::new(),
        ),
        (Err(why), Leaves::DeliveredOrFetched) => say(
            Weight::Good,
            format!("{primary} does not answer, so mail waits until the customer fetches it: {why}"),
            String::new(),
        ),
        (Err(why), Leaves::Delivered) => say(
            Weight::Fault,
            format!("{primary} does not answer: {why}"),
            "if it is not down, let our nodes connect to it".to_owned(),
        ),
        (Ok(()), _) => say(Weight::Good, format!("{primary} answers"), String::new()),
    }
    ourselves(evidence, &mut say);
    mta_sts(evidence, &mut say);
    found.sort();
    found.dedup();
    found
}

fn fault(what: String, fix: &str) -> Finding {
    Finding {
        weight: Weight::Fault,
        what,
        fix: fix.to_owned(),
    }
}

/// The domain's MX records, or why it has none that lead anywhere.
fn usable_records(evidence: &Evidence) -> Result<&[Exchanger], Finding> {
    let domain = &evidence.domain;
    Err(match &evidence.mail {
        Mail::Unknown(why) => fault(
            format!("the DNS cannot be asked for the MX records of {domain}: {why}"),
            "look at the name servers of the domain, and at this node's resolver",
        ),
        Mail::NoDomain => fault(
            format!("{domain} does not exist in the DNS"),
            "register it, or fix its delegation",
        ),
        Mail::NoRecord => fault(
            format!("{domain} has no MX record: senders try its address and never us"),
            "add the lines of `domain dns`",
        ),
        // RFC 7505 section 3: a single record with a null host.
        Mail::Exchangers(list) if list.iter().any(|mx| is_null(&mx.host)) => fault(
            format!("{domain} says that it takes no mail at all (null MX, RFC 7505)"),
            "remove the record `MX 0 .` and add the lines of `domain dns`",
        ),
        Mail::Exchangers(list) => return Ok(list),
    })
}

fn former_node(host: &str) -> Finding {
    fault(
        format!(
            "the MX host {host} is no node of ours any more: senders may bring mail to a stranger"
        ),
        "remove that record, and add the lines of `domain dns`",
    )
}

fn no_node(domain: &Domain) -> Finding {
    fault(
        format!("no MX record of {domain} names one of our nodes: no mail comes here"),
        "add the lines of `domain dns`",
    )
}

fn untrusted((host, rule): &(String, &'static str)) -> Finding {
    fault(
        format!(
            "{rule} does not admit the certificate of our node {host}: senders that heed it bring no mail there"
        ),
        "name the node as `domain dns` does; the operator must give it a certificate for that name, and publish the \
         right TLSA records or none",
    )
}

/// The finding for MX hosts that an MTA-STS policy lacks.
fn not_in_policy(domain: &Domain, mode: Mode, missing: &[&str]) -> Finding {
    let (weight, what) = match mode {
        Mode::Enforce => (Weight::Fault, "senders that heed it bring no mail there"),
        _ => (
            Weight::Warning,
            "once its mode is enforce, no mail comes there",
        ),
    };
    let lines: Vec<String> = missing.iter().map(|host| format!("mx: {host}")).collect();
    Finding {
        weight,
        what: format!(
            "the MTA-STS policy of {domain} does not name {}: {what}",
            missing.join(", ")
        ),
        fix: format!(
            "add to its file, and then change the id in the record _mta-sts.{domain}: {}",
            lines.join(", ")
        ),
    }
}

impl Evidence {
    /// The MX hosts that are nodes, each with the node's own name.
    #[must_use]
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

    fn addresses(&self, name: &str) -> &[IpAddr] {
        self.hosts.get(name).map_or(&[][..], |host| &host.addresses)
    }

    /// Whether a host is one of the cluster's nodes, under any name.
    fn is_ours(&self, host: &str) -> bool {
        self.ours.iter().any(|node| self.is_node(host, node))
    }

    fn is_node(&self, host: &str, node: &str) -> bool {
        let addresses = self.addresses(node);
        same(node, host) || (self.addresses(host).iter()).any(|it| addresses.contains(it))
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

fn order(evidence: &Evidence, list: &[Exchanger], say: &mut impl FnMut(Weight, String, String)) {
    let domain = &evidence.domain;
    let (ours, theirs): (Vec<_>, Vec<_>) = list.iter().partition(|mx| evidence.is_ours(&mx.host));
    let best = |of: &[&Exchanger]| of.iter().map(|mx| mx.preference).min();
    let (Some(our_best), first) = (best(&ours), theirs.iter().min_by_key(|mx| mx.preference))
    else {
        let unknown = theirs.iter().find_map(|mx| evidence.may_be_ours(&mx.host));
        if let Some(why) = unknown {
            return say(
                Weight::Warning,
                format!(
                    "the DNS does not say whether an MX record of {domain} names one of our nodes: {why}"
                ),
                LOOK_AGAIN.to_owned(),
            );
        }
        let fault = no_node(domain);
        return say(fault.weight, fault.what, fault.fix);
    };
    match first {
        Some(first) if evidence.leaves == Leaves::SignedIn && first.preference < our_best => say(
            Weight::Warning,
            format!(
                "{} is first: senders go there before us, even if its address now belongs to another customer",
                first.host
            ),
            "remove that record: mail is delivered to the address that the customer is signed in from".to_owned(),
        ),
        _ if evidence.is_first_mx => match first.filter(|it| it.preference <= our_best) {
            Some(theirs) => say(
                Weight::Warning,
                format!(
                    "our nodes are meant to be first, but senders also go to {} first",
                    theirs.host
                ),
                format!(
                    "remove that record, or give it a number above {our_best}"
                ),
            ),
            None => say(
                Weight::Good,
                format!(
                    "{} of our {} nodes are first, and pass all mail on",
                    ours.len(),
                    evidence.ours.len()
                ),
                String::new(),
            ),
        },
        _ if evidence.has_no_server() => say(
            Weight::Good,
            format!(
                "the MX records of {domain} name {} of our {} nodes",
                ours.len(),
                evidence.ours.len()
            ),
            String::new(),
        ),
        None => say(
            Weight::Fault,
            format!("the MX records of {domain} name only our nodes: all mail comes here first"),
            match &evidence.primary {
                Some(primary) => format!("add: {domain}. MX {PREFERENCE_OF_PRIMARY} {primary}."),
                None => "add your own server, with a smaller number".to_owned(),
            },
        ),
        Some(theirs) if our_best <= theirs.preference => say(
            Weight::Fault,
            format!(
                "our {} has preference {our_best}, and {} has {}: mail comes here although the \
                 primary is up",
                ours.iter()
                    .find(|mx| mx.preference == our_best)
                    .map_or("node", |mx| mx.host.as_str()),
                theirs.host,
                theirs.preference
            ),
            format!("give our nodes a number above {}", theirs.preference),
        ),
        Some(first) => {
            let firsts = theirs.iter().filter(|mx| mx.preference == first.preference);
            let firsts: Vec<&str> = firsts.map(|mx| mx.host.as_str()).collect();
            is_the_primary(evidence, &firsts, say);
            say(
                Weight::Good,
                format!(
                    "{} is first, and {} of our {} nodes come after it",
                    first.host,
                    ours.len(),
                    evidence.ours.len()
                ),
                String::new(),
            );
        }
    }
    let wanted = evidence.hosts_wanted.min(evidence.ours.len());
    if ours.len() < wanted {
        say(
            Weight::Warning,
            format!(
                "only {} of our nodes are MX hosts of {domain}, and {wanted} should be: when they are \
                 down, no mail comes here",
                ours.len()
            ),
            "add the rest of the lines of `domain dns`".to_owned(),
        );
    }
}

/// At least one of the nodes in the MX records must take mail.
fn in_service(evidence: &Evidence, say: &mut impl FnMut(Weight, String, String)) {
    let mut named: Vec<&str> = evidence.named_nodes().iter().map(|it| it.1).collect();
    named.sort_unstable();
    named.dedup();
    let is_out = |node: &&str| evidence.out_of_service.iter().any(|it| same(it, node));
    for node in named.iter().copied().filter(is_out) {
        say(
            Weight::Warning,
            format!("{OUR_OWN}{node} is down, drained or full: senders must try another MX host"),
            "see `holdfast status`".to_owned(),
        );
    }
    if !named.is_empty() && named.iter().all(is_out) {
        say(
            Weight::Fault,
            format!(
                "{OUR_OWN}{} cannot take mail now, and the MX records of {} name no other node",
                named.join(" and "),
                evidence.domain
            ),
            "see `holdfast status`".to_owned(),
        );
    }
}

/// Queued mail goes to the primary, and other mail to the first MX hosts. So one of the first hosts should be the
/// primary.
fn is_the_primary(
    evidence: &Evidence,
    firsts: &[&str],
    say: &mut impl FnMut(Weight, String, String),
) {
    let Some(primary) = &evidence.primary else {
        return;
    };
    let found: Vec<Option<bool>> = firsts
        .iter()
        .map(|host| evidence.is_primary(host, primary))
        .collect();
    if found.contains(&Some(true)) {
        return;
    }
    let firsts = firsts.join(" and ");
    if found.contains(&None) {
        say(
            Weight::Warning,
            format!("the DNS did not say whether the first MX, {firsts}, is the primary {primary}"),
            LOOK_AGAIN.to_owned(),
        );
    } else {
        say(
            Weight::Fault,
            format!("the first MX is {firsts}, and queued mail goes to {primary}: another server"),
            format!(
                "name {primary} in the first MX record, or have your operator change where queued mail goes"
            ),
        );
    }
}

fn host(evidence: &Evidence, name: &str, say: &mut impl FnMut(Weight, String, String)) {
    if name.parse::<IpAddr>().is_ok() {
        say(
            Weight::Fault,
            format!("an MX record names the address {name}; it must name a host (RFC 1035)"),
            "give the server a name with an A or AAAA record, and name that".to_owned(),
        );
        return;
    }
    let Some(host) = evidence.hosts.get(name) else {
        return;
    };
    if let Some(real) = &host.alias_of {
        say(
            Weight::Fault,
            format!(
                "the MX host {name} is an alias (CNAME) of {real}, which RFC 2181 section 10.3 forbids"
            ),
            format!("name {real} in the MX record instead"),
        );
    } else if let Some(why) = &host.unknown {
        say(
            Weight::Warning,
            format!("the DNS did not answer all questions about the MX host {name}: {why}"),
            LOOK_AGAIN.to_owned(),
        );
    } else if host.addresses.is_empty() {
        say(
            Weight::Fault,
            format!("the MX host {name} has no address"),
            format!("add an A or AAAA record for {name}, or remove the MX record"),
        );
    }
}

/// Senders that follow an MTA-STS policy skip each host that the policy does not name. So the policy must name
/// every MX host: the primary and the cluster's.
fn mta_sts(evidence: &Evidence, say: &mut impl FnMut(Weight, String, String)) {
    let domain = &evidence.domain;
    let policy = match &evidence.mta_sts {
        Sts::None => return,
        Sts::Unknown(why) => {
            return say(
                Weight::Warning,
                format!("the DNS cannot be asked for the record _mta-sts.{domain}: {why}"),
                LOOK_AGAIN.to_owned(),
            );
        }
        Sts::Unusable(why) => {
            return say(
                Weight::Warning,
                format!(
                    "{domain} has a record _mta-sts, and no policy that senders could use: {why}"
                ),
                format!(
                    "serve the policy at https://mta-sts.{domain}/.well-known/mta-sts.txt, or remove the record (RFC 8461)"
                ),
            );
        }
        Sts::Policy(policy) => policy,
    };
    if policy.mode == Mode::None {
        return say(
            Weight::Good,
            format!("the MTA-STS policy of {domain} asks for nothing (mode none)"),
            String::new(),
        );
    }
    let hosts: Vec<&str> = match &evidence.mail {
        Mail::Exchangers(list) => list.iter().map(|mx| mx.host.as_str()).collect(),
        _ => Vec::new(),
    };
    let missing: Vec<&str> = hosts
        .into_iter()
        .filter(|host| !is_null(host) && !policy.names(host))
        .collect();
    if missing.is_empty() {
        return say(
            Weight::Good,
            format!("the MTA-STS policy of {domain} names every mail exchanger"),
            String::new(),
        );
    }
    let found = not_in_policy(domain, policy.mode, &missing);
    say(found.weight, found.what, found.fix);
}

/// What the cluster's operator has to fix, not the customer.
fn ourselves(evidence: &Evidence, say: &mut impl FnMut(Weight, String, String)) {
    let me = &evidence.me;
    let mine = evidence.hosts.get(me);
    if mine.is_none_or(|host| host.addresses.is_empty() && host.unknown.is_none()) {
        say(
            Weight::Fault,
            format!("{OUR_OWN}{me} has no address in the DNS"),
            format!("add an A or AAAA record for {me}"),
        );
    }
    for (address, names) in &evidence.my_pointers {
        let names = match names {
            Ok(names) => names,
            Err(why) => {
                say(
                    Weight::Warning,
                    format!("{OUR_OWN}address {address} cannot be looked up in the DNS: {why}"),
                    LOOK_AGAIN.to_owned(),
                );
                continue;
            }
        };
        if !names.iter().any(|name| same(name, me)) {
            let leads = match names.first() {
                Some(name) => format!("leads back to {name}"),
                None => "leads back to no name".to_owned(),
            };
            say(
                Weight::Warning,
                format!("{OUR_OWN}{me} is {address}, which {leads}: some servers refuse its mail"),
                format!("have the PTR record of {address} name {me}"),
            );
        }
    }
}

/// Whether the host of an MX record says that the domain takes no mail (RFC 7505).
#[must_use]
pub fn is_null(host: &str) -> bool {
    matches!(host, "" | ".")
}

fn same(a: &str, b: &str) -> bool {
    a.trim_end_matches('.')
        .eq_ignore_ascii_case(b.trim_end_matches('.'))
}
