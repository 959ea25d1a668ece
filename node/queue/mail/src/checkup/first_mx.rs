//! Whether senders try the primary first. Queued mail goes to the primary, and all other mail to the first MX hosts.

use super::rules::usable_records;
use super::{Evidence, Leaves};

/// The best MX hosts that are no nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FirstMx {
    /// One of them is the primary.
    Primary,
    /// None of these hosts is the primary.
    Others(String),
    /// The DNS did not say whether one of these hosts is the primary.
    Unknown(String),
}

/// `None`: there is no such host, or the primary is not meant to be one.
pub fn first_mx(evidence: &Evidence) -> Option<FirstMx> {
    let is_meant = !evidence.is_first_mx && evidence.leaves != Leaves::SignedIn;
    let primary = evidence.primary.as_ref().filter(|_| is_meant)?;
    let (_, firsts) = best_of_others(evidence)?;
    let answers = Vec::from_iter(firsts.iter().map(|host| evidence.is_primary(host, primary)));
    Some(if answers.contains(&Some(true)) {
        FirstMx::Primary
    } else if answers.contains(&None) {
        FirstMx::Unknown(firsts.join(" and "))
    } else {
        FirstMx::Others(firsts.join(" and "))
    })
}

/// Where the MX records have the customer's servers: the hosts that are no nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MxOrder {
    ServerFirst,
    /// A node has the same preference as the best of them, or a better one.
    NodesFirst,
    NoServer,
}

pub fn mx_order(evidence: &Evidence) -> MxOrder {
    let (Ok(records), Some((best, _))) = (usable_records(evidence), best_of_others(evidence))
    else {
        return MxOrder::NoServer;
    };
    if (records.iter()).any(|mx| mx.preference <= best && evidence.is_ours(&mx.host)) {
        MxOrder::NodesFirst
    } else {
        MxOrder::ServerFirst
    }
}

/// The best MX hosts, if they rank before all nodes. They are sorted.
pub fn hosts_before_nodes(evidence: &Evidence) -> Vec<String> {
    let (MxOrder::ServerFirst, Some((_, firsts))) = (mx_order(evidence), best_of_others(evidence))
    else {
        return Vec::new();
    };
    let mut firsts = Vec::from_iter(firsts.into_iter().map(str::to_owned));
    firsts.sort_unstable();
    firsts
}

/// The best preference of the MX hosts that are no nodes, and the hosts that have it.
fn best_of_others(evidence: &Evidence) -> Option<(u16, Vec<&str>)> {
    let records = usable_records(evidence).ok()?.iter();
    let theirs = records.filter(|mx| !evidence.is_ours(&mx.host) && !evidence.is_former(&mx.host));
    let best = theirs.clone().map(|mx| mx.preference).min()?;
    let firsts = theirs.filter(|mx| mx.preference == best);
    Some((best, firsts.map(|mx| mx.host.as_str()).collect()))
}
