//! `status` and `/readyz` of a node are not green while mail stands still: a sender has waited at that node for long,
//! or has got 451 there again and again, and no node has accepted any message meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{Event, History, Limits, Stage};
use crate::invariants::Verdict;

/// Seconds between the end of a standstill and the answers to the senders that have waited.
const RECOVERED: f64 = 5.0;
/// An attempt that begins within so many seconds after a 451 belongs to the same wait.
const RETRIED: f64 = 2.0;

pub fn check(history: &History) -> Verdict {
    Verdict::of_simulated_rule(history, check_within)
}

fn check_within(history: &History, limits: &Limits) -> Verdict {
    let noticed = limits.stall_shown;
    let mut open = BTreeMap::new();
    let mut waits = rejections(history);
    let mut accepted = Vec::new();
    for (at, event) in history.timed() {
        match event {
            Event::Attempt { attempt, node, .. } | Event::Repeated { attempt, node } => {
                open.insert(attempt, (node, at));
            }
            Event::Replied { attempt, .. } | Event::Closed { attempt, .. } => {
                let wait = open.remove(attempt).map(|(node, from)| (node, from, at));
                waits.extend(wait.filter(|(_, from, until)| until - from >= noticed));
            }
            _ => {}
        }
        if let Event::Replied {
            stage: Stage::AfterTheDot,
            code: 0..400,
            ..
        } = event
        {
            accepted.push(at);
        }
    }
    let mut tried = 0;
    let mut broken = Vec::new();
    for (at, event) in history.timed() {
        let Event::Health {
            node,
            view,
            is_green,
        } = event
        else {
            continue;
        };
        let from = at - noticed;
        let until = at + RECOVERED;
        let is_waiting = |it: &(&String, f64, f64)| it.0 == node && it.1 <= from && until <= it.2;
        if waits.iter().any(is_waiting) && !accepted.iter().any(|at| (from..until).contains(at)) {
            tried += 1;
            broken.extend(is_green.then(|| format!("{view} of {node} was green at {at:.1} s")));
        }
    }
    Verdict::new(tried, broken)
}

/// The times in which a node has answered nothing but 451. An answer about a recipient says nothing about the node.
pub(super) fn rejections(history: &History) -> Vec<(&String, f64, f64)> {
    let mut attempts = BTreeMap::new();
    let mut unverified = BTreeSet::new();
    let (mut open, mut ended) = (BTreeMap::<&String, (&String, f64, f64)>::new(), Vec::new());
    for (at, event) in history.timed() {
        match event {
            Event::Attempt { attempt, node, .. } | Event::Repeated { attempt, node } => {
                attempts.insert(attempt, (node, at));
            }
            Event::Unverified { attempt } => drop(unverified.insert(attempt)),
            Event::Replied { attempt, code, .. } => {
                let Some((node, begun)) = attempts.remove(attempt) else {
                    continue;
                };
                let is_rejected = *code == 451 && !unverified.contains(attempt);
                let is_late = open
                    .get(node)
                    .is_some_and(|(.., last)| begun - last > RETRIED);
                if is_late || !is_rejected {
                    ended.extend(open.remove(node));
                }
                if is_rejected {
                    open.entry(node).or_insert((node, begun, at)).2 = at;
                }
            }
            _ => {}
        }
    }
    ended.extend(open.into_values());
    ended
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::sketch::{attempt, replied, timed};

    /// A sender waits from second 0 to `answered`, and `/readyz` is asked at second 20.
    fn verdict(answered: f64, is_green: bool) -> Verdict {
        let begun = attempt(1, 1, &["a@example.test"]);
        let Event::Attempt { node, .. } = begun.clone() else {
            unreachable!("an attempt");
        };
        let health = Event::Health {
            node,
            view: "/readyz",
            is_green,
        };
        check(&timed(vec![
            (0.0, begun),
            (20.0, health),
            (answered, replied(1, 250)),
        ]))
    }

    /// A sender gets this answer every so many seconds, and `/readyz` is green at second 20.
    fn verdict_on_retries(code: u16, every: usize) -> Verdict {
        let mut events = Vec::new();
        for second in (0..=30).step_by(every) {
            let at = second as f64;
            let begun = attempt(second, 1, &["a@example.test"]);
            if let (20, Event::Attempt { node, .. }) = (second, begun.clone()) {
                let view = "/readyz";
                let is_green = true;
                events.push((
                    at,
                    Event::Health {
                        node,
                        view,
                        is_green,
                    },
                ));
            }
            events.extend([(at, begun), (at, replied(second, code))]);
        }
        check(&timed(events))
    }

    #[test]
    fn green_is_wrong_while_each_retry_is_rejected() {
        assert!(matches!(verdict_on_retries(451, 1), Verdict::Broken { .. }));
        assert_eq!(verdict_on_retries(451, 10), Verdict::Unknown);
        assert_eq!(verdict_on_retries(452, 1), Verdict::Unknown);
    }

    #[test]
    fn green_is_wrong_during_a_standstill_and_right_at_its_end() {
        assert!(matches!(verdict(60.0, true), Verdict::Broken { .. }));
        assert_eq!(verdict(60.0, false), Verdict::Holds { tried: 1 });
        assert_eq!(verdict(21.0, true), Verdict::Unknown);
    }
}
