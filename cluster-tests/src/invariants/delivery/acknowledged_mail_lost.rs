//! A message that got 250 to its final dot reaches every recipient, or its sender gets a notification, or the cluster
//! lists it as failed. Other rules check whether that is right.

use std::collections::HashSet;

use crate::history::{AttemptId, End, History};
use crate::invariants::Verdict;

pub fn check(history: &History) -> Verdict {
    let mut arrived: HashSet<(AttemptId, &str)> = history
        .deliveries()
        .into_iter()
        .filter_map(|delivery| Some((delivery.attempt?, delivery.recipients)))
        .flat_map(|(attempt, recipients)| recipients.iter().map(move |to| (attempt, to.as_str())))
        .collect();
    arrived.extend(history.failed());
    let mut promised = 0;
    let mut lost = Vec::new();
    for a_try in history
        .tries()
        .iter()
        .filter(|a_try| a_try.end == End::Acknowledged)
    {
        for to in a_try.recipients {
            promised += 1;
            if !arrived.contains(&(a_try.attempt, to.as_str())) {
                lost.push(format!(
                    "attempt {} of letter {}, acknowledged by {}, never reached {to}",
                    a_try.attempt.0, a_try.letter, a_try.node
                ));
            }
        }
    }
    Verdict::new(promised, lost)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Stage;
    use crate::history::sketch::{attempt, closed, delivered, history, replied};

    #[test]
    fn an_acknowledged_message_that_never_came_is_lost() {
        let to = &["a@example.test"][..];
        let events = [attempt(1, 1, to), replied(1, 250)];
        assert!(matches!(check(&history(&events)), Verdict::Broken { how } if how.len() == 1));
    }

    #[test]
    fn it_is_lost_if_one_of_its_recipients_did_not_get_it() {
        let events = [
            attempt(1, 1, &["a@example.test", "b@other.test"]),
            replied(1, 250),
            delivered(1, &["a@example.test"]),
        ];
        assert!(
            matches!(check(&history(&events)), Verdict::Broken { how } if how[0].contains("b@other.test"))
        );
    }

    #[test]
    fn a_later_try_of_the_same_letter_does_not_replace_it() {
        let to = &["a@example.test"][..];
        let events = [
            attempt(1, 1, to),
            replied(1, 250),
            attempt(2, 1, to),
            replied(2, 250),
            delivered(2, to),
        ];
        assert!(matches!(check(&history(&events)), Verdict::Broken { .. }));
    }

    #[test]
    fn what_was_not_acknowledged_may_stay_away() {
        let to = &["a@example.test"][..];
        let events = [
            attempt(1, 1, to),
            replied(1, 451),
            attempt(2, 1, to),
            closed(2, Stage::AfterTheDot),
            attempt(3, 1, to),
            closed(3, Stage::BeforeTheDot),
        ];
        assert_eq!(check(&history(&events)), Verdict::Unknown);
    }
}
