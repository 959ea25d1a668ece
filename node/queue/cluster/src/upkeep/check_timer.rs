//! One timer for the checks that a node makes four times a second. Waking up costs an idle node more than the checks
//! do, so they all run at the same instants.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// In this time even the fastest senders cannot fill the disk space that is kept free.
const CHECK_EVERY: Duration = Duration::from_millis(250);

pub(crate) struct CheckTimer {
    started: Instant,
}

impl CheckTimer {
    pub(crate) fn start() -> Self {
        Self {
            started: Instant::now(),
        }
    }

    /// Waits for the next check. Checks that the caller has missed are skipped.
    pub(crate) async fn tick(&self) {
        let now = Instant::now();
        let since_last = (now - self.started).as_nanos() % CHECK_EVERY.as_nanos();
        sleep_until(now + CHECK_EVERY - Duration::from_nanos(since_last as u64)).await;
    }
}
