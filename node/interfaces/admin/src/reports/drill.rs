//! A drill and its report in words.

use holdfast_admin_proto::Drill;
use holdfast_proto::ledger::{DrillReport, DrillVerdict};

/// Canaries per second, unless an operator asks for another number.
pub const RATE: u32 = 5;

/// What the drill does. `time` is its duration in words.
#[must_use]
pub fn plan(drill: &Drill, time: &str) -> String {
    let what = match drill.kind.as_str() {
        "primary-outage" => "The primary of the canaries is down".to_owned(),
        "disk-full" => format!("The disk of {} counts as full", drill.nodes.join(", ")),
        "node-blocked" => format!(
            "The primary of the canaries refuses {}",
            drill.nodes.join(", ")
        ),
        "partition" => format!("{} cut off from the other nodes", drill.nodes.join(", ")),
        _ => format!("{} cut off from nodes and senders", drill.nodes.join(", ")),
    };
    format!(
        "{what} for {time}, with {} canaries per second. {} runs the drill.",
        drill.rate, drill.conductor
    )
}

/// The measurements.
#[must_use]
pub fn figures(report: &DrillReport) -> Vec<(&'static str, String)> {
    let mut figures = Vec::new();
    let mut time = |name, ms: Option<u64>| {
        if let Some(ms) = ms {
            figures.push((name, seconds(ms)));
        }
    };
    time("new leader after", report.leader_ms);
    time(
        "longest time without an accepted canary",
        report.accept_gap_ms,
    );
    time("delivery by another node after", report.takeover_ms);
    time("queue empty after", report.drain_ms);
    figures.push((
        "canaries",
        format!(
            "{} sent, {} accepted, {} delivered, {} lost, {} delivered twice",
            report.sent, report.accepted, report.delivered, report.lost, report.doubled
        ),
    ));
    figures.push(("deferred attempts", report.put_off.to_string()));
    figures
}

#[must_use]
pub fn verdict(verdict: DrillVerdict) -> &'static str {
    match verdict {
        DrillVerdict::Passed => "passed",
        DrillVerdict::Failed => "failed",
        DrillVerdict::Stopped => "stopped",
        DrillVerdict::Unknown | DrillVerdict::Unspecified => "unknown",
    }
}

/// A drill's state, as programs read it too.
#[must_use]
pub fn state_word(drill: &Drill) -> &'static str {
    match &drill.report {
        Some(report) => verdict(report.verdict()),
        None if drill.under_way => "under way",
        None => "unknown",
    }
}

#[must_use]
pub fn seconds(ms: u64) -> String {
    format!("{}.{}s", ms / 1000, ms % 1000 / 100)
}
