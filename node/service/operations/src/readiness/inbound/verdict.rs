//! Judges what the other nodes have found at this node's port 25.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_cluster_proto::address_trial::Outcome;
use holdfast_cluster_proto::inbound_result::Reachability;
use holdfast_cluster_proto::{AddressTrial, InboundResult};
use holdfast_context::observe::activity::Port25Faults;
use holdfast_mail::Timestamp;

/// A port must be closed for this time before that is a fault. A change of a firewall takes less.
const LASTING: Duration = Duration::from_secs(600);

/// A node's name, and its trial of each address. The error says why it has not tried.
pub(super) type NodeTrials = (String, Result<Vec<AddressTrial>, String>);

pub(super) fn untested(why: impl Into<String>) -> InboundResult {
    InboundResult {
        why: why.into(),
        ..InboundResult::default()
    }
}

/// `others` has an entry for each other member.
pub(super) fn judge(others: &[NodeTrials]) -> InboundResult {
    let trials = others
        .iter()
        .flat_map(|(name, trials)| trials.iter().flatten().map(move |it| (name, it)));
    let trials = Vec::from_iter(trials);
    let with = |outcome| trials.iter().filter(move |(_, it)| it.outcome() == outcome);
    let addresses = |outcome| BTreeSet::from_iter(with(outcome).map(|(_, it)| it.address.as_str()));
    let absent = others
        .iter()
        .find_map(|(name, it)| Some((name, it.as_ref().err()?)));

    // An address is dead only if every other node has failed there.
    let answering = &addresses(Outcome::Greeted) | &addresses(Outcome::OtherReply);
    let mut dead = &addresses(Outcome::Closed) - &answering;
    dead.retain(|_| absent.is_none());
    // Most senders have only IPv4, and most witnesses too. So IPv4 decides, if the name has it.
    let is_ipv4 = |trial: &AddressTrial| !trial.address.contains(':');
    let has_ipv4 = trials.iter().any(|(_, it)| is_ipv4(it));
    let mut deciding = trials.iter().filter(|(_, it)| is_ipv4(it) == has_ipv4);
    let undecided = deciding.find(|(_, it)| !dead.contains(it.address.as_str()));

    let reported = |reachability: Reachability| InboundResult {
        reachability: reachability.into(),
        dead_addresses: dead.iter().map(|it| (*it).to_owned()).collect(),
        ..InboundResult::default()
    };
    let result = if with(Outcome::Greeted).next().is_some() {
        reported(Reachability::Reachable)
    } else if let Some((name, trial)) = with(Outcome::OtherReply).next() {
        untested(format!(
            "{name} gets a reply at {} that is no node's greeting ({})",
            trial.address, trial.why
        ))
    } else if let Some((name, why)) = absent {
        untested(format!("{name} has not tried: {why}"))
    } else if let Some((name, trial)) = undecided {
        untested(format!(
            "{name} does not reach {}: {}",
            trial.address, trial.why
        ))
    } else if dead.is_empty() {
        untested("no address was tried")
    } else {
        reported(Reachability::Unreachable)
    };
    InboundResult {
        has_reply: !answering.is_empty(),
        ..result
    }
}

/// What the checks since this node's start have found.
#[derive(Default)]
pub(super) struct PortHistory {
    unreachable_since: Option<Timestamp>,
    faults: Port25Faults,
}

impl PortHistory {
    pub(super) fn is_failing(&self) -> bool {
        self.unreachable_since.is_some()
    }

    /// Returns the faults for the node's status.
    pub(super) fn record(&mut self, result: &InboundResult, now: Timestamp) -> Port25Faults {
        let dead_addresses = result.dead_addresses.clone();
        match result.reachability() {
            Reachability::Unreachable => {
                let since = *self.unreachable_since.get_or_insert(now);
                if now.since(since) >= LASTING {
                    self.faults = Port25Faults {
                        is_unreachable: true,
                        dead_addresses,
                    };
                }
            }
            // The only witness may be a primary. Its outage must not end the fault.
            Reachability::Untested if self.faults.is_unreachable && !result.has_reply => {}
            Reachability::Untested | Reachability::Reachable => {
                self.unreachable_since = None;
                self.faults = Port25Faults {
                    is_unreachable: false,
                    dead_addresses,
                };
            }
        }
        self.faults.clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A word for each other node, with a sign for the IPv4 address and one for the IPv6 address: it greets (`+`), is
    /// closed (`-`), is silent without proof (`?`), has another reply (`o`), or the name lacks it (`.`). `down`: no trial.
    fn judged(nodes: &str) -> InboundResult {
        let trial = |(address, sign): (&str, char)| {
            let outcome = match sign {
                '+' => Outcome::Greeted,
                '-' => Outcome::Closed,
                '?' => Outcome::Inconclusive,
                'o' => Outcome::OtherReply,
                _ => return None,
            };
            Some(AddressTrial {
                address: address.to_owned(),
                outcome: outcome.into(),
                why: String::new(),
            })
        };
        let of_node = |signs: &str| {
            let trials = ["v4", "v:6"]
                .into_iter()
                .zip(signs.chars())
                .filter_map(trial);
            let trials = (signs != "down").then(|| trials.collect());
            (String::new(), trials.ok_or_else(String::new))
        };
        judge(&Vec::from_iter(nodes.split(' ').map(of_node)))
    }

    #[test]
    fn a_node_is_unreachable_only_if_all_others_fail_and_one_has_proof() {
        use Reachability::{Reachable, Unreachable, Untested};
        for (nodes, reachability, dead) in [
            ("++ ++", Reachable, ""),
            ("+. -.", Reachable, ""),
            ("+. down", Reachable, ""),
            ("-. -.", Unreachable, "v4"),
            ("-. ?.", Unreachable, "v4"),
            ("-- ??", Unreachable, "v4 v:6"),
            ("-? -?", Unreachable, "v4"),
            (".- .?", Unreachable, "v:6"),
            // Outgoing port 25 is blocked, or NAT has no hairpinning.
            ("?. ?.", Untested, ""),
            ("?- ?-", Untested, ""),
            ("-. down", Untested, ""),
            ("-. o.", Untested, ""),
            (".. ..", Untested, ""),
            ("+- +?", Reachable, "v:6"),
            ("-+ -+", Reachable, "v4"),
            ("+- ++", Reachable, ""),
            ("+? +?", Reachable, ""),
            ("+- down", Reachable, ""),
        ] {
            let result = judged(nodes);
            let found = (result.reachability(), result.dead_addresses.join(" "));
            assert_eq!(found, (reachability, dead.to_owned()), "{nodes}");
        }
    }

    #[test]
    fn the_fault_begins_after_ten_minutes_and_ends_only_with_a_reply() {
        // A check every four minutes. `F` is a fault.
        for (checks, expected) in [
            ("- - - - +", "...F."),
            ("- - - + - - -", "......."),
            ("- - ? - - -", "......"),
            ("- - - - ? down - o", "...FFFF."),
        ] {
            let mut history = PortHistory::default();
            let faults = (0..).zip(checks.split(' ')).map(|(number, check)| {
                let faults = history.record(&judged(check), Timestamp(number * 240_000));
                if faults.is_unreachable { 'F' } else { '.' }
            });
            assert_eq!(String::from_iter(faults), expected, "{checks}");
        }
    }
}
