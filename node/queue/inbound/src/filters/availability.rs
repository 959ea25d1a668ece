//! A circuit breaker: a filter that keeps failing is skipped for a while, so that it delays no mail.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// Failures in a row before a filter is skipped. A single failure may be due to its message.
const FAILURES_MAX: u32 = 3;

/// How long a filter is skipped. The first failure after that begins another back-off.
const BACKOFF: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Availability(Mutex<State>);

#[derive(Default)]
struct State {
    /// Failures since the last answer.
    failures: u32,
    backoff_until: Option<Instant>,
}

impl Availability {
    pub(super) fn is_backing_off(&self) -> bool {
        let backoff_until = self.0.lock().backoff_until;
        backoff_until.is_some_and(|end| Instant::now() < end)
    }

    /// Counts the success or failure of a request to `filter`. Returns the filter's answer, if there is one.
    pub(super) fn note<T>(&self, filter: &str, answer: Result<T, String>) -> Option<T> {
        let mut state = self.0.lock();
        match answer {
            Ok(answer) => {
                if state.failures >= FAILURES_MAX {
                    tracing::info!(filter, "the filter answers again");
                }
                *state = State::default();
                Some(answer)
            }
            Err(why) => {
                state.failures = state.failures.saturating_add(1);
                if state.failures >= FAILURES_MAX {
                    state.backoff_until = Some(Instant::now() + BACKOFF);
                }
                if state.failures == FAILURES_MAX {
                    tracing::warn!(
                        filter,
                        "the filter does not work, so mail is accepted without it: {why}"
                    );
                } else {
                    tracing::debug!(filter, "the filter did not answer: {why}");
                }
                None
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_filter_that_keeps_failing_is_left_alone_for_a_while() {
        let filter = Availability::default();
        let fails = || filter.note::<()>("test", Err("no answer".to_owned()));
        for _ in 1..FAILURES_MAX {
            assert_eq!(fails(), None);
            assert!(!filter.is_backing_off());
        }
        assert_eq!(filter.note("test", Ok(1)), Some(1));
        for _ in 1..FAILURES_MAX {
            fails();
        }
        assert!(
            !filter.is_backing_off(),
            "failures before an answer do not count"
        );
        fails();
        assert!(filter.is_backing_off());
        tokio::time::advance(BACKOFF).await;
        assert!(!filter.is_backing_off());
        fails();
        assert!(filter.is_backing_off(), "it still does not work");
        filter.note("test", Ok(()));
        assert!(!filter.is_backing_off());
    }
}
