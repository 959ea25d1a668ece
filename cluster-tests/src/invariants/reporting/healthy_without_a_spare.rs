//! While `status` says "Healthy", every node accepts mail, and any one can be lost. So no node says it when another one
//! has taken no mail for a minute: because it answers its senders with 451, or is frozen, or its disk hangs.
//! With such a node, the loss of a second one would stop all mail.

use std::collections::BTreeMap;

use super::green_while_mail_stands::rejections;
use crate::history::{Event, Fault, History};
use crate::invariants::Verdict;

const NOTICED: f64 = 60.0;

/// The end of a fault may be recorded so many seconds after the node is well.
const RECORDED: f64 = 5.0;

/// A node with one of these stores nothing. A killed one is left out, because it may have been replaced.
const DISABLING: [Fault; 2] = [Fault::Pause, Fault::DiskHangs];

pub fn check(history: &History) -> Verdict {
    let mut unfit = rejections(history);
    let mut open = BTreeMap::new();
    for (at, event) in history.timed() {
        match event {
            Event::FaultBegan { fault, nodes } if DISABLING.contains(fault) => {
                open.extend(nodes.iter().map(|node| (node, at)));
            }
            // A frozen node may also be killed, and start again.
            Event::FaultEnded { nodes, .. } => {
                unfit.extend(
                    nodes
                        .iter()
                        .filter_map(|node| Some((node, open.remove(node)?, at))),
                );
            }
            _ => {}
        }
    }
    let mut tried = 0;
    let mut broken = Vec::new();
    for (at, event) in history.timed() {
        if let Event::Health {
            node,
            view: "status",
            is_green,
        } = event
            && let Some((other, from, _)) = unfit
                .iter()
                .find(|(_, from, until)| (from + NOTICED..until - RECORDED).contains(&at))
        {
            tried += 1;
            broken.extend(is_green.then(|| {
                format!(
                    "{node} said \"Healthy\" at {at:.1} s; {other} took no mail since {from:.1} s"
                )
            }));
        }
    }
    Verdict::new(tried, broken)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::sketch::timed;

    /// The disk of n2 hangs for 100 seconds, and n1 is asked.
    fn verdict(asked: f64, is_green: bool) -> Verdict {
        let fault = Fault::DiskHangs;
        let nodes = || vec!["n2".to_owned()];
        let health = Event::Health {
            node: "n1".to_owned(),
            view: "status",
            is_green,
        };
        check(&timed(vec![
            (
                0.0,
                Event::FaultBegan {
                    fault,
                    nodes: nodes(),
                },
            ),
            (asked, health),
            (
                100.0,
                Event::FaultEnded {
                    fault,
                    nodes: nodes(),
                },
            ),
        ]))
    }

    #[test]
    fn healthy_is_wrong_a_minute_after_a_disk_began_to_hang() {
        assert!(matches!(verdict(61.0, true), Verdict::Broken { .. }));
        assert_eq!(verdict(61.0, false), Verdict::Holds { tried: 1 });
        assert_eq!(verdict(59.0, true), Verdict::Unknown);
    }
}
