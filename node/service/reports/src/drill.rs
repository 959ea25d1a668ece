//! Drills and their schedules, and the words for their plans and results.

use std::collections::HashSet;

use holdfast_context::Cluster;
use holdfast_ledger::drill::{
    self as stored, DrillPlan, DrillReport, DrillVerdict, drills, schedules,
};
use holdfast_mail::{MessageId, NodeId};
use holdfast_operations::Error;
use holdfast_operations::drill::plan::kind_name;
use holdfast_operations::drill::schedule;
use holdfast_report_proto::{Drill, DrillList, DrillSchedule};

/// Test messages (canaries) per second, unless an operator asks for another number.
pub const RATE: u32 = 5;

pub fn list(cluster: &Cluster) -> Result<DrillList, Error> {
    let view = cluster.view();
    let all = drills(&view)?;
    let schedules = schedules(&view)?.into_iter();
    Ok(DrillList {
        drills: all
            .into_iter()
            .map(|drill| report(cluster, drill))
            .collect(),
        schedules: schedules
            .map(|(name, schedule)| of_schedule(cluster, name, schedule))
            .collect(),
    })
}

pub fn find(cluster: &Cluster, id: MessageId) -> Result<Drill, Error> {
    let all = drills(&cluster.view())?;
    let found = all.into_iter().find(|drill| drill.id == id);
    let found = found.ok_or_else(|| Error::not_found("the drill is not known any more"))?;
    Ok(report(cluster, found))
}

/// A drill that has not begun.
pub fn planned(cluster: &Cluster, plan: &DrillPlan) -> Drill {
    let members = cluster.members();
    let name = |node: u64| crate::name_of(&members, NodeId(node));
    Drill {
        kind: kind_name(plan.kind()).to_owned(),
        nodes: plan.nodes.iter().map(|node| name(*node)).collect(),
        coordinator: name(plan.coordinator),
        region: plan.region.clone(),
        duration_ms: plan.duration_ms,
        rate: plan.rate,
        ..Drill::default()
    }
}

pub fn report(cluster: &Cluster, drill: stored::Drill) -> Drill {
    let under_way = drill.is_under_way(cluster.ledger_now());
    let mut events = drill.events;
    // The events come from several nodes and may arrive in another order.
    events.sort_by_key(|event| event.at_ms);
    Drill {
        id: drill.id.to_string(),
        began_at_ms: drill.began_at.0,
        under_way,
        events,
        report: drill.report,
        ..planned(cluster, &drill.plan)
    }
}

/// The last drill of each kind and region, for the status.
pub(super) fn last_of_each(cluster: &Cluster) -> Result<Vec<Drill>, Error> {
    let all = drills(&cluster.view())?;
    let mut seen = HashSet::new();
    let newest = all.into_iter().rev();
    let last = newest.filter(|drill| seen.insert((drill.plan.kind, drill.plan.region.clone())));
    Ok(last.map(|drill| report(cluster, drill)).collect())
}

fn of_schedule(cluster: &Cluster, name: String, schedule: stored::DrillSchedule) -> DrillSchedule {
    let time = schedule.time.as_ref();
    DrillSchedule {
        name,
        kind: kind_name(schedule.kind()).to_owned(),
        at: time.map(schedule::clock).unwrap_or_default(),
        days: time.map(schedule::days).unwrap_or_default(),
        left_out: match schedule.region.as_str() {
            "" => holdfast_operations::drill::plan::regions_left_out(cluster, schedule.kind()),
            _ => Vec::new(),
        },
        region: schedule.region,
        every_ms: schedule.every_ms,
        next_at_ms: schedule.next_at_ms,
        duration_ms: schedule.duration_ms,
        rate: schedule.rate,
        not_run: schedule.not_run,
        not_run_at_ms: schedule.not_run_at_ms,
    }
}

/// What the drill does. `time` is its duration in words.
pub fn plan(drill: &Drill, time: &str) -> String {
    let nodes = drill.nodes.join(", ");
    let what = match drill.kind.as_str() {
        "primary-outage" => "The primary of the test messages is down".to_owned(),
        "disk-full" => format!("The disk of {nodes} counts as full"),
        "node-blocked" => format!("The primary of the test messages refuses {nodes}"),
        "partition" => format!("{nodes} cut off from the other nodes"),
        _ => format!("{nodes} cut off from nodes and senders"),
    };
    format!(
        "{what} for {time}, with {} test messages per second. {} runs the drill.",
        drill.rate, drill.coordinator
    )
}

pub fn figures(report: &DrillReport) -> Vec<(&'static str, String)> {
    let mut figures = Vec::new();
    let mut time = |name, ms: Option<u64>| {
        if let Some(ms) = ms {
            figures.push((name, seconds(ms)));
        }
    };
    time("new leader after", report.leader_ms);
    time(
        "longest time without an accepted test message",
        report.accept_gap_ms,
    );
    time("delivery by another node after", report.takeover_ms);
    time("queue empty after", report.drain_ms);
    figures.push((
        "test messages",
        format!(
            "{} sent, {} accepted, {} delivered, {} lost, {} delivered twice",
            report.sent, report.accepted, report.delivered, report.lost, report.doubled
        ),
    ));
    figures.push(("deferred attempts", report.put_off.to_string()));
    figures
}

pub fn verdict(verdict: DrillVerdict) -> &'static str {
    match verdict {
        DrillVerdict::Passed => "passed",
        DrillVerdict::Failed => "failed",
        DrillVerdict::Stopped => "stopped",
        DrillVerdict::Unknown | DrillVerdict::Unspecified => "unknown",
    }
}

/// A drill's state, as programs read it too.
pub fn state_word(drill: &Drill) -> &'static str {
    match &drill.report {
        Some(report) => verdict(report.verdict()),
        None if drill.under_way => "under way",
        None => "unknown",
    }
}

pub fn seconds(ms: u64) -> String {
    format!("{}.{}s", ms / 1000, ms % 1000 / 100)
}

/// `node-loss of n2`
pub(crate) fn failure(drill: &Drill) -> String {
    match &drill.nodes[..] {
        [] => drill.kind.clone(),
        nodes => format!("{} of {}", drill.kind, nodes.join(", ")),
    }
}
