//! The record of what was seen from outside, in order.

mod course;
mod event;
mod limits;
mod lines;
mod recorder;
#[cfg(test)]
pub(crate) mod sketch;
mod waits;

use std::collections::{BTreeMap, HashSet};

pub use course::{Course, Courses, DAY, Lifetimes};
pub use event::{Answer, AttemptId, Digest, Event, Fault, Framing, Stage, Stop, Stopped, View};
pub use limits::Limits;
pub use lines::BadLine;
pub use recorder::Recorder;
pub use waits::Wait;

/// A finished record, with queries that several rules need.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct History {
    /// The time of each event, in seconds since the beginning.
    pub times: Vec<f64>,
    pub events: Vec<Event>,
}

impl FromIterator<(f64, Event)> for History {
    fn from_iter<T: IntoIterator<Item = (f64, Event)>>(timed: T) -> Self {
        let (times, events) = timed.into_iter().unzip();
        Self { times, events }
    }
}

/// An attempt and its end.
#[derive(Clone, Copy, Debug)]
pub struct Try<'a> {
    pub attempt: AttemptId,
    pub letter: u64,
    pub node: &'a str,
    pub reverse_path: &'a str,
    pub parameters: &'a [String],
    pub recipients: &'a [String],
    pub digest: Digest,
    pub end: End,
    /// The code of the final reply, if there was one.
    pub code: Option<u16>,
    /// How often the message was sent completely without an answer.
    pub unanswered: usize,
}

/// Of the ends of an attempt and its repeats, the first in this order counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum End {
    /// The reply to the final dot was 2xx.
    Acknowledged,
    /// There was no reply to the final dot, so the message may or may not be delivered.
    Unknown,
    /// The reply to the final dot was 4xx or 5xx. This promises not to deliver the message.
    RefusedAfterTheDot,
    /// The attempt ended before the final dot.
    BeforeTheDot,
}

/// A message that a primary accepted.
#[derive(Clone, Copy, Debug)]
pub struct Delivery<'a> {
    pub number: u64,
    pub attempt: Option<AttemptId>,
    pub id: Option<&'a str>,
    pub primary: &'a str,
    pub by: &'a str,
    pub reverse_path: &'a str,
    pub parameters: &'a [String],
    pub recipients: &'a [String],
    pub digest: Digest,
}

