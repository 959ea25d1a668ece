//! The rules. Each is a function of a history, in a file with its name. [`Limits`] has the seconds that they allow.
//!
//! | Rule | What a customer would say if it were broken |
//! |---|---|
//! | [`acknowledged_mail_lost`] | you answered 250, and the mail never came |
//! | [`books_do_not_balance`] | my mail is gone, without a word |
//! | [`out_of_order`] | the correction came before the mail that it corrects |
//! | [`unexpected_mail`] | no sender sent this |
//! | [`bytes_changed`] | this is not what was sent |
//! | [`delivered_to_someone_else`] | this was for another person |
//! | [`removed_person_served`] | this person has left us, and still gets at our mail |
//! | [`delivered_although_refused`] | you answered 451, and the mail came anyway |
//! | [`envelope_changed`] | the sender gave other parameters |
//! | [`acknowledged_by_a_minority`] | you answered 250 without a quorum |
//! | [`acknowledged_before_the_sync`] | you answered 250, and a power cut lost the mail |
//! | [`two_lease_holders`] | two nodes deliver my mail at the same time |
//! | [`command_not_obeyed`] | I paused my server, deleted the mail or moved away, and the mail came anyway |
//! | [`mail_waits_for_a_fit_node`] | one of your nodes could not deliver, and the others did not try |
//! | [`replicas_disagree`] | which of your nodes is right? |
//! | [`copies_missing`] | you said that all is well, and one of your copies of my mail is gone |
//! | [`green_while_mail_stands`] | you said that all is well, and took no mail |
//! | [`healthy_without_a_spare`] | you said "Healthy" while one of your nodes could take no mail |
//! | [`green_while_unprotected`] | my domain was green, and its mail was turned away, held up or lost |
//! | [`outage_not_announced_once`] | my server was down, and I was told never, or twice |
//! | [`quota_not_exact`] | you stored more than I pay for, or refused mail below my quota |
//! | [`early_or_missing_bounce`] | my sender was told too early, or never |
//! | [`verdict_cache`] | you refused a user of mine, or accepted an unknown one |
//! | [`refused_for_good`] | you told my sender to stop trying |
//! | [`duplicates_without_cause`] | the mail came twice without a reason |
//! | [`repeat_not_recognised`] | one of your nodes died, and I got the mail from two |
//! | [`too_many_duplicates`] | one crash, and hundreds of messages came twice |
//! | [`duplicates`] | the mail came twice |

pub mod acceptance;
pub mod delivery;
pub mod replication;
pub mod reporting;

use std::fmt;
use std::ops::Range;

use crate::history::{Event, History, Limits};
use acceptance::{
    acknowledged_before_the_sync, acknowledged_by_a_minority, quota_not_exact, refused_for_good,
    repeat_not_recognised, verdict_cache,
};
use delivery::{
    acknowledged_mail_lost, bytes_changed, command_not_obeyed, delivered_although_refused,
    delivered_to_someone_else, duplicates, duplicates_without_cause, early_or_missing_bounce,
    envelope_changed, mail_waits_for_a_fit_node, out_of_order, removed_person_served,
    too_many_duplicates, unexpected_mail,
};
use replication::{copies_missing, replicas_disagree, two_lease_holders};
use reporting::{
    books_do_not_balance, green_while_mail_stands, green_while_unprotected,
    healthy_without_a_spare, outage_not_announced_once,
};

/// The result of a rule for a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The rule was not broken, in this many cases that could have broken it.
    Holds {
        tried: usize,
    },
    /// No case could have broken the rule, so the run says nothing about it.
    Unknown,
    /// The run tried the rule beside other tests, so its seconds are not judged. `late`: the cases that would have
    /// broken it in a run alone.
    Untimed {
        late: Vec<String>,
    },
    /// Allowed, but worth a report.
    Noted {
        tried: usize,
        what: Vec<String>,
    },
    Broken {
        how: Vec<String>,
    },
}

impl Verdict {
    /// The verdict after `tried` cases, with those that broke the rule.
    fn new(tried: usize, broken: Vec<String>) -> Self {
        match (tried, broken.is_empty()) {
            (_, false) => Self::Broken { how: broken },
            (0, true) => Self::Unknown,
            (tried, true) => Self::Holds { tried },
        }
    }

    /// The verdict of a rule whose seconds the simulation judges. Beside other tests, only a delay that no load
    /// explains breaks it.
    fn of_simulated_rule(history: &History, rule: fn(&History, &Limits) -> Self) -> Self {
        let verdict = rule(history, history.limits());
        if history.is_alone() || matches!(verdict, Self::Broken { .. }) {
            return verdict;
        }
        match rule(history, &Limits::ALONE) {
            Self::Unknown => Self::Unknown,
            Self::Broken { how } => Self::Untimed { late: how },
            _ => Self::Untimed { late: Vec::new() },
        }
    }
}

