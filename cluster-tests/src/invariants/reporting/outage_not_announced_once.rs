//! Each outage that is longer than the threshold makes one event "down" and then one event "back". Each arrives at
//! least once, signed, and always under the same id. The reference library of Standard Webhooks must accept the
//! signature.
//!
//! Outages that follow each other closely may count as one. So the number of events lies between that of the long,
//! separate outages and that of all outages.

use std::collections::BTreeMap;

use crate::history::{Event, History};
use crate::invariants::Verdict;

/// An outage is over for certain after so many times the threshold.
const REPEAT_FACTOR: f64 = 12.0;

const DOWN: &str = "server.down";
const BACK: &str = "server.back";

pub fn check(history: &History) -> Verdict {
    let mut tried = 0;
    let mut broken = Vec::new();
    for (at, event) in history.timed() {
        if let Event::Notifies { domain, seconds } = event {
            let outages = outages(history, domain, at);
            let certain = certain(&outages, *seconds, history.limits().outage_noticed);
            tried += certain;
            let faults = match notices_about(history, domain) {
                Ok(notices_about) if (certain..=outages.len()).contains(&notices_about) => continue,
                Ok(notices_about) => format!(
                    "{notices_about} outages were told, of {certain} long ones and {} in all",
                    outages.len()
                ),
                Err(fault) => fault,
            };
            broken.push(format!("{domain}: {faults}"));
        }
    }
    Verdict::new(tried, broken)
}

/// From when to when the primary was down, since `first`.
fn outages(history: &History, of: &str, first: f64) -> Vec<(f64, f64)> {
    let mut since = Some(first);
    let mut outages = Vec::new();
    for (at, event) in history.timed() {
        match event {
            Event::Primary {
                domain,
                is_up: true,
            } if domain == of => outages.extend(since.take().map(|since| (since, at))),
            Event::Primary { domain, .. } if domain == of => since = since.or(Some(at)),
            _ => {}
        }
    }
    outages
}

/// The outages that must have events of their own.
fn certain(outages: &[(f64, f64)], threshold: f64, noticed: f64) -> usize {
    let groups = outages.chunk_by(|a, b| b.0 - a.1 < threshold * REPEAT_FACTOR + noticed);
    let is_long = |(from, until): &(f64, f64)| until - from >= threshold + noticed;
    groups.filter(|group| group.iter().any(is_long)).count()
}

/// The number of outages that were told completely.
fn notices_about(history: &History, of: &str) -> Result<usize, String> {
    let mut by_id = BTreeMap::new();
    let mut in_order = Vec::new();
    for event in &history.events {
        let Event::Notice {
            id,
            domain,
            kind,
            outage,
            is_signed,
        } = event
        else {
            continue;
        };
        if !is_signed {
            return Err(format!("{id} has no valid signature"));
        }
        let says = (domain.as_str(), kind.as_str(), outage.as_str());
        match by_id.insert(id, says) {
            Some(before) if before != says => {
                return Err(format!("{id} was {before:?}, and then {says:?}"));
            }
            None if domain == of && [DOWN, BACK].contains(&says.1) => {
                in_order.push((says.1, says.2))
            }
            _ => {}
        }
    }
    let mut outages = Vec::new();
    for pair in in_order.chunks(2) {
        match pair {
            [(DOWN, down), (BACK, back)] if down == back && !outages.contains(down) => {
                outages.push(*down)
            }
            _ => return Err(format!("the events were {in_order:?}")),
        }
    }
    Ok(outages.len())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After one long outage, the webhook gets these requests: `id kind outage, …`.
    fn verdict(requests: &str) -> Verdict {
        let domain = || "example.test".to_owned();
        let mut events = vec![
            Event::Notifies {
                domain: domain(),
                seconds: 1.0,
            },
            Event::Primary {
                domain: domain(),
                is_up: true,
            },
        ];
        events.extend(requests.split_terminator(", ").map(|request| {
            let words: Vec<&str> = request.split(' ').collect();
            let id = words[0].to_owned();
            let kind = format!("server.{}", words[1]);
            let outage = words[2].to_owned();
            Event::Notice {
                id,
                domain: domain(),
                kind,
                outage,
                is_signed: words.len() == 3,
            }
        }));
        let times = (0..events.len()).map(|at| at as f64 * 60.0).collect();
        check(&History { times, events })
    }

    #[test]
    fn a_request_may_come_twice_but_an_event_may_not() {
        assert_eq!(
            verdict("a down 1, a down 1, b back 1"),
            Verdict::Holds { tried: 1 }
        );
        for wrong in [
            "",
            "a down 1",
            "a down 1, b down 1, c back 1",
            "a down 1, a back 1",
            "b back 1, a down 1",
            "a down 1, b back 1, c down 2, d back 2",
            "a down 1, b back 1 forged",
        ] {
            assert!(matches!(verdict(wrong), Verdict::Broken { .. }), "{wrong}");
        }
    }
}
