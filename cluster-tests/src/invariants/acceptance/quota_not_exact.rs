//! A domain with a quota never has more queued messages than the quota allows, and refuses no mail for a full quota
//! while there is room.
//!
//! From outside, the number of queued messages is only known between two limits. The lower limit is what was
//! acknowledged and has not begun to arrive. The upper limit is what may have been accepted and has not certainly
//! arrived. Without deliveries and lost answers, both limits are equal. A delivery that was not recorded makes no room:
//! the cluster shows that when it delivers the message again, or when it ends it in another way.
//!
//! The end of a message has one answer for all recipients. So a message for several domains is accepted if one of them
//! has room, and may take the others beyond their quotas.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::history::{AttemptId, Event, History, Stage, domain_of};
use crate::invariants::Verdict;

/// The mail of one domain.
#[derive(Default)]
struct Stored {
    quota: Option<usize>,
    at_least: BTreeSet<AttemptId>,
    at_most: BTreeSet<AttemptId>,
    /// Messages that have begun to arrive, perhaps before their senders got the 250.
    begun: BTreeSet<AttemptId>,
    /// Messages that are also for another domain, and the time of their 250.
    shared: BTreeMap<AttemptId, f64>,
    /// The recipients that have not got each message.
    missing: BTreeMap<AttemptId, BTreeSet<String>>,
}

