//! BeginDrill, NoteDrill, EndDrill and ScheduleDrill: record drills, their reports and their schedules.

use holdfast_mail::MessageId;
use holdfast_proto::ledger as proto;

use super::{
    DRILL_EVENT_BYTES_MAX, DRILL_EVENTS_MAX, DRILLS_KEPT, DrillEvent, DrillKind, DrillPlan,
    DrillReport, DrillSchedule, SCHEDULE_EVERY_MIN, SCHEDULES_MAX, drills, has_valid_times,
    is_within_limits,
};
use crate::customers::plan::is_name;
use crate::{Effect, Kv, KvError, Refusal, Reply, Tx, refuse, row, tables};

/// The number of seconds in a report: those of the longest drill, with the time before and after.
const SECONDS_MAX: usize = 3_600;

pub(crate) fn begin(tx: &mut Tx<'_>, id: MessageId, plan: &DrillPlan) -> Result<Reply, KvError> {
    let nodes_fail = plan.kind() != DrillKind::PrimaryOutage;
    if !is_within_limits(plan.duration_ms, plan.rate)
        || plan.nodes.is_empty() == nodes_fail
        || plan.nodes.contains(&plan.coordinator)
    {
        return refuse(Refusal::Malformed);
    }
    let known = drills(tx.kv)?;
    if known.iter().any(|drill| drill.id == id) {
        return refuse(Refusal::Malformed);
    }
    if known.iter().any(|drill| drill.is_under_way(tx.now)) {
        return refuse(Refusal::DrillUnderWay);
    }
    let unneeded = (known.len() + 1).saturating_sub(DRILLS_KEPT);
    for old in &known[..unneeded] {
        tx.kv.delete(&tables::drill(old.id));
    }
    let row = proto::DrillRow {
        plan: Some(plan.clone()),
        began_at_ms: tx.now.0,
        ..proto::DrillRow::default()
    };
    row::put(tx.kv, &tables::drill(id), &row);
    tx.effects.push(Effect::DrillChanged);
    Ok(Reply::Done)
}

pub(crate) fn note(tx: &mut Tx<'_>, id: MessageId, event: &DrillEvent) -> Result<Reply, KvError> {
    let Some(mut row) = unfinished_row(tx.kv, id)? else {
        return refuse(Refusal::UnknownDrill);
    };
    if row.events.len() >= DRILL_EVENTS_MAX || event.what.len() > DRILL_EVENT_BYTES_MAX {
        return refuse(Refusal::Malformed);
    }
    row.events.push(event.clone());
    row::put(tx.kv, &tables::drill(id), &row);
    tx.effects.push(Effect::DrillChanged);
    Ok(Reply::Done)
}

/// The first report counts. It comes from the node that runs the drill, or from one that noticed the loss of that
/// node.
pub(crate) fn end(tx: &mut Tx<'_>, id: MessageId, report: &DrillReport) -> Result<Reply, KvError> {
    let Some(mut row) = unfinished_row(tx.kv, id)? else {
        return refuse(Refusal::UnknownDrill);
    };
    let is_long = |seconds: &Vec<u32>| seconds.len() > SECONDS_MAX;
    if report.why.len() > DRILL_EVENT_BYTES_MAX
        || is_long(&report.accepted_per_s)
        || is_long(&report.delivered_per_s)
    {
        return refuse(Refusal::Malformed);
    }
    row.report = Some(report.clone());
    row::put(tx.kv, &tables::drill(id), &row);
    tx.effects.push(Effect::DrillChanged);
    Ok(Reply::Done)
}

pub(crate) fn schedule(
    tx: &mut Tx<'_>,
    name: &str,
    schedule: Option<&DrillSchedule>,
) -> Result<Reply, KvError> {
    if !is_name(name) {
        return refuse(Refusal::Malformed);
    }
    let key = tables::schedule(name);
    match schedule {
        None if !row::exists(tx.kv, &key)? => return refuse(Refusal::UnknownDrill),
        None => tx.kv.delete(&key),
        Some(schedule) => {
            let often = u128::from(schedule.every_ms) < SCHEDULE_EVERY_MIN.as_millis();
            let is_valid = is_within_limits(schedule.duration_ms, schedule.rate);
            if often || !is_valid || !has_valid_times(schedule) {
                return refuse(Refusal::Malformed);
            }
            let is_full = tx.kv.scan(tables::SCHEDULES, &[], SCHEDULES_MAX)?.len() == SCHEDULES_MAX;
            if is_full && !row::exists(tx.kv, &key)? {
                return refuse(Refusal::TooManySchedules);
            }
            row::put(tx.kv, &key, schedule);
        }
    }
    tx.effects.push(Effect::DrillChanged);
    Ok(Reply::Done)
}

fn unfinished_row(kv: &dyn Kv, id: MessageId) -> Result<Option<proto::DrillRow>, KvError> {
    let row: Option<proto::DrillRow> = row::get(kv, &tables::drill(id))?;
    Ok(row.filter(|row| row.report.is_none()))
}
