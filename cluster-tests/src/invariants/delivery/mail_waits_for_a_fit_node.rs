//! Mail does not wait while a fit node could deliver it: a reliable primary with queued mail gets some within a bound.
//!
//! The bound counts only *good* seconds. In such a second a node without a fault has accepted a message promptly. That
//! shows a fit node and a quorum that is well, so a loaded machine makes the bound longer. The count begins anew with
//! each fault, because that may strike the node that has just taken over.
//!
//! Two kinds of domains are not judged. A primary that has once been unreliable may have earned long waits. And a
//! blocked node that has found no other one goes on probing, and asks the others only after a minute or more. So does
//! a node that is deferred without a reason, because greylisting must see it come back.
//!
//! A case counts as tested if a fault has lasted for the whole bound, and there was mail to deliver.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use crate::history::{Event, Fault, History, Limits, Stage, Stop, Stopped};
use crate::invariants::Verdict;

/// The good seconds for which a fault must last, so that a run tries this rule.
pub const STANDSTILL_MAX: u32 = Limits::ALONE.good_seconds;

/// Seconds from the beginning of an attempt to its 250.
const PROMPT: f64 = 1.0;

/// The delivery to one domain.
#[derive(Default)]
struct Flow {
    former_ports: BTreeSet<u16>,
    is_up: bool,
    is_paused: bool,
    was_unreliable: bool,
    /// The primary has got mail since it was last down or paused.
    is_reached: bool,
    /// Since the last delivery, a blocked node may have found no other one.
    is_left_to_probes: bool,
    count: Count,
}

/// Good seconds since the last change.
#[derive(Default)]
struct Count {
    all: u32,
    had_mail: bool,
    /// Those in a row in which mail has waited, and none was delivered.
    standing: u32,
}

/// The present faults.
#[derive(Default)]
struct Faults<'a>(BTreeSet<(Fault, &'a [String])>);

impl Faults<'_> {
    /// One bad name server of two leaves a node fit.
    fn unfit(&self) -> BTreeSet<&String> {
        let faults = self.0.iter().filter(|it| it.0 != Fault::BadNameServer);
        faults.flat_map(|(_, nodes)| *nodes).collect()
    }

    fn has_block(&self) -> bool {
        self.0.iter().any(|(fault, _)| fault.is_block())
    }
}

pub fn check(history: &History) -> Verdict {
    Verdict::of_simulated_rule(history, check_within)
}

fn check_within(history: &History, limits: &Limits) -> Verdict {
    let bound = limits.good_seconds;
    let waits = history.waits();
    let (mut flows, mut faults) = (BTreeMap::<&str, Flow>::new(), Faults::default());
    let mut attempts = HashMap::new();
    let mut last_good = None;
    let mut tried = 0;
    let mut broken = Vec::new();
    for (at, event) in history.timed() {
        let mut is_good = false;
        match event {
            Event::FaultBegan { fault, nodes } => {
                faults.0.insert((*fault, nodes));
                flows.values_mut().for_each(Flow::count_anew);
            }
            Event::FaultEnded { fault, nodes } => drop(faults.0.remove(&(*fault, &nodes[..]))),
            Event::Attempt { attempt, node, .. } | Event::Repeated { attempt, node } => {
                attempts.insert(attempt, (at, node));
            }
            Event::Replied {
                attempt,
                stage: Stage::AfterTheDot,
                code: 0..400,
            } => {
                is_good = attempts.get(attempt).is_some_and(|(begun, node)| {
                    at - begun <= PROMPT && !faults.unfit().contains(node)
                });
            }
            Event::Serves { domain, .. }
            | Event::Commanded(Stop { domain, .. })
            | Event::Undone(Stop { domain, .. })
            | Event::Delivered {
                primary: domain, ..
            } => flows.entry(domain).or_default().note(event),
            _ => {}
        }
        if faults.has_block() {
            let is_one_of_several = faults.unfit().len() > 1;
            let may_be_greylisted = faults.0.iter().any(|it| it.0 == Fault::AddressDeferred);
            for flow in flows.values_mut() {
                flow.is_left_to_probes |=
                    is_one_of_several || may_be_greylisted || !flow.is_reached;
            }
        }
        let second = Some(at as u64);
        if !is_good || last_good == second {
            continue;
        }
        last_good = second;
        for (domain, flow) in flows.iter_mut().filter(|(_, flow)| flow.is_judged()) {
            let has_mail = waits.iter().any(|it| {
                it.domain == *domain && !it.is_set_aside && (it.from..it.until).contains(&at)
            });
            let count = &mut flow.count;
            count.all += 1;
            count.had_mail |= has_mail;
            count.standing = if has_mail { count.standing + 1 } else { 0 };
            let is_tried = count.all == bound && count.had_mail && !faults.0.is_empty();
            tried += usize::from(is_tried);
            if count.standing == bound {
                broken.push(format!(
                    "at {at:.1} s the mail of {domain} had stood for {bound} good seconds, with the faults {:?}",
                    faults.0
                ));
            }
        }
    }
    Verdict::new(tried, broken)
}