pub fn check(history: &History) -> Verdict {
    let tries: BTreeMap<AttemptId, &[String]> = history
        .events
        .iter()
        .filter_map(|event| match event {
            Event::Attempt {
                attempt,
                recipients,
                ..
            } => Some((*attempt, recipients.as_slice())),
            _ => None,
        })
        .collect();
    let mut domains: BTreeMap<&str, Stored> = BTreeMap::new();
    let mut delivered: BTreeMap<u64, (f64, &str, AttemptId, &[String])> = BTreeMap::new();
    let mut heard: VecDeque<(f64, &str, AttemptId, Vec<&String>)> = VecDeque::new();
    let begun = history.begun();
    let courses = history.courses();
    // Such a message may leave the queue at any time.
    let may_fail = |attempt: &AttemptId| {
        tries
            .get(attempt)
            .copied()
            .unwrap_or_default()
            .iter()
            .any(|to| {
                let course = &courses[&(*attempt, to.as_str())];
                course.is_refused || !course.acts.is_empty() || course.has_failed_visibly()
            })
    };
    let unheard = history.limits().room_after;
    let mut repeated: BTreeSet<AttemptId> = BTreeSet::new();
    let mut over_quota: BTreeSet<AttemptId> = BTreeSet::new();
    let mut tried = 0;
    let mut broken = Vec::new();
    for (at, event) in history.timed() {
        while let Some((_, domain, attempt, recipients)) =
            heard.pop_front_if(|(since, ..)| at >= *since + unheard)
        {
            let stored = domains.entry(domain).or_default();
            stored.arrived(attempt, &recipients);
        }
        match event {
            Event::Quota { domain, messages } => {
                domains.entry(domain).or_default().quota = Some(*messages);
            }
            Event::Attempt {
                attempt,
                recipients,
                ..
            } => {
                for to in recipients {
                    let stored = domains.entry(domain_of(to)).or_default();
                    stored.at_most.insert(*attempt);
                    let missing = stored.missing.entry(*attempt).or_default();
                    missing.insert(to.clone());
                }
            }
            Event::Replied {
                attempt,
                stage: Stage::AfterTheDot,
                code: 0..400,
            } => {
                let its_domains = domains_of(&tries, *attempt);
                for domain in &its_domains {
                    let stored = domains.entry(domain).or_default();
                    if stored.begun.contains(attempt) || may_fail(attempt) {
                        continue;
                    }
                    stored.at_least.insert(*attempt);
                    if its_domains.len() > 1 {
                        stored.shared.insert(*attempt, at);
                        continue;
                    }
                    let Some(quota) = stored.quota else { continue };
                    tried += 1;
                    // A shared message that came at the same time may be behind this one in the log.
                    let came_before = |other: &&AttemptId| {
                        stored
                            .shared
                            .get(other)
                            .is_none_or(|then| *then < begun[attempt])
                    };
                    if stored.at_least.iter().filter(came_before).count() > quota {
                        broken.push(format!(
                            "attempt {} was accepted although {domain} held {quota} messages, as \
                             many as it may",
                            attempt.0
                        ));
                    }
                }
            }
            Event::Repeated { attempt, .. } => drop(repeated.insert(*attempt)),
            // The run limits bytes, which cannot be counted from outside.
            Event::OverQuota { .. } if domains.values().all(|stored| stored.quota.is_none()) => {}
            Event::OverQuota { attempt } => {
                over_quota.insert(*attempt);
                let limited: Vec<_> = domains_of(&tries, *attempt)
                    .into_iter()
                    .filter_map(|domain| {
                        let stored = domains.get(domain)?;
                        let others = stored.at_most.iter().filter(|other| *other != attempt);
                        Some((domain, stored.quota?, others.count()))
                    })
                    .collect();
                tried += 1;
                if limited.iter().all(|(_, quota, others)| others < quota) {
                    broken.push(format!(
                        "attempt {} was refused as too much: {limited:?} (domain, quota, most that \
                         can have been held)",
                        attempt.0
                    ));
                }
            }
            // What was sent before the repeat may be queued.
            Event::Replied { attempt, .. } | Event::Closed { attempt, .. }
                if repeated.contains(attempt) => {}
            Event::Replied { attempt, .. }
            | Event::Closed {
                attempt,
                stage: Stage::BeforeTheDot,
            } => {
                let is_of_content = over_quota.contains(attempt)
                    && matches!(
                        event,
                        Event::Replied {
                            stage: Stage::AfterTheDot,
                            ..
                        }
                    );
                for domain in domains_of(&tries, *attempt) {
                    let stored = domains.entry(domain).or_default();
                    if is_of_content && stored.quota.is_none() {
                        broken.push(format!(
                            "attempt {}: another's quota cost the copy of {domain}",
                            attempt.0
                        ));
                    }
                    stored.at_most.remove(attempt);
                }
            }
            Event::Delivered {
                number,
                attempt: Some(attempt),
                primary,
                recipients,
                ..
            } => {
                let stored = domains.entry(primary).or_default();
                stored.at_least.remove(attempt);
                stored.begun.insert(*attempt);
                delivered.insert(*number, (at, primary, *attempt, recipients));
            }
            Event::Confirmed { number } => {
                if let Some((begun, domain, attempt, recipients)) = delivered.remove(number) {
                    let is_recorded = |to: &&String| {
                        let course = courses.get(&(attempt, to.as_str()));
                        course.is_none_or(|course| !course.is_open_after(begun))
                    };
                    let recorded = recipients.iter().filter(is_recorded).collect();
                    heard.push_back((at, domain, attempt, recorded));
                }
            }
            _ => {}
        }
    }
    Verdict::new(tried, broken)
}

impl Stored {
    fn arrived(&mut self, attempt: AttemptId, recipients: &[&String]) {
        if let Some(missing) = self.missing.get_mut(&attempt) {
            missing.retain(|to| !recipients.contains(&to));
            if missing.is_empty() {
                self.at_most.remove(&attempt);
            }
        }
    }
}

