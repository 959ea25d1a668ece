//! The time limit and the memory limit of one fetch.
//!
//! A fetch may take half an hour, so many run at once. Only large fetches need one of the limited slots.

use std::time::Duration;

use holdfast_decoder::lists::{ENTRIES_BYTES_MAX, TOO_MANY_ENTRIES};
use holdfast_recipient_files::paging::Gap;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, timeout_at};

/// The time for all servers of a source together.
const FETCH_TIME_MAX: Duration = Duration::from_secs(30 * 60);

/// The time for one page, or for one message of a directory.
pub(super) const ANSWER_TIME_MAX: Duration = Duration::from_secs(60);

/// A fetch is large if it has a longer answer, or more names or records.
const SMALL_BYTES_MAX: usize = 256 << 10;
const SMALL_ENTRIES_MAX: usize = 5_000;

static LARGE_FETCHES: Semaphore = Semaphore::const_new(32);

/// Fetches that have more entries of people than [`FEW_PEOPLE_BYTES_MAX`].
static LARGE_FETCHES_OF_PEOPLE: Semaphore = Semaphore::const_new(4);
const FEW_PEOPLE_BYTES_MAX: usize = 1 << 20;

pub(super) struct Budget {
    pub(super) deadline: Deadline,
    large_fetches: &'static Semaphore,
    slot: Option<SemaphorePermit<'static>>,
    people_slot: Option<SemaphorePermit<'static>>,
}

#[derive(Clone, Copy)]
pub(super) struct Deadline(Instant);

impl Deadline {
    pub(super) async fn limit<T>(self, work: impl Future<Output = T>) -> Result<T, Gap> {
        let minutes = FETCH_TIME_MAX.as_secs() / 60;
        timeout_at(self.0, work)
            .await
            .map_err(|_| Gap::TooSlow { minutes })
    }
}

impl Budget {
    pub(super) fn new() -> Self {
        Self {
            deadline: Deadline(Instant::now() + FETCH_TIME_MAX),
            large_fetches: &LARGE_FETCHES,
            slot: None,
            people_slot: None,
        }
    }

    /// Waits until the fetch may buffer so much of an answer.
    pub(super) async fn reserve_bytes(&mut self, bytes: usize) {
        self.take_slot_if(bytes > SMALL_BYTES_MAX).await;
    }

    /// Waits until the fetch may go on with so many names or records.
    pub(super) async fn reserve_entries(&mut self, entries: usize) {
        self.take_slot_if(entries > SMALL_ENTRIES_MAX).await;
    }

    /// Waits until the fetch may go on with these entries of people.
    pub(super) async fn reserve_people(&mut self, entries: &[u8]) -> Result<(), String> {
        if entries.len() > ENTRIES_BYTES_MAX {
            return Err(TOO_MANY_ENTRIES.to_owned());
        }
        self.reserve_bytes(entries.len()).await;
        if entries.len() > FEW_PEOPLE_BYTES_MAX && self.people_slot.is_none() {
            self.people_slot = LARGE_FETCHES_OF_PEOPLE.acquire().await.ok();
        }
        Ok(())
    }

    async fn take_slot_if(&mut self, is_large: bool) {
        if is_large && self.slot.is_none() {
            self.slot = self.large_fetches.acquire().await.ok();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn large_lists_take_turns_and_a_small_one_never_waits() {
        static ONE: Semaphore = Semaphore::const_new(1);
        let [mut large, mut other] = [(); 2].map(|()| Budget {
            large_fetches: &ONE,
            ..Budget::new()
        });
        large.reserve_bytes(8 << 20).await;
        assert!(large.reserve_entries(50_000).now_or_never().is_some());
        assert!(other.reserve_entries(4_000).now_or_never().is_some());
        assert!(other.reserve_entries(50_000).now_or_never().is_none());
        drop(large);
        assert!(other.reserve_entries(50_000).now_or_never().is_some());
    }
}
