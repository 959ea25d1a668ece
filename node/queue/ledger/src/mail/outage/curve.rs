//! The number of an outage's messages over time, as a few points.
//!
//! No accepted message writes here. While the primary is down, each check of it adds a point. Afterwards, ended mail
//! adds points every few seconds at most.

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::{Outage, QueuePoint};
use crate::{Kv, KvError, KvRead, Seq, row, tables};

/// Points of one outage. Each takes about 15 bytes.
const POINTS_MAX: usize = 48;

/// Mail that ends within one period of this length adds no further points.
const PERIOD_MS: u64 = 5_000;

/// The oldest first, and up to `now` while mail waits. Empty: the outage has no curve.
pub fn outage_curve(
    kv: &dyn KvRead,
    domain: &Domain,
    outage: &Outage,
    now: Timestamp,
) -> Result<Vec<QueuePoint>, KvError> {
    let key = tables::outage_curve(domain, outage.id);
    let Some(proto::OutageCurveRow { mut points }) = row::get(kv, &key)? else {
        return Ok(Vec::new());
    };
    let is_down = outage.until.is_none();
    let counted_at = outage.counted_at.filter(|_| !is_down);
    let goes_on = is_down || outage.waiting > 0;
    for at in counted_at.into_iter().chain(goes_on.then_some(now)) {
        push(&mut points, point(at.0, outage.waiting, is_down));
    }
    Ok(points)
}

pub(super) fn point(at_ms: u64, messages: u64, is_down: bool) -> QueuePoint {
    QueuePoint {
        at_ms,
        messages,
        is_down,
    }
}

/// The time for which the count of an ended outage has stayed the same. Without these two points, a pause before the
/// delivery would be drawn as a slow delivery. `None`: the time is short, or not known.
pub(super) fn plateau(outage: &proto::Outage, now: Timestamp) -> Option<[QueuePoint; 2]> {
    let is_known = outage.until_ms != 0 && outage.counted_ms != 0;
    let is_long = outage.counted_ms / PERIOD_MS < now.0 / PERIOD_MS;
    (is_known && is_long)
        .then(|| [outage.counted_ms, now.0].map(|at| point(at, outage.waiting, false)))
}

pub(super) fn add(
    kv: &mut dyn Kv,
    domain: &Domain,
    outage: u64,
    new: &[QueuePoint],
) -> Result<(), KvError> {
    let key = tables::outage_curve(domain, Seq(outage));
    let mut curve: proto::OutageCurveRow = row::get(kv, &key)?.unwrap_or_default();
    for point in new {
        push(&mut curve.points, *point);
        thin(&mut curve.points);
    }
    row::put(kv, &key, &curve);
    Ok(())
}

/// Keeps the points in order, also if a reader's clock is behind the logged time.
fn push(points: &mut Vec<QueuePoint>, mut point: QueuePoint) {
    point.at_ms = point.at_ms.max(points.last().map_or(0, |last| last.at_ms));
    if points.last() != Some(&point) {
        points.push(point);
    }
}

/// If there is a point too many, removes the one that changes the drawing least. The ends and the highest point stay.
/// A point at which the primary fails or returns is removed last.
fn thin(points: &mut Vec<QueuePoint>) {
    if points.len() <= POINTS_MAX {
        return;
    }
    let highest = (0..points.len()).max_by_key(|&at| points[at].messages);
    let weight = |&at: &usize| {
        let (before, this, after) = (points[at - 1], points[at], points[at + 1]);
        let offset = |to: QueuePoint| {
            let time = i128::from(to.at_ms) - i128::from(before.at_ms);
            (time, i128::from(to.messages) - i128::from(before.messages))
        };
        let ((x1, y1), (x2, y2)) = (offset(this), offset(after));
        let is_change = this.is_down != before.is_down;
        // The shortest state, or the smallest triangle with the two neighbours.
        let size = if is_change {
            x2.abs_diff(x1)
        } else {
            x1.saturating_mul(y2).abs_diff(x2.saturating_mul(y1))
        };
        (highest == Some(at), is_change, size)
    };
    if let Some(lightest) = (1..points.len() - 1).min_by_key(weight) {
        points.remove(lightest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn thinned(all: impl Iterator<Item = QueuePoint>) -> Vec<QueuePoint> {
        let mut points = Vec::new();
        for point in all {
            push(&mut points, point);
            thin(&mut points);
            assert!(points.len() <= POINTS_MAX);
        }
        points
    }

    #[test]
    fn a_long_outage_keeps_its_ends_its_bends_and_its_return() {
        let at = |time: u64| match time {
            0..=1_000 => point(time, 0, true),
            1_001..=2_000 => point(time, time - 1_000, true),
            2_001..=3_000 => point(time, 1_000, time < 2_500),
            _ => point(time, 4_000 - time, false),
        };
        let points = thinned((0..=4_000).map(at));
        for time in [0, 1_000, 2_000, 2_500, 3_000, 4_000] {
            assert!(points.contains(&at(time)), "{time}");
        }
    }

    #[test]
    fn a_flapping_primary_keeps_the_bound_and_the_highest_point() {
        let at = |time: u64| point(time, if time == 77 { 9 } else { 1 }, time.is_multiple_of(2));
        assert!(thinned((0..1_000).map(at)).contains(&at(77)));
    }
}
