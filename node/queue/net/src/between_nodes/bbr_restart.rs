//! Decides when BBR starts again on an open connection.
//!
//! In its start-up phase BBR never lowers the pacing rate, and a quiet connection stays in that phase. Packet loss or a
//! large transfer ends it. The rate then sinks to about one message for each round trip, so each message takes a round
//! trip longer, and BBR never returns to that phase by itself.
//!
//! A restart sends nothing, and keeps the congestion window and all data in transit. Only a window that has shrunk
//! needs a warm-up.

use std::time::Duration;

use tokio::time::Instant;

/// A connection must have been without loss and without much traffic for this time.
const CALM_TIME_MIN: Duration = Duration::from_secs(10);

/// Between nearer nodes, one more round trip is not worth a restart.
const ROUND_TRIP_MIN: Duration = Duration::from_millis(2);

/// BBR has this window for a moment when it measures the round trip. A restart would forget the real one.
const PROBE_RTT_WINDOW: u32 = 4;

const PAUSE_MIN: Duration = Duration::from_secs(30);
const RESTART_PAUSE_MAX: Duration = Duration::from_mins(10);

/// A window that was never large may be all that the link carries, and then a restart only causes some loss. But the
/// connection may also have opened while its link was lossy.
const TRIAL_PAUSE_MAX: Duration = Duration::from_hours(1);

/// A warm-up sends megabytes, so a link that never recovers gets only a few each day.
const WARM_UP_PAUSE_MAX: Duration = Duration::from_hours(4);

/// What the kernel says about the sending side of a connection.
#[derive(Clone, Copy, Debug)]
pub(super) struct SenderReading {
    /// Bytes a second.
    pub(super) pacing_rate: u64,
    /// The congestion window, in segments.
    pub(super) window: u32,
    pub(super) round_trip: Duration,
    /// Since the last reading.
    pub(super) sent_bytes: u64,
    pub(super) has_lost: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum BbrAction {
    Restart,
    WarmUp,
}

/// What one connection remembers of its readings.
pub(super) struct BbrHistory {
    last_reading: Instant,
    calm_since: Instant,
    /// Since BBR last started.
    highest_rate: u64,
    /// Since the connection opened.
    largest_window: u32,
    is_warm_up_owed: bool,
    restarts: GrowingPause,
    /// Restarts with a window that has not shrunk.
    trials: GrowingPause,
    warm_ups: GrowingPause,
}

impl BbrHistory {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            last_reading: now,
            calm_since: now,
            highest_rate: 0,
            largest_window: 0,
            is_warm_up_owed: false,
            restarts: GrowingPause::new(now, RESTART_PAUSE_MAX),
            trials: GrowingPause::new(now, TRIAL_PAUSE_MAX),
            warm_ups: GrowingPause::new(now, WARM_UP_PAUSE_MAX),
        }
    }

    /// After a restart, the caller gives the next reading at once, so that the new pacing rate is known.
    pub(super) fn decide(&mut self, reading: SenderReading, now: Instant) -> Option<BbrAction> {
        self.record(reading, now);
        if now - self.calm_since < CALM_TIME_MIN
            || reading.round_trip < ROUND_TRIP_MIN
            || reading.window <= PROBE_RTT_WINDOW
        {
            return None;
        }
        let has_shrunk = reading.window < self.largest_window / 2;
        // Any fall of the rate shows that the start-up phase is over.
        if reading.pacing_rate < self.highest_rate {
            let pause = if has_shrunk {
                &mut self.restarts
            } else {
                &mut self.trials
            };
            return pause.try_attempt(now).then(|| {
                self.highest_rate = 0;
                self.is_warm_up_owed = true;
                BbrAction::Restart
            });
        }
        self.is_warm_up_owed &= has_shrunk;
        (self.is_warm_up_owed && self.warm_ups.try_attempt(now)).then(|| {
            self.is_warm_up_owed = false;
            BbrAction::WarmUp
        })
    }

    fn record(&mut self, reading: SenderReading, now: Instant) {
        let elapsed = now - std::mem::replace(&mut self.last_reading, now);
        let allowed_bytes = u128::from(reading.pacing_rate) * elapsed.as_millis() / 1000;
        // A connection that uses most of its rate lets BBR measure the link.
        let is_busy = u128::from(reading.sent_bytes) > allowed_bytes / 2;
        if is_busy || reading.has_lost {
            self.calm_since = now;
        }
        self.highest_rate = self.highest_rate.max(reading.pacing_rate);
        self.largest_window = self.largest_window.max(reading.window);
    }
}

