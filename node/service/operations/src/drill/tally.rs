//! Counts a drill's canaries, and derives its report and verdict.

use std::collections::BTreeMap;

use holdfast_ledger::members::drill::{DrillKind, DrillReport, DrillVerdict};

/// A message of a drill. Times are milliseconds since the drill began.
#[derive(Clone, Debug, Default)]
struct Canary {
    accepted: Option<u64>,
    /// Attempts that failed.
    put_off: u64,
}

/// The canaries of one drill, by number.
#[derive(Debug, Default)]
pub(super) struct Tally(Vec<Canary>);

/// The events of the drill. Times are milliseconds since the drill began.
#[derive(Clone, Debug, Default)]
pub(super) struct Timeline {
    pub(super) kind: DrillKind,
    /// How long the failure was to last.
    pub(super) planned_ms: u64,
    pub(super) injected: Option<u64>,
    pub(super) healed: Option<u64>,
    /// When a new leader was first seen.
    pub(super) led: Option<u64>,
    /// A new leader was needed.
    pub(super) leader_failed: bool,
    /// The node that was to be refused has reported the refusal.
    pub(super) was_refused: bool,
    pub(super) taken_over: Option<u64>,
    pub(super) drained: Option<u64>,
    /// Canaries that are still queued at the end.
    pub(super) queued: u64,
    /// Nodes whose receipts are not known.
    pub(super) silent: Vec<String>,
    /// Why the drill ended early.
    pub(super) stopped: Option<String>,
}

/// The effects of the failure are measured for this long after its end.
const AFTERMATH_MS: u64 = 3_000;

impl Tally {
    pub(super) fn send(&mut self) -> u64 {
        self.0.push(Canary::default());
        self.0.len() as u64 - 1
    }

    pub(super) fn accept(&mut self, number: u64, at: u64) {
        if let Some(canary) = self.canary(number) {
            canary.accepted = Some(at);
        }
    }

    pub(super) fn put_off(&mut self, number: u64) {
        if let Some(canary) = self.canary(number) {
            canary.put_off += 1;
        }
    }

    fn canary(&mut self, number: u64) -> Option<&mut Canary> {
        self.0.get_mut(usize::try_from(number).ok()?)
    }

    pub(super) fn accepted(&self) -> usize {
        self.0
            .iter()
            .filter(|canary| canary.accepted.is_some())
            .count()
    }

    /// The longest time without an accepted canary between two moments.
    fn gap(&self, from: u64, to: u64) -> u64 {
        let within = |at: &u64| (from..=to).contains(at);
        let mut times: Vec<u64> = self
            .0
            .iter()
            .filter_map(|c| c.accepted)
            .filter(within)
            .collect();
        times.extend([from, to]);
        times.sort_unstable();
        let gaps = times.windows(2).map(|pair| pair[1] - pair[0]);
        gaps.max().unwrap_or(0)
    }

    /// `receipts` has the number and the time of each arrival.
    pub(super) fn report(&self, receipts: &[(u64, u64)], timeline: &Timeline) -> DrillReport {
        let mut came: BTreeMap<u64, u64> = BTreeMap::new();
        for (number, _) in receipts {
            *came.entry(*number).or_default() += 1;
        }
        let sent = self.0.len() as u64;
        let accepted = self.accepted() as u64;
        let arrived = (0..)
            .zip(&self.0)
            .filter(|(n, c)| c.accepted.is_some() && came.contains_key(n));
        let missing = (accepted - arrived.count() as u64).saturating_sub(timeline.queued);
        let (lost, unknown) = if timeline.silent.is_empty() {
            (missing, 0)
        } else {
            (0, missing)
        };
        let doubled = came.values().filter(|times| **times > 1).count() as u64;
        let (verdict, why) = verdict(timeline, sent - accepted, lost, unknown, doubled);
        let since = |at: Option<u64>| Some(at?.saturating_sub(timeline.injected?));
        let drained = timeline.drained.zip(timeline.healed);
        DrillReport {
            verdict: verdict.into(),
            why,
            injected_ms: timeline.injected.unwrap_or(0),
            healed_ms: timeline.healed.unwrap_or(0),
            leader_ms: since(timeline.led),
            accept_gap_ms: timeline
                .injected
                .zip(timeline.healed)
                .map(|(from, to)| self.gap(from, to + AFTERMATH_MS)),
            takeover_ms: since(timeline.taken_over),
            drain_ms: drained.map(|(drained, healed)| drained.saturating_sub(healed)),
            sent,
            accepted,
            delivered: came.len() as u64,
            lost,
            doubled,
            put_off: self.0.iter().map(|canary| canary.put_off).sum(),
            accepted_per_s: per_second(self.0.iter().filter_map(|canary| canary.accepted)),
            delivered_per_s: per_second(receipts.iter().map(|(_, at)| *at)),
            unknown,
        }
    }
}

