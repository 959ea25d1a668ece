//! No node shows a domain as green while the record shows that its mail is turned away, held up or lost.
//!
//! The record gives *troubles*: times in which something was wrong for a domain. The node had no quorum, the quota
//! turned senders away, or mail stood still, was on hold or had expired. Once the nodes have had the time to notice
//! one, they must not say green until it ends.

use std::collections::{BTreeMap, BTreeSet};

use crate::books::{Cause, State};
use crate::history::{AttemptId, Event, History, Stage};
use crate::invariants::Verdict;

/// Seconds after its 250 in which a message may be on its way. The nodes allow it 15.
const ON_ITS_WAY: f64 = 35.0;

/// Seconds by which the end of a trouble may be recorded late.
const LATE: f64 = 2.0;

#[derive(Debug)]
struct Trouble<'a> {
    what: &'static str,
    /// `None`: all of them.
    domain: Option<&'a str>,
    node: Option<&'a str>,
    from: f64,
    until: f64,
}

impl<'a> Trouble<'a> {
    fn new(domain: &'a str, what: &'static str, from: f64, until: f64) -> Self {
        Self {
            what,
            domain: Some(domain),
            node: None,
            from,
            until,
        }
    }
}

pub fn check(history: &History) -> Verdict {
    if !history
        .events
        .iter()
        .any(|it| matches!(it, Event::Colour { .. }))
    {
        return Verdict::Unknown;
    }
    let finders = [without_quorum, held_up, turned_away, left_to_a_person];
    let troubles: Vec<Trouble<'_>> = finders.iter().flat_map(|find| find(history)).collect();
    let mut tried = 0;
    let mut broken = Vec::new();
    for (at, event) in history.timed() {
        let Event::Colour {
            node,
            domain,
            is_green,
        } = event
        else {
            continue;
        };
        let trouble = troubles.iter().find(|it| {
            (it.from..it.until - LATE).contains(&at)
                && it.domain.is_none_or(|it| it == domain)
                && it.node.is_none_or(|it| it == node)
        });
        if let Some(Trouble { what, .. }) = trouble {
            tried += 1;
            broken.extend(
                is_green.then(|| format!("{domain} was green at {node} at {at:.1} s, but {what}")),
            );
        }
    }
    Verdict::new(tried, broken)
}

fn domain_of(address: &str) -> &str {
    address.rsplit('@').next().unwrap_or_default()
}

fn without_quorum(history: &History) -> Vec<Trouble<'_>> {
    let noticed = history.limits().trouble_shown;
    let (mut since, mut troubles) = (BTreeMap::<&str, f64>::new(), Vec::new());
    for (at, event) in history.timed() {
        if let Event::Minority { nodes } = event {
            for (node, from) in since.extract_if(.., |node, _| !nodes.iter().any(|it| it == node)) {
                let what = "the node had no quorum";
                let node = Some(node);
                troubles.push(Trouble {
                    what,
                    domain: None,
                    node,
                    from: from + noticed,
                    until: at,
                });
            }
            for node in nodes {
                since.entry(node).or_insert(at);
            }
        }
    }
    troubles
}

/// When each attempt was acknowledged.
fn acknowledged(history: &History) -> BTreeMap<AttemptId, f64> {
    let times = history.timed().filter_map(|(at, event)| match event {
        Event::Replied {
            attempt,
            stage: Stage::AfterTheDot,
            code: 0..400,
        } => Some((*attempt, at)),
        _ => None,
    });
    times.collect()
}

/// A primary got nothing for long, and then a message that had waited. Neither it nor a person had set that aside.
fn held_up(history: &History) -> Vec<Trouble<'_>> {
    let moving = history.limits().moving;
    let acknowledged = acknowledged(history);
    let mut set_aside = BTreeSet::new();
    let mut last = BTreeMap::new();
    let mut seen = BTreeSet::new();
    let mut troubles = Vec::new();
    for (at, event) in history.timed() {
        match event {
            Event::Acted { id, .. } => drop(set_aside.insert(id)),
            Event::Refused { recipient, .. } => drop(set_aside.insert(recipient)),
            Event::Delivered {
                attempt: Some(attempt),
                id,
                primary,
                recipients,
                ..
            } => {
                let before = last.insert(primary, at).unwrap_or(f64::NEG_INFINITY);
                let is_first = seen.insert((attempt, primary));
                let has_waited =
                    is_first && !id.iter().chain(recipients).any(|it| set_aside.contains(it));
                if let Some(since) = acknowledged.get(attempt).filter(|_| has_waited) {
                    let from = (since + ON_ITS_WAY).max(before + moving);
                    troubles.extend(
                        (from < at)
                            .then(|| Trouble::new(primary, "its mail stood still", from, at)),
                    );
                }
            }
            _ => {}
        }
    }
    troubles
}