pub type Rule = fn(&History) -> Verdict;

/// Every rule with its name.
pub const RULES: &[(&str, Rule)] = &[
    ("acknowledged mail lost", acknowledged_mail_lost::check),
    ("books do not balance", books_do_not_balance::check),
    ("out of order", out_of_order::check),
    ("unexpected mail", unexpected_mail::check),
    ("bytes changed", bytes_changed::check),
    (
        "delivered to someone else",
        delivered_to_someone_else::check,
    ),
    (
        "delivered although refused",
        delivered_although_refused::check,
    ),
    ("removed person served", removed_person_served::check),
    ("envelope changed", envelope_changed::check),
    (
        "acknowledged by a minority",
        acknowledged_by_a_minority::check,
    ),
    (
        "acknowledged before the sync",
        acknowledged_before_the_sync::check,
    ),
    ("two lease holders", two_lease_holders::check),
    ("command not obeyed", command_not_obeyed::check),
    (
        "mail waits for a fit node",
        mail_waits_for_a_fit_node::check,
    ),
    ("replicas disagree", replicas_disagree::check),
    ("copies missing", copies_missing::check),
    ("green while mail stands", green_while_mail_stands::check),
    ("healthy without a spare", healthy_without_a_spare::check),
    ("green while unprotected", green_while_unprotected::check),
    ("outage not told once", outage_not_announced_once::check),
    ("quota not exact", quota_not_exact::check),
    ("early or missing bounce", early_or_missing_bounce::check),
    ("verdict cache", verdict_cache::check),
    ("refused for good", refused_for_good::check),
    ("duplicates without cause", duplicates_without_cause::check),
    ("repeat not recognised", repeat_not_recognised::check),
    ("too many duplicates", too_many_duplicates::check),
    ("duplicates", duplicates::check),
];

/// All verdicts on one history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report(pub Vec<(&'static str, Verdict)>);

/// Checks a history against every rule. The history must be complete: acknowledged mail must have had enough time
/// for its delivery.
pub fn check(history: &History) -> Report {
    Report(
        RULES
            .iter()
            .map(|(name, rule)| (*name, rule(history)))
            .collect(),
    )
}

/// The first alarm of a rule, and a part of the history that still raises it in the same words. No single event of
/// that part can go. [`Event::Alone`] always stays. `None`: the rule is not broken.
pub fn cut(history: &History, rule: Rule) -> Option<(String, History)> {
    let alarms = |history: &History| match rule(history) {
        Verdict::Broken { how } => how,
        _ => Vec::new(),
    };
    let alarm = alarms(history).into_iter().min()?;
    let mut kept = history.clone();
    let mut length = kept.events.len();
    loop {
        length = length.div_ceil(2).max(1);
        let before = kept.events.len();
        for first in (0..before).step_by(length).rev() {
            let rest = without(&kept, first..first + length);
            if alarms(&rest).contains(&alarm) {
                kept = rest;
            }
        }
        if length == 1 && kept.events.len() == before {
            return Some((alarm, kept));
        }
    }
}

fn without(history: &History, places: Range<usize>) -> History {
    let events = history.timed().enumerate();
    let rest =
        events.filter(|(place, (_, event))| !places.contains(place) || **event == Event::Alone);
    rest.map(|(_, (at, event))| (at, event.clone())).collect()
}

impl Report {
    pub fn is_broken(&self) -> bool {
        self.0
            .iter()
            .any(|(_, verdict)| matches!(verdict, Verdict::Broken { .. }))
    }

    /// Whether a case of the run could have broken the rule called `name`.
    pub fn is_tried(&self, name: &str) -> bool {
        self.0
            .iter()
            .any(|(known, verdict)| *known == name && *verdict != Verdict::Unknown)
    }
}

