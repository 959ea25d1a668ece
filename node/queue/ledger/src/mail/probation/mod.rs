//! Decides when a primary's `5xx` counts. [`doubt`] does that for delivery, verification and pass-through.
//!
//! A server that was only partly restored has no users yet, and refuses mail that it would accept tomorrow. If its
//! refusals counted, they would destroy the queue that was kept for it. A healthy server refuses single recipients, and
//! their senders should be notified at once. The ledger distinguishes the two cases by the server's earlier answers and
//! by logged time only.
//!
//! The refusal of a delivery **counts**, and its sender is notified, if the primary
//!
//! 1. has accepted mail for the domain within the last [`PROOF_KEPT`];
//! 2. has accepted at least as many recipients as it refused, including this one, in the current *run* (a time
//!    without a pause of more than [`PROOF_KEPT`]), so that a server with only a few users cannot destroy more mail
//!    than it accepts; and
//! 3. has accepted mail for the domain's *probation* (10 minutes by default), or refused this recipient before, at
//!    least that long ago, and since its last outage, pause or change.
//!
//! No refusal counts while the primary is doubted, because it refuses mail like that which it used to accept
//! (`acceptance_history.rs`).
//!
//! Otherwise the message is **kept**, and tried again automatically: first after the probation, then after twice that
//! time, up to [`RETRY_MAX`]. So mail that a partly restored server refused is delivered once the server is complete,
//! without an operator. Mail to an address that never existed is bounced after the probation. Mail that is still
//! refused at the end of its lifetime expires like all mail.
//!
//! With a probation of zero every refusal counts, and with an endless one none does.

pub(crate) mod acceptance_history;
pub(crate) mod health;
pub(crate) mod queries;
pub(crate) mod refusals;

use std::time::Duration;

use holdfast_mail::Timestamp;

use crate::mail::domain::policy::PROBATION_DEFAULT;
use crate::query::Reach;
use crate::{Probation, level};

/// How long accepted mail proves that a primary works.
pub const PROOF_KEPT: Duration = Duration::from_secs(30 * 60);

/// The longest wait before refused mail is tried again.
pub(crate) const RETRY_MAX: Duration = Duration::from_secs(4 * 3600);

/// The shortest wait. With a probation of a few seconds, a message must not be tried all the time.
const RETRY_MIN: Duration = Duration::from_secs(1);

/// How a primary has accepted mail recently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// The beginning of the current run.
    pub since: Timestamp,
    /// The last accepted mail.
    pub last: Timestamp,
    /// Accepted recipients in this run.
    pub taken: u64,
    /// Refused recipients in this run, including repeated refusals.
    pub refused: u64,
    /// When the probation last restarted: at an outage, a pause, or a change of the server. Zero if it never has.
    pub restarted: Timestamp,
    /// See [`crate::AcceptanceHistory::refuses_all`].
    pub refuses_all: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Judgement {
    Counts,
    Kept { retry_at: Option<Timestamp> },
}

/// Earlier refusals of the same message for the same recipient.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Before {
    pub(crate) refusals: u32,
    pub(crate) first: Timestamp,
}

impl Health {
    /// Records accepted recipients.
    pub(crate) fn add_accepted(&mut self, now: Timestamp, recipients: u64) {
        if self.taken == 0 || now.since(self.last) > PROOF_KEPT {
            *self = Self {
                since: now,
                restarted: self.restarted,
                ..Self::default()
            };
        }
        self.last = now;
        self.taken = self.taken.saturating_add(recipients);
    }
}

/// Why a refusal would not count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The customer wants all refused mail kept.
    Endless,
    /// The primary accepted no mail in the last [`PROOF_KEPT`].
    TakesNoMail,
    /// The primary refused more recipients than it accepted.
    RefusesMore,
    /// The primary has not accepted mail, or has not been back, for long enough.
    TooNew,
    /// The primary refuses everything, also mail like that which it used to accept.
    RefusesAll,
}

/// What the primary has refused.
#[derive(Clone, Copy, Debug)]
pub enum Question<'a> {
    /// A queued message.
    Delivery(Before),
    /// A recipient, in address verification.
    Verification {
        /// The primary has confirmed this recipient before.
        is_known: bool,
        reach: Option<&'a Reach>,
        /// The cluster's feature level.
        level: u32,
    },
    /// A message whose sender waits for the answer.
    PassThrough {
        up_since: Timestamp,
        /// Whether the primary refuses everything in the sessions that this node passes through. The ledger does not
        /// see these.
        refuses_all: bool,
    },
}

impl Question<'_> {
    /// A queued message that was not refused before.
    #[must_use]
    pub fn first_delivery() -> Self {
        Self::Delivery(Before::default())
    }
}

