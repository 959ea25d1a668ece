//! Decides when a primary's `5xx` counts.
//!
//! A server that was only partly restored has no users yet, and refuses mail that it would accept tomorrow. If its
//! refusals counted, they would destroy the queue that was kept for it. A healthy server refuses single recipients, and
//! their senders should be notified at once. The ledger distinguishes the two cases by the server's earlier answers and
//! by logged time only.
//!
//! A refusal **counts**, and its sender is notified, if the primary
//!
//! 1. has accepted mail for the domain within the last [`PROOF_KEPT`];
//! 2. has accepted at least as many recipients as it refused, including this one, in the current *run* (a time
//!    without a pause of more than [`PROOF_KEPT`]), so that a server with only a few users cannot destroy more mail
//!    than it accepts; and
//! 3. has accepted mail for the domain's *probation* (10 minutes by default), or refused this recipient before, at
//!    least that long ago.
//!
//! Otherwise the message is **kept**, and tried again automatically: first after the probation, then after twice
//! that time, up to [`RETRY_MAX`]. So mail that a partly restored server refused is delivered once the server is
//! complete, without an operator. Mail to an address that never existed is returned after the probation. Mail that
//! is still refused at the end of its hold time expires like all mail.
//!
//! With a probation of zero every refusal counts, and with an endless one none does.

use std::time::Duration;

use holdfast_mail::Timestamp;

use crate::level;
use crate::policy::Probation;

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
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Judgement {
    Believed,
    Kept { retry_at: Option<Timestamp> },
}

/// Earlier refusals of the same message for the same recipient.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Before {
    pub(crate) refusals: u32,
    pub(crate) first: Timestamp,
}

impl Health {
    /// Records accepted recipients.
    pub(crate) fn took(&mut self, now: Timestamp, recipients: u64) {
        if self.taken == 0 || now.since(self.last) > PROOF_KEPT {
            *self = Self {
                since: now,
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
    /// The primary has not accepted mail for long enough.
    TooNew,
}

/// Why a first refusal would not count now. `None` if it would.
#[must_use]
pub fn doubt(probation: Probation, health: &Health, now: Timestamp) -> Option<Doubt> {
    match probation {
        Probation::Endless => Some(Doubt::Endless),
        Probation::For(Duration::ZERO) => None,
        Probation::For(_) if health.taken == 0 || now.since(health.last) > PROOF_KEPT => {
            Some(Doubt::TakesNoMail)
        }
        Probation::For(_) if health.taken < health.refused => Some(Doubt::RefusesMore),
        Probation::For(span) if now.since(health.since) < span => Some(Doubt::TooNew),
        Probation::For(_) => None,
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
    let span = match (probation, doubt(probation, &health, now)) {
        (_, None) => return Judgement::Believed,
        (Probation::For(span), Some(doubt)) => {
            // The recipient was refused before, and the probation is over.
            let again = before.refusals > 0 && now.since(before.first) >= span;
            if doubt == Doubt::TooNew && again {
                return Judgement::Believed;
            }
            span
        }
        (Probation::Endless, _) => return Judgement::Kept { retry_at: None },
    };
    let wait = span
        .saturating_mul(1 << before.refusals.min(16))
        .clamp(RETRY_MIN, RETRY_MAX.max(span));
    Judgement::Kept {
        retry_at: Some(now.plus(wait)),
    }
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
    fn took(minutes: impl IntoIterator<Item = u32>, taken: u64) -> Health {
        let mut health = Health::default();
        for minute in minutes {
            health.took(at(minute), taken);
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
        let health = took((0..20).step_by(5), 1);
        assert_eq!(
            judge(TEN, health, Before::default(), at(15)),
            Judgement::Believed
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
        let mut health = took([0], 5);
        health.took(at(100), 5);
        assert_eq!(
            judge(TEN, health, Before::default(), at(100)),
            Judgement::Kept {
                retry_at: Some(at(110))
            }
        );
        assert_eq!(
            judge(TEN, health, refused_at(100), at(110)),
            Judgement::Believed
        );
        // The last accepted mail is too old.
        assert!(matches!(
            judge(TEN, health, refused_at(100), at(131)),
            Judgement::Kept { .. }
        ));
    }

    #[test]
    fn a_primary_that_refuses_more_than_it_takes_is_not_believed() {
        let mut health = took(0..20, 1);
        health.refused = 21;
        assert!(matches!(
            judge(TEN, health, Before::default(), at(20)),
            Judgement::Kept { .. }
        ));
        health.refused = 20;
        assert_eq!(
            judge(TEN, health, Before::default(), at(20)),
            Judgement::Believed
        );
    }

    #[test]
    fn the_owner_may_want_all_refusals_believed_or_none() {
        let none = Probation::For(Duration::ZERO);
        assert_eq!(
            judge(none, Health::default(), Before::default(), at(0)),
            Judgement::Believed
        );
        let health = took(0..20, 1);
        assert_eq!(
            judge(Probation::Endless, health, refused_at(0), at(20)),
            Judgement::Kept { retry_at: None }
        );
    }
}
