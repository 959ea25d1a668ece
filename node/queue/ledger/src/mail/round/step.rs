//! What an attempt that left recipients undelivered means for the round of its message. Pure.

use holdfast_mail::{NodeId, Timestamp};

use super::{Round, RoundFailure, RoundPhase, TURN_TIME};
use crate::AttemptStatus;
use crate::mail::outcome::judge::{RetryDecision, RoundAgreement};

/// The most severe result of any recipient, which decides for the whole message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Setback {
    /// A refusal that another node might not get.
    Refused,
    /// A reply about this node, also a 5xx. The mail stays queued.
    Blocked,
    Stalled,
    InDoubt,
    Deferred,
    /// No other node would do better.
    Final,
}

impl Setback {
    pub(super) fn worst(refusal_needs_round: bool, has: impl Fn(AttemptStatus) -> bool) -> Self {
        let by_severity = [
            (refusal_needs_round, Self::Refused),
            (has(AttemptStatus::Blocked), Self::Blocked),
            (has(AttemptStatus::Stalled), Self::Stalled),
            (has(AttemptStatus::InDoubt), Self::InDoubt),
            (has(AttemptStatus::Deferred), Self::Deferred),
        ];
        let worst = by_severity.into_iter().find(|(applies, _)| *applies);
        worst.map_or(Self::Final, |(_, setback)| setback)
    }
}

pub(super) struct FailedAttempt {
    pub(super) node: NodeId,
    pub(super) now: Timestamp,
    pub(super) setback: Setback,
    /// The connection broke before the reply for some recipient.
    pub(super) may_have_arrived: bool,
    /// The server has accepted other mail from this node within the time of greylisting.
    pub(super) other_mail_arrives: bool,
    /// A round that ended before this time does not count.
    pub(super) round_needed_since: Timestamp,
}

pub(super) struct RoundStep {
    pub(super) round: Round,
    pub(super) decision: RetryDecision,
    /// The node that should deliver the domain's mail from now on.
    pub(super) preferred: Option<NodeId>,
}

pub(super) fn not_delivered(
    mut round: Round,
    attempt: &FailedAttempt,
    on_duty: &[NodeId],
) -> RoundStep {
    let &FailedAttempt {
        node, now, setback, ..
    } = attempt;
    round.notes.is_in_doubt = attempt.may_have_arrived;
    let failure = match setback {
        Setback::Final => return without_round(round, node),
        Setback::Refused => RoundFailure::Refused,
        Setback::Blocked => RoundFailure::Blocked,
        Setback::Stalled | Setback::InDoubt | Setback::Deferred => RoundFailure::Temporary,
    };
    if round.notes.tried_by != node.0 {
        (round.notes.tried_by, round.notes.tried_since_ms) = (node.0, now.0);
    }
    let may_get_through = now < round.greylisted_until(node, now) || attempt.other_mail_arrives;
    if setback == Setback::Deferred && may_get_through && !round.is_last() {
        return same_node_retries(round, node, now);
    }
    let first = round.failed.first().copied();
    let phase = round.record_failure(node, failure, attempt.round_needed_since, on_duty, now);
    let is_refused = setback == Setback::Refused;
    let keeps_refusals = setback == Setback::Blocked && round.failure() == RoundFailure::Refused;
    let decision = match phase {
        RoundPhase::WaitsForNode if is_refused || keeps_refusals => RetryDecision {
            keeps_refusals,
            ..RetryDecision::stays_queued(Some(round.since.plus(TURN_TIME)))
        },
        RoundPhase::NotNeeded | RoundPhase::Undecided if is_refused => {
            RetryDecision::now(RoundAgreement::AwaitsRound)
        }
        RoundPhase::Agreed => RetryDecision {
            keeps_refusals,
            ..RetryDecision::now(RoundAgreement::NeedsNoRound)
        },
        _ => RetryDecision::now(RoundAgreement::NeedsNoRound),
    };
    RoundStep {
        round,
        decision,
        // The node that delivered before the round goes on. Its hand-over would otherwise rank it last.
        preferred: first.filter(|_| matches!(phase, RoundPhase::Agreed | RoundPhase::Undecided)),
    }
}

fn without_round(mut round: Round, node: NodeId) -> RoundStep {
    let preferred = round.is_open().then_some(node);
    round.failed.clear();
    round.notes.tried_by = 0;
    RoundStep {
        round,
        decision: RetryDecision::now(RoundAgreement::NeedsNoRound),
        preferred,
    }
}

