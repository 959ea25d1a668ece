//! Slows a thread down that others wake very often, so that it does more at each turn. A wake-up costs more than a
//! line of the log does.

use std::time::{Duration, Instant};

/// After this many turns within [`SPAN`], each further one is followed by [`DELAY`].
const TURNS_MAX: u32 = 50;
const SPAN: Duration = Duration::from_secs(1);
const DELAY: Duration = Duration::from_millis(10);

/// The turns of one thread.
#[derive(Debug, Default)]
pub struct Pace {
    since: Option<Instant>,
    turns: u32,
}

impl Pace {
    /// Call this after each turn. It sleeps for a moment if there were many turns.
    pub fn after_turn(&mut self) {
        if self.note_and_check_hurry(Instant::now()) {
            std::thread::sleep(DELAY);
        }
    }

    fn note_and_check_hurry(&mut self, now: Instant) -> bool {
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
        assert!((0..TURNS_MAX).all(|_| !pace.note_and_check_hurry(now)));
        assert!(pace.note_and_check_hurry(now));
        assert!(!pace.note_and_check_hurry(now + SPAN));
    }
}