impl Flow {
    fn is_judged(&self) -> bool {
        self.is_up && !self.is_paused && !self.was_unreliable && !self.is_left_to_probes
    }

    fn count_anew(&mut self) {
        self.count = Count::default();
    }

    fn note(&mut self, event: &Event) {
        match event {
            Event::Delivered { .. } => {
                (self.is_reached, self.is_left_to_probes) = (!self.is_paused, false);
                self.count.standing = 0;
                return;
            }
            Event::Serves {
                port,
                is_up,
                is_reliable,
                ..
            } if !self.former_ports.contains(port) => {
                self.is_up = *is_up;
                self.was_unreliable |= *is_up && !is_reliable;
            }
            Event::Commanded(stop) | Event::Undone(stop) => match stop.of {
                Stopped::Delivery => self.is_paused = matches!(event, Event::Commanded(_)),
                Stopped::Server(port) => {
                    self.former_ports.insert(port);
                    self.is_up = false;
                }
                Stopped::Message(_) => return,
            },
            _ => return,
        }
        self.is_reached &= self.is_up && !self.is_paused;
        self.count_anew();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::sketch::{attempt_at, began, delivered, replied, serves, timed};

    const TO: &[&str] = &["a@example.test"];

    /// For a minute, `node` accepts one message a second, and takes `latency` for it. The first one is delivered at
    /// once. n1 is refused from second 2 on, and the other messages are delivered from second `moved` on.
    fn verdict(node: &str, latency: f64, moved: f64, more: &[(f64, Event)]) -> Verdict {
        let mut events = vec![(0.0, serves(25, true)), (2.0, began(Fault::AddressRefused))];
        for number in 1..60 {
            let at = number as f64;
            let from = if number == 1 { 0.0 } else { moved };
            events.extend([
                (at, attempt_at(node, number, TO)),
                (at + latency, replied(number, 250)),
                ((at + 0.5).max(from), delivered(number, TO)),
            ]);
        }
        check(&timed([&events[..], more].concat()))
    }

    #[test]
    fn mail_that_stays_with_a_refused_node_is_noticed() {
        assert_eq!(verdict("n2", 0.1, 20.0, &[]), Verdict::Holds { tried: 1 });
        let stays = verdict("n2", 0.1, 40.0, &[]);
        assert!(matches!(stays, Verdict::Broken { .. }));
    }

    #[test]
    fn only_the_prompt_answers_of_a_fit_node_count_as_time() {
        assert_eq!(verdict("n1", 0.1, 90.0, &[]), Verdict::Unknown);
        assert_eq!(verdict("n2", 3.0, 90.0, &[]), Verdict::Unknown);
    }

    #[test]
    fn mail_may_wait_for_a_reason() {
        let domain = || "example.test".to_owned();
        let pause = Event::Commanded(Stop {
            domain: domain(),
            of: Stopped::Delivery,
        });
        let flaky = Event::Serves {
            domain: domain(),
            port: 25,
            is_up: true,
            is_reliable: false,
        };
        let fault = Fault::Kill;
        let nodes = vec!["n3".to_owned()];
        let second_node = Event::FaultBegan { fault, nodes };
        for reason in [
            serves(25, false),
            pause,
            flaky,
            second_node,
            began(Fault::AddressDeferred),
        ] {
            let verdict = verdict("n2", 0.1, 90.0, &[(10.0, reason.clone())]);
            assert_eq!(verdict, Verdict::Unknown, "{reason:?}");
        }
    }
}
