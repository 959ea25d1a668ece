//! The rules of the check: each function reads the evidence, and adds its findings.

use std::collections::BTreeSet;
use std::net::IpAddr;

use super::zone::PREFERENCE_OF_PRIMARY;
use super::{
    About, Evidence, Finding, FirstMx, Leaves, Mail, MxOrder, Sts, Weight, first_mx, is_null,
    mx_order, same,
};
use crate::Domain;
use crate::routing::route::Exchanger;
use crate::routing::sts::Mode;

const LOOK_AGAIN: &str = "check again; if it persists, check the name servers of its domain";

/// All findings, the worst first.
pub fn judge(evidence: &Evidence) -> Vec<Finding> {
    let mut found = vec![reachability(evidence)];
    let mut of_nodes = Vec::new();
    match usable_records(evidence) {
        Err(fault) => found.push(fault),
        Ok(list) => {
            let (former, list): (Vec<_>, Vec<_>) =
                (list.iter().cloned()).partition(|mx| evidence.is_former(&mx.host));
            found.extend(former.iter().map(|mx| former_node(&mx.host)));
            check_mx_order(evidence, &list, &mut found);
            found.extend(check_first_mx(evidence));
            check_in_service(evidence, &mut of_nodes);
        }
    }
    check_own_records(evidence, &mut of_nodes);
    found.extend(of_nodes.into_iter().map(|it| it.about(About::Node)));
    found.extend(check_hosts(evidence));
    found.sort();
    found.dedup();
    found
}

/// A fault that can keep senders from one of the MX hosts. [`judge`] finds it too. It depends on no setting of the domain.
pub fn fault_of_hosts(evidence: &Evidence) -> Option<Finding> {
    let worst = check_hosts(evidence).into_iter().min();
    worst.filter(|finding| finding.weight == Weight::Fault)
}

/// Whether senders can use each MX host.
fn check_hosts(evidence: &Evidence) -> Vec<Finding> {
    let mut found = Vec::new();
    if let Ok(list) = usable_records(evidence) {
        found.extend(evidence.untrusted.iter().map(untrusted));
        let hosts = list.iter().map(|mx| mx.host.as_str());
        for host in hosts.filter(|host| !evidence.is_former(host) && !is_placeholder(host)) {
            check_mx_host(evidence, host, &mut found);
            found.extend(foreign_address(evidence, host));
        }
    }
    check_mta_sts(evidence, &mut found);
    found
}

/// A host that is not meant to exist (RFC 6761). Microsoft 365 has its customers add one to prove their domain.
fn is_placeholder(host: &str) -> bool {
    host.ends_with(".invalid")
}

fn reachability(evidence: &Evidence) -> Finding {
    let primary = match &evidence.primary {
        Some(host) => format!("the primary {host}"),
        None => "the primary that the MX records name".to_owned(),
    };
    let finding = match (&evidence.greeted, evidence.leaves) {
        (_, Leaves::SignedIn) => {
            let what = "mail waits until the customer signs in, and then goes to the address they sign in from";
            return Finding::good(what.to_owned());
        }
        (Ok(()), Leaves::SignedInAtHost) => Finding::good(format!(
            "{primary} answers, and mail goes there while the customer is signed in"
        )),
        (Err(why), Leaves::SignedInAtHost) => Finding::good(format!(
            "{primary} does not answer, so mail waits until it does and the customer is signed in: {why}"
        )),
        (Err(why), Leaves::DeliveredOrFetched) => Finding::good(format!(
            "{primary} does not answer, so mail waits until the customer fetches it: {why}"
        )),
        (Err(why), Leaves::Delivered) => Finding::fault(
            format!("{primary} does not answer: {why}"),
            "if it is not down, check its name and port, and let our nodes connect to it",
        ),
        (Ok(()), _) => Finding::good(format!("{primary} answers")),
    };
    finding.about(About::Primary)
}