fn verdict(
    timeline: &Timeline,
    refused: u64,
    lost: u64,
    unknown: u64,
    doubled: u64,
) -> (DrillVerdict, String) {
    let failed = |why: String| (DrillVerdict::Failed, why);
    if lost > 0 {
        return failed(format!(
            "{lost} test messages were acknowledged and did not arrive"
        ));
    }
    if let Some(why) = &timeline.stopped {
        return (DrillVerdict::Stopped, why.clone());
    }
    let seconds = timeline.planned_ms.div_ceil(1000);
    if timeline.kind == DrillKind::NodeBlocked {
        if !timeline.was_refused {
            return failed(
                "the node did not report a refusal, so the drill proves nothing".to_owned(),
            );
        }
        if timeline.taken_over.is_none() {
            return failed(format!(
                "no other node delivered within {seconds} s, while the node was refused"
            ));
        }
        // No connection breaks in this kind of drill, so a duplicate is a fault.
        if doubled > 0 {
            return failed(format!("{doubled} test messages were delivered twice"));
        }
    }
    if timeline.leader_failed && timeline.led.is_none() {
        return failed(format!(
            "no other node became leader within {seconds} s; an election over long-distance links may take longer than that"
        ));
    }
    if refused > 0 {
        return failed(format!(
            "no node accepted {refused} of the test messages, even afterwards"
        ));
    }
    if timeline.queued > 0 {
        return failed(format!(
            "{} test messages are still queued",
            timeline.queued
        ));
    }
    if unknown > 0 {
        let silent = timeline.silent.join(", ");
        let why = format!(
            "{unknown} test messages may have gone through {silent}, which does not answer or was started again"
        );
        return (DrillVerdict::Unknown, why);
    }
    let why = match doubled {
        0 => "every test message arrived, once".to_owned(),
        _ => format!(
            "every test message arrived, {doubled} of them twice: they were under way when the failure began"
        ),
    };
    (DrillVerdict::Passed, why)
}

