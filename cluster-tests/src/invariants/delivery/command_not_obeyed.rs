//! Commands are obeyed. Some seconds after the cluster has confirmed a pause, a hold, a deletion or a new primary, no
//! server gets the end of a message that the command stops, until a person undoes it.
//!
//! A process can be frozen between its last check and its write. So a node that was frozen before the time was over may
//! end one message on each connection when it wakes.
//!
//! A command counts as tested if the server was up after that time, and mail that the command stops was waiting.
//!
//! The strict limit is the time that the manual promises, plus 3 seconds for the network and the record.

use crate::history::{Event, Fault, History, Limits, Stop, Stopped, Wait};
use crate::invariants::Verdict;

/// The seconds that the manual gives the nodes.
const PROMISED: f64 = 6.0;

/// Seconds after a command from which a run tries this rule.
pub const OBEYED_AFTER: f64 = PROMISED + Limits::ALONE.under_way;

/// The default of `[courier] connections_max`.
const CONNECTIONS_MAX: usize = 10;

/// The time in which a command is judged.
struct Ban<'a> {
    stop: &'a Stop,
    from: f64,
    until: f64,
    under_way: f64,
}

pub fn check(history: &History) -> Verdict {
    Verdict::of_simulated_rule(history, check_within)
}

fn check_within(history: &History, limits: &Limits) -> Verdict {
    let bans = bans(history, limits.under_way);
    if bans.is_empty() {
        return Verdict::Unknown;
    }
    let waits = history.waits();
    let tried = bans.iter().filter(|ban| ban.is_tried(history, &waits));
    let broken = bans.iter().filter_map(|ban| ban.breach(history));
    Verdict::new(tried.count(), broken.collect())
}

fn bans(history: &History, under_way: f64) -> Vec<Ban<'_>> {
    let mut bans = Vec::new();
    for (at, event) in history.timed() {
        match event {
            Event::Commanded(stop) => bans.push(Ban {
                stop,
                from: at + PROMISED + under_way,
                until: f64::INFINITY,
                under_way,
            }),
            Event::Undone(stop) => {
                for ban in bans.iter_mut().filter(|ban| ban.stop == stop) {
                    ban.until = ban.until.min(at);
                }
            }
            _ => {}
        }
    }
    bans.retain(|ban| ban.from < ban.until);
    bans
}

impl Ban<'_> {
    fn is_for_server(&self, domain: &str, port: u16) -> bool {
        domain == self.stop.domain && !matches!(self.stop.of, Stopped::Server(its) if its != port)
    }

    fn is_for_message(&self, id: Option<&str>) -> bool {
        !matches!(&self.stop.of, Stopped::Message(its) if Some(its.as_str()) != id)
    }

    fn breach(&self, history: &History) -> Option<String> {
        let mut freezes = self.freezes(history);
        let mut late = Vec::new();
        for (at, event) in history.timed() {
            if let Event::Arrived {
                primary,
                port,
                id,
                by,
            } = event
                && (self.from..self.until).contains(&at)
                && self.is_for_server(primary, *port)
                && self.is_for_message(id.as_deref())
            {
                let excuses = |it: &&mut Freeze<'_>| {
                    it.node == by && at <= it.ended + self.under_way && it.writes < CONNECTIONS_MAX
                };
                match freezes.iter_mut().find(excuses) {
                    Some(freeze) => freeze.writes += 1,
                    None => late.push((at - self.from + PROMISED + self.under_way, by)),
                }
            }
        }
        let ((after, by), count, stop) = (late.last()?, late.len(), self.stop);
        Some(format!(
            "{count} messages arrived in spite of {stop:?}, the last from {by} after {after:.1} s"
        ))
    }

    /// The freezes that began before the command had to be obeyed.
    fn freezes<'a>(&self, history: &'a History) -> Vec<Freeze<'a>> {
        let mut freezes = Vec::new();
        for (at, event) in history.timed() {
            match event {
                Event::FaultBegan {
                    fault: Fault::Pause,
                    nodes,
                } if at < self.from => freezes.extend(nodes.iter().map(|node| Freeze {
                    node,
                    ended: f64::INFINITY,
                    writes: 0,
                })),
                Event::FaultEnded {
                    fault: Fault::Pause,
                    nodes,
                } => {
                    for freeze in freezes.iter_mut().filter(|it| nodes.contains(it.node)) {
                        freeze.ended = freeze.ended.min(at);
                    }
                }
                _ => {}
            }
        }
        freezes
    }

    fn is_tried(&self, history: &History, waits: &[Wait<'_>]) -> bool {
        let has_mail = |from: f64, until: f64| {
            waits.iter().any(|wait| {
                wait.domain == self.stop.domain
                    && self.is_for_message(wait.id)
                    && wait.from.max(from).max(self.from) < wait.until.min(until).min(self.until)
            })
        };
        let mut up_since = None;
        for (at, event) in history.timed() {
            if let Event::Serves {
                domain,
                port,
                is_up,
                ..
            } = event
                && self.is_for_server(domain, *port)
            {
                if up_since.is_some_and(|since| has_mail(since, at)) {
                    return true;
                }
                up_since = is_up.then_some(at);
            }
        }
        up_since.is_some_and(|since| has_mail(since, f64::INFINITY))
    }
}