/// The domain's MX records, or why it has none that lead anywhere.
pub(super) fn usable_records(evidence: &Evidence) -> Result<&[Exchanger], Finding> {
    let domain = &evidence.domain;
    Err(match &evidence.mail {
        Mail::Unknown(why) => Finding::fault(
            format!("the DNS cannot be asked for the MX records of {domain}: {why}"),
            "check the name servers of the domain, and this node's resolver",
        ),
        Mail::NoDomain => Finding::fault(
            format!("{domain} does not exist in the DNS"),
            "register it, or fix its delegation",
        ),
        Mail::NoRecord => Finding::fault(
            format!("{domain} has no MX record: senders try its address and never us"),
            "add the lines of `domain dns`",
        ),
        // RFC 7505 section 3: a single record with a null host.
        Mail::Exchangers(list) if list.iter().any(|mx| is_null(&mx.host)) => Finding::fault(
            format!("{domain} says that it accepts no mail at all (null MX, RFC 7505)"),
            "remove the record `MX 0 .` and add the lines of `domain dns`",
        ),
        Mail::Exchangers(list) => return Ok(list),
    })
}

pub(super) fn former_node(host: &str) -> Finding {
    Finding::fault(
        format!(
            "the MX host {host} is no longer a node of ours: senders may deliver mail to a stranger"
        ),
        "remove that record, and add the lines of `domain dns`",
    )
}

pub(super) fn no_node(domain: &Domain) -> Finding {
    Finding::fault(
        format!("no MX record of {domain} names one of our nodes: no mail comes here"),
        "add the lines of `domain dns`",
    )
}

