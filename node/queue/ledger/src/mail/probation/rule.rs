//! When refused mail is tried again, and when it ends.
//!
//! Only times decide, and whether the refusal is distrusted. So the rule needs no other mail, and further tries bring no
//! bounce nearer. Replicas must agree, so a change needs a new feature level.

use std::time::Duration;

use holdfast_mail::{Timestamp, mutant};

use crate::mail::domain::policy::PROBATION_DEFAULT;
use crate::{Probation, level};

/// Refused mail is kept for so many probations: 70 minutes by default.
const PROBATIONS: u32 = 7;

/// How long a server that is back from an outage has to get its mailboxes back.
pub(super) const RESTORE_TIME: Duration = Duration::from_secs(24 * 3600);

/// Mail that has waited so long for its first refusal counts as mail of an outage. The outages of a subdomain's host,
/// or of a customer who fetches the mail, are not recorded.
pub const LONG_WAIT: Duration = Duration::from_secs(3600);

/// The longest wait between two tries while refusals are distrusted.
const DISTRUSTED_WAIT_MAX: Duration = Duration::from_secs(4 * 3600);

/// With a probation of a few milliseconds, a message must not be tried all the time.
const WAIT_MIN: Duration = Duration::from_secs(1);

/// How long refused mail is kept with this probation: from its first refusal, and from the end of its outage.
pub fn kept_for(probation: Duration, feature_level: u32) -> (Duration, Duration) {
    let is_short = probation < PROBATION_DEFAULT && feature_level < level::SHORT_PROBATIONS;
    let after_outage = if probation.is_zero() || is_short {
        Duration::ZERO
    } else {
        RESTORE_TIME
    };
    (probation.saturating_mul(PROBATIONS), after_outage)
}

/// What is known about a refused recipient.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RefusalCase {
    pub(crate) probation: Probation,
    pub(crate) received_at: Timestamp,
    pub(crate) first_refused_at: Timestamp,
    /// The end of the primary's last outage or pause, or its last change.
    pub(crate) returned_at: Timestamp,
    /// The primary refuses real mail, or has accepted nothing of the backlog to which this message belongs.
    pub(crate) is_distrusted: bool,
    /// The first and the last try are made by every node. So there are fewer tries in between.
    pub(crate) needs_rounds: bool,
    pub(crate) feature_level: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProbationPhase {
    /// The customer wants the mail kept until a person decides.
    Endless,
    /// The mail is tried until it expires.
    Distrusted,
    /// A refusal counts from this time on.
    Kept { until: Timestamp },
    /// A refusal now ends the recipient, if its round agrees. `exit.rs` decides whether the sender gets a bounce.
    Counts,
}

impl RefusalCase {
    pub(crate) fn phase(&self, now: Timestamp) -> ProbationPhase {
        let Probation::For(probation) = self.probation else {
            return ProbationPhase::Endless;
        };
        let until = self.kept_until(probation);
        if probation.is_zero() {
            ProbationPhase::Counts
        } else if self.is_distrusted && !mutant("doubt-keeps-no-mail") {
            ProbationPhase::Distrusted
        } else if now < until || mutant("refusals-never-count") {
            ProbationPhase::Kept { until }
        } else {
            ProbationPhase::Counts
        }
    }

    /// The earliest time at which a refusal can count.
    pub(crate) fn kept_until(&self, probation: Duration) -> Timestamp {
        let (usual, after_outage) = kept_for(probation, self.feature_level);
        let outage_end = self.outage_end().filter(|_| !mutant("backlog-gets-no-day"));
        self.since()
            .plus(usual)
            .max(outage_end.unwrap_or_default().plus(after_outage))
    }