/// The pause doubles with each attempt. It is short again when no attempt was needed for the longest pause.
struct GrowingPause {
    until: Instant,
    next: Duration,
    longest: Duration,
}

impl GrowingPause {
    fn new(now: Instant, longest: Duration) -> Self {
        Self {
            until: now,
            next: PAUSE_MIN,
            longest,
        }
    }

    /// Returns false during a pause. Otherwise the next pause begins.
    fn try_attempt(&mut self, now: Instant) -> bool {
        if now < self.until {
            return false;
        }
        if now - self.until >= self.longest {
            self.next = PAUSE_MIN;
        }
        self.until = now + self.next;
        self.next = (2 * self.next).min(self.longest);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::BbrAction::{Restart, WarmUp};
    use super::*;

    const WARM: SenderReading = SenderReading {
        pacing_rate: 12_000_000,
        window: 900,
        round_trip: Duration::from_millis(100),
        sent_bytes: 200_000,
        has_lost: false,
    };
    const SLOWED: SenderReading = SenderReading {
        pacing_rate: 800_000,
        window: 150,
        ..WARM
    };
    const LOSING: SenderReading = SenderReading {
        has_lost: true,
        ..SLOWED
    };

    /// The actions, each with its second. `link` gives each second's reading, and a restart raises the rate for a moment.
    fn actions(seconds: u64, link: impl Fn(u64) -> SenderReading) -> Vec<(u64, BbrAction)> {
        let opened = Instant::now();
        let mut history = BbrHistory::new(opened);
        let mut actions = Vec::new();
        for second in 1..=seconds {
            let now = opened + Duration::from_secs(second);
            let mut reading = link(second);
            while let Some(action) = history.decide(reading, now) {
                actions.push((second, action));
                reading.sent_bytes = 0;
                if action == Restart {
                    reading.pacing_rate *= 5;
                }
            }
        }
        actions
    }

    fn after_a_warm_start(later: SenderReading) -> impl Fn(u64) -> SenderReading {
        move |second| if second < 20 { WARM } else { later }
    }

    #[test]
    fn a_slowed_connection_restarts_ten_seconds_after_its_last_loss() {
        let link = |second| match second {
            ..20 => WARM,
            20..=30 => LOSING,
            31..=40 => SLOWED,
            _ => WARM,
        };
        assert_eq!(actions(3600, link), [(40, Restart), (40, WarmUp)]);
    }

    #[test]
    fn a_fast_lossy_busy_or_near_connection_is_left_alone() {
        let changed = |change: fn(&mut SenderReading)| {
            let mut reading = SLOWED;
            change(&mut reading);
            reading
        };
        for later in [
            WARM,
            LOSING,
            changed(|it| it.sent_bytes = 500_000),
            changed(|it| it.round_trip = Duration::from_millis(1)),
            changed(|it| it.window = PROBE_RTT_WINDOW),
        ] {
            assert_eq!(actions(3600, after_a_warm_start(later)), [], "{later:?}");
        }
        assert_eq!(actions(3600, |_| SLOWED), [], "it was never faster");
    }

    #[test]
    fn a_window_that_has_not_shrunk_gets_no_warm_up_and_soon_only_one_restart_an_hour() {
        let later = SenderReading {
            window: 600,
            ..SLOWED
        };
        let times = [20, 50, 110, 230, 470, 950, 1910, 3830, 7430, 11_030];
        assert_eq!(
            actions(12_000, after_a_warm_start(later)),
            times.map(|at| (at, Restart))
        );
    }

    #[test]
    fn attempts_that_do_not_help_become_rare() {
        let all = actions(48 * 3600, after_a_warm_start(SLOWED));
        let times = |action| Vec::from_iter(all.iter().filter(|it| it.1 == action).map(|it| it.0));
        assert_eq!(
            times(Restart)[..8],
            [20, 50, 110, 230, 470, 950, 1550, 2150]
        );
        let on_second_day = times(WarmUp).into_iter().filter(|at| *at > 24 * 3600);
        assert_eq!(on_second_day.count(), 6);
    }

    #[test]
    fn the_pause_is_short_again_after_a_good_time() {
        let link = |second| match second {
            20..=950 | 3000.. => SLOWED,
            _ => WARM,
        };
        let mut restarts = actions(3060, link);
        restarts.retain(|(second, action)| *second > 950 && *action == Restart);
        assert_eq!(restarts, [(3000, Restart), (3030, Restart)]);
    }
}
