//! If mail cannot be delivered within the time that the domain's policy allows, its sender gets one notification, and
//! not earlier. Other senders get none. If no node has read the primary's 250, the mail may both arrive and bounce.
//!
//! In a run in which days pass, mail fails for many reasons, and not every sender is told.
//! [`books_do_not_balance`](crate::invariants::reporting::books_do_not_balance) judges there whether a notification is early or missing.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{AttemptId, End, Event, History, Try, domain_of};
use crate::invariants::Verdict;

/// Seconds between the end of that time and the notification. The primary may still accept the message during the
/// ten minutes of RFC 5321 section 4.5.3.2.6. After that, the notification needs a log entry and a delivery.
const SLACK: f64 = 660.0;
/// Seconds by which logged time may be ahead of what a sender has seen.
const AHEAD: f64 = 2.0;

pub fn check(history: &History) -> Verdict {
    let tries = history.tries();
    let tries: BTreeMap<AttemptId, &Try<'_>> = tries.iter().map(|t| (t.attempt, t)).collect();
    let begun = history.begun();
    let lifetimes = history.first_lifetimes();
    let disturbances = history.disturbances();
    let recorded = history.limits().no_bounce_after;
    let days_pass = history
        .events
        .iter()
        .any(|event| matches!(event, Event::TimePasses { .. }));
    let mut reported: BTreeSet<(AttemptId, &str)> = BTreeSet::new();
    let confirmed = history.confirmed();
    let mut delivered: BTreeSet<(AttemptId, &str)> = BTreeSet::new();
    // The first delivery whose 250 a node has read.
    let mut heard: BTreeMap<(AttemptId, &str), f64> = BTreeMap::new();
    let mut tried = 0;
    let mut broken = Vec::new();
    for (at, event) in history.timed() {
        match event {
            Event::Delivered {
                number,
                attempt: Some(attempt),
                recipients,
                ..
            } => {
                for to in recipients {
                    delivered.insert((*attempt, to));
                    if confirmed.contains(number) {
                        heard.entry((*attempt, to)).or_insert(at);
                    }
                }
            }
            Event::Bounced {
                attempt,
                sender,
                recipient,
            } => {
                tried += 1;
                let known = attempt.and_then(|attempt| tries.get(&attempt));
                let Some(a_try) = known.filter(|a_try| a_try.recipients.contains(recipient)) else {
                    broken.push(format!(
                        "{sender} got a notification about {recipient}, but had sent no such mail"
                    ));
                    continue;
                };
                let what = format!("attempt {} to {recipient}", a_try.attempt.0);
                if a_try.reverse_path != sender || sender.is_empty() {
                    broken.push(format!("{what}: <{sender}> was told, not its sender"));
                }
                let held = at - begun.get(&a_try.attempt).copied().unwrap_or(at);
                match lifetimes.get(domain_of(recipient)) {
                    _ if days_pass => {}
                    Some(hold) if held >= hold - AHEAD => {}
                    hold => broken.push(format!("{what}: told after {held:.0} s of {hold:?}")),
                }
                if !reported.insert((a_try.attempt, recipient)) && !disturbances.cover(at) {
                    broken.push(format!("{what}: told twice"));
                }
                let arrived = heard.get(&(a_try.attempt, recipient.as_str()));
                if arrived.is_some_and(|then| at - then > recorded && !disturbances.cover(*then)) {
                    broken.push(format!("{what}: told although it had been delivered"));
                }
            }
            _ => {}
        }
    }
    let end = history.times.last().copied().unwrap_or_default();
    for a_try in tries.values() {
        // RFC 5321 section 4.5.5: a notification never causes another notification.
        if days_pass || a_try.end != End::Acknowledged || a_try.reverse_path.is_empty() {
            continue;
        }
        for to in a_try.recipients {
            let since = end - begun.get(&a_try.attempt).copied().unwrap_or(end);
            let is_over = lifetimes
                .get(domain_of(to))
                .is_some_and(|hold| since > hold + SLACK);
            if !is_over || delivered.contains(&(a_try.attempt, to.as_str())) {
                continue;
            }
            tried += 1;
            if !reported.contains(&(a_try.attempt, to.as_str())) {
                broken.push(format!(
                    "attempt {} to {to}: neither delivered nor its sender told after {since:.0} s",
                    a_try.attempt.0
                ));
            }
        }
    }
    Verdict::new(tried, broken)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::sketch::{attempt, delivered, history, replied};

    const TO: &str = "a@example.test";
    const CONFIRMED: Event = Event::Confirmed { number: 1 };

    fn later() -> Vec<Event> {
        let note = Event::Note {
            text: "later".into(),
        };
        vec![note; 40]
    }

    fn run(held: usize, behind: &[Event]) -> History {
        let mut events = vec![
            Event::Hold {
                domain: "example.test".into(),
                seconds: 100.0,
            },
            attempt(1, 1, &[TO]),
            replied(1, 250),
        ];
        let note = Event::Note {
            text: "time passes".into(),
        };
        events.extend(vec![note; held]);
        events.extend(behind.iter().cloned());
        history(&events)
    }

    fn bounced(attempt: Option<u64>, sender: &str) -> Event {
        Event::Bounced {
            attempt: attempt.map(AttemptId),
            sender: sender.into(),
            recipient: TO.into(),
        }
    }

    #[test]
    fn one_that_comes_in_time_is_right_and_one_that_comes_early_is_not() {
        let reported = bounced(Some(1), "s@sender.test");
        assert_eq!(
            check(&run(110, std::slice::from_ref(&reported))),
            Verdict::Holds { tried: 1 }
        );
        let early = check(&run(50, &[reported]));
        assert!(matches!(early, Verdict::Broken { how } if how[0].contains("after 52 s of")));
    }

    #[test]
    fn one_that_never_comes_is_missed() {
        assert!(matches!(check(&run(800, &[])), Verdict::Broken { how } if how.len() == 1));
        assert_eq!(check(&run(110, &[])), Verdict::Unknown, "it may still come");
        assert_eq!(check(&run(800, &[delivered(1, &[TO])])), Verdict::Unknown);
    }

    #[test]
    fn one_to_somebody_else_or_of_no_mail_or_twice_or_of_delivered_mail_is_wrong() {
        let reported = bounced(Some(1), "s@sender.test");
        let cases = [
            vec![bounced(Some(1), "t@sender.test")],
            vec![bounced(None, "s@sender.test")],
            vec![reported.clone(), reported.clone()],
            [&[delivered(1, &[TO]), CONFIRMED][..], &later(), &[reported]].concat(),
        ];
        for behind in cases {
            assert!(
                matches!(check(&run(110, &behind)), Verdict::Broken { .. }),
                "{behind:?}"
            );
        }
    }

    #[test]
    fn mail_whose_250_was_lost_may_bounce_until_a_node_has_read_one() {
        let lost = delivered(1, &[TO]);
        let reported = bounced(Some(1), "s@sender.test");
        let ending = [later(), vec![reported]].concat();
        let in_doubt = [std::slice::from_ref(&lost), &ending].concat();
        assert_eq!(check(&run(110, &in_doubt)), Verdict::Holds { tried: 1 });

        let mut again = lost.clone();
        if let Event::Delivered { number, .. } = &mut again {
            *number = 2;
        }
        let known = [&[lost, again, Event::Confirmed { number: 2 }][..], &ending].concat();
        assert!(matches!(check(&run(110, &known)), Verdict::Broken { .. }));
    }
}
