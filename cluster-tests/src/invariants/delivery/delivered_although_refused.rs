//! A message that got 4xx or 5xx to its final dot is never delivered. Its sender still has it and will send it
//! again (RFC 5321 section 6.1).
//!
//! A node may pass a message through, get no answer for some recipients, and be unable to queue it. Then it must
//! refuse what the primary may have. A full quota is no such reason.

use std::collections::HashSet;

use crate::history::{AttemptId, End, Event, History};
use crate::invariants::Verdict;

pub fn check(history: &History) -> Verdict {
    let arrived: HashSet<AttemptId> = history
        .deliveries()
        .into_iter()
        .filter_map(|delivery| delivery.attempt)
        .collect();
    let tries = history.tries();
    let mut passed = history.passed();
    for event in &history.events {
        if let Event::OverQuota { attempt } = event {
            passed.remove(attempt);
        }
    }
    let refused: Vec<_> = tries
        .iter()
        .filter(|a_try| !passed.contains(&a_try.attempt))
        .filter(|a_try| a_try.end == End::RefusedAfterTheDot)
        .collect();
    let delivered = refused
        .iter()
        .filter(|a_try| arrived.contains(&a_try.attempt))
        .map(|a_try| {
            format!(
                "attempt {} of letter {} was refused by {} after its final dot, and delivered",
                a_try.attempt.0, a_try.letter, a_try.node
            )
        })
        .collect();
    Verdict::new(refused.len(), delivered)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Stage;
    use crate::history::sketch::{attempt, closed, delivered, history, replied};

    const TO: &[&str] = &["a@example.test"];

    #[test]
    fn a_refused_message_that_comes_is_noticed() {
        for code in [451, 452, 550] {
            let events = [attempt(1, 1, TO), replied(1, code), delivered(1, TO)];
            assert!(
                matches!(check(&history(&events)), Verdict::Broken { .. }),
                "{code}"
            );
        }
    }

    #[test]
    fn passed_mail_is_never_refused_for_a_quota() {
        let passes = Event::PassThrough {
            domain: "example.test".into(),
        };
        let mut events = vec![passes, attempt(1, 1, TO), delivered(1, TO), replied(1, 452)];
        assert_eq!(check(&history(&events)), Verdict::Unknown);
        events.insert(
            3,
            Event::OverQuota {
                attempt: AttemptId(1),
            },
        );
        assert!(matches!(check(&history(&events)), Verdict::Broken { .. }));
    }

    #[test]
    fn its_next_try_may_come() {
        let events = [
            attempt(1, 1, TO),
            replied(1, 451),
            attempt(2, 1, TO),
            replied(2, 250),
            delivered(2, TO),
        ];
        assert_eq!(check(&history(&events)), Verdict::Holds { tried: 1 });
    }

    #[test]
    fn a_run_without_refusals_says_nothing() {
        let events = [
            attempt(1, 1, TO),
            closed(1, Stage::AfterTheDot),
            delivered(1, TO),
        ];
        assert_eq!(check(&history(&events)), Verdict::Unknown);
    }
}