/// The node may get through after greylisting. So its turn goes on, and a round of refusals does not skip it.
fn same_node_retries(mut round: Round, node: NodeId, now: Timestamp) -> RoundStep {
    let mut decision = RetryDecision::now(RoundAgreement::NeedsNoRound);
    if round.is_open() && round.failure() == RoundFailure::Refused {
        round.failed.retain(|failed| *failed != node);
        round.since = now;
        decision.retry_at = round.is_open().then(|| now.plus(TURN_TIME));
    }
    RoundStep {
        round,
        decision,
        preferred: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const START: u64 = 1_800_000_000_000;

    /// Plays attempts of three nodes, each written as `MINUTE NODE SETBACK`. With `busy`, the server accepts other mail.
    /// Returns the failed nodes after the last one, and what that one decides.
    fn play(attempts: &str) -> String {
        let on_duty = [1, 2, 3].map(NodeId);
        let mut round = Round::default();
        let mut said = String::new();
        for attempt in attempts.split(", ") {
            let words = Vec::from_iter(attempt.split(' '));
            let setback = match words[2] {
                "refused" => Setback::Refused,
                "blocked" => Setback::Blocked,
                "stalled" => Setback::Stalled,
                "in-doubt" => Setback::InDoubt,
                "deferred" => Setback::Deferred,
                _ => Setback::Final,
            };
            let attempt = FailedAttempt {
                node: NodeId(words[1].parse().unwrap()),
                now: Timestamp(START + 60_000 * words[0].parse::<u64>().unwrap()),
                setback,
                may_have_arrived: setback == Setback::InDoubt,
                other_mail_arrives: words.contains(&"busy"),
                round_needed_since: Timestamp(0),
            };
            let step = not_delivered(round, &attempt, &on_duty);
            said = describe(&step);
            round = step.round;
        }
        said
    }

    fn describe(step: &RoundStep) -> String {
        let failed = Vec::from_iter(step.round.failed.iter().map(|node| node.0));
        let refusals = match step.decision.refusals {
            None => "stay queued",
            Some(RoundAgreement::AwaitsRound) => "are kept",
            Some(RoundAgreement::NeedsNoRound) => "may count",
        };
        let mut parts = vec![format!("{failed:?} refusals {refusals}")];
        let retry_at = step.decision.retry_at;
        parts.extend(retry_at.map(|at| format!("retry at {}", (at.0 - START) / 60_000)));
        parts.extend((step.decision.keeps_refusals).then(|| "earlier replies stay".to_owned()));
        parts.extend(step.preferred.map(|node| format!("{} delivers", node.0)));
        parts.join(", ")
    }

    #[test]
    fn each_failed_attempt_moves_the_round_like_this() {
        for (attempts, expected) in [
            ("0 1 final", "[] refusals may count"),
            (
                "0 1 blocked, 0 2 final",
                "[] refusals may count, 2 delivers",
            ),
            // A refusal needs all nodes, once.
            ("0 1 refused", "[1] refusals stay queued, retry at 15"),
            (
                "0 1 refused, 0 2 refused, 0 3 refused",
                "[] refusals may count, 1 delivers",
            ),
            (
                "0 1 refused, 0 2 refused, 0 3 refused, 10 1 refused",
                "[] refusals are kept",
            ),
            (
                "0 1 refused, 0 2 stalled, 0 3 refused",
                "[] refusals are kept, 1 delivers",
            ),
            // A blocked node does not replace the refusals that the others got.
            (
                "0 1 refused, 1 2 blocked",
                "[1, 2] refusals stay queued, retry at 16, earlier replies stay",
            ),
            (
                "0 1 refused, 0 2 refused, 0 3 blocked",
                "[] refusals may count, earlier replies stay, 1 delivers",
            ),
            // These begin a round at once.
            ("0 1 blocked", "[1] refusals may count"),
            ("0 1 stalled", "[1] refusals may count"),
            ("0 1 in-doubt", "[1] refusals may count"),
            // A deferral begins one only after the time of greylisting, and if no other mail arrives.
            ("0 1 deferred, 9 1 deferred", "[] refusals may count"),
            ("0 1 deferred, 10 1 deferred", "[1] refusals may count"),
            ("0 1 deferred, 10 1 deferred busy", "[] refusals may count"),
            // A round of refusals waits for a greylisted node.
            (
                "0 1 refused, 5 2 deferred",
                "[1] refusals may count, retry at 20",
            ),
        ] {
            assert_eq!(play(attempts), expected, "{attempts}");
        }
    }
}
