//! Throttles a thread that is woken very often, so that it batches its work. A *turn* is one iteration of its loop. A
//! wake-up costs more than writing a log line.

use std::time::{Duration, Instant};

/// After this many turns within [`SPAN`], each further one is followed by [`DELAY`].
const TURNS_MAX: u32 = 50;
const SPAN: Duration = Duration::from_secs(1);
const DELAY: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub struct Pace {
    since: Option<Instant>,
    turns: u32,
}

impl Pace {
    /// Call this after each turn. It sleeps for a moment if there were many turns.
    pub fn after_turn(&mut self) {
        if self.count_and_check_limit(Instant::now()) {
            std::thread::sleep(DELAY);
        }
    }

    fn count_and_check_limit(&mut self, now: Instant) -> bool {
        if self.since.is_none_or(|since| now >= since + SPAN) {
            self.since = Some(now);
            self.turns = 0;
        }
        self.turns += 1;
        self.turns > TURNS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_thread_with_many_turns_in_a_second_sleeps() {
        let mut pace = Pace::default();
        let now = Instant::now();
        assert!((0..TURNS_MAX).all(|_| !pace.count_and_check_limit(now)));
        assert!(pace.count_and_check_limit(now));
        assert!(!pace.count_and_check_limit(now + SPAN));
    }
}
