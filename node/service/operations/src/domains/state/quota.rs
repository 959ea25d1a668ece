//! When people are told that a quota is full. The ledger decides about each message
//! (`ledger/src/mail/accept/quota.rs`).

use holdfast_ledger::Policy;
use holdfast_ledger::query::Counts;

/// Hardly any real message is smaller, with its header and signatures.
const SMALL_MESSAGE_BYTES: u64 = 4_000;

/// Whether the quota is reported as full. A quota in bytes is hardly ever used to the last byte, so it is full when no
/// small message fits. `used` is `query::quota_used`.
#[must_use]
pub fn is_full(policy: &Policy, used: Counts) -> bool {
    // An empty quota is not full, however small it is.
    let tenth = policy.quota_bytes.unwrap_or_default() / 10;
    let small = tenth.clamp(1, SMALL_MESSAGE_BYTES);
    !policy.has_room(used.messages, used.bytes, small)
}

/// Whether the whole quota is smaller than a usual message.
#[must_use]
pub(crate) fn is_tiny(policy: &Policy) -> bool {
    policy.is_too_large(SMALL_MESSAGE_BYTES)
}

/// The used part of the quota. `None`: there is no quota.
#[must_use]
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
