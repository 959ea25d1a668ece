//! Every additional copy has a cause. The sender of an attempt got no answer, or the cluster may not know the
//! result of an earlier delivery, because the primary's answer was lost or a fault happened. Or a person
//! had the message delivered again. The death of one other node is no cause, even if that was the leader.
//!
//! If there are more causes than copies, the case does not count as tested, because another copy would also have
//! been allowed.

use std::collections::{HashMap, HashSet};

use crate::history::{Event, History};
use crate::invariants::Verdict;

pub fn check(history: &History) -> Verdict {
    let disturbances = history.disturbances();
    let struck: HashSet<&String> = (history.events.iter())
        .flat_map(|event| match event {
            Event::FaultBegan { nodes, .. } => &nodes[..],
            _ => &[],
        })
        .collect();
    let besides: Vec<_> = (struck.into_iter())
        .map(|node| (node, history.disturbances_but_deaths_of(node)))
        .collect();
    let is_disturbed = |by: &str, at: f64| {
        let mut others = besides.iter().filter(|(node, _)| *node != by);
        let has_only_survived = others.any(|(_, rest)| !rest.cover(at));
        disturbances.cover(at) && !has_only_survived
    };
    let confirmed = history.confirmed();
    let times: HashMap<u64, f64> = history
        .timed()
        .filter_map(|(at, event)| match event {
            Event::Delivered { number, .. } => Some((*number, at)),
            _ => None,
        })
        .collect();
    let mut copies: HashMap<(u64, &str), usize> = HashMap::new();
    let mut lawful: HashMap<(u64, &str), usize> = HashMap::new();
    for (delivery, a_try) in history.deliveries_of_tries() {
        let is_unsure = !confirmed.contains(&delivery.number)
            || times
                .get(&delivery.number)
                .is_some_and(|at| is_disturbed(delivery.by, *at));
        for to in delivery.recipients {
            *copies.entry((a_try.letter, to)).or_default() += 1;
            *lawful.entry((a_try.letter, to)).or_default() += usize::from(is_unsure);
        }
    }
    let letters: HashMap<_, _> = history
        .tries()
        .iter()
        .map(|a_try| (a_try.attempt, a_try.letter))
        .collect();
    for ((attempt, to), course) in history.courses() {
        *lawful.entry((letters[&attempt], to)).or_default() += course.acts.len();
    }
    let mut unanswered: HashMap<u64, usize> = HashMap::new();
    for a_try in history.tries() {
        *unanswered.entry(a_try.letter).or_default() += a_try.unanswered;
    }
    let mut tried = 0;
    let mut surplus = Vec::new();
    for ((letter, to), copies) in &copies {
        let unanswered = unanswered.get(letter).copied().unwrap_or(0);
        let unsure = lawful[&(*letter, *to)];
        tried += usize::from(*copies > unanswered + unsure);
        if *copies > 1 + unanswered + unsure {
            surplus.push(format!(
                "letter {letter} reached {to} {copies} times; {unanswered} tries and {unsure} \
                 deliveries had no known outcome"
            ));
        }
    }
    surplus.sort();
    Verdict::new(tried, surplus)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::sketch::{attempt, began, closed, delivered, history, replied};
    use crate::history::{Fault, Stage};

    const TO: &[&str] = &["a@example.test"];
    const CONFIRMED: Event = Event::Confirmed { number: 1 };

    #[test]
    fn a_second_copy_without_cause_is_noticed() {
        let events = [
            attempt(1, 1, TO),
            replied(1, 250),
            delivered(1, TO),
            CONFIRMED,
            delivered(1, TO),
        ];
        assert!(matches!(check(&history(&events)), Verdict::Broken { .. }));
    }

    #[test]
    fn a_lost_answer_a_fault_and_an_unanswered_sender_each_excuse_a_copy() {
        let lost_answer = [
            attempt(1, 1, TO),
            replied(1, 250),
            delivered(1, TO),
            delivered(1, TO),
        ];
        let killed = [
            attempt(1, 1, TO),
            replied(1, 250),
            delivered(1, TO),
            CONFIRMED,
            began(Fault::Kill),
            delivered(1, TO),
        ];
        let unanswered = [
            attempt(1, 1, TO),
            closed(1, Stage::AfterTheDot),
            attempt(2, 1, TO),
            replied(2, 250),
            delivered(1, TO),
            CONFIRMED,
            delivered(2, TO),
            Event::Confirmed { number: 2 },
        ];
        for events in [&lost_answer[..], &killed, &unanswered] {
            assert!(!matches!(check(&history(events)), Verdict::Broken { .. }));
        }
    }

    #[test]
    fn only_what_no_cause_would_excuse_counts_as_tried() {
        let sure = [
            attempt(1, 1, TO),
            replied(1, 250),
            delivered(1, TO),
            CONFIRMED,
        ];
        assert_eq!(check(&history(&sure)), Verdict::Holds { tried: 1 });
        let lost_answer = &sure[..3];
        let during_a_fault = [&sure[..], &[began(Fault::Kill)]].concat();
        let unanswered = [
            attempt(1, 1, TO),
            closed(1, Stage::AfterTheDot),
            delivered(1, TO),
            CONFIRMED,
        ];
        for events in [lost_answer, &during_a_fault, &unanswered] {
            assert_eq!(check(&history(events)), Verdict::Unknown, "{events:?}");
        }
        // A certain delivery of the same letter to another recipient.
        let both = [
            attempt(1, 1, &[TO[0], "b@other.test"]),
            replied(1, 250),
            delivered(1, TO),
            CONFIRMED,
            numbered(2, delivered(1, &["b@other.test"])),
        ];
        assert_eq!(check(&history(&both)), Verdict::Holds { tried: 1 });
    }

    #[test]
    fn the_death_of_one_other_node_excuses_no_copy() {
        let is_broken = |faults: &[(Fault, &str)]| {
            let mut events = vec![
                attempt(1, 1, TO),
                replied(1, 250),
                delivered(1, TO),
                CONFIRMED,
            ];
            events.extend(faults.iter().map(|&(fault, node)| Event::FaultBegan {
                fault,
                nodes: vec![node.into()],
            }));
            events.push(delivered(1, TO));
            matches!(check(&history(&events)), Verdict::Broken { .. })
        };
        assert!(is_broken(&[(Fault::Kill, "n2")]));
        assert!(is_broken(&[(Fault::AddressRefused, "n1")]));
        assert!(!is_broken(&[(Fault::Kill, "n2"), (Fault::Kill, "n3")]));
        assert!(!is_broken(&[(Fault::SlowDisk, "n2")]));
    }

    fn numbered(number: u64, mut delivery: Event) -> Event {
        if let Event::Delivered { number: its, .. } = &mut delivery {
            *its = number;
        }
        delivery
    }
}