/// A quota turned two senders away, and took no mail in between.
fn turned_away(history: &History) -> Vec<Trouble<'_>> {
    let noticed = history.limits().trouble_shown;
    let recipients: BTreeMap<_, _> = history
        .tries()
        .into_iter()
        .map(|it| (it.attempt, it.recipients))
        .collect();
    let domains = |attempt| {
        recipients
            .get(attempt)
            .copied()
            .unwrap_or_default()
            .iter()
            .map(|it| domain_of(it))
    };
    let mut limited = BTreeSet::new();
    let mut full_since = BTreeMap::new();
    let mut troubles = Vec::new();
    for (at, event) in history.timed() {
        match event {
            Event::Quota { domain, .. } => drop(limited.insert(domain.as_str())),
            Event::OverQuota { attempt } => {
                let mut full =
                    BTreeSet::from_iter(domains(attempt).filter(|it| limited.contains(it)))
                        .into_iter();
                if let (Some(domain), None) = (full.next(), full.next()) {
                    let from = *full_since.entry(domain).or_insert(at) + noticed;
                    troubles.extend(
                        (from < at).then(|| Trouble::new(domain, "its quota was full", from, at)),
                    );
                }
            }
            // Without an answer, the message may have been taken too.
            Event::Replied {
                attempt,
                stage: Stage::AfterTheDot,
                code: 0..400,
            }
            | Event::Closed {
                attempt,
                stage: Stage::AfterTheDot,
            } => {
                for domain in domains(attempt) {
                    full_since.remove(domain);
                }
            }
            _ => {}
        }
    }
    troubles
}

/// The books list mail that is on hold or has expired. That lasts until a person acts, or days pass.
fn left_to_a_person(history: &History) -> Vec<Trouble<'_>> {
    let noticed = history.limits().trouble_shown;
    let mut open = BTreeMap::new();
    let mut troubles = Vec::new();
    let mut acted_on = BTreeSet::new();
    for (at, event) in history.timed() {
        match event {
            Event::Read(books) => {
                for row in &books.rows {
                    let has_expired = row.fates.iter().any(|it| it.cause == Some(Cause::Expired));
                    let is_unseen = row.status == State::Bounced && has_expired
                        || row.fates.iter().any(|it| it.missed);
                    if row.status == State::OnHold || is_unseen && !acted_on.contains(&row.id) {
                        open.entry(row.domain.as_str()).or_insert(at + noticed);
                    }
                }
            }
            Event::Acted { .. } | Event::TimePasses { .. } => {
                if let Event::Acted { id, .. } = event {
                    acted_on.insert(id);
                }
                let ended = std::mem::take(&mut open).into_iter();
                troubles.extend(ended.map(|(domain, from)| {
                    Trouble::new(domain, "mail was on hold or had expired", from, at)
                }));
            }
            _ => {}
        }
    }
    troubles
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::books::{Books, Row};
    use crate::history::sketch::{attempt, delivered, replied, timed};

    const TO: &[&str] = &["a@example.test"];

    /// The domain is green at second 50.
    fn verdict(mut events: Vec<(f64, Event)>) -> Verdict {
        let node = "n1".to_owned();
        let domain = "example.test".to_owned();
        events.push((
            50.0,
            Event::Colour {
                node,
                domain,
                is_green: true,
            },
        ));
        check(&timed(events))
    }

    #[test]
    fn green_is_wrong_during_each_trouble_and_right_after_it() {
        type Story = fn(f64) -> Vec<(f64, Event)>;
        let stories: [Story; 4] = [
            |end| {
                let minority = |nodes| Event::Minority { nodes };
                vec![
                    (0.0, minority(vec!["n1".to_owned()])),
                    (end, minority(Vec::new())),
                ]
            },
            |end| {
                vec![
                    (0.0, attempt(1, 1, TO)),
                    (1.0, replied(1, 250)),
                    (end, delivered(1, TO)),
                ]
            },
            |end| {
                let domain = "example.test".to_owned();
                let messages = 1;
                let over = || Event::OverQuota {
                    attempt: AttemptId(1),
                };
                vec![
                    (0.0, Event::Quota { domain, messages }),
                    (0.0, attempt(1, 1, TO)),
                    (1.0, over()),
                    (end, over()),
                ]
            },
            |end| {
                let row =
                    r#"{"id": "M1", "domain": "example.test", "status": "on_hold", "to": []}"#;
                let rows: Vec<Row> = vec![serde_json::from_str(row).unwrap()];
                vec![
                    (
                        0.0,
                        Event::Read(Books {
                            rows,
                            ..Books::default()
                        }),
                    ),
                    (end, Event::TimePasses { seconds: 1.0 }),
                ]
            },
        ];
        for story in stories {
            assert!(
                matches!(verdict(story(60.0)), Verdict::Broken { .. }),
                "{:?}",
                story(60.0)
            );
            assert_eq!(verdict(story(49.0)), Verdict::Unknown);
        }
    }
}