impl History {
    /// All attempts. An attempt without a recorded end counts as unanswered after the dot, because the run may have
    /// stopped before its end. That allows both results.
    pub fn tries(&self) -> Vec<Try<'_>> {
        let all_ends = self.events.iter().filter_map(|event| match event {
            Event::Replied {
                attempt,
                stage,
                code,
            } => {
                let end = match (stage, code) {
                    (Stage::BeforeTheDot, _) => End::BeforeTheDot,
                    (Stage::AfterTheDot, 0..400) => End::Acknowledged,
                    (Stage::AfterTheDot, _) => End::RefusedAfterTheDot,
                };
                Some((*attempt, (end, Some(*code))))
            }
            Event::Closed {
                attempt,
                stage: Stage::AfterTheDot,
            } => Some((*attempt, (End::Unknown, None))),
            Event::Closed {
                attempt,
                stage: Stage::BeforeTheDot,
            } => Some((*attempt, (End::BeforeTheDot, None))),
            _ => None,
        });
        let mut ends = std::collections::HashMap::new();
        for (attempt, (end, code)) in all_ends {
            let known = ends.entry(attempt).or_insert((end, code, 0));
            *known = (
                known.0.min(end),
                code.or(known.1),
                known.2 + usize::from(end == End::Unknown),
            );
        }
        self.events
            .iter()
            .filter_map(|event| match event {
                Event::Attempt {
                    attempt,
                    letter,
                    node,
                    reverse_path,
                    parameters,
                    recipients,
                    digest,
                } => {
                    let open = (End::Unknown, None, 1);
                    let (end, code, unanswered) = ends.get(attempt).copied().unwrap_or(open);
                    Some(Try {
                        attempt: *attempt,
                        letter: *letter,
                        node,
                        reverse_path,
                        parameters,
                        recipients,
                        digest: *digest,
                        end,
                        code,
                        unanswered,
                    })
                }
                _ => None,
            })
            .collect()
    }

    /// The numbers of the deliveries whose 250 a node has read. Of the others the cluster may know nothing.
    pub fn confirmed(&self) -> HashSet<u64> {
        self.events
            .iter()
            .filter_map(|event| match event {
                Event::Confirmed { number } => Some(*number),
                _ => None,
            })
            .collect()
    }

    pub fn deliveries(&self) -> Vec<Delivery<'_>> {
        self.events
            .iter()
            .filter_map(|event| match event {
                Event::Delivered {
                    number,
                    attempt,
                    id,
                    primary,
                    by,
                    reverse_path,
                    parameters,
                    recipients,
                    digest,
                } => Some(Delivery {
                    number: *number,
                    attempt: *attempt,
                    id: id.as_deref(),
                    primary,
                    by,
                    reverse_path,
                    parameters,
                    recipients,
                    digest: *digest,
                }),
                _ => None,
            })
            .collect()
    }

    /// Each delivery with its attempt.
    pub fn deliveries_of_tries(&self) -> Vec<(Delivery<'_>, Try<'_>)> {
        let tries: std::collections::HashMap<AttemptId, Try<'_>> = self
            .tries()
            .into_iter()
            .map(|a_try| (a_try.attempt, a_try))
            .collect();
        self.deliveries()
            .into_iter()
            .filter_map(|delivery| Some((delivery, *tries.get(&delivery.attempt?)?)))
            .collect()
    }

    /// All events with their times, in seconds since the beginning.
    pub fn timed(&self) -> impl Iterator<Item = (f64, &Event)> {
        self.times.iter().copied().zip(&self.events)
    }

    /// The times of faults.
    pub fn disturbances(&self) -> Disturbances {
        self.disturbances_where(|_, _| true)
    }

    /// The times of faults at this node.
    pub fn disturbances_at(&self, node: &str) -> Disturbances {
        self.disturbances_where(|_, nodes| nodes.iter().any(|name| name == node))
    }

    /// The times of all faults but the deaths of this node.
    pub fn disturbances_but_deaths_of(&self, node: &str) -> Disturbances {
        let is_death = |fault| matches!(fault, Fault::Kill | Fault::PowerCut);
        self.disturbances_where(|fault, nodes| !is_death(fault) || nodes != [node])
    }

    fn disturbances_where(&self, concerns: impl Fn(Fault, &[String]) -> bool) -> Disturbances {
        let mut spans: Vec<(f64, f64)> = Vec::new();
        let mut open: BTreeMap<(Fault, &[String]), f64> = BTreeMap::new();
        for (at, event) in self.timed() {
            match event {
                Event::FaultBegan { fault, nodes }
                    if fault.disturbs() && concerns(*fault, nodes) =>
                {
                    open.entry((*fault, nodes)).or_insert(at);
                }
                Event::FaultEnded { fault, nodes } => {
                    let begun = open.remove(&(*fault, nodes.as_slice()));
                    spans.extend(begun.map(|begun| (begun, at)));
                }
                _ => {}
            }
        }
        spans.extend(open.into_values().map(|begun| (begun, f64::INFINITY)));
        Disturbances {
            spans,
            recovery: self.limits().recovery,
        }
    }

    /// The seconds from the beginning to the 250, for attempts from `first` on.
    pub fn waits_since(&self, first: AttemptId) -> Vec<f64> {
        let mut begun = BTreeMap::new();
        let mut waits = Vec::new();
        for (at, event) in self.timed() {
            match event {
                Event::Attempt { attempt, .. } if *attempt >= first => {
                    begun.insert(*attempt, at);
                }
                Event::Replied {
                    attempt,
                    stage: Stage::AfterTheDot,
                    code: 0..400,
                } => waits.extend(begun.remove(attempt).map(|begun| at - begun)),
                _ => {}
            }
        }
        waits
    }

    /// The seconds that letters only for `domain` waited for their 250, for letters since `from`. For a letter
    /// without a 250, the time until now.
    pub fn waits_of(&self, domain: &str, from: f64) -> Vec<f64> {
        let mut begun: BTreeMap<u64, f64> = BTreeMap::new();
        let mut letters: BTreeMap<AttemptId, u64> = BTreeMap::new();
        let mut waits = Vec::new();
        for (at, event) in self.timed() {
            match event {
                Event::Letter { letter, recipients }
                    if at >= from && recipients.iter().all(|to| domain_of(to) == domain) =>
                {
                    begun.insert(*letter, at);
                }
                Event::Attempt {
                    attempt, letter, ..
                } => {
                    letters.insert(*attempt, *letter);
                }
                Event::Replied {
                    attempt,
                    stage: Stage::AfterTheDot,
                    code: 0..400,
                } => {
                    let begun = letters.get(attempt).and_then(|it| begun.remove(it));
                    waits.extend(begun.map(|begun| at - begun));
                }
                _ => {}
            }
        }
        let now = self.times.last().copied().unwrap_or_default();
        waits.extend(begun.into_values().map(|begun| now - begun));
        waits
    }

    /// The beginning of each attempt.
    pub fn begun(&self) -> BTreeMap<AttemptId, f64> {
        self.timed()
            .filter_map(|(at, event)| match event {
                Event::Attempt { attempt, .. } => Some((*attempt, at)),
                _ => None,
            })
            .collect()
    }

    /// The first queue lifetime that the run has set for each domain, in seconds.
    pub fn first_lifetimes(&self) -> BTreeMap<&str, f64> {
        let mut lifetimes = BTreeMap::new();
        for event in &self.events {
            if let Event::Hold { domain, seconds } = event {
                lifetimes.entry(domain.as_str()).or_insert(*seconds);
            }
        }
        lifetimes
    }

    /// How often each fault began.
    pub fn faults(&self) -> BTreeMap<Fault, usize> {
        let mut counts = BTreeMap::new();
        for event in &self.events {
            if let Event::FaultBegan { fault, .. } = event {
                *counts.entry(*fault).or_default() += 1;
            }
        }
        counts
    }

    /// The number of contents that primaries got with this framing. `cut`: the primary closed the connection in the
    /// middle.
    pub fn contents(&self, framing: Framing, cut: bool) -> usize {
        let wanted = Event::Content { framing, cut };
        self.events.iter().filter(|event| **event == wanted).count()
    }

    pub fn acknowledged(&self) -> usize {
        self.tries()
            .iter()
            .filter(|a_try| a_try.end == End::Acknowledged)
            .count()
    }
}

