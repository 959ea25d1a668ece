//! The table of a node's faults.

use holdfast_report_proto::NodeStatus;

use super::{EventKinds, Gravity};
use crate::plain;
use crate::status::{blocked, is_joining};

#[derive(Debug)]
pub struct NodeFault {
    applies: fn(&NodeStatus) -> bool,
    pub gravity: Gravity,
    /// In the column STATE of the command line.
    pub state: &'static str,
    /// In the console's table and drawing.
    pub badge: &'static str,
    /// Follows the node's name.
    pub says: &'static str,
    detail: fn(&NodeStatus) -> Option<String>,
    /// Follows "Degraded:" and the names of the nodes.
    pub(crate) in_summary: Option<&'static str>,
    /// The name of the alert, and of its runbook. A state that ends by itself has none.
    pub alert: Option<&'static str>,
    pub events: Option<EventKinds>,
}

/// A cause comes before its consequences, and warnings come last.
pub static ALL: [&NodeFault; 20] = [
    &DIVERGED,
    &SILENT,
    &DISK_FULL,
    &JOINING,
    &CHECKING,
    &DRAINED,
    &CUT_OFF,
    &WITHOUT_QUORUM,
    &CLOSED,
    &PORT_UNREACHABLE,
    &BAD_LINK,
    &FETCHING,
    &BEHIND,
    &FAILING,
    &UNTESTED,
    &DEAD_ADDRESS,
    &BLOCKED,
    &DISK_FILLING,
    &CLOCK_WRONG,
    &CERTIFICATE_LATE,
];

/// The node's faults. The first one names its state.
pub fn faults(node: &NodeStatus) -> impl Iterator<Item = &'static NodeFault> {
    ALL.into_iter().filter(|fault| fault.applies_to(node))
}

pub fn takes_mail(node: &NodeStatus) -> bool {
    let stops_mail = |fault: &&NodeFault| fault.gravity == Gravity::Down && (fault.applies)(node);
    !node.drained && !ALL.iter().any(stops_mail)
}

impl NodeFault {
    /// What a node lacks while it joins is no fault.
    pub fn applies_to(&self, node: &NodeStatus) -> bool {
        (self.applies)(node) && (self.gravity < Gravity::Degraded || !is_joining(node))
    }

    /// The sentence about this fault of `node`, which is one of `all`.
    pub fn text(&self, node: &NodeStatus, all: &[NodeStatus]) -> String {
        if *self == BLOCKED
            && let Some(finding) = blocked::finding(node, all)
        {
            return format!("{}. To do: {}", finding.what, finding.fix);
        }
        match (self.detail)(node) {
            Some(detail) => format!("{} {}: {}", node.name, self.says, plain(&detail)),
            None => format!("{} {}", node.name, self.says),
        }
    }
}