/// Why a refusal does not count now. `None` if it does.
#[must_use]
pub fn doubt(
    probation: Probation,
    health: &Health,
    question: Question<'_>,
    now: Timestamp,
) -> Option<Doubt> {
    match (probation, question) {
        (Probation::For(Duration::ZERO), _) => None,
        (
            _,
            Question::Verification {
                is_known,
                reach,
                level,
            },
        ) => {
            let back_at = match reach {
                Some(reach) if reach.down.is_some() => now,
                // The first check of a new domain looks like the end of an outage, so this applies only to known
                // recipients.
                Some(reach) if level < level::ACCEPTANCE_HISTORY && is_known => reach.since,
                _ if health.restarted == Timestamp::default() => return None,
                _ => health.restarted,
            };
            of_verification(probation, health, is_known, now.since(back_at), now)
        }
        (Probation::Endless, _) => Some(Doubt::Endless),
        (Probation::For(span), Question::Delivery(before)) => {
            of_delivery(span, health, before, now)
        }
        (
            Probation::For(span),
            Question::PassThrough {
                up_since,
                refuses_all,
            },
        ) => {
            // The ledger does not learn that passed mail is accepted again, so its doubt must end by itself. From level
            // 8 on, each node continues that doubt in memory (`inbound/src/pass_through/acceptance_history.rs`).
            if refuses_all || health.refuses_all && now.since(health.last) <= PROOF_KEPT {
                return Some(Doubt::RefusesAll);
            }
            (now.since(up_since.max(health.restarted)) < span).then_some(Doubt::TooNew)
        }
    }
}

fn of_delivery(span: Duration, health: &Health, before: Before, now: Timestamp) -> Option<Doubt> {
    let is_confirmed = before.is_since(health.restarted) && now.since(before.first) >= span;
    if health.taken == 0 || now.since(health.last) > PROOF_KEPT {
        Some(Doubt::TakesNoMail)
    } else if health.taken < health.refused {
        Some(Doubt::RefusesMore)
    } else if health.refuses_all {
        Some(Doubt::RefusesAll)
    } else {
        (now.since(health.since) < span && !is_confirmed).then_some(Doubt::TooNew)
    }
}

/// Judges a refused verification, `back_for` after the primary came back. While it is doubted, mail for a known
/// recipient is accepted, and other mail is deferred. So for unknown recipients the doubt ends after a time, even if
/// the probation is endless.
fn of_verification(
    probation: Probation,
    health: &Health,
    is_known: bool,
    back_for: Duration,
    now: Timestamp,
) -> Option<Doubt> {
    match probation {
        Probation::Endless => (is_known || back_for < PROBATION_DEFAULT).then_some(Doubt::Endless),
        Probation::For(span) if back_for < span => Some(Doubt::TooNew),
        Probation::For(span) if is_known && back_for < PROOF_KEPT => {
            of_delivery(span, health, Before::default(), now)
        }
        Probation::For(_) => None,
    }
}

impl Before {
    /// Whether there is an earlier refusal. Refusals from before the probation restarted do not count.
    pub(crate) fn is_since(self, restarted: Timestamp) -> bool {
        self.refusals > 0 && self.first >= restarted
    }
}

/// Whether refused mail is tried again now. Mail without a time for that waits only while the probation is endless.
#[must_use]
pub fn is_due_for_retry(
    probation: Probation,
    retry_at: Option<Timestamp>,
    level: u32,
    now: Timestamp,
) -> bool {
    match retry_at {
        Some(at) => at <= now,
        None => level >= level::FATES && probation != Probation::Endless,
    }
}

pub(crate) fn judge(
    probation: Probation,
    health: Health,
    before: Before,
    now: Timestamp,
) -> Judgement {
    match doubt(probation, &health, Question::Delivery(before), now) {
        None => Judgement::Counts,
        Some(_) => Judgement::Kept {
            retry_at: retry_at(probation, before, now),
        },
    }
}

