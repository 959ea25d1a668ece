//! Decides when a primary's `5xx` counts.
//!
//! A server that was only partly restored has no users yet, and refuses mail that it would accept tomorrow. A healthy
//! server refuses spam and mistyped names, and a backup MX gets little else. So refused mail is kept for a time, and
//! tried again:
//!
//! - It ends at a refusal after seven *probations*, which is 70 minutes by default.
//! - Mail of an outage ends only at a refusal a day after the server's return.
//! - Mail is tried until it expires if the server has accepted nothing of its backlog, or after `KeepRefusedMail`.
//!
//! With a probation of zero every refusal counts, and with an endless one none does.
//!
//! | file | has |
//! |---|---|
//! | `rule.rs` | the rule for queued mail, with its table of cases |
//! | `refusals.rs` | its use in Settle, and the notice for a sender who mistyped |
//! | `answer_log.rs` | the facts by which the nodes judge a server, and the mail that is tried until it expires |
//! | this file | refusals in address verification, and in sessions that are passed through |

pub(crate) mod answer_log;
pub(crate) mod health;
pub(crate) mod queries;
pub(crate) mod refusals;
pub(crate) mod rule;

use std::time::Duration;

use holdfast_mail::{Address, Timestamp};
use holdfast_proto::ledger as proto;

use crate::Probation;
use crate::mail::domain::policy::PROBATION_DEFAULT;
use crate::query::Reach;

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
}

impl From<&proto::HealthRow> for PrimaryHealth {
    fn from(row: &proto::HealthRow) -> Self {
        Self {
            since: Timestamp(row.since_ms),
            last: Timestamp(row.last_ms),
            taken: row.taken,
            refused: row.refused,
            restarted: Timestamp(row.restarted_ms),
        }
    }
}

impl PrimaryHealth {
    pub(crate) fn to_row(self) -> proto::HealthRow {
        proto::HealthRow {
            since_ms: self.since.0,
            last_ms: self.last.0,
            taken: self.taken,
            refused: self.refused,
            restarted_ms: self.restarted.0,
            ..proto::HealthRow::default()
        }
    }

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

/// Servers exempt postmaster from their lists and filters (RFC 5321 section 4.5.1), so its mail proves nothing.
pub(crate) fn is_postmaster(to: &Address) -> bool {
    to.local().eq_ignore_ascii_case("postmaster")
}

/// FNV-1a of a name in lower case. Rows store it.
pub(crate) fn name_hash(name: &str) -> u32 {
    name.bytes().fold(0x811c_9dc5, |hash, byte| {
        (hash ^ u32::from(byte.to_ascii_lowercase())).wrapping_mul(0x0100_0193)
    })
}

/// Whether the primary's probation is over for the refusal of a recipient in address verification. `is_known`: the
/// primary has confirmed the recipient before. For other recipients it ends after a time, even if it is endless.
pub fn verification_counts(
    probation: Probation,
    health: &PrimaryHealth,
    reach: Option<&Reach>,
    is_known: bool,
    now: Timestamp,
) -> bool {
    let back_at = match reach {
        Some(reach) if reach.down.is_some() => now,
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
pub fn is_due_for_retry(probation: Probation, retry_at: Option<Timestamp>, now: Timestamp) -> bool {
    match retry_at {
        Some(at) => at <= now,
        None => probation != Probation::Endless,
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
                !verification_counts(probation, &health, None, is_known, at(minute))
            });
            assert_eq!(doubted, expected, "{probation:?} {health:?} {minute}");
        }
    }
}
