//! One timer for a node's frequent checks. Waking up costs an idle node more than the checks do, so they run at the
//! same instants.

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

    /// For the checks that run four times a second.
    pub(crate) async fn tick(&self) {
        self.tick_every(CHECK_EVERY).await;
    }

    /// Waits for the next multiple of `period`. Ticks that the caller has missed are skipped.
    pub(crate) async fn tick_every(&self, period: Duration) {
        let now = Instant::now();
        let since_last = (now - self.started).as_nanos() % period.as_nanos();
        sleep_until(now + period - Duration::from_nanos(since_last as u64)).await;
    }
}
