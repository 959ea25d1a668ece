//! The table of the faults of the whole cluster.

use std::time::Duration;

use holdfast_mail::readable::span;
use holdfast_report_proto::StatusReply;

use super::{EventKinds, Gravity, node};
use crate::status::health::{Tolerance, has_unfit_member};

/// Nodes estimate logged time between two entries, so a smaller difference says nothing.
const LOG_AHEAD_MS_MAX: u64 = 60_000;

#[derive(Debug)]
pub struct ClusterFault {
    pub applies: fn(&StatusReply) -> bool,
    pub gravity: Gravity,
    /// For the manual.
    pub meaning: &'static str,
    pub text: fn(&StatusReply) -> String,
    /// The name of the alert, and of its runbook.
    pub alert: &'static str,
    /// `None`: the events of the nodes tell it.
    pub events: Option<EventKinds>,
}

/// A cause comes before its consequences, and warnings come last.
pub static ALL: [&ClusterFault; 6] = [
    &NO_QUORUM,
    &STALLED,
    &NO_ROOM,
    &NO_NODE_ACCEPTS,
    &NO_SPARE,
    &LOG_AHEAD,
];

pub fn faults(status: &StatusReply) -> impl Iterator<Item = &'static ClusterFault> {
    ALL.into_iter().filter(|fault| (fault.applies)(status))
}

/// Why the cluster accepts no mail.
pub fn outage(status: &StatusReply) -> Option<&'static ClusterFault> {
    faults(status).find(|fault| fault.gravity == Gravity::Down)
}

impl PartialEq for ClusterFault {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

/// A node that reaches no quorum cannot know whether the others have one, so it speaks only for itself.
pub static NO_QUORUM: ClusterFault = ClusterFault {
    applies: |status| !status.quorum,
    gravity: Gravity::Down,
    meaning: "The node that you asked has no quorum, and accepts no mail. Other nodes may have one.",
    text: |_| "this node has no quorum: it accepts no mail, nothing acknowledged is lost".into(),
    alert: "HoldfastNoQuorum",
    events: Some(EventKinds {
        begins: "quorum_lost",
        ends: "quorum",
        says_at_end: "there is a quorum again: mail is accepted",
    }),
};

pub static STALLED: ClusterFault = ClusterFault {
    applies: |status| status.stalled,
    gravity: Gravity::Down,
    meaning: "The cluster has a leader, but commits nothing. It accepts and delivers no mail.",
    text: |_| {
        "there is a leader, but entries do not commit: no mail is accepted or delivered".into()
    },
    alert: "HoldfastStalled",
    events: Some(EventKinds {
        begins: "stalled",
        ends: "commits",
        says_at_end: "the log is no longer stalled",
    }),
};

pub static NO_ROOM: ClusterFault = ClusterFault {
    applies: |status| status.no_room,
    gravity: Gravity::Down,
    meaning: "Too many disks are nearly full.",
    text: |_| "too many disks are nearly full: no mail is accepted".into(),
    alert: "HoldfastDiskFull",
    events: None,
};

pub static NO_NODE_ACCEPTS: ClusterFault = ClusterFault {
    applies: |status| status.quorum && !status.nodes.iter().any(node::takes_mail),
    gravity: Gravity::Down,
    meaning: "Each node is drained or has a fault.",
    text: |_| "each node is drained or has a fault: no mail is accepted".into(),
    alert: "HoldfastNotAccepting",
    events: None,
};

/// Only a warning, because a cluster of one node is healthy. An unfit node has a fault of its own.
pub static NO_SPARE: ClusterFault = ClusterFault {
    applies: |status| Tolerance::judge(&status.nodes, None).nodes == 0,
    gravity: Gravity::Warning,
    meaning: "The cluster cannot tolerate a node failure: one more failure stops it.",
    text: |status| {
        let says = Tolerance::judge(&status.nodes, None).says(has_unfit_member(&status.nodes));
        format!("the cluster {says}")
    },
    alert: "HoldfastNoFailureTolerance",
    events: Some(EventKinds {
        begins: "no_tolerance",
        ends: "tolerance",
        says_at_end: "the cluster can tolerate a node failure again",
    }),
};

pub static LOG_AHEAD: ClusterFault = ClusterFault {
    applies: |status| status.log_ahead_ms > LOG_AHEAD_MS_MAX,
    gravity: Gravity::Warning,
    meaning: "Cluster time is ahead of the nodes' clocks. This is only a warning.",
    text: |status| {
        format!(
            "cluster time is {} ahead of the clocks, and runs at half speed until they have caught up",
            span(Duration::from_millis(status.log_ahead_ms))
        )
    },
    alert: "HoldfastClockWrong",
    events: Some(EventKinds {
        begins: "log_ahead",
        ends: "log_ahead_no_more",
        says_at_end: "cluster time agrees with the clocks again",
    }),
};
