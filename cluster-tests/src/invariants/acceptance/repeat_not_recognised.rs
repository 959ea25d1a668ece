//! A sender without an answer sends its message again, to the next node. The cluster recognises it, also if the first
//! node is dead. So all copies that arrive have one id of the cluster.
//!
//! The cluster cannot recognise a message that it passed through to the primary, or one of the day before. It also
//! forgets one by chance, if very much mail comes before the repeat. A run may have one such case.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{AttemptId, DAY, Event, History};
use crate::invariants::Verdict;

/// With fewer messages between an attempt and its repeat, chance is no excuse: it is below 1 in 400 million.
const MUCH_MAIL: usize = 1000;

pub fn check(history: &History) -> Verdict {
    let passed = history.passed();
    let mut begun: BTreeMap<AttemptId, (f64, usize)> = BTreeMap::new();
    let mut accepted = 0;
    let mut late = BTreeSet::new();
    // The ids of the repeated attempts.
    let mut repeated: BTreeMap<AttemptId, BTreeSet<&str>> = BTreeMap::new();
    let mut excused = passed;
    for (at, event) in history.dated() {
        match event {
            Event::Attempt { attempt, .. } => drop(begun.insert(*attempt, (at, accepted))),
            Event::Repeated { attempt, .. } => drop(repeated.entry(*attempt).or_default()),
            Event::Replied { attempt, .. } | Event::Closed { attempt, .. } => {
                let (then, before) = begun.get(attempt).copied().unwrap_or_default();
                excused.extend((at - then >= DAY).then_some(*attempt));
                late.extend((accepted - before >= MUCH_MAIL).then_some(*attempt));
            }
            Event::Named { .. } => accepted += 1,
            _ => {}
        }
    }
    for delivery in history.deliveries() {
        if let Some(ids) = delivery
            .attempt
            .and_then(|attempt| repeated.get_mut(&attempt))
        {
            ids.extend(delivery.id);
        }
    }
    repeated.retain(|attempt, ids| !ids.is_empty() && !excused.contains(attempt));
    let twice = repeated
        .iter()
        .filter(|(_, ids)| ids.len() > 1 && !are_a_day_apart(ids));
    let by_chance = twice.clone().find(|(attempt, _)| late.contains(attempt));
    let twice = twice.filter(|case| Some(*case) != by_chance);
    let twice = twice
        .map(|(attempt, ids)| format!("attempt {} and its repeat arrived as {ids:?}", attempt.0));
    Verdict::new(repeated.len(), twice.collect())
}

/// By the clocks of the nodes, which notice a new time a moment after the history has it. An id begins with its time
/// in milliseconds, as ten digits of Crockford's base 32.
fn are_a_day_apart(ids: &BTreeSet<&str>) -> bool {
    let seconds = |id: &&str| {
        let mut digits = id.get(..10)?.chars();
        let ms = digits.try_fold(0, |ms, digit| {
            Some(ms * 32 + "0123456789ABCDEFGHJKMNPQRSTVWXYZ".find(digit)?)
        });
        Some(ms? as f64 / 1000.0)
    };
    let first = ids.first().and_then(seconds);
    let last = ids.last().and_then(seconds);
    first
        .zip(last)
        .is_some_and(|(first, last)| last - first >= DAY)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Stage;
    use crate::history::sketch::{accepted, attempt, closed, delivered, history, replied};

    const TO: &[&str] = &["a@example.test"];

    /// After the events, a message is repeated. Its second copy has this id.
    fn repeat(events: &[Event], second: &str) -> Verdict {
        let mut copy = delivered(1, TO);
        if let Event::Delivered { id, .. } = &mut copy {
            *id = Some(second.into());
        }
        let repeated = Event::Repeated {
            attempt: AttemptId(1),
            node: "n2".into(),
        };
        let before = [attempt(1, 1, TO), closed(1, Stage::AfterTheDot)];
        let after = [delivered(1, TO), repeated, replied(1, 250), copy];
        check(&history(&[&before, events, &after].concat()))
    }

    #[test]
    fn a_repeat_that_becomes_a_second_message_is_noticed() {
        assert!(matches!(repeat(&[], "M2"), Verdict::Broken { .. }));
        assert_eq!(repeat(&[], "M1"), Verdict::Holds { tried: 1 });
    }

    #[test]
    fn much_mail_may_take_the_place_of_a_message() {
        let others = |count| {
            Vec::from_iter(
                (2..)
                    .take(count)
                    .flat_map(|number| accepted(number, "s@sender.test", TO)),
            )
        };
        assert!(matches!(
            repeat(&others(MUCH_MAIL - 1), "M2"),
            Verdict::Broken { .. }
        ));
        assert_eq!(
            repeat(&others(MUCH_MAIL), "M2"),
            Verdict::Holds { tried: 1 }
        );
    }

    #[test]
    fn passed_mail_and_mail_of_the_day_before_cannot_be_recognised() {
        let passes = Event::PassThrough {
            domain: "example.test".into(),
        };
        for event in [passes, Event::TimePasses { seconds: DAY }] {
            assert_eq!(repeat(&[event], "M2"), Verdict::Unknown);
        }
    }
}