/// The domain of an address.
pub fn domain_of(address: &str) -> &str {
    address.rsplit('@').next().unwrap_or_default()
}

/// Times in which the cluster may not have recorded what one of its nodes has seen.
#[derive(Clone, Debug)]
pub struct Disturbances {
    spans: Vec<(f64, f64)>,
    recovery: f64,
}

/// Seconds before a fault. What a node saw then may not have reached a quorum.
const UNRECORDED: f64 = 10.0;

impl Disturbances {
    pub fn cover(&self, at: f64) -> bool {
        self.spans
            .iter()
            .any(|(begun, ended)| (begun - UNRECORDED..=ended + self.recovery).contains(&at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_can_be_read_by_people_and_programs() {
        let recorder = Recorder::default();
        recorder.note("kill n1");
        recorder.record(sketch::attempt(1, 1, &["a@example.test"]));
        let lines = recorder.json_lines();
        let first: serde_json::Value = serde_json::from_str(lines.lines().next().unwrap()).unwrap();
        assert_eq!(first["event"]["Note"]["text"], "kill n1");
        assert!(
            lines.contains("\"recipients\":[\"a@example.test\"]"),
            "{lines}"
        );
        assert_eq!(recorder.history().tries().len(), 1);
    }

    #[test]
    fn a_letter_waits_from_the_moment_that_its_sender_has_it() {
        let letter = |letter, to: &str| Event::Letter {
            letter,
            recipients: vec![to.into()],
        };
        let history = sketch::history(&[
            letter(1, "a@example.test"),
            letter(2, "b@other.test"),
            letter(3, "c@example.test"),
            sketch::attempt(1, 1, &["a@example.test"]),
            sketch::replied(1, 451),
            sketch::attempt(2, 1, &["a@example.test"]),
            sketch::replied(2, 250),
        ]);
        assert_eq!(history.waits_of("example.test", 0.0), [6.0, 4.0]);
        assert_eq!(history.waits_of("example.test", 1.0), [4.0]);
        assert_eq!(history.waits_of("other.test", 0.0), [5.0]);
    }

    #[test]
    fn what_is_understood_late_stands_where_it_was_seen() {
        let recorder = Recorder::default();
        let before = recorder.now();
        recorder.note("later");
        recorder.record_at(before, sketch::asked("a@example.test", Answer::No));
        let history = recorder.history();
        assert!(matches!(history.events[0], Event::Asked { .. }));
        assert!(history.times.is_sorted());
    }

    #[test]
    fn a_try_ends_as_the_record_says() {
        let cases = [
            (vec![sketch::replied(1, 250)], End::Acknowledged),
            (vec![sketch::replied(1, 451)], End::RefusedAfterTheDot),
            (vec![sketch::replied(1, 554)], End::RefusedAfterTheDot),
            (vec![sketch::closed(1, Stage::AfterTheDot)], End::Unknown),
            (
                vec![sketch::closed(1, Stage::BeforeTheDot)],
                End::BeforeTheDot,
            ),
            (vec![], End::Unknown),
            // A refused repeat says nothing about the message that was sent before.
            (
                vec![
                    sketch::closed(1, Stage::AfterTheDot),
                    sketch::replied(1, 451),
                ],
                End::Unknown,
            ),
            (
                vec![
                    sketch::closed(1, Stage::AfterTheDot),
                    sketch::replied(1, 250),
                ],
                End::Acknowledged,
            ),
        ];
        for (mut events, end) in cases {
            events.insert(0, sketch::attempt(1, 1, &["a@example.test"]));
            assert_eq!(sketch::history(&events).tries()[0].end, end);
        }
    }
}
