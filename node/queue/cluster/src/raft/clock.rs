//! The cluster's clock: the median of the voters' clocks.
//!
//! *Logged time*, the time stamp in the log entries, decides when mail expires and when a lease ends, and it never runs
//! back. A single leader with a clock in the wrong year would bounce all queued mail. So every answer to a heartbeat
//! has the time of the other node's clock, and a batch whose time is far from the median gets the median.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use holdfast_mail::{NodeId, Timestamp, mutant};
use holdfast_system::spawn;
use parking_lot::Mutex;
use tokio::time::Instant;

use super::standstill::StandstillFinder;

/// How far the time of a batch may be from the median, milliseconds. This is more than an answer takes, and less
/// than any duration that the ledger measures.
const SKEW_MAX_MS: u64 = 2_000;

/// How long a reported clock counts.
const REPORT_TTL: Duration = Duration::from_secs(60);

/// The clocks of the other nodes.
#[derive(Default)]
pub(crate) struct Clock {
    reports: Mutex<Reports>,
    pub(crate) standstills: StandstillFinder,
}

#[derive(Default)]
struct Reports {
    /// The reported time of each node, and when it arrived. The difference to this node's clock is not stored. If
    /// this node's clock jumped, stored differences would outvote the other clocks.
    clocks: BTreeMap<u64, (Timestamp, Instant)>,
    /// The last logged time, and when this node applied it.
    logged: Option<(Timestamp, Instant)>,
}

impl Clock {
    /// Records the time of a node's clock.
    pub(crate) fn record(&self, node: u64, theirs: Timestamp) {
        let mut reports = self.reports.lock();
        reports.clocks.insert(node, (theirs, Instant::now()));
    }

    /// Records the logged time after an entry was applied.
    pub(crate) fn logged(&self, at: Timestamp) {
        let agreed = self.reports.lock().agreed(now());
        self.standstills.note_entry(at, agreed);
        self.advance(at);
    }

    fn advance(&self, at: Timestamp) {
        let mut reports = self.reports.lock();
        if reports.logged.is_none_or(|(last, _)| at > last) {
            reports.logged = Some((at, Instant::now()));
        }
    }

    /// Records the logged time of a stored state or a snapshot. Its age is unknown, so it is only a lower bound.
    pub(crate) fn logged_earlier(&self, at: Timestamp) {
        self.standstills.note_state(at);
        if at > self.time() {
            self.advance(at);
        }
    }

    /// This node's clock, or the log's time if that is far ahead.
    pub(crate) fn ledger_now(&self) -> Timestamp {
        let (own, logged) = (now(), self.time());
        let is_behind = logged.0 > own.0.saturating_add(SKEW_MAX_MS);
        if is_behind && !mutant("ids-by-own-clock") {
            logged
        } else {
            own
        }
    }

    /// The time according to the log: the last logged time, plus the time since it was applied here. Before the
    /// first entry, this is this node's clock.
    pub(crate) fn time(&self) -> Timestamp {
        let logged = self.reports.lock().logged;
        logged.map_or_else(now, |(at, since)| at.plus(since.elapsed()))
    }

    /// How far other clocks are ahead of this node's, milliseconds. Only clocks that were reported within the last
    /// minute count.
    pub(crate) fn others(&self) -> Vec<(NodeId, i64)> {
        self.reports.lock().ahead_of(now())
    }

    /// Whether the clocks agree that it is later than in the log, because they were set forward.
    pub(crate) fn is_ahead_of_the_log(&self) -> bool {
        let own = now();
        let reports = self.reports.lock();
        let expected = reports.expected(own);
        expected.is_some_and(|expected| {
            reports.agreed(own).0 > shifted(own, expected).0.saturating_add(SKEW_MAX_MS)
        })
    }

    /// The time stamp for the log entry instead of `stamp`, if `stamp` is far off.
    ///
    /// If the clocks were ahead and were set back, the log is later than they are, and it never runs back. Logged time
    /// must not stop either until the clocks have caught up, because leases and sessions would not end. So it runs at
    /// half speed.
    pub(crate) fn correction(&self, stamp: Timestamp) -> Option<Timestamp> {
        let reports = self.reports.lock();
        let agreed = reports.agreed(now());
        if let Some((logged, since)) = reports.logged
            && logged.0 > agreed.0.saturating_add(SKEW_MAX_MS)
        {
            return Some(logged.plus(since.elapsed() / 2));
        }
        (agreed.0.abs_diff(stamp.0) > SKEW_MAX_MS).then_some(agreed)
    }
}

