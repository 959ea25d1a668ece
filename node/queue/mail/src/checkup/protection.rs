//! Whether senders can deliver a domain's mail to the cluster.

use super::rules::{former_node, missing_dot, no_node, not_in_policy, untrusted, usable_records};
use super::{Evidence, Finding, Mail, Sts};
use crate::routing::sts::Mode;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Protection {
    /// The nodes that senders can use, by their own names.
    pub nodes: Vec<String>,
    /// Why senders can use no node, or why mail may go to a former node.
    pub fault: Option<Finding>,
}

/// Judges only the DNS records and the certificates, not whether the nodes or the primary are up.
///
/// # Errors
/// The evidence is incomplete: a DNS look-up failed, or a certificate or the MTA-STS policy could not be read.
pub fn protection(evidence: &Evidence) -> Result<Protection, String> {
    if let (Mail::Unknown(why), _) | (_, Sts::Unknown(why)) = (&evidence.mail, &evidence.mta_sts) {
        return Err(why.clone());
    }
    let list = match usable_records(evidence) {
        Ok(list) => list,
        Err(fault) => {
            let nodes = Vec::new();
            let fault = Some(fault);
            return Ok(Protection { nodes, fault });
        }
    };
    let mut nodes = Vec::new();
    let mut obstacle = None;
    let mut unverified = None;
    for (host, node) in evidence.named_nodes() {
        match obstacle_at(evidence, host) {
            None if evidence.unverified.iter().any(|it| it == node) => unverified = Some(node),
            None => nodes.push(node.to_ascii_lowercase()),
            found => obstacle = obstacle.or(found),
        }
    }
    nodes.sort_unstable();
    nodes.dedup();
    let former = list.iter().find(|mx| evidence.is_former(&mx.host));
    // A host whose address is unknown may be a node.
    let mut doubtful = list
        .iter()
        .filter(|mx| nodes.is_empty() || Some(*mx) == former);
    if let Some(why) = doubtful.find_map(|mx| evidence.may_be_ours(&mx.host)) {
        return Err(why.to_owned());
    }
    let fault = match (former, unverified, &evidence.mta_sts) {
        (Some(mx), ..) => Some(former_node(&mx.host)),
        (None, Some(host), _) if nodes.is_empty() => {
            return Err(format!("{host} does not show its certificate"));
        }
        _ if nodes.is_empty() => obstacle
            .or_else(|| list.iter().find_map(|mx| missing_dot(evidence, &mx.host)))
            .or_else(|| Some(no_node(&evidence.domain))),
        // Senders obey the last policy that they have read.
        (.., Sts::Unusable(why)) => {
            return Err(format!("the MTA-STS policy cannot be read: {why}"));
        }
        _ => None,
    };
    Ok(Protection { nodes, fault })
}

/// What keeps senders from an MX host that is a node.
fn obstacle_at(evidence: &Evidence, host: &str) -> Option<Finding> {
    if evidence.addresses(host).is_empty() {
        let what = format!("the MX host {host} has no address");
        return Some(Finding::fault(
            what,
            "the operator must add an A or AAAA record for it",
        ));
    }
    match &evidence.mta_sts {
        Sts::Policy(policy) if policy.mode == Mode::Enforce && !policy.names(host) => {
            Some(not_in_policy(&evidence.domain, policy.mode, &[host]))
        }
        _ => evidence
            .untrusted
            .iter()
            .find(|it| it.0 == host)
            .map(untrusted),
    }
}