/// How many of `times` fall into each second, up to the last of them.
fn per_second(times: impl Iterator<Item = u64>) -> Vec<u32> {
    let mut counts: Vec<u32> = Vec::new();
    for at in times {
        let second = usize::try_from(at / 1000).unwrap_or(usize::MAX);
        // A wrong clock must not make an endless list.
        if second > 3_000 {
            continue;
        }
        if counts.len() <= second {
            counts.resize(second + 1, 0);
        }
        counts[second] += 1;
    }
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Five canaries a second for ten seconds. Those from 2.0 to 3.4 s were deferred.
    fn tally() -> Tally {
        let mut tally = Tally::default();
        for number in 0..50 {
            assert_eq!(tally.send(), number);
            let at = number * 200;
            if (2_000..3_400).contains(&at) {
                tally.put_off(number);
                tally.accept(number, 3_400);
            } else {
                tally.accept(number, at);
            }
        }
        tally
    }

    fn timeline() -> Timeline {
        Timeline {
            kind: DrillKind::LeaderLoss,
            planned_ms: 4_000,
            injected: Some(2_000),
            healed: Some(6_000),
            led: Some(3_300),
            leader_failed: true,
            drained: Some(6_050),
            ..Timeline::default()
        }
    }

    fn all() -> Vec<(u64, u64)> {
        (0..50).map(|number| (number, number * 200 + 50)).collect()
    }

    #[test]
    fn a_drill_in_which_every_canary_arrives_has_passed() {
        let report = tally().report(&all(), &timeline());
        assert_eq!(report.verdict(), DrillVerdict::Passed, "{}", report.why);
        assert_eq!(
            (report.sent, report.accepted, report.delivered),
            (50, 50, 50)
        );
        assert_eq!((report.lost, report.doubled, report.put_off), (0, 0, 7));
        assert_eq!(report.leader_ms, Some(1_300));
        assert_eq!(report.accept_gap_ms, Some(1_400));
        assert_eq!(report.takeover_ms, None);
        assert_eq!(report.drain_ms, Some(50));
        assert_eq!(report.accepted_per_s[..4], [5, 5, 0, 10]);
        assert_eq!(report.delivered_per_s[..2], [5, 5]);
    }

    #[test]
    fn one_acknowledged_canary_that_does_not_arrive_fails_the_drill_however_it_ended() {
        let stopped = Timeline {
            stopped: Some("by hand".to_owned()),
            ..timeline()
        };
        for timeline in [timeline(), stopped] {
            let report = tally().report(&all()[1..], &timeline);
            assert_eq!(report.verdict(), DrillVerdict::Failed);
            assert_eq!(report.lost, 1, "{}", report.why);
        }
    }

    #[test]
    fn canaries_at_a_silent_node_are_not_known() {
        let timeline = Timeline {
            silent: vec!["n2".to_owned()],
            ..timeline()
        };
        let report = tally().report(&all()[1..], &timeline);
        assert_eq!(report.verdict(), DrillVerdict::Unknown);
        assert_eq!((report.lost, report.unknown), (0, 1));
        // A queued canary is not lost.
        let timeline = Timeline {
            queued: 1,
            ..timeline
        };
        let report = tally().report(&all()[1..], &timeline);
        assert_eq!((report.lost, report.unknown), (0, 0));
        assert_eq!(report.verdict(), DrillVerdict::Failed, "{}", report.why);
    }

    #[test]
    fn canaries_that_come_twice_are_counted() {
        let mut receipts = all();
        receipts.push((7, 9_000));
        let report = tally().report(&receipts, &timeline());
        assert_eq!(report.verdict(), DrillVerdict::Passed);
        assert_eq!((report.delivered, report.doubled), (50, 1));
        assert!(report.why.contains("1 of them twice"), "{}", report.why);
    }

    #[test]
    fn a_refused_node_must_say_so_and_another_one_must_deliver_each_canary_once() {
        let twice = [all(), vec![(7, 9_000)]].concat();
        for (was_refused, taken_over, receipts, why) in [
            (true, Some(3_200), all(), "every test message arrived, once"),
            (
                false,
                Some(3_200),
                all(),
                "the node did not report a refusal",
            ),
            (true, None, all(), "no other node delivered within 4 s"),
            (
                true,
                Some(3_200),
                twice,
                "1 test messages were delivered twice",
            ),
        ] {
            let timeline = Timeline {
                kind: DrillKind::NodeBlocked,
                leader_failed: false,
                was_refused,
                taken_over,
                ..timeline()
            };
            let report = tally().report(&receipts, &timeline);
            assert!(report.why.starts_with(why), "{}", report.why);
            let has_passed = report.verdict() == DrillVerdict::Passed;
            assert_eq!(has_passed, why.starts_with("every"), "{why}");
            assert_eq!(report.takeover_ms, taken_over.map(|_| 1_200));
        }
    }

    #[test]
    fn a_drill_without_a_new_leader_has_failed() {
        let leaderless = Timeline {
            led: None,
            planned_ms: 1_000,
            healed: Some(2_990),
            ..timeline()
        };
        let report = tally().report(&all(), &leaderless);
        assert!(report.why.contains(" within 1 s;"), "{}", report.why);
        assert_eq!(report.verdict(), DrillVerdict::Failed, "{}", report.why);
        let mut refused = tally();
        refused.send();
        let report = refused.report(&all(), &timeline());
        assert!(
            report
                .why
                .starts_with("no node accepted 1 of the test messages"),
            "{}",
            report.why
        );
    }
}
