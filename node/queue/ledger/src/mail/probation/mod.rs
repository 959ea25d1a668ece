//! Decides when a primary's `5xx` counts.
//!
//! A server that was only partly restored has no users yet, and refuses mail that it would accept tomorrow. A healthy
//! server refuses spam and mistyped names, and a backup MX gets little else. So refused mail is kept for a time, and
//! tried again:
//!
//! - It ends at a refusal after seven *probations*, which is 70 minutes by default.
//! - Mail of an outage ends only at a refusal a day after the server's return.
//! - No mail ends while the server is in [`Doubt`]. Then it is tried until it expires.
//!
//! With a probation of zero every refusal counts, and with an endless one none does.
//!
//! | file | has |
//! |---|---|
//! | `rule.rs` | the rule for queued mail, with its table of cases |
//! | `refusals.rs` | its use in Settle, and the notice for a sender who mistyped |
//! | `acceptance_history.rs` | when a doubt begins and ends |
//! | this file | refusals in address verification, and in sessions that are passed through |

pub(crate) mod acceptance_history;
pub(crate) mod health;
pub(crate) mod queries;
pub(crate) mod refusals;
pub(crate) mod rule;

use std::time::Duration;

use holdfast_mail::Timestamp;

use crate::mail::domain::policy::PROBATION_DEFAULT;
use crate::query::Reach;
use crate::{Probation, level};

/// How long accepted mail proves that a primary works.
pub const PROOF_KEPT: Duration = Duration::from_secs(30 * 60);

/// How a primary has accepted mail recently.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PrimaryHealth {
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

impl PrimaryHealth {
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

/// Why a primary's refusals are not believed. The most severe reason is last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Doubt {
    /// It has accepted none of an outage's mail, but that may all be spam.
    Backlog,
    /// The same, with familiar mail or that of a proven sender among it.
    RealBacklog,
    /// It refuses everything, also mail like that which it used to accept.
    FamiliarMail,
}

impl Doubt {
    /// Whether people are told.
    pub fn is_alarm(self) -> bool {
        self != Self::Backlog
    }
}

/// Whether the refusal of a recipient in address verification counts. Otherwise mail for a recipient that the primary
/// has confirmed before (`is_known`) is accepted, and other mail is deferred. So for unknown recipients it counts after
/// a time, even if the probation is endless.
pub fn verification_counts(
    probation: Probation,
    health: &PrimaryHealth,
    reach: Option<&Reach>,
    is_known: bool,
    level: u32,
    now: Timestamp,
) -> bool {
    let back_at = match reach {
        Some(reach) if reach.down.is_some() => now,
        // The first check of a new domain looks like the end of an outage, so this applies only to known recipients.
        Some(reach) if level < level::ACCEPTANCE_HISTORY && is_known => reach.since,
        _ if health.restarted == Timestamp::default() => return true,
        _ => health.restarted,
    };
    let back_for = now.since(back_at);
    match probation {
        Probation::For(Duration::ZERO) => true,
        Probation::Endless => !is_known && back_for >= PROBATION_DEFAULT,
        Probation::For(span) => {
            let takes_mail = health.taken > 0
                && health.taken >= health.refused
                && !health.refuses_all
                && now.since(health.since) >= span;
            back_for >= span && (!is_known || takes_mail || back_for >= PROOF_KEPT)
        }
    }
}

impl Probation {
    /// Whether a primary that has been up since this time is past its probation.
    pub fn is_over(self, health: &PrimaryHealth, up_since: Timestamp, now: Timestamp) -> bool {
        matches!(self, Self::For(span) if now.since(up_since.max(health.restarted)) >= span)
    }
}

/// Whether refused mail is tried again now. Mail without a time for that waits only while the probation is endless.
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

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);
    const TEN: Probation = Probation::For(Duration::from_secs(600));

    fn at(minutes: u32) -> Timestamp {
        Timestamp(1_800_000_000_000).plus(MINUTE * minutes)
    }

    /// A primary that accepted `taken` recipients at each of these minutes.
    fn add_accepted(minutes: impl IntoIterator<Item = u32>, taken: u64) -> PrimaryHealth {
        let mut health = PrimaryHealth::default();
        for minute in minutes {
            health.add_accepted(at(minute), taken);
        }
        health
    }

    #[test]
    fn verification_doubts_a_no_only_after_the_probation_began_again() {
        let none = Probation::For(Duration::ZERO);
        let back = PrimaryHealth {
            restarted: at(0),
            ..PrimaryHealth::default()
        };
        let working = PrimaryHealth {
            restarted: at(0),
            ..add_accepted(0..2, 1)
        };
        // Whether the no is doubted for an unknown recipient, and for a known one.
        for (probation, health, minute, expected) in [
            (TEN, PrimaryHealth::default(), 1, [false, false]),
            (TEN, add_accepted([0], 1), 1, [false, false]),
            (TEN, back, 9, [true, true]),
            (TEN, back, 10, [false, true]),
            (TEN, working, 10, [false, false]),
            (TEN, back, 30, [false, false]),
            (none, back, 0, [false, false]),
            (
                Probation::Endless,
                PrimaryHealth::default(),
                1,
                [false, false],
            ),
            (Probation::Endless, back, 9, [true, true]),
            (Probation::Endless, working, 1_000, [false, true]),
        ] {
            let doubted = [false, true].map(|is_known| {
                !verification_counts(
                    probation,
                    &health,
                    None,
                    is_known,
                    level::NEWEST,
                    at(minute),
                )
            });
            assert_eq!(doubted, expected, "{probation:?} {health:?} {minute}");
        }
    }
}