pub(super) fn untrusted((host, rule): &(String, &'static str)) -> Finding {
    Finding::fault(
        format!(
            "{rule} does not allow the certificate of our node {host}: senders that enforce it deliver no mail there"
        ),
        "name the node as `domain dns` does; the operator must give it a certificate for that name, and publish the \
         right TLSA records or none",
    )
}

pub(super) fn not_in_policy(domain: &Domain, mode: Mode, missing: &[&str]) -> Finding {
    let (weight, what) = match mode {
        Mode::Enforce => (
            Weight::Fault,
            "senders that enforce it deliver no mail there",
        ),
        _ => (
            Weight::Warning,
            "once its mode is enforce, no mail comes there",
        ),
    };
    let lines: Vec<String> = missing.iter().map(|host| format!("mx: {host}")).collect();
    Finding {
        weight,
        about: About::Zone,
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

fn check_mx_order(evidence: &Evidence, list: &[Exchanger], found: &mut Vec<Finding>) {
    let domain = &evidence.domain;
    let (ours, theirs): (Vec<_>, Vec<_>) = list.iter().partition(|mx| evidence.is_ours(&mx.host));
    let best = |of: &[&Exchanger]| of.iter().map(|mx| mx.preference).min();
    let (Some(our_best), first) = (best(&ours), theirs.iter().min_by_key(|mx| mx.preference))
    else {
        let unknown = theirs.iter().find_map(|mx| evidence.may_be_ours(&mx.host));
        if let Some(why) = unknown {
            return found.push(Finding::warning(
                format!(
                    "the DNS does not say whether an MX record of {domain} names one of our \
                     nodes: {why}"
                ),
                LOOK_AGAIN,
            ));
        }
        return found.push(no_node(domain));
    };
    let named = evidence.nodes_behind_mx().len();
    // While a node is being replaced, two have the same name.
    let nodes = BTreeSet::from_iter(&evidence.ours).len();
    let finding = match first {
        Some(first) if evidence.leaves == Leaves::SignedIn && first.preference < our_best => {
            Finding::warning(
                format!(
                    "{} is first: senders go there before us, even if its address now belongs to \
                     another customer",
                    first.host
                ),
                "remove that record: mail is delivered to the address that the customer is \
                 signed in from",
            )
        }
        _ if evidence.is_first_mx => match first.filter(|it| it.preference <= our_best) {
            Some(theirs) => Finding::warning(
                format!(
                    "our nodes are meant to be first, but senders also go to {} first",
                    theirs.host
                ),
                format!("remove that record, or give it a number above {our_best}"),
            ),
            None => Finding::good(format!(
                "{named} of our {nodes} nodes are first, and pass all mail on"
            )),
        },
        _ if evidence.has_no_server() => Finding::good(format!(
            "the MX records of {domain} name {named} of our {nodes} nodes"
        )),
        None => Finding::fault(
            format!("the MX records of {domain} name only our nodes: all mail comes here first"),
            match &evidence.primary {
                Some(primary) => format!("add: {domain}. MX {PREFERENCE_OF_PRIMARY} {primary}."),
                None => "add your own server, with a smaller number".to_owned(),
            },
        ),
        Some(theirs) if mx_order(evidence) == MxOrder::NodesFirst => Finding::fault(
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
        Some(first) => Finding::good(format!(
            "{} is first, and {named} of our {nodes} nodes come after it",
            first.host
        )),
    };
    found.push(finding);
    let wanted = evidence.hosts_wanted.min(nodes);
    if named < wanted {
        let they_are = if named == 1 { "it is" } else { "they are" };
        found.push(Finding::warning(
            format!(
                "the MX records of {domain} list only {named} of our nodes, and should list {wanted}: \
                 while {they_are} down, no mail comes here"
            ),
            "add the rest of the lines of `domain dns`",
        ));
    }
}

/// At least one of the nodes in the MX records must take mail.
fn check_in_service(evidence: &Evidence, found: &mut Vec<Finding>) {
    let named = Vec::from_iter(evidence.nodes_behind_mx());
    let is_out = |node: &&str| evidence.out_of_service.iter().any(|it| same(it, node));
    for node in named.iter().copied().filter(is_out) {
        found.push(Finding::warning(
            format!("our own {node} is down, unreachable, drained or full: senders must try another MX host"),
            "see `holdfast status`",
        ));
    }
    if !named.is_empty() && named.iter().all(is_out) {
        found.push(Finding::fault(
            format!(
                "our own {} cannot accept mail now, and the MX records of {} name no other node",
                named.join(" and "),
                evidence.domain
            ),
            "see `holdfast status`",
        ));
    }
}

/// A first MX that was never the primary is normal with a filtering service or a VPN.
fn check_first_mx(evidence: &Evidence) -> Option<Finding> {
    let (domain, primary) = (&evidence.domain, evidence.primary.as_ref()?);
    Some(match first_mx(evidence)? {
        FirstMx::Primary => return None,
        FirstMx::Unknown(firsts) => Finding::warning(
            format!("the DNS did not say whether the first MX, {firsts}, is the primary {primary}"),
            LOOK_AGAIN,
        ),
        FirstMx::Others(firsts) if evidence.was_primary_first => Finding::fault(
            format!("the first MX is now {firsts}, and no longer the primary {primary}"),
            format!(
                "if the mailboxes have moved, have an operator run `holdfast domain set {domain} --primary mx`; if \
                 not, confirm {primary} with the command in `holdfast domain show {domain}`"
            ),
        ),
        FirstMx::Others(firsts) => Finding::warning(
            format!("the first MX is {firsts}, and queued mail goes to {primary}: another server"),
            format!(
                "nothing, if a filtering service or a VPN is the reason; otherwise have an operator run `holdfast domain \
                 set {domain} --primary mx`"
            ),
        ),
    })
}

fn check_mx_host(evidence: &Evidence, name: &str, found: &mut Vec<Finding>) {
    if name.parse::<IpAddr>().is_ok() {
        found.push(Finding::fault(
            format!("an MX record names the address {name}; it must name a host (RFC 1035)"),
            "give the server a name with an A or AAAA record, and name that",
        ));
        return;
    }
    let Some(host) = evidence.hosts.get(name) else {
        return;
    };
    if let Some(fault) = missing_dot(evidence, name) {
        found.push(fault);
    } else if let Some(real) = &host.alias_of {
        found.push(Finding::fault(
            format!(
                "the MX host {name} is an alias (CNAME) of {real}, which RFC 2181 section 10.3 \
                 forbids"
            ),
            format!("name {real} in the MX record instead"),
        ));
    } else if let Some(why) = &host.unknown {
        found.push(Finding::warning(
            format!("the DNS did not answer all questions about the MX host {name}: {why}"),
            LOOK_AGAIN,
        ));
    } else if host.addresses.is_empty() {
        found.push(Finding::fault(
            format!("the MX host {name} has no address"),
            format!("add an A or AAAA record for {name}, or remove the MX record"),
        ));
    }
}

/// A DNS server appends the domain to a value that does not end with a dot. A wildcard can give the result an address.
pub(super) fn missing_dot(evidence: &Evidence, host: &str) -> Option<Finding> {
    let domain = &evidence.domain;
    let suffix = format!(".{domain}");
    let meant = host.strip_suffix(&suffix).filter(|it| it.contains('.'))?;
    let is_node = evidence.ours.iter().any(|node| same(node, meant));
    let is_server = meant.ends_with(&suffix)
        || same(meant, domain.as_str())
        || evidence.primary.as_ref().is_some_and(|it| same(it, meant));
    let has_no_address = (evidence.hosts.get(host))
        .is_some_and(|it| it.addresses.is_empty() && it.unknown.is_none());
    (is_node && !evidence.is_ours(host) || is_server && has_no_address).then(|| {
        Finding::fault(
            format!("the MX record for {meant} lacks the final dot, so senders look for {host}"),
            format!("end its value with a dot, as in \"{meant}.\""),
        )
    })
}

/// A name that leads to nodes may still have the address of an old backup MX, or of a node that has left.
fn foreign_address(evidence: &Evidence, host: &str) -> Option<Finding> {
    if !evidence.is_ours(host) || evidence.may_be_ours(host).is_some() {
        return None;
    }
    let of_nodes = Vec::from_iter(evidence.ours.iter().flat_map(|it| evidence.addresses(it)));
    let mut addresses = evidence.addresses(host).iter();
    let address = addresses.find(|address| !of_nodes.contains(address))?;
    Some(Finding::warning(
        format!(
            "the MX host {host} leads to our nodes, but also to {address}, which is none of them"
        ),
        format!("remove that address from the records of {host}, or senders deliver mail there"),
    ))
}

/// Senders that follow an MTA-STS policy skip each host that the policy does not name. So the policy must name
/// every MX host: the primary and the cluster's.
fn check_mta_sts(evidence: &Evidence, found: &mut Vec<Finding>) {
    let domain = &evidence.domain;
    let policy = match &evidence.mta_sts {
        Sts::None => return,
        Sts::Unknown(why) => {
            return found.push(Finding::warning(
                format!("the DNS cannot be asked for the record _mta-sts.{domain}: {why}"),
                LOOK_AGAIN,
            ));
        }
        Sts::Unusable(why) => {
            let what = format!(
                "{domain} has a record _mta-sts, and no policy that senders could use: {why}"
            );
            let fix = format!(
                "serve the policy at https://mta-sts.{domain}/.well-known/mta-sts.txt, or \
                 remove the record (RFC 8461)"
            );
            return found.push(Finding::warning(what, fix));
        }
        Sts::Policy(policy) => policy,
    };
    if policy.mode == Mode::None {
        return found.push(Finding::good(format!(
            "the MTA-STS policy of {domain} asks for nothing (mode none)"
        )));
    }
    let hosts: Vec<&str> = match &evidence.mail {
        Mail::Exchangers(list) => list.iter().map(|mx| mx.host.as_str()).collect(),
        _ => Vec::new(),
    };
    let missing: Vec<&str> = hosts
        .into_iter()
        .filter(|host| !is_null(host) && !is_placeholder(host) && !policy.names(host))
        .collect();
    if missing.is_empty() {
        return found.push(Finding::good(format!(
            "the MTA-STS policy of {domain} names every mail exchanger"
        )));
    }
    found.push(not_in_policy(domain, policy.mode, &missing));
}

/// Checks this node's address and PTR records. The operator has to fix those, not the customer.
fn check_own_records(evidence: &Evidence, found: &mut Vec<Finding>) {
    let me = &evidence.me;
    let mine = evidence.hosts.get(me);
    if mine.is_none_or(|host| host.addresses.is_empty() && host.unknown.is_none()) {
        found.push(Finding::fault(
            format!("our own {me} has no address in the DNS"),
            format!("add an A or AAAA record for {me}"),
        ));
    }
    for (address, names) in &evidence.my_pointers {
        let names = match names {
            Ok(names) => names,
            Err(why) => {
                found.push(Finding::warning(
                    format!("our own address {address} cannot be looked up in the DNS: {why}"),
                    LOOK_AGAIN,
                ));
                continue;
            }
        };
        if !names.iter().any(|name| same(name, me)) {
            let leads = match names.first() {
                Some(name) => format!("leads back to {name}"),
                None => "leads back to no name".to_owned(),
            };
            found.push(Finding::warning(
                format!("our own {me} is {address}, which {leads}: some servers refuse its mail"),
                format!("have the PTR record of {address} name {me}"),
            ));
        }
    }
}