/// How many cases of one rule are shown.
const SHOWN_MAX: usize = 10;

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, verdict) in &self.0 {
            let cases = match verdict {
                Verdict::Holds { tried } => {
                    writeln!(f, "  {name}: no, in {tried} cases")?;
                    continue;
                }
                Verdict::Unknown => {
                    writeln!(f, "  {name}: unknown, nothing was tried")?;
                    continue;
                }
                Verdict::Untimed { late } => {
                    let count = late.len();
                    writeln!(
                        f,
                        "  {name}: no, but seconds are not judged beside other tests; {count} late"
                    )?;
                    late
                }
                Verdict::Noted { tried, what } => {
                    writeln!(f, "  {name}: {} of {tried}, lawfully", what.len())?;
                    what
                }
                Verdict::Broken { how } => {
                    writeln!(f, "  {name}: BROKEN {} times", how.len())?;
                    how
                }
            };
            for case in cases.iter().take(SHOWN_MAX) {
                writeln!(f, "    {case}")?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use super::*;
    use crate::history::sketch::{
        accepted, attempt, began, delivered, history, replied, serves, shared, timed,
    };
    use crate::history::{Fault, Stop, Stopped};

    #[test]
    fn a_run_that_tried_nothing_passes_nothing() {
        let report = check(&history(&[]));
        assert!(!report.is_broken());
        for (name, _) in RULES {
            assert!(!report.is_tried(name), "{name}");
        }
    }

    #[test]
    fn a_good_run_breaks_nothing_and_says_what_it_tried() {
        let to = &["a@example.test"][..];
        let report = check(&history(&[
            attempt(1, 1, to),
            replied(1, 451),
            attempt(2, 1, to),
            replied(2, 250),
            delivered(2, to),
            Event::Confirmed { number: 2 },
        ]));
        assert!(!report.is_broken(), "{report}");
        let without_faults = [
            "removed person served",
            "acknowledged by a minority",
            "acknowledged before the sync",
            "two lease holders",
            "command not obeyed",
            "mail waits for a fit node",
            "replicas disagree",
            "copies missing",
            "green while mail stands",
            "healthy without a spare",
            "green while unprotected",
            "outage not told once",
            "quota not exact",
            "early or missing bounce",
            "verdict cache",
            "books do not balance",
            "out of order",
            "repeat not recognised",
            "too many duplicates",
        ];
        for (name, _) in RULES {
            let is_tried = !without_faults.contains(name);
            assert_eq!(report.is_tried(name), is_tried, "{name}\n{report}");
        }
    }

    #[test]
    fn beside_other_tests_only_a_long_delay_breaks_a_simulated_rule() {
        let arrives = |second| {
            let domain = "example.test".to_owned();
            let of = Stopped::Delivery;
            let arrived = Event::Arrived {
                primary: domain.clone(),
                port: 25,
                id: None,
                by: "n1".into(),
            };
            let sent = accepted(1, "s@sender.test", &["a@example.test"]).map(|event| (0.0, event));
            let paused = [
                (0.0, serves(25, true)),
                (1.0, Event::Commanded(Stop { domain, of })),
                (second, arrived),
            ];
            let alone = timed([sent, paused].concat());
            [&alone, &shared(&alone)].map(command_not_obeyed::check)
        };
        let in_time = [
            Verdict::Holds { tried: 1 },
            Verdict::Untimed { late: Vec::new() },
        ];
        assert_eq!(arrives(9.0), in_time);
        assert!(
            matches!(arrives(11.0), [Verdict::Broken { how }, Verdict::Untimed { late }] if how == late)
        );
        assert!(matches!(
            arrives(62.0),
            [Verdict::Broken { .. }, Verdict::Broken { .. }]
        ));
        let nothing = command_not_obeyed::check(&History::default());
        assert_eq!(nothing, Verdict::Unknown);
    }

    #[test]
    fn a_cut_keeps_the_message_that_was_lost_and_loses_no_other() {
        let to = &["a@example.test"][..];
        let mut events = Vec::new();
        for number in 0..2_000 {
            events.extend(accepted(number, "s@sender.test", to));
            events.extend((number != 1_234).then(|| delivered(number, to)));
        }
        let history = history(&events);
        let (_, rest) = cut(&history, acknowledged_mail_lost::check).unwrap();
        let lost = [Event::Alone, attempt(1_234, 1_234, to), replied(1_234, 250)];
        assert_eq!(rest.events, lost);
        assert_eq!(cut(&history, bytes_changed::check), None);
    }

    /// A rule that reads the whole record for each message takes minutes here, and the soak ends such a run.
    #[test]
    #[ignore = "only ops/soak runs it: it has a stopwatch"]
    fn each_rule_judges_the_longest_run_within_seconds() {
        const MESSAGES: u64 = 60_000;
        const BACK: f64 = 1200.0;
        let mut events = vec![(BACK, began(Fault::PowerCut)), (BACK, serves(25, true))];
        for number in 0..MESSAGES {
            let share = number as f64 / MESSAGES as f64;
            let (from, to) = (
                format!("a{number}@sender.test"),
                format!("r{number}@example.test"),
            );
            events.extend(accepted(number, &from, &[&to]).map(|it| (share * BACK, it)));
            let arrival = [delivered(number, &[&to]), Event::Confirmed { number }];
            events.extend(arrival.map(|it| (BACK + share * 100.0, it)));
        }
        let history = timed(events);
        let time = |(name, rule): &(&'static str, Rule)| {
            let begun = Instant::now();
            rule(&history);
            (*name, begun.elapsed())
        };
        let times: Vec<_> = RULES.iter().map(time).collect();
        eprintln!("{times:.1?}");
        assert!(
            times
                .iter()
                .all(|(_, took)| *took < Duration::from_secs(10))
        );
    }
}