struct Freeze<'a> {
    node: &'a String,
    ended: f64,
    /// The messages that it has excused.
    writes: usize,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history::sketch::{accepted, began, serves, timed};

    const HOLDS: Verdict = Verdict::Holds { tried: 1 };

    fn arrived(id: &str, port: u16) -> Event {
        Event::Arrived {
            primary: "example.test".into(),
            port,
            id: Some(id.into()),
            by: "n1".into(),
        }
    }

    /// M1 waits for a server at port 25. The command is confirmed at second 10, and undone at second 60.
    fn verdict(of: Stopped, more: &[(f64, Event)]) -> Verdict {
        let domain = "example.test".into();
        let stop = Stop { domain, of };
        let sent = accepted(1, "s@sender.test", &["a@example.test"]).map(|it| (1.0, it));
        let command = [
            (0.0, serves(25, true)),
            (10.0, Event::Commanded(stop.clone())),
            (60.0, Event::Undone(stop)),
        ];
        check(&timed([&sent[..], &command, more].concat()))
    }

    fn is_broken(verdict: &Verdict) -> bool {
        matches!(verdict, Verdict::Broken { .. })
    }

    #[test]
    fn a_message_may_arrive_only_just_after_the_command_or_when_that_is_undone() {
        let message = Stopped::Message("M1".into());
        for of in [Stopped::Delivery, message, Stopped::Server(25)] {
            let at = |second| verdict(of.clone(), &[(second, arrived("M1", 25))]);
            assert_eq!([at(18.0), at(61.0)], [HOLDS, HOLDS], "{of:?}");
            assert!(is_broken(&at(20.0)), "{of:?}");
        }
    }

    #[test]
    fn other_messages_and_the_new_server_are_not_stopped() {
        let message = Stopped::Message("M1".into());
        assert_eq!(verdict(message, &[(20.0, arrived("M2", 25))]), HOLDS);
        let moved = verdict(Stopped::Server(25), &[(20.0, arrived("M1", 26))]);
        assert_eq!(moved, HOLDS);
    }

    #[test]
    fn a_node_that_wakes_may_end_one_message_on_each_connection() {
        let wakes = |frozen, second, count| {
            let fault = Fault::Pause;
            let nodes = vec!["n1".into()];
            let woken = Event::FaultEnded { fault, nodes };
            let mut events = vec![(frozen, began(fault)), (30.0, woken)];
            events.extend(vec![(second, arrived("M1", 25)); count]);
            verdict(Stopped::Delivery, &events)
        };
        assert_eq!(wakes(12.0, 31.0, CONNECTIONS_MAX), HOLDS);
        assert!(is_broken(&wakes(12.0, 31.0, CONNECTIONS_MAX + 1)));
        assert!(is_broken(&wakes(12.0, 40.0, 1)));
        assert!(is_broken(&wakes(25.0, 31.0, 1)));
    }

    #[test]
    fn a_command_is_not_tried_without_mail_or_without_a_server() {
        let down = [(15.0, serves(25, false)), (70.0, serves(25, true))];
        assert_eq!(verdict(Stopped::Delivery, &down), Verdict::Unknown);
        let unknown = Stopped::Message("M2".into());
        assert_eq!(verdict(unknown, &[]), Verdict::Unknown);
    }
}