/// When a message that is kept after a refusal is tried again. `None`: a person decides.
pub(crate) fn retry_at(probation: Probation, before: Before, now: Timestamp) -> Option<Timestamp> {
    let Probation::For(span) = probation else {
        return None;
    };
    let wait = span
        .saturating_mul(1 << before.refusals.min(16))
        .clamp(RETRY_MIN, RETRY_MAX.max(span));
    Some(now.plus(wait))
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const TEN: Probation = Probation::For(Duration::from_secs(600));

    fn at(minutes: u32) -> Timestamp {
        Timestamp(1_800_000_000_000).plus(MINUTE * minutes)
    }

    /// A primary that accepted `taken` recipients at each of these minutes.
    fn add_accepted(minutes: impl IntoIterator<Item = u32>, taken: u64) -> Health {
        let mut health = Health::default();
        for minute in minutes {
            health.add_accepted(at(minute), taken);
        }
        health
    }

    fn refused_at(minute: u32) -> Before {
        Before {
            refusals: 1,
            first: at(minute),
        }
    }

    #[test]
    fn one_wrong_address_at_a_healthy_primary_is_believed_at_once() {
        let health = add_accepted((0..20).step_by(5), 1);
        assert_eq!(
            judge(TEN, health, Before::default(), at(15)),
            Judgement::Counts
        );
    }

    #[test]
    fn a_primary_that_took_nothing_is_never_believed_and_asked_less_and_less_often() {
        let mut before = Before::default();
        let mut last = Duration::ZERO;
        for _ in 0..20 {
            let Judgement::Kept {
                retry_at: Some(then),
            } = judge(TEN, Health::default(), before, at(0))
            else {
                panic!("believed");
            };
            let wait = then.since(at(0));
            assert!(wait >= last && wait <= RETRY_MAX);
            last = wait;
            before.refusals += 1;
        }
        assert_eq!(last, RETRY_MAX);
    }

    #[test]
    fn a_primary_that_is_newly_back_is_believed_when_it_refuses_again_after_its_probation() {
        // After a long outage, earlier accepted mail proves nothing.
        let mut health = add_accepted([0], 5);
        health.add_accepted(at(100), 5);
        assert_eq!(
            judge(TEN, health, Before::default(), at(100)),
            Judgement::Kept {
                retry_at: Some(at(110))
            }
        );
        assert_eq!(
            judge(TEN, health, refused_at(100), at(110)),
            Judgement::Counts
        );
        // The last accepted mail is too old.
        assert!(matches!(
            judge(TEN, health, refused_at(100), at(131)),
            Judgement::Kept { .. }
        ));
    }

    #[test]
    fn a_primary_that_refuses_more_than_it_takes_is_not_believed() {
        let mut health = add_accepted(0..20, 1);
        health.refused = 21;
        assert!(matches!(
            judge(TEN, health, Before::default(), at(20)),
            Judgement::Kept { .. }
        ));
        health.refused = 20;
        assert_eq!(
            judge(TEN, health, Before::default(), at(20)),
            Judgement::Counts
        );
    }

    #[test]
    fn a_refusal_from_before_the_probation_began_again_is_no_earlier_refusal() {
        let mut health = add_accepted([20], 5);
        assert_eq!(judge(TEN, health, refused_at(0), at(20)), Judgement::Counts);
        health.restarted = at(19);
        assert_ne!(judge(TEN, health, refused_at(0), at(20)), Judgement::Counts);
    }

    #[test]
    fn verification_doubts_a_no_only_after_the_probation_began_again() {
        let none = Probation::For(Duration::ZERO);
        let back = Health {
            restarted: at(0),
            ..Health::default()
        };
        let working = Health {
            restarted: at(0),
            ..add_accepted(0..2, 1)
        };
        // Whether the no is doubted for an unknown recipient, and for a known one.
        for (probation, health, minute, expected) in [
            (TEN, Health::default(), 1, [false, false]),
            (TEN, add_accepted([0], 1), 1, [false, false]),
            (TEN, back, 9, [true, true]),
            (TEN, back, 10, [false, true]),
            (TEN, working, 10, [false, false]),
            (TEN, back, 30, [false, false]),
            (none, back, 0, [false, false]),
            (Probation::Endless, Health::default(), 1, [false, false]),
            (Probation::Endless, back, 9, [true, true]),
            (Probation::Endless, working, 1_000, [false, true]),
        ] {
            let doubted = [false, true].map(|is_known| {
                let reach = None;
                let level = level::NEWEST;
                let question = Question::Verification {
                    is_known,
                    reach,
                    level,
                };
                doubt(probation, &health, question, at(minute)).is_some()
            });
            assert_eq!(doubted, expected, "{probation:?} {health:?} {minute}");
        }
    }

    #[test]
    fn refusals_are_passed_to_senders_after_the_probation_unless_all_is_refused() {
        let restarted = Health {
            restarted: at(5),
            ..Health::default()
        };
        let broken = Health {
            refuses_all: true,
            ..add_accepted([0], 1)
        };
        for (probation, health, refuses_all, minute, expected) in [
            (TEN, Health::default(), false, 9, Some(Doubt::TooNew)),
            (TEN, Health::default(), false, 10, None),
            (TEN, restarted, false, 14, Some(Doubt::TooNew)),
            (TEN, Health::default(), true, 99, Some(Doubt::RefusesAll)),
            (TEN, broken, false, 30, Some(Doubt::RefusesAll)),
            (TEN, broken, false, 31, None),
            (
                Probation::Endless,
                Health::default(),
                false,
                1_000,
                Some(Doubt::Endless),
            ),
        ] {
            let question = Question::PassThrough {
                up_since: at(0),
                refuses_all,
            };
            assert_eq!(doubt(probation, &health, question, at(minute)), expected);
        }
    }

    #[test]
    fn the_owner_may_want_all_refusals_believed_or_none() {
        let none = Probation::For(Duration::ZERO);
        assert_eq!(
            judge(none, Health::default(), Before::default(), at(0)),
            Judgement::Counts
        );
        let health = add_accepted(0..20, 1);
        assert_eq!(
            judge(Probation::Endless, health, refused_at(0), at(20)),
            Judgement::Kept { retry_at: None }
        );
    }
}
