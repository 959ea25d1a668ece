//! `status` and `/readyz` of a node are not green while mail stands still: a sender has waited at that node for long,
//! and no node has accepted any message meanwhile.

use std::collections::BTreeMap;

use super::Verdict;
use crate::history::{Event, History, Limits, Stage};

/// Seconds between the end of a standstill and the answers to the senders that have waited.
const RECOVERED: f64 = 5.0;

#[must_use]
pub fn check(history: &History) -> Verdict {
    Verdict::of_simulated_rule(history, check_within)
}

fn check_within(history: &History, limits: &Limits) -> Verdict {
    let noticed = limits.stall_shown;
    let (mut open, mut waits, mut accepted) = (BTreeMap::new(), Vec::new(), Vec::new());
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
    let (mut tried, mut broken) = (0, Vec::new());
    for (at, event) in history.timed() {
        let Event::Health {
            node,
            view,
            is_green,
        } = event
        else {
            continue;
        };
        let (from, until) = (at - noticed, at + RECOVERED);
        let is_waiting = |it: &(&String, f64, f64)| it.0 == node && it.1 <= from && until <= it.2;
        if waits.iter().any(is_waiting) && !accepted.iter().any(|at| (from..until).contains(at)) {
            tried += 1;
            broken.extend(is_green.then(|| format!("{view} of {node} was green at {at:.1} s")));
        }
    }
    Verdict::of(tried, broken)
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

    #[test]
    fn green_is_wrong_during_a_standstill_and_right_at_its_end() {
        assert!(matches!(verdict(60.0, true), Verdict::Broken { .. }));
        assert_eq!(verdict(60.0, false), Verdict::Holds { tried: 1 });
        assert_eq!(verdict(21.0, true), Verdict::Unknown);
    }
}