    /// When a kept recipient is tried again: after one probation, and then at growing intervals. `None`: a person
    /// decides.
    pub(crate) fn next_try(&self, now: Timestamp) -> Option<Timestamp> {
        let Probation::For(probation) = self.probation else {
            return None;
        };
        let probation = probation.max(WAIT_MIN);
        let is_sparse = self.needs_rounds && !self.is_distrusted;
        // A try that is a little early is not repeated.
        let earliest = now.since(self.since()).saturating_add(probation / 2);
        let mut age = probation;
        while age < earliest {
            age = if is_sparse {
                age.saturating_mul(PROBATIONS)
            } else {
                age.saturating_mul(2).saturating_add(probation)
            };
        }
        let by_age = self.since().plus(age);
        let wait_max = DISTRUSTED_WAIT_MAX.max(probation);
        Some(match self.phase(now) {
            ProbationPhase::Kept { until } if now < until => by_age.min(until),
            _ if earliest < wait_max => by_age.min(now.plus(wait_max)),
            _ => now.plus(wait_max),
        })
    }

    /// The start of the probation.
    fn since(&self) -> Timestamp {
        self.first_refused_at.max(self.returned_at)
    }

    /// The end of the outage in which the message has waited.
    fn outage_end(&self) -> Option<Timestamp> {
        if self.received_at <= self.returned_at {
            Some(self.returned_at)
        } else {
            (self.first_refused_at.since(self.received_at) >= LONG_WAIT)
                .then_some(self.first_refused_at)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn minute(minutes: u64) -> Timestamp {
        Timestamp(1_800_000_000_000 + minutes * 60_000)
    }

    /// The minutes of all tries in two days, from the first refusal on. The last word says whether the mail has ended.
    fn tries(words: &str) -> String {
        let has = |word| words.split(' ').any(|it| it == word);
        let minutes = |name| {
            let value = words.split(' ').find_map(|it| it.strip_prefix(name));
            value.map(|it| it.parse::<u64>().unwrap())
        };
        let first = 1_000;
        let case = RefusalCase {
            feature_level: level::NEWEST,
            probation: match minutes("probation=") {
                _ if has("endless") => Probation::Endless,
                Some(minutes) => Probation::For(Duration::from_secs(60 * minutes)),
                None => Probation::For(PROBATION_DEFAULT),
            },
            received_at: minute(first - minutes("waited=").unwrap_or(0)),
            first_refused_at: minute(first),
            returned_at: minute(if has("outage") { first } else { 0 }),
            is_distrusted: has("distrusted"),
            needs_rounds: has("spam"),
        };
        let mut tries = Vec::new();
        let mut next = Some(minute(first));
        while let Some(now) = next.filter(|now| *now < minute(first + 48 * 60)) {
            tries.push((now.since(minute(first)).as_secs() / 60).to_string());
            if case.phase(now) == ProbationPhase::Counts {
                return tries.join(" ") + " ends";
            }
            next = case.next_try(now);
        }
        tries.join(" ") + " stays"
    }

    #[test]
    fn refused_mail_is_tried_at_these_minutes() {
        for (case, expected) in [
            ("typo", "0 10 30 70 ends"),
            ("spam", "0 10 70 ends"),
            (
                "typo outage waited=5",
                "0 10 30 70 150 310 630 1270 1440 ends",
            ),
            ("spam outage waited=5", "0 10 70 490 1440 ends"),
            ("spam waited=15", "0 10 70 ends"),
            ("spam waited=60", "0 10 70 490 1440 ends"),
            (
                "spam distrusted",
                "0 10 30 70 150 310 550 790 1030 1270 1510 1750 1990 2230 2470 2710 stays",
            ),
            (
                "typo outage probation=1",
                "0 1 3 7 15 31 63 127 255 511 1023 1440 ends",
            ),
            ("spam probation=60", "0 60 420 ends"),
            ("spam outage probation=300", "0 300 2100 ends"),
            ("spam outage distrusted probation=0", "0 ends"),
            ("typo endless", "0 stays"),
        ] {
            assert_eq!(tries(case), expected, "{case}");
        }
    }
}