impl Reports {
    /// The median of all clocks, for a node whose clock says `own`.
    fn agreed(&self, own: Timestamp) -> Timestamp {
        let others = self.ahead_of(own).into_iter().map(|(_, ahead)| ahead);
        shifted(own, median(others.collect(), self.expected(own)))
    }

    /// How far the log's time is now ahead of `own`, milliseconds.
    fn expected(&self, own: Timestamp) -> Option<i64> {
        self.logged
            .map(|(at, since)| difference(at.plus(since.elapsed()), own))
    }

    /// How far the clocks that were reported within the last minute are now ahead of `own`, milliseconds.
    fn ahead_of(&self, own: Timestamp) -> Vec<(NodeId, i64)> {
        let fresh = self
            .clocks
            .iter()
            .filter(|(_, (_, at))| at.elapsed() < REPORT_TTL);
        let ahead = fresh.map(|(node, (reported, at))| {
            let by_now = reported.plus(at.elapsed());
            (NodeId(*node), difference(by_now, own))
        });
        ahead.collect()
    }
}

/// How far this process's clock is ahead of the machine's clock, milliseconds. Only sandboxes and tests set it.
static AHEAD_MS: AtomicI64 = AtomicI64::new(0);

const READ_EVERY: Duration = Duration::from_millis(200);

/// This node's own clock.
pub fn now() -> Timestamp {
    let wall = holdfast_system::now().0;
    Timestamp(wall.saturating_add_signed(AHEAD_MS.load(Ordering::Relaxed)))
}

/// Moves this process's clock by the milliseconds in `file`, so that days can pass in a sandbox. The file is read
/// before this returns, and again while the process runs. A missing file changes nothing.
pub fn follow(file: PathBuf) -> io::Result<()> {
    set(&file)?;
    spawn(async move {
        loop {
            tokio::time::sleep(READ_EVERY).await;
            if let Err(error) = set(&file) {
                tracing::warn!("{}: {error}; the clock was not changed", file.display());
            }
        }
    });
    Ok(())
}

/// Moves this process's clock by the milliseconds in `file`, once.
pub fn set(file: &Path) -> io::Result<()> {
    let text = match std::fs::read_to_string(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        read => read?,
    };
    let ms: i64 = text.trim().parse().map_err(io::Error::other)?;
    if AHEAD_MS.swap(ms, Ordering::Relaxed) != ms {
        tracing::warn!("this sandbox's clock is now {} s off", ms / 1000);
    }
    Ok(())
}

/// The median of this node's clock, which is 0, and the others'. With two different clocks in the middle, the one
/// nearer to the log's time counts, and without a logged time the earlier one. Mail that expires too late does less
/// harm than mail that expires too early.
fn median(mut clocks: Vec<i64>, expected: Option<i64>) -> i64 {
    clocks.push(0);
    clocks.sort_unstable();
    let upper = clocks[clocks.len() / 2];
    if clocks.len() % 2 == 1 {
        return upper;
    }
    let lower = clocks[clocks.len() / 2 - 1];
    match expected {
        Some(expected) if expected.abs_diff(upper) < expected.abs_diff(lower) => upper,
        _ => lower,
    }
}

/// How far `left` is ahead of `right`, milliseconds.
fn difference(left: Timestamp, right: Timestamp) -> i64 {
    let apart = i64::try_from(left.0.abs_diff(right.0)).unwrap_or(i64::MAX);
    if left < right { -apart } else { apart }
}

fn shifted(at: Timestamp, by: i64) -> Timestamp {
    Timestamp(at.0.saturating_add_signed(by))
}

#[cfg(test)]
mod tests {
    use super::*;

    const YEAR: i64 = 365 * 24 * 3600 * 1000;

