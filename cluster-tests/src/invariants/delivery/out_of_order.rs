//! Mail from one sender to one mailbox arrives in order: if a message had its 250 before the next one began, its first
//! copy arrives first.
//!
//! A message may be overtaken if the primary deferred it, or broke its session: each time excuses one message. A
//! primary does not always know which message it hinders, but mostly whose. A message also loses its place if it
//! failed, or a person acted on it, or its body was damaged, or a node stood still for as long as a hanging primary.
//! Kills, power cuts, partitions and outages of the primary excuse nothing.

use std::collections::BTreeMap;

use crate::history::{AttemptId, Course, Event, Fault, History, domain_of};
use crate::invariants::Verdict;

pub fn check(history: &History) -> Verdict {
    let courses = history.courses();
    let mut series: BTreeMap<(&str, &str), Vec<(AttemptId, &Course<'_>)>> = BTreeMap::new();
    for ((attempt, to), course) in &courses {
        let has_its_place =
            course.acts.is_empty() && !course.is_refused && !course.has_failed_visibly();
        if course.acknowledged.is_some() && has_its_place && !course.deliveries.is_empty() {
            series
                .entry((course.reverse_path, to))
                .or_default()
                .push((*attempt, course));
        }
    }
    let lapses = lapses(history);
    let mut tried = 0;
    let mut broken = Vec::new();
    for ((from, to), letters) in series.iter().filter(|(_, letters)| letters.len() > 1) {
        let mut hindrances = hindrances(history, from, domain_of(to));
        let mut overtaken = Vec::new();
        for (attempt, course) in letters {
            let arrived = course.deliveries[0];
            // Only a message that was sent while this one waited could overtake it.
            let rivals = letters.iter().filter(|(_, other)| {
                course.acknowledged.is_some_and(|at| at < other.begun) && other.begun < arrived
            });
            let first = rivals.min_by(|a, b| a.1.deliveries[0].total_cmp(&b.1.deliveries[0]));
            match first {
                Some((rival, other)) if other.deliveries[0] < arrived => {
                    overtaken.push((other.deliveries[0], course.begun, attempt, rival));
                }
                Some(_) => tried += 1,
                None => {}
            }
        }
        // In this order, the earliest possible hindrance for each leaves the most for the others.
        overtaken.sort_by(|a, b| a.0.total_cmp(&b.0));
        for (when, begun, attempt, rival) in overtaken {
            if lapses
                .iter()
                .any(|(from, until)| *from <= when && begun <= *until)
            {
                continue;
            }
            match hindrances.iter().position(|at| (begun..=when).contains(at)) {
                Some(used) => drop(hindrances.remove(used)),
                None => broken.push(format!(
                    "attempt {} from <{from}> reached {to} before attempt {}, which the primary did not hinder",
                    rival.0, attempt.0
                )),
            }
        }
    }
    Verdict::new(tried, broken)
}

/// When the primary may have hindered a message of this sender.
fn hindrances(history: &History, from: &str, domain: &str) -> Vec<f64> {
    let is_one = |event: &Event| {
        matches!(event, Event::Hindered { primary, sender }
            if primary == domain && sender.as_ref().is_none_or(|sender| sender == from))
    };
    history
        .dated()
        .filter(|(_, event)| is_one(event))
        .map(|(at, _)| at)
        .collect()
}

/// The times in which any message may lose its place.
fn lapses(history: &History) -> Vec<(f64, f64)> {
    let hangs = history.limits().hangs;
    let mut lapses = Vec::new();
    let mut paused = BTreeMap::new();
    for ((at, event), real) in history.dated().zip(&history.times) {
        match event {
            Event::FaultBegan {
                fault: Fault::BitRot,
                ..
            } => lapses.push((at, at)),
            Event::FaultBegan {
                fault: Fault::Pause,
                nodes,
            } => drop(paused.insert(nodes, (at, real))),
            Event::FaultEnded {
                fault: Fault::Pause,
                nodes,
            } => {
                let long = paused
                    .remove(nodes)
                    .filter(|(_, then)| real - *then >= hangs);
                lapses.extend(long.map(|(since, _)| (since, at)));
            }
            _ => {}
        }
    }
    lapses
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::sketch::{accepted, attempt, began, delivered, history, replied};

    const FROM: &str = "s@sender.test";
    const TO: &[&str] = &["a@example.test"];

    /// Three messages wait. After these events, they arrive in this order.
    fn arrive(events: &[Event], order: &[u64]) -> Verdict {
        let mut all: Vec<Event> = (1..=3)
            .flat_map(|number| accepted(number, FROM, TO))
            .collect();
        all.extend_from_slice(events);
        all.extend(order.iter().map(|number| delivered(*number, TO)));
        check(&history(&all))
    }

    fn hindered(sender: Option<&str>) -> [Event; 1] {
        [Event::Hindered {
            primary: "example.test".into(),
            sender: sender.map(Into::into),
        }]
    }

    #[test]
    fn a_message_that_is_overtaken_is_noticed_also_after_a_kill() {
        assert_eq!(arrive(&[], &[1, 2, 3]), Verdict::Holds { tried: 2 });
        assert!(matches!(arrive(&[], &[2, 1, 3]), Verdict::Broken { how } if how.len() == 1));
        assert!(matches!(
            arrive(&[began(Fault::Kill)], &[1, 3, 2]),
            Verdict::Broken { .. }
        ));
    }

    #[test]
    fn second_copies_have_no_order() {
        assert_eq!(arrive(&[], &[1, 2, 1, 3, 2]), Verdict::Holds { tried: 2 });
    }

    #[test]
    fn a_hindrance_excuses_one_message_of_its_sender() {
        for sender in [Some(FROM), None] {
            assert_eq!(
                arrive(&hindered(sender), &[2, 3, 1]),
                Verdict::Holds { tried: 1 }
            );
            assert!(matches!(
                arrive(&hindered(sender), &[3, 1, 2]),
                Verdict::Broken { .. }
            ));
        }
        let of_another = hindered(Some("t@sender.test"));
        assert!(matches!(
            arrive(&of_another, &[2, 3, 1]),
            Verdict::Broken { .. }
        ));
    }

    #[test]
    fn messages_that_are_sent_at_the_same_time_have_no_order() {
        let events = [
            attempt(1, 1, TO),
            attempt(2, 2, TO),
            replied(1, 250),
            replied(2, 250),
            delivered(2, TO),
            delivered(1, TO),
        ];
        assert_eq!(check(&history(&events)), Verdict::Unknown);
    }
}
