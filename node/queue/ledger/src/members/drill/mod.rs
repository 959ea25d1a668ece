//! Drills: simulated failures, and their results.
//!
//! The ledger has the drills so that only one runs at a time, so that every node can show it, and so that the
//! report survives the node that runs the drill. The ledger causes no failure. The node that runs the drill asks
//! the others to simulate one, and each of them stops by itself when its time is over.

pub(crate) mod apply;

use std::time::Duration;

use holdfast_mail::{MessageId, Timestamp};
use holdfast_proto::ledger as proto;

use crate::{KvError, KvRead, Undecodable, row, tables};

pub use proto::{
    DrillEvent, DrillKind, DrillPlan, DrillReport, DrillSchedule, DrillTime, DrillVerdict,
};

/// The domain of the test messages. It never exists (RFC 2606 section 2).
pub const DRILL_DOMAIN: &str = "drill.invalid";

/// The longest failure of a drill: long enough for every time-out, and short enough that an operator watches to the
/// end.
pub const DRILL_TIME_MAX: Duration = Duration::from_secs(30 * 60);

/// How long a drill may take in addition: test messages before the failure, then catching up and counting. If a
/// drill has not ended after that, the node that runs it has failed.
pub const DRILL_REST_MAX: Duration = Duration::from_secs(5 * 60);

/// Test messages per second: enough to measure a gap of 20 ms, and very few compared with real mail.
pub const DRILL_RATE_MAX: u32 = 50;

/// How many drills are kept with their reports: a weekly one for a year.
pub const DRILLS_KEPT: usize = 52;

/// Events of one drill. The next constant limits the bytes of each.
pub const DRILL_EVENTS_MAX: usize = 200;
pub const DRILL_EVENT_BYTES_MAX: usize = 200;

/// Schedules: more than one for each kind and region.
pub const SCHEDULES_MAX: usize = 50;

/// The shortest time between two drills of a schedule.
pub const SCHEDULE_EVERY_MIN: Duration = Duration::from_secs(3600);

/// The longest name of a time zone, bytes.
const ZONE_BYTES_MAX: usize = 64;

/// The kinds, as people type them.
pub const KINDS: [(DrillKind, &str); 7] = [
    (DrillKind::LeaderLoss, "leader-loss"),
    (DrillKind::NodeLoss, "node-loss"),
    (DrillKind::RegionLoss, "region-loss"),
    (DrillKind::Partition, "partition"),
    (DrillKind::PrimaryOutage, "primary-outage"),
    (DrillKind::DiskFull, "disk-full"),
    (DrillKind::NodeBlocked, "node-blocked"),
];

pub fn kind(name: &str) -> Option<DrillKind> {
    let known = KINDS.iter().find(|(_, known)| *known == name);
    known.map(|(kind, _)| *kind)
}

pub fn kind_name(kind: DrillKind) -> &'static str {
    let known = KINDS.iter().find(|(known, _)| *known == kind);
    known.map_or("unknown", |(_, name)| name)
}

#[derive(Clone, Debug, PartialEq)]
pub struct Drill {
    /// A new id from the node that runs the drill. Ids sort by time.
    pub id: MessageId,
    pub plan: DrillPlan,
    pub began_at: Timestamp,
    pub events: Vec<DrillEvent>,
    /// `None` until the drill has ended.
    pub report: Option<DrillReport>,
}

impl Drill {
    /// Whether the drill is running at `now`. A drill whose node has failed does not run for ever.
    pub fn is_under_way(&self, now: Timestamp) -> bool {
        self.report.is_none() && now < self.over_at()
    }

    /// The latest end of the drill.
    pub fn over_at(&self) -> Timestamp {
        let lasts = Duration::from_millis(self.plan.duration_ms);
        self.began_at.plus(lasts + DRILL_REST_MAX)
    }
}

/// The stored drills, the oldest first.
pub fn drills(kv: &dyn KvRead) -> Result<Vec<Drill>, KvError> {
    row::list(kv, tables::DRILLS, &[], usize::MAX, |key, value| {
        let row: proto::DrillRow = row::decode(key, value)?;
        Ok(Drill {
            id: tables::id_of(key)?,
            plan: row.plan.unwrap_or_default(),
            began_at: Timestamp(row.began_at_ms),
            events: row.events,
            report: row.report,
        })
    })
}

/// The schedules by name.
pub fn schedules(kv: &dyn KvRead) -> Result<Vec<(String, DrillSchedule)>, KvError> {
    row::list(kv, tables::SCHEDULES, &[], usize::MAX, |key, value| {
        Ok((tables::name_of(key)?.to_owned(), row::decode(key, value)?))
    })
}

/// Whether the time of day exists, and the texts are short enough to be stored.
pub(crate) fn has_valid_times(schedule: &DrillSchedule) -> bool {
    let is_valid = |time: &DrillTime| {
        time.minute < 24 * 60 && time.weekdays < 1 << 7 && time.zone.len() <= ZONE_BYTES_MAX
    };
    schedule.time.as_ref().is_none_or(is_valid) && schedule.not_run.len() <= DRILL_EVENT_BYTES_MAX
}

/// Refuses a kind that this version does not know, because only some nodes would simulate it.
pub(crate) fn known_kind(kind: i32) -> Result<(), Undecodable> {
    match DrillKind::try_from(kind) {
        Ok(kind) if kind != DrillKind::Unspecified => Ok(()),
        _ => Err(Undecodable::unknown("drill")),
    }
}

/// Whether a failure may last this long, with this many test messages per second.
pub(crate) fn is_within_limits(duration_ms: u64, rate: u32) -> bool {
    let longest = u64::try_from(DRILL_TIME_MAX.as_millis()).unwrap_or(u64::MAX);
    (1..=longest).contains(&duration_ms) && (1..=DRILL_RATE_MAX).contains(&rate)
}
