//! Events about the nodes.

use holdfast_report_proto as report;

use super::{Events, Fault};
use crate::status::{blocked, is_joining};

/// The threshold of the alert HoldfastDiskFilling: free disk space, in per cent.
const DISK_FREE_MIN: u64 = 15;

/// The threshold of the alert HoldfastClockWrong.
const CLOCK_OFF_MAX_MS: u64 = 1000;

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Node {
    pub(super) is_voter: bool,
    pub(super) smtp_name: String,
    /// Why the node does not answer.
    pub(super) silent: Option<String>,
    pub(super) disk_is_full: bool,
    pub(super) disk_fills: bool,
    pub(super) clock_is_wrong: bool,
    pub(super) is_drained: bool,
    pub(super) is_behind: bool,
    pub(super) is_cut_off: bool,
    /// Which servers take no mail from the node, and what to do.
    pub(super) blocked: Option<String>,
    /// Its certificate should have been renewed long ago.
    pub(super) certificate_is_late: bool,
    pub(super) version: String,
}

impl Node {
    pub(super) fn of(node: &report::NodeStatus, all: &[report::NodeStatus]) -> Self {
        Self {
            is_voter: node.role != "learner",
            smtp_name: node.smtp_name.clone(),
            silent: (!node.reachable).then(|| node.error.clone()),
            disk_is_full: node.disk_low,
            disk_fills: node.disk_total_bytes > 0
                && node.disk_free_bytes.saturating_mul(100)
                    < node.disk_total_bytes.saturating_mul(DISK_FREE_MIN),
            clock_is_wrong: node.clock_ahead_ms.unsigned_abs() > CLOCK_OFF_MAX_MS,
            is_drained: node.drained,
            is_behind: node.reachable && !node.current && !node.cut_off && !is_joining(node),
            is_cut_off: node.cut_off,
            blocked: blocked::finding(node, all)
                .map(|it| format!("{}. To do: {}", it.what, it.fix)),
            certificate_is_late: node.certificate_late,
            version: node.version.clone(),
        }
    }

    pub(super) fn healthy_baseline(&self) -> Self {
        Self {
            is_voter: self.is_voter,
            smtp_name: self.smtp_name.clone(),
            version: self.version.clone(),
            ..Self::default()
        }
    }

    /// The faults that are known only while the node answers.
    fn faults(&self, was: &Self, name: &str) -> [Fault; 7] {
        [
            Fault {
                was: was.is_cut_off,
                is: self.is_cut_off,
                begins: (
                    "node_cut_off",
                    "HoldfastNotAccepting",
                    format!("{name} takes no mail because of a bad link; other nodes do"),
                ),
                ends: (
                    "node_cut_off_no_more",
                    format!("{name} is no longer cut off"),
                ),
            },
            Fault {
                was: was.disk_is_full,
                is: self.disk_is_full,
                begins: (
                    "disk_full",
                    "HoldfastDiskFull",
                    format!(
                        "{name} takes no new mail: its disk is nearly full; the cluster goes on delivering"
                    ),
                ),
                ends: ("accepts", format!("{name} takes mail again")),
            },
            Fault {
                was: was.disk_fills,
                is: self.disk_fills,
                begins: (
                    "disk_filling",
                    "HoldfastDiskFilling",
                    format!("{name} has less than {DISK_FREE_MIN}% of its disk free"),
                ),
                ends: ("disk_free", format!("{name} has disk space again")),
            },
            Fault {
                was: was.clock_is_wrong,
                is: self.clock_is_wrong,
                begins: (
                    "clock_wrong",
                    "HoldfastClockWrong",
                    format!("the clock of {name} differs by more than {CLOCK_OFF_MAX_MS} ms"),
                ),
                ends: ("clock_right", format!("the clock of {name} is right again")),
            },
            Fault {
                was: was.is_behind,
                is: self.is_behind,
                begins: (
                    "node_behind",
                    "HoldfastApplyLag",
                    format!("{name} is behind the log; the other nodes do its work"),
                ),
                ends: ("node_level", format!("{name} has caught up")),
            },
            Fault {
                was: was.blocked.is_some(),
                is: self.blocked.is_some(),
                begins: (
                    "node_blocked",
                    "HoldfastNodeBlocked",
                    self.blocked.clone().unwrap_or_default(),
                ),
                ends: (
                    "node_unblocked",
                    format!("{name} is no longer known to be blocked"),
                ),
            },
            Fault {
                was: was.certificate_is_late,
                is: self.certificate_is_late,
                begins: (
                    "certificate_late",
                    "HoldfastCertificateNotRenewed",
                    format!("{name} should have renewed its certificate long ago"),
                ),
                ends: (
                    "certificate_renewed",
                    format!("{name} has a new certificate"),
                ),
            },
        ]
    }
}

impl Events {
    pub(super) fn of_node(&mut self, name: &str, was: &Node, is: &Node) {
        if was == is {
            return;
        }
        let first = self.list.len();
        match (&was.silent, &is.silent) {
            (None, Some(why)) => {
                let text = format!("{name} does not answer: {why}");
                self.add("node_unreachable", false, text).alert = "HoldfastNodeDown".into();
            }
            (Some(_), None) => {
                let text = format!("{name} answers again");
                self.add("node_reachable", true, text);
            }
            _ => {}
        }
        self.of_fault(Fault {
            was: was.is_drained,
            is: is.is_drained,
            begins: (
                "node_drained",
                "HoldfastDrained",
                format!("{name} is drained: it accepts and delivers no mail"),
            ),
            ends: ("node_undrained", format!("{name} is in service again")),
        });
        if is.silent.is_none() && was.silent.is_none() {
            if !was.is_voter && is.is_voter {
                let text = format!("{name} is a voter now");
                self.add("node_voter", true, text);
            }
            for fault in is.faults(was, name) {
                self.of_fault(fault);
            }
            if was.version != is.version {
                let text = format!("{name} runs version {} (was {})", is.version, was.version);
                self.add("node_version", true, text);
            }
        }
        for event in &mut self.list[first..] {
            event.node = name.into();
        }
    }
}
