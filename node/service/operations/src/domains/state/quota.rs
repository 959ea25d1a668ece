//! When people are told that a quota is full or too small. The ledger decides about each message
//! (`ledger/src/mail/accept/quota.rs`).

use holdfast_ledger::Policy;
use holdfast_ledger::query::Counts;
use holdfast_mail::readable::exact_bytes;

/// Hardly any real message is smaller, with its header and signatures.
const SMALL_MESSAGE_BYTES: u64 = 4_000;

/// A message with a photo or a document. A limit below this is probably a number that lacks its unit.
const ORDINARY_MESSAGE_BYTES: u64 = 1_000_000;

/// A size that limits mail.
#[derive(Clone, Copy, Debug)]
pub enum Limit {
    Quota,
    /// A plan's step of extra quota.
    Step,
    /// What an account can send in an hour.
    Sending,
}

impl Limit {
    /// A warning for the person who sets this size, if it is smaller than ordinary mail. Zero stands for no value.
    pub fn warning(self, bytes: Option<u64>) -> Option<String> {
        let size = exact_bytes(bytes.filter(|bytes| is_small(*bytes))?);
        let what = match self {
            Self::Quota => format!("the quota is only {size}, so no larger message is accepted"),
            Self::Step => format!("a step adds only {size} to the quota"),
            Self::Sending => format!("the account can send only {size} an hour"),
        };
        Some(format!(
            "{what}. A number without a unit, such as MB or GB, means bytes"
        ))
    }
}

pub(super) fn is_small(bytes: u64) -> bool {
    (1..ORDINARY_MESSAGE_BYTES).contains(&bytes)
}

/// Whether the quota is reported as full. A quota in bytes is hardly ever used to the last byte, so it is full when no
/// small message fits. `used` is `query::quota_used`.
pub fn is_full(policy: &Policy, used: Counts) -> bool {
    // An empty quota is not full, however small it is.
    let tenth = policy.quota_bytes.unwrap_or_default() / 10;
    let small = tenth.clamp(1, SMALL_MESSAGE_BYTES);
    !policy.has_room(used.messages, used.bytes, small)
}

/// Whether the whole quota is smaller than a usual message.
pub(crate) fn is_tiny(policy: &Policy) -> bool {
    policy.is_too_large(SMALL_MESSAGE_BYTES)
}

/// The used part of the quota. `None`: there is no quota.
pub fn percent(policy: &Policy, used: Counts) -> Option<u64> {
    let part = |of: Option<u64>, used: u64| of.map(|of| used.saturating_mul(100) / of.max(1));
    let parts =
        part(policy.quota_bytes, used.bytes).max(part(policy.quota_messages, used.messages));
    parts.map(|percent| percent.min(100))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_size_below_one_megabyte_gets_a_warning() {
        for limit in [Limit::Quota, Limit::Step, Limit::Sending] {
            let warning = limit.warning(Some(10_240)).unwrap();
            assert!(warning.contains("only 10.24 kB"), "{warning}");
            assert!(limit.warning(Some(999_999)).is_some());
            for bytes in [None, Some(0), Some(1_000_000)] {
                assert_eq!(limit.warning(bytes), None);
            }
        }
    }

    #[test]
    fn a_quota_in_bytes_is_full_before_its_last_byte() {
        for (quota, bytes, full) in [
            (5_000_000, 4_999_965, true),
            (5_000_000, 4_990_000, false),
            (1_000, 0, false),
            (1_000, 950, true),
        ] {
            let policy = Policy {
                quota_bytes: Some(quota),
                ..Policy::default()
            };
            let used = Counts { messages: 1, bytes };
            assert_eq!(is_full(&policy, used), full, "{bytes} of {quota}");
        }
    }
}