impl PartialEq for NodeFault {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

pub static DIVERGED: NodeFault = NodeFault {
    applies: |node| node.diverged,
    gravity: Gravity::Down,
    state: "copy differs",
    badge: "Copy differs",
    says: "has stopped, because its copy differs",
    detail: |_| Some("keep its data, which may have mail that the other nodes lack".into()),
    in_summary: Some(
        "stopped, because its copy differs (keep its data, and see the runbook HoldfastStatesDiffer)",
    ),
    alert: Some("HoldfastStatesDiffer"),
    events: Some(EventKinds {
        begins: "node_diverged",
        ends: "node_diverged_no_more",
        says_at_end: "is no longer known to have a copy that differs",
    }),
};

pub static SILENT: NodeFault = NodeFault {
    applies: |node| !node.reachable && !node.diverged,
    gravity: Gravity::Down,
    state: "unreachable",
    badge: "No answer",
    says: "does not answer",
    detail: |node| Some(node.error.clone()),
    in_summary: Some("not answering"),
    alert: Some("HoldfastNodeDown"),
    events: Some(EventKinds {
        begins: "node_unreachable",
        ends: "node_reachable",
        says_at_end: "answers again",
    }),
};

pub static DISK_FULL: NodeFault = NodeFault {
    applies: |node| node.disk_low,
    gravity: Gravity::Down,
    state: "disk full",
    badge: "Disk full",
    says: "has a nearly full disk",
    detail: |_| Some("it accepts no new mail; the cluster goes on delivering".into()),
    in_summary: Some("accepting no new mail, because the disk is nearly full"),
    alert: Some("HoldfastDiskFull"),
    events: Some(EventKinds {
        begins: "disk_full",
        ends: "accepts",
        says_at_end: "accepts mail again",
    }),
};

pub static JOINING: NodeFault = NodeFault {
    applies: is_joining,
    gravity: Gravity::Planned,
    state: "joining",
    badge: "Joining",
    says: "is joining the cluster",
    detail: |_| None,
    in_summary: None,
    alert: None,
    events: None,
};

pub static CHECKING: NodeFault = NodeFault {
    applies: |node| node.bodies_unchecked,
    gravity: Gravity::Degraded,
    state: "checking mail",
    badge: "Checking",
    says: "is checking its copies of mail",
    detail: |_| None,
    in_summary: Some("checking stored messages after a start"),
    alert: None,
    events: None,
};

pub static DRAINED: NodeFault = NodeFault {
    applies: |node| node.drained,
    gravity: Gravity::Planned,
    state: "drained",
    badge: "Drained",
    says: "is drained",
    detail: |_| Some("it accepts and delivers no mail".into()),
    in_summary: None,
    alert: Some("HoldfastDrained"),
    events: Some(EventKinds {
        begins: "node_drained",
        ends: "node_undrained",
        says_at_end: "is in service again",
    }),
};

pub static CUT_OFF: NodeFault = NodeFault {
    applies: |node| node.cut_off,
    gravity: Gravity::Down,
    state: "cut off",
    badge: "Cut off",
    says: "is cut off by a bad network link",
    detail: |_| Some("it accepts no mail; other nodes do".into()),
    in_summary: Some("accepting no mail, because of a bad network link"),
    alert: Some("HoldfastNotAccepting"),
    events: Some(EventKinds {
        begins: "node_cut_off",
        ends: "node_cut_off_no_more",
        says_at_end: "is no longer cut off",
    }),
};

/// `cluster::NO_QUORUM` has the alert and the events.
pub static WITHOUT_QUORUM: NodeFault = NodeFault {
    applies: |node| node.no_quorum,
    gravity: Gravity::Down,
    state: "no quorum",
    badge: "No quorum",
    says: "has no quorum",
    detail: |_| None,
    in_summary: None,
    alert: None,
    events: None,
};

pub static CLOSED: NodeFault = NodeFault {
    applies: |node| node.closed && !node.drained,
    gravity: Gravity::Down,
    state: "takes no mail",
    badge: "Closed",
    says: "has closed port 25",
    detail: |_| None,
    in_summary: Some("accepting no mail, because port 25 is not served"),
    alert: Some("HoldfastNotAccepting"),
    events: Some(EventKinds {
        begins: "node_closed",
        ends: "node_closed_no_more",
        says_at_end: "no longer has port 25 closed",
    }),
};

pub static PORT_UNREACHABLE: NodeFault = NodeFault {
    applies: |node| node.port_25_unreachable && !node.drained,
    gravity: Gravity::Down,
    state: "port 25 blocked",
    badge: "No port 25",
    says: "is unreachable on port 25",
    detail: dead_addresses,
    in_summary: Some("unreachable on port 25, so senders cannot connect"),
    alert: Some("HoldfastPortUnreachable"),
    events: Some(EventKinds {
        begins: "port_25_unreachable",
        ends: "port_25_unreachable_no_more",
        says_at_end: "is no longer known to be unreachable on port 25",
    }),
};

pub static DEAD_ADDRESS: NodeFault = NodeFault {
    applies: |node| {
        !node.dead_mx_addresses.is_empty() && !node.port_25_unreachable && !node.drained
    },
    gravity: Gravity::Warning,
    state: "ready",
    badge: "Dead IP",
    says: "has a dead address beside a working one",
    detail: dead_addresses,
    in_summary: None,
    alert: Some("HoldfastPortUnreachable"),
    events: Some(EventKinds {
        begins: "dead_address",
        ends: "dead_address_no_more",
        says_at_end: "is no longer known to have a dead address",
    }),
};

fn dead_addresses(node: &NodeStatus) -> Option<String> {
    let (name, addresses) = (&node.smtp_name, node.dead_mx_addresses.join(" or "));
    (!addresses.is_empty())
        .then(|| format!("no other node gets a greeting from {name} at {addresses}"))
}

/// The links themselves have the sentences and the events.
pub static BAD_LINK: NodeFault = NodeFault {
    applies: |node| node.bad_link,
    gravity: Gravity::Degraded,
    state: "bad link",
    badge: "Bad link",
    says: "has a bad link",
    detail: |_| None,
    in_summary: None,
    alert: Some("HoldfastLinkBroken"),
    events: None,
};

/// `events/copies.rs` has the events, which count the copies that are left.
pub static FETCHING: NodeFault = NodeFault {
    applies: |node| node.bodies_missing > 0,
    gravity: Gravity::Degraded,
    state: "fetching",
    badge: "Fetching",
    says: "is fetching copies of mail",
    detail: |_| None,
    in_summary: Some("fetching missing messages"),
    alert: Some("HoldfastCopiesMissing"),
    events: None,
};

pub static BEHIND: NodeFault = NodeFault {
    applies: |node| node.reachable && !node.current && !node.cut_off,
    gravity: Gravity::Degraded,
    state: "behind",
    badge: "Behind",
    says: "is behind the log",
    detail: |_| Some("the other nodes do its work".into()),
    in_summary: Some("behind the log"),
    alert: Some("HoldfastApplyLag"),
    events: Some(EventKinds {
        begins: "node_behind",
        ends: "node_level",
        says_at_end: "has caught up",
    }),
};

pub static FAILING: NodeFault = NodeFault {
    applies: |node| node.self_test_failed && !node.cut_off,
    gravity: Gravity::Down,
    state: "test fails",
    badge: "Test fails",
    says: "fails its self-test",
    detail: |node| Some(format!("it waits for {}", node.self_test_awaits)),
    in_summary: Some("failing the self-test, so accepting no mail"),
    alert: Some("HoldfastNotAccepting"),
    events: Some(EventKinds {
        begins: "self_test_failed",
        ends: "self_test_failed_no_more",
        says_at_end: "no longer fails its self-test",
    }),
};

pub static UNTESTED: NodeFault = NodeFault {
    applies: |node| node.current && !node.self_test_failed && !node.self_test_awaits.is_empty(),
    gravity: Gravity::Degraded,
    state: "waiting",
    badge: "Waiting",
    says: "has not passed its self-test yet",
    detail: |node| Some(format!("it waits for {}", node.self_test_awaits)),
    in_summary: Some("waiting for the self-test"),
    alert: None,
    events: None,
};

pub static BLOCKED: NodeFault = NodeFault {
    applies: |node| !node.blocked.is_empty(),
    gravity: Gravity::Warning,
    state: "ready",
    badge: "Blocked",
    says: "is blocked at some servers",
    detail: |_| None,
    in_summary: None,
    alert: Some("HoldfastNodeBlocked"),
    events: Some(EventKinds {
        begins: "node_blocked",
        ends: "node_unblocked",
        says_at_end: "is no longer known to be blocked",
    }),
};

pub static DISK_FILLING: NodeFault = NodeFault {
    applies: |node| {
        node.disk_free_bytes.saturating_mul(100) < node.disk_total_bytes.saturating_mul(15)
    },
    gravity: Gravity::Warning,
    state: "ready",
    badge: "Disk fills",
    says: "has less than 15% of its disk free",
    detail: |_| None,
    in_summary: None,
    alert: Some("HoldfastDiskFilling"),
    events: Some(EventKinds {
        begins: "disk_filling",
        ends: "disk_free",
        says_at_end: "has disk space again",
    }),
};

/// The round trip limits how exactly two clocks can be compared.
pub static CLOCK_WRONG: NodeFault = NodeFault {
    applies: |node| node.clock_ahead_ms.unsigned_abs() > 1000 + node.rtt_micros / 1000,
    gravity: Gravity::Warning,
    state: "ready",
    badge: "Clock differs",
    says: "has a clock that differs by more than a second",
    detail: |_| None,
    in_summary: None,
    alert: Some("HoldfastClockWrong"),
    events: Some(EventKinds {
        begins: "clock_wrong",
        ends: "clock_right",
        says_at_end: "has the right time again",
    }),
};

pub static CERTIFICATE_LATE: NodeFault = NodeFault {
    applies: |node| node.certificate_late,
    gravity: Gravity::Warning,
    state: "ready",
    badge: "Not renewed",
    says: "should have renewed its certificate long ago",
    detail: |_| None,
    in_summary: None,
    alert: Some("HoldfastCertificateNotRenewed"),
    events: Some(EventKinds {
        begins: "certificate_late",
        ends: "certificate_renewed",
        says_at_end: "has a new certificate",
    }),
};
