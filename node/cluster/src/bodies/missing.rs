//! Counts the bodies that a joining node still lacks.
//!
//! A count looks at every queued message, so it takes long if there are many. The node counts only when another
//! node must decide whether it may vote. One count runs at a time, and requests that arrive during a count share
//! the next one. A request that only displays the number gets the last result.

use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, timeout};

use super::lock;

/// After this time, a request that only displays the number also starts a new count.
const KNOWN_FOR: Duration = Duration::from_secs(10);

/// How long such a request waits for the count. A small count is ready in this time.
const QUICK: Duration = Duration::from_millis(250);

/// The number that is reported without a recent count. It is never 0, because a leader of a version that cannot ask
/// for a count makes a node a voter if it reports 0.
const UNKNOWN: u64 = 1;

#[derive(Default)]
pub(crate) struct MissingBodies {
    /// The task that holds this lock counts.
    turn: tokio::sync::Mutex<()>,
    last: Mutex<Option<Count>>,
}

#[derive(Clone, Copy)]
struct Count {
    missing: u64,
    began: Instant,
    ended: Instant,
}

impl Count {
    /// Whether this count can answer a request from the time `asked`. A count of 0 must have begun after the
    /// request. A larger count is valid for as long as it took to make. During this time the disk is free for the
    /// arriving bodies.
    fn answers(&self, asked: Instant) -> bool {
        let took = self.ended - self.began;
        self.began >= asked || (self.missing > 0 && self.ended.elapsed() < took)
    }
}

impl MissingBodies {
    /// Counts with `counting`, or uses the result of another request.
    pub(crate) async fn count(
        self: &Arc<Self>,
        counting: impl FnOnce() -> io::Result<u64> + Send + 'static,
    ) -> io::Result<u64> {
        let (counter, asked) = (Arc::clone(self), Instant::now());
        // The count continues if the caller gives up, and keeps the lock, so that no second count runs beside it.
        let counted = tokio::spawn(async move { counter.wait_and_count(asked, counting).await });
        counted.await.map_err(io::Error::other)?
    }

    async fn wait_and_count(
        &self,
        asked: Instant,
        counting: impl FnOnce() -> io::Result<u64> + Send + 'static,
    ) -> io::Result<u64> {
        let _turn = self.turn.lock().await;
        if let Some(count) = self.last().filter(|count| count.answers(asked)) {
            return Ok(count.missing);
        }
        let began = Instant::now();
        let missing = holdfast_system::blocking(counting).await??;
        *lock(&self.last) = Some(Count {
            missing,
            began,
            ended: Instant::now(),
        });
        Ok(missing)
    }

    /// The last known number, for a caller that must not wait.
    pub(crate) async fn about(
        self: &Arc<Self>,
        counting: impl FnOnce() -> io::Result<u64> + Send + 'static,
    ) -> u64 {
        let known = self.last();
        let is_old = known.is_none_or(|count| count.ended.elapsed() >= KNOWN_FOR);
        if is_old && self.turn.try_lock().is_ok() {
            match timeout(QUICK, self.count(counting)).await {
                Ok(Ok(missing)) => return missing,
                Ok(Err(error)) => tracing::error!("cannot count the missing bodies: {error}"),
                // The count continues, and the next request gets its result.
                Err(_) => {}
            }
        }
        // A count of 0 may be out of date, because a snapshot may have arrived since.
        let known = self.last().map_or(UNKNOWN, |count| count.missing);
        known.max(UNKNOWN)
    }

    fn last(&self) -> Option<Count> {
        *lock(&self.last)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::sync::mpsc;

    use tokio::time::{advance, sleep};

    use super::*;

    #[tokio::test]
    async fn one_counts_at_a_time_and_those_who_wait_share_the_next_count() {
        let counter = Arc::new(MissingBodies::default());
        let counts = Arc::new(AtomicU64::new(0));
        let (end, ends) = mpsc::channel::<()>();
        let ask = |ends: Option<mpsc::Receiver<()>>| {
            let (counter, counts) = (Arc::clone(&counter), Arc::clone(&counts));
            let counting = move || {
                counts.fetch_add(1, Ordering::Relaxed);
                if let Some(ends) = ends {
                    let _ended = ends.recv();
                }
                Ok(0)
            };
            tokio::spawn(async move { counter.count(counting).await })
        };
        let first = ask(Some(ends));
        while counts.load(Ordering::Relaxed) == 0 {
            sleep(Duration::from_millis(1)).await;
        }
        let others = [ask(None), ask(None), ask(None)];
        sleep(Duration::from_millis(20)).await;
        // There is no count yet, and this caller must not wait.
        assert_eq!(counter.about(|| Ok(7)).await, UNKNOWN);
        end.send(()).unwrap();
        assert_eq!(first.await.unwrap().unwrap(), 0);
        for other in others {
            assert_eq!(other.await.unwrap().unwrap(), 0);
        }
        assert_eq!(counts.load(Ordering::Relaxed), 2);
        assert_eq!(
            counter.about(|| Ok(7)).await,
            UNKNOWN,
            "it may lack some since"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn that_nothing_is_lacking_was_found_after_the_question() {
        let five = Duration::from_secs(5);
        let began = Instant::now();
        advance(five).await;
        let asked = Instant::now();
        let count = |missing| Count {
            missing,
            began,
            ended: asked,
        };
        assert!(count(0).answers(began));
        assert!(!count(0).answers(asked));
        assert!(count(3).answers(asked));
        advance(five).await;
        assert!(!count(3).answers(asked));
    }
}