    #[tokio::test]
    async fn the_log_is_told_when_the_clocks_were_set_forward_and_not_when_one_was() {
        let clock = Clock::default();
        let fair = now();
        assert!(!clock.is_ahead_of_the_log(), "nothing was logged");
        clock.logged(fair);
        assert!(!clock.is_ahead_of_the_log());
        assert!(clock.time().0.abs_diff(fair.0) < 1_000);
        clock.record(2, fair.plus(Duration::from_secs(86_400)));
        clock.record(3, fair);
        assert!(!clock.is_ahead_of_the_log(), "one is wrong");
        let clock = Clock::default();
        clock.logged(shifted(fair, -86_400_000));
        assert!(clock.is_ahead_of_the_log());
    }

    #[tokio::test(start_paused = true)]
    async fn the_log_goes_on_at_half_the_speed_while_the_clocks_catch_up_with_it() {
        use holdfast_system::simulated::{Machine, enter};
        let machine = std::sync::Arc::new(Machine::new(0, Instant::now(), 1_000_000_000, 7));
        enter(Some(machine));
        let clock = Clock::default();
        let hour = Duration::from_secs(3600);
        let ahead = now().plus(hour);
        clock.logged(ahead);
        let mut last = ahead;
        for _ in 0..60 {
            tokio::time::advance(Duration::from_secs(60)).await;
            let stamp = clock.correction(now()).expect("it is behind");
            assert_eq!(stamp, last.plus(Duration::from_secs(30)));
            clock.logged(stamp);
            last = stamp;
        }
        tokio::time::advance(hour).await;
        let caught_up = clock.correction(now());
        enter(None);
        assert_eq!(caught_up, None, "an hour later the clocks are as far");
    }

    #[test]
    fn one_wild_clock_of_three_has_no_say() {
        assert_eq!(median(vec![20, YEAR], None), 20);
        assert_eq!(median(vec![-YEAR, -5], None), -5);
        // This node's clock is wrong: both others are a year behind it.
        assert_eq!(median(vec![-YEAR, -YEAR + 20], None), -YEAR + 20);
    }

    #[test]
    fn between_two_clocks_the_log_decides_and_without_it_the_earlier() {
        assert_eq!(median(vec![YEAR], None), 0);
        assert_eq!(median(vec![YEAR], Some(YEAR - 5)), YEAR);
        assert_eq!(median(vec![-YEAR], Some(3)), 0);
        assert_eq!(median(vec![-YEAR], None), -YEAR);
        assert_eq!(median(vec![], Some(YEAR)), 0, "a sole voter has its own");
    }

    /// Between two heartbeats: the earlier reports must not jump with the clock.
    #[tokio::test(start_paused = true)]
    async fn a_clock_that_jumps_is_corrected_before_anything_more_is_heard_of_the_others() {
        use holdfast_system::simulated::{Machine, enter};
        let machine = std::sync::Arc::new(Machine::new(0, Instant::now(), 1_000_000_000, 7));
        enter(Some(machine.clone()));
        let clock = Clock::default();
        clock.record(2, now());
        clock.record(3, now());
        let fair = now();
        machine.set_skew(10 * YEAR);
        let corrected = clock.correction(now());
        machine.set_skew(-YEAR / 100_000);
        let back = clock.correction(now());
        enter(None);
        let close =
            |at: Option<Timestamp>| at.is_some_and(|at| at.0.abs_diff(fair.0) <= SKEW_MAX_MS);
        assert!(close(corrected), "{corrected:?}, and it is {fair:?}");
        assert!(close(back), "{back:?}, and it is {fair:?}");
    }

    #[test]
    fn a_stamp_that_is_far_off_is_corrected_and_a_fair_one_is_kept() {
        let clock = Clock::default();
        let now = now();
        clock.record(2, now);
        clock.record(3, now.plus(Duration::from_millis(300)));
        let [(NodeId(2), same), (NodeId(3), ahead)] = clock.others()[..] else {
            panic!("both are told")
        };
        assert!(same.abs() < 100 && (ahead - 300).abs() < 100);
        assert_eq!(clock.correction(now), None);
        let wild = now.plus(Duration::from_secs(86_400));
        let corrected = clock.correction(wild).expect("it is far off");
        assert!(corrected.0.abs_diff(now.0) <= SKEW_MAX_MS);
        assert!(clock.correction(Timestamp(5)).is_some());
    }
}