fn domains_of<'a>(
    tries: &BTreeMap<AttemptId, &'a [String]>,
    attempt: AttemptId,
) -> BTreeSet<&'a str> {
    let recipients = tries.get(&attempt).copied().unwrap_or_default();
    recipients.iter().map(|to| domain_of(to)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::Limits;
    use crate::history::sketch::{attempt, closed, delivered, history, replied};

    const UNHEARD: f64 = Limits::ALONE.room_after;
    const TO: &[&str] = &["a@example.test"];

    fn quota(messages: usize) -> Event {
        Event::Quota {
            domain: "example.test".into(),
            messages,
        }
    }

    fn over(attempt: u64) -> [Event; 2] {
        let attempt = AttemptId(attempt);
        [Event::OverQuota { attempt }, replied(attempt.0, 452)]
    }

    #[test]
    fn one_message_too_many_is_seen() {
        let mut events = vec![quota(1), attempt(1, 1, TO), replied(1, 250)];
        events.extend([attempt(2, 2, TO), replied(2, 250)]);
        assert!(matches!(check(&history(&events)), Verdict::Broken { how } if how.len() == 1));
        // The first message may have been delivered.
        events.insert(3, delivered(1, TO));
        assert_eq!(check(&history(&events)), Verdict::Holds { tried: 2 });
    }

    #[test]
    fn a_message_that_arrives_before_its_sender_hears_of_it_is_not_held() {
        let events = [
            quota(1),
            attempt(1, 1, TO),
            delivered(1, TO),
            replied(1, 250),
        ];
        let more = [attempt(2, 2, TO), replied(2, 250)];
        let all = [&events[..], &more[..]].concat();
        assert_eq!(check(&history(&all)), Verdict::Holds { tried: 1 });
    }

    #[test]
    fn a_refusal_while_there_is_room_is_seen() {
        let mut events = vec![quota(2), attempt(1, 1, TO), replied(1, 250)];
        events.push(attempt(2, 2, TO));
        events.extend(over(2));
        assert!(matches!(check(&history(&events)), Verdict::Broken { how } if how.len() == 1));
        // A message whose answer was lost may be queued.
        events.splice(3..3, [attempt(3, 3, TO), closed(3, Stage::AfterTheDot)]);
        assert_eq!(check(&history(&events)), Verdict::Holds { tried: 2 });
    }

    #[test]
    fn room_that_a_delivery_made_counts_once_every_node_must_know_of_it() {
        let mut events = vec![quota(1), attempt(1, 1, TO), replied(1, 250)];
        events.extend([delivered(1, TO), Event::Confirmed { number: 1 }]);
        let mut soon = events.clone();
        soon.push(attempt(2, 2, TO));
        soon.extend(over(2));
        assert_eq!(check(&history(&soon)), Verdict::Holds { tried: 2 });
        let note = Event::Note {
            text: "time passes".into(),
        };
        events.extend(vec![note; UNHEARD as usize]);
        events.push(attempt(2, 2, TO));
        events.extend(over(2));
        assert!(matches!(check(&history(&events)), Verdict::Broken { .. }));
        // The cluster had no quorum to record the delivery, so the message was still queued.
        events.push(delivered(1, TO));
        assert_eq!(check(&history(&events)), Verdict::Holds { tried: 2 });
    }

    #[test]
    fn a_message_for_two_domains_needs_room_in_one() {
        let both = [TO[0], "b@other.test"];
        let full = [
            quota(1),
            attempt(1, 1, TO),
            replied(1, 250),
            attempt(2, 2, &both),
        ];
        let taken = [&full[..], &[replied(2, 250)]].concat();
        assert_eq!(check(&history(&taken)), Verdict::Holds { tried: 1 });
        let refused = [&full[..], &over(2)].concat();
        assert!(
            matches!(check(&history(&refused)), Verdict::Broken { how } if how[0].contains("other.test"))
        );
        // It takes its part of the quota all the same.
        let events = [
            quota(1),
            attempt(1, 1, &both),
            replied(1, 250),
            attempt(2, 2, TO),
            replied(2, 250),
        ];
        assert!(matches!(check(&history(&events)), Verdict::Broken { .. }));
    }

    #[test]
    fn without_a_quota_nothing_was_tried() {
        let events = [attempt(1, 1, TO), replied(1, 250)];
        assert_eq!(check(&history(&events)), Verdict::Unknown);
    }
}
