//! At one epoch, only one node delivers for a domain. No node begins a delivery while another node is known to have
//! the lease.
//!
//! The second part is judged only if two checks of the lease, one before and one after the delivery, found the same
//! holder at the same epoch. A holder that a fault delays in the middle of a delivery may still finish it. A
//! message that is passed through needs no lease: the node of the sender's session gives it to the primary before the
//! sender has an answer.
//!
//! A case counts as tested if it could have shown two holders: an epoch that a second node reports, or a delivery
//! that is judged.

use std::collections::{HashMap, HashSet};

use crate::history::{AttemptId, Event, History};
use crate::invariants::Verdict;

pub fn check(history: &History) -> Verdict {
    let disturbances = history.disturbances();
    let mut tried = 0;
    let mut broken = Vec::new();
    let mut holders: HashMap<(&str, u64), &str> = HashMap::new();
    // The nodes that reported each domain and epoch.
    let mut tellers: HashMap<(&str, u64), HashSet<&str>> = HashMap::new();
    let mut latest: HashMap<&str, (u64, &str)> = HashMap::new();
    // Deliveries since the last check, for each domain.
    let mut since: HashMap<&str, Vec<(f64, &str, u64)>> = HashMap::new();
    // The domains that pass sessions through, and the node of each sender that waits for its answer.
    let mut passing: HashSet<&str> = HashSet::new();
    let mut waiting: HashMap<AttemptId, &str> = HashMap::new();
    for (at, event) in history.timed() {
        match event {
            Event::PassThrough { domain } => drop(passing.insert(domain)),
            Event::Attempt { attempt, node, .. } => drop(waiting.insert(*attempt, node)),
            Event::Replied { attempt, .. } => drop(waiting.remove(attempt)),
            // Epochs are entries, and the entries of the old cluster no longer count.
            Event::Founded => {
                holders.clear();
                tellers.clear();
                latest.clear();
                since.clear();
            }
            Event::Lease {
                told_by,
                domain,
                holder,
                epoch,
            } => {
                let reported = tellers.entry((domain, *epoch)).or_default();
                let is_first = reported.is_empty();
                tried += usize::from(reported.insert(told_by) && !is_first);
                let known = *holders.entry((domain, *epoch)).or_insert(holder);
                if known != holder {
                    broken.push(format!(
                        "at epoch {epoch}, {domain} was held by {known} and, says {told_by}, by {holder}"
                    ));
                }
                let newest = latest.get(domain.as_str()).copied();
                if newest.is_some_and(|(newest, _)| newest > *epoch) {
                    // The report comes from a node that is behind.
                    continue;
                }
                let delivered = since.remove(domain.as_str()).unwrap_or_default();
                if newest == Some((*epoch, holder.as_str())) {
                    for (then, by, number) in delivered {
                        if disturbances.cover(then) {
                            continue;
                        }
                        tried += 1;
                        if by != holder {
                            broken.push(format!(
                                "{by} made delivery {number} for {domain} while {holder} held the lease"
                            ));
                        }
                    }
                }
                latest.insert(domain, (*epoch, holder));
            }
            Event::Delivered {
                primary,
                by,
                number,
                attempt,
                ..
            } => {
                let session = attempt.and_then(|attempt| waiting.get(&attempt));
                if !passing.contains(primary.as_str()) || session != Some(&by.as_str()) {
                    since.entry(primary).or_default().push((at, by, *number));
                }
            }
            _ => {}
        }
    }
    Verdict::new(tried, broken)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Fault;
    use crate::history::sketch::{attempt, attempt_at, began, delivered, history, replied};

    fn lease(told_by: &str, holder: &str, epoch: u64) -> Event {
        Event::Lease {
            told_by: told_by.into(),
            domain: "example.test".into(),
            holder: holder.into(),
            epoch,
        }
    }

    #[test]
    fn two_holders_at_one_epoch_are_noticed() {
        let events = [lease("n1", "n1", 7), lease("n2", "n2", 7)];
        assert!(matches!(check(&history(&events)), Verdict::Broken { .. }));
    }

    #[test]
    fn a_delivery_under_another_nodes_lease_is_noticed() {
        let events = [
            lease("n1", "n2", 7),
            // Node n1 makes this delivery.
            delivered(1, &["a@example.test"]),
            lease("n1", "n2", 7),
        ];
        assert!(matches!(check(&history(&events)), Verdict::Broken { .. }));
    }

    #[test]
    fn only_the_node_of_a_waiting_sender_passes_a_message_without_the_lease() {
        const TO: &[&str] = &["a@example.test"];
        let passes = || Event::PassThrough {
            domain: "example.test".into(),
        };
        let judged = |before: &[Event]| {
            let during = [lease("n1", "n2", 7), delivered(1, TO), lease("n1", "n2", 7)];
            check(&history(&[before, &during].concat()))
        };
        assert_eq!(judged(&[passes(), attempt(1, 1, TO)]), Verdict::Unknown);
        for before in [
            &[attempt(1, 1, TO)][..],
            &[passes(), attempt_at("n3", 1, TO)],
            &[passes(), attempt(1, 1, TO), replied(1, 250)],
        ] {
            assert!(matches!(judged(before), Verdict::Broken { .. }));
        }
    }

    #[test]
    fn a_lease_that_moves_a_look_that_lags_and_a_fault_are_lawful() {
        let mail = || delivered(1, &["a@example.test"]);
        let moved = [lease("n1", "n2", 7), mail(), lease("n1", "n1", 9)];
        let lagging = [
            lease("n1", "n1", 9),
            lease("n3", "n2", 7),
            mail(),
            lease("n1", "n1", 9),
        ];
        let held_up = [
            began(Fault::Pause),
            lease("n1", "n2", 7),
            mail(),
            lease("n1", "n2", 7),
        ];
        assert_eq!(check(&history(&moved)), Verdict::Unknown);
        assert_eq!(check(&history(&lagging)), Verdict::Holds { tried: 1 });
        assert_eq!(check(&history(&held_up)), Verdict::Unknown);
    }

    #[test]
    fn what_one_node_says_again_and_again_tries_nothing() {
        let mut events = vec![lease("n1", "n2", 7), lease("n1", "n2", 7)];
        assert_eq!(check(&history(&events)), Verdict::Unknown);
        events.push(lease("n3", "n2", 7));
        assert_eq!(check(&history(&events)), Verdict::Holds { tried: 1 });
        // The epoch is new, or belongs to another cluster.
        events.extend([lease("n3", "n2", 9), Event::Founded, lease("n1", "n1", 9)]);
        assert_eq!(check(&history(&events)), Verdict::Holds { tried: 1 });
    }
}
