//! The faults of the nodes and of the cluster: when each applies, how grave it is, and its words.
//!
//! `status`, `events`, `doctor`, the console and the alarms all get their faults from these two tables. A new fault is
//! a new row. The facts in a status come from `cluster/src/membership/health.rs`.

pub mod cluster;
pub mod node;

use holdfast_operations::domains::state::Colour;
use holdfast_report_proto::StatusReply;

use crate::status::bounces;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Gravity {
    /// All work goes on, but a person should look.
    Warning,
    /// An operator has asked for this state.
    Planned,
    /// Mail is accepted, with less redundancy. From here on, the cluster is not healthy.
    Degraded,
    /// The node, or the cluster, accepts no mail.
    Down,
}

impl Gravity {
    pub fn colour(self) -> Colour {
        match self {
            Self::Warning | Self::Planned | Self::Degraded => Colour::Yellow,
            Self::Down => Colour::Red,
        }
    }
}

/// How a fault shows in `holdfast events`. Programs read the kinds, so a released one never changes.
#[derive(Debug)]
pub struct EventKinds {
    pub begins: &'static str,
    pub ends: &'static str,
    /// The text at the end. For a node, it follows the name.
    pub says_at_end: &'static str,
}

/// Whether nothing is down or degraded, all mail is readable, and no incident needs a person. Refused bounces depend on
/// other servers, and must not stop a script that waits for the nodes.
pub fn is_healthy(status: &StatusReply) -> bool {
    let of_nodes = status
        .nodes
        .iter()
        .flat_map(node::faults)
        .map(|it| it.gravity);
    let mut gravities = cluster::faults(status).map(|it| it.gravity).chain(of_nodes);
    !status.cluster_id.is_empty()
        && gravities.all(|it| it < Gravity::Degraded)
        && status.nodes.iter().all(|it| it.broken_links.is_empty())
        && (status.incidents.iter()).all(|it| it.alert.is_empty() || it.kind == bounces::KIND)
        && status.copies_min != Some(0)
}

/// The advice to read the runbook of an alert.
pub fn see_runbook(alert: &str) -> String {
    format!("see /usr/share/doc/holdfast/runbooks/{alert}.md")
}
