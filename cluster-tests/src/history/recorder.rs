//! Records the events of a run.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

use parking_lot::{Mutex, MutexGuard};

use super::{AttemptId, Event, History, Stage};

/// All senders and receivers share it.
#[derive(Debug)]
pub struct Recorder {
    begun: Instant,
    events: Mutex<Vec<(f64, Event)>>,
    deliveries: AtomicU64,
    acknowledged: AtomicUsize,
    newest_acknowledged: AtomicU64,
}

impl Default for Recorder {
    fn default() -> Self {
        Self {
            begun: Instant::now(),
            events: Mutex::default(),
            deliveries: AtomicU64::default(),
            acknowledged: AtomicUsize::default(),
            newest_acknowledged: AtomicU64::default(),
        }
    }
}

impl Recorder {
    pub fn record(&self, event: Event) {
        if let Event::Replied {
            stage: Stage::AfterTheDot,
            code: 0..400,
            attempt,
        } = event
        {
            self.acknowledged.fetch_add(1, Ordering::Relaxed);
            self.newest_acknowledged
                .fetch_max(attempt.0, Ordering::Relaxed);
        }
        let mut events = self.lock();
        events.push((self.now(), event));
    }

    /// Seconds since the beginning.
    pub fn now(&self) -> f64 {
        self.begun.elapsed().as_secs_f64()
    }

    /// Records an event that was seen earlier but only understood now.
    pub fn record_at(&self, at: f64, event: Event) {
        let mut events = self.lock();
        let place = events.partition_point(|(then, _)| *then <= at);
        events.insert(place, (at, event));
    }

    /// A new number for a delivery.
    pub fn next_delivery(&self) -> u64 {
        self.deliveries.fetch_add(1, Ordering::Relaxed)
    }

    pub fn note(&self, text: impl Into<String>) {
        self.record(Event::Note { text: text.into() });
    }

    /// The number of acknowledged messages so far.
    pub fn acknowledged(&self) -> usize {
        self.acknowledged.load(Ordering::Relaxed)
    }

    /// The latest acknowledged attempt, by its beginning.
    pub fn newest_acknowledged(&self) -> AttemptId {
        AttemptId(self.newest_acknowledged.load(Ordering::Relaxed))
    }

    /// The record so far.
    pub fn history(&self) -> History {
        self.lock().iter().cloned().collect()
    }

    /// The record so far, as [`History::json_lines`] writes it.
    pub fn json_lines(&self) -> String {
        self.history().json_lines()
    }

    fn lock(&self) -> MutexGuard<'_, Vec<(f64, Event)>> {
        self.events.lock()
    }
}
