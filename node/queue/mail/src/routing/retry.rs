//! How long to wait before the next attempt at a destination.

use std::time::Duration;

/// The first wait after a failed attempt. It is short because the customer waits for mail when the primary returns,
/// and a probe costs only one connection.
pub const RETRY_DELAY_MIN: Duration = Duration::from_secs(2);

/// The longest wait between two attempts at a message that the primary deferred. RFC 5321 section 4.5.4.1 asks for
/// at least 30 minutes "in general", and allows better strategies. The primary is one known host, so an attempt
/// every ten minutes is no burden.
pub const RETRY_DELAY_MAX: Duration = Duration::from_secs(600);

/// The wait before attempt number `attempt` (the first retry is 1). It doubles from [`RETRY_DELAY_MIN`] to
/// [`RETRY_DELAY_MAX`]. `jitter` sets the last quarter, so that messages that were deferred together are not all
/// retried in the same second.
pub fn delay(attempt: u32, jitter: u32) -> Duration {
    let full = doubling(RETRY_DELAY_MIN, RETRY_DELAY_MAX, attempt);
    full * 3 / 4 + full / 4 * (jitter % 1024) / 1024
}

/// The first waits after a server has deferred one message, seconds. Greylisting usually lasts one minute or five, so a
/// retry comes just after each of these.
const GREYLISTING_DELAYS: [u64; 4] = [5, 60, 240, 300];

/// Like [`delay`], after an answer about one message or its mailbox. `jitter` adds up to a sixteenth.
pub fn greylisting_delay(attempt: u32, jitter: u32) -> Duration {
    match GREYLISTING_DELAYS.get(attempt.saturating_sub(1) as usize) {
        Some(seconds) => {
            let least = Duration::from_secs(*seconds);
            least + least / 16 * (jitter % 1024) / 1024
        }
        None => delay(u32::MAX, jitter),
    }
}

/// The first and the longest wait before another attempt at an external server. RFC 5321 section 4.5.4.1 asks for
/// "at least 30 minutes" in general, and for two tries in the first hour.
const EXTERNAL_DELAY_MIN: Duration = Duration::from_secs(5 * 60);
const EXTERNAL_DELAY_MAX: Duration = Duration::from_secs(4 * 3600);

/// The wait before attempt number `attempt` (the first retry is 1) at an external server: 5, 10, 20, 40 minutes and
/// so on. It has no jitter, because every replica must compute the same value.
pub fn external_delay(attempt: u32) -> Duration {
    doubling(EXTERNAL_DELAY_MIN, EXTERNAL_DELAY_MAX, attempt)
}

/// A notice about an event is urgent, so the first waits are short. Greylisting ends after a few minutes.
const NOTICE_DELAY_MIN: Duration = Duration::from_secs(5);
const NOTICE_DELAY_MAX: Duration = Duration::from_secs(3600);

/// The wait before attempt number `attempt` at the target of a notice: 5, 10, 20 seconds and so on, without jitter.
pub fn notice_delay(attempt: u32) -> Duration {
    doubling(NOTICE_DELAY_MIN, NOTICE_DELAY_MAX, attempt)
}

/// The first and the longest wait after an attempt that may have delivered the message, because the connection
/// broke before the answer came. RFC 5321 section 4.5.3.2.6 warns of the duplicates from an early retry, and section
/// 4.5.4.1 asks for at least 30 minutes.
const DOUBT_DELAY_MIN: Duration = Duration::from_secs(30 * 60);
const DOUBT_DELAY_MAX: Duration = Duration::from_secs(4 * 3600);

/// The wait after `doubts` attempts with an unknown result: half an hour, then one, two and four hours.
pub fn doubt_delay(doubts: u32) -> Duration {
    doubling(DOUBT_DELAY_MIN, DOUBT_DELAY_MAX, doubts)
}

/// The first and the longest wait after a refusal that a person has to fix at the server.
const DEMAND_DELAY_MIN: Duration = Duration::from_secs(60);
const DEMAND_DELAY_MAX: Duration = Duration::from_secs(30 * 60);

/// The wait before attempt number `attempt` at a server that refuses this cluster as a forwarder, not the message.
pub fn demand_delay(attempt: u32) -> Duration {
    doubling(DEMAND_DELAY_MIN, DEMAND_DELAY_MAX, attempt)
}

fn doubling(first: Duration, longest: Duration, attempt: u32) -> Duration {
    let factor = 1 << attempt.saturating_sub(1).min(16);
    first.saturating_mul(factor).min(longest)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Postfix is refused once, and tries again after five to ten minutes.
    #[test]
    fn greylisting_of_five_minutes_costs_three_refusals_and_seconds_more() {
        for jitter in [0, 1023] {
            let after = |retries| {
                (1..=retries)
                    .map(|attempt| greylisting_delay(attempt, jitter))
                    .sum::<Duration>()
                    .as_secs()
            };
            assert!((60..70).contains(&after(2)) && (300..330).contains(&after(3)));
        }
    }

    #[test]
    fn waits_grow_and_stay_below_the_longest() {
        let mut last = Duration::ZERO;
        for attempt in 1..40 {
            let wait = delay(attempt, 0);
            assert!(
                wait >= last && delay(attempt, u32::MAX) <= RETRY_DELAY_MAX,
                "{attempt}"
            );
            last = wait;
        }
        assert_eq!(last, RETRY_DELAY_MAX * 3 / 4);
    }
}
