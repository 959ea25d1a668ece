//! Events about drills.

use std::collections::BTreeMap;

use holdfast_context::Cluster;
use holdfast_ledger::members::drill::{self, DrillVerdict};
use holdfast_mail::Timestamp;
use holdfast_operations::Error;
use holdfast_report_proto as report;

use super::{Events, kinds};

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Drill {
    pub(super) kind: String,
    /// The time of the drill's last event.
    pub(super) at: Timestamp,
    /// What fails, in words.
    pub(super) what: String,
    /// The verdict and its reason. `None`: the drill is running, or its end is not known.
    pub(super) ended: Option<(DrillVerdict, String)>,
    pub(super) under_way: bool,
}

pub(super) fn stored(cluster: &Cluster) -> Result<BTreeMap<String, Drill>, Error> {
    let all = drill::drills(&cluster.view())?.into_iter();
    let listed = all.map(|drill| crate::drill::report(cluster, drill));
    Ok(listed
        .map(|drill| (drill.id.clone(), snapshot(&drill)))
        .collect())
}

fn snapshot(drill: &report::Drill) -> Drill {
    let report = drill.report.as_ref();
    let noted_ms = drill.events.last().map_or(0, |event| event.at_ms);
    Drill {
        kind: drill.kind.clone(),
        at: Timestamp(drill.began_at_ms.saturating_add(noted_ms)),
        what: crate::drill::failure(drill),
        ended: report.map(|report| (report.verdict(), report.why.clone())),
        under_way: drill.under_way,
    }
}

/// The drills that the first pass leaves out: all but a running one, and those that failed without a later success.
pub(super) fn settled(drills: &BTreeMap<String, Drill>) -> BTreeMap<String, Drill> {
    let failed = failed_last(drills);
    let is_old =
        |(id, drill): &(&String, &Drill)| !drill.under_way && !failed.contains(&id.as_str());
    let old = drills.iter().filter(is_old);
    old.map(|(id, drill)| (id.clone(), drill.clone())).collect()
}

/// The kind of each drill that has failed and not passed since, and what has happened.
pub(crate) fn failures(cluster: &Cluster) -> Result<Vec<(String, String)>, Error> {
    let drills = stored(cluster)?;
    let describe = |id: &str| {
        let Drill { kind, ended, .. } = drills.get(id)?;
        let (_, why) = ended.as_ref()?;
        Some((kind.clone(), format!("the drill {kind} has failed: {why}")))
    };
    Ok(failed_last(&drills)
        .into_iter()
        .filter_map(describe)
        .collect())
}

/// The drills that failed, if no drill of the same kind has ended since: as the alert HoldfastDrillFailed.
fn failed_last(drills: &BTreeMap<String, Drill>) -> Vec<&str> {
    let mut last: BTreeMap<&str, (&str, bool)> = BTreeMap::new();
    for (id, drill) in drills {
        let failed = match drill.ended {
            Some((DrillVerdict::Failed, _)) => true,
            Some((DrillVerdict::Passed, _)) => false,
            _ => continue,
        };
        last.insert(drill.kind.as_str(), (id.as_str(), failed));
    }
    let failed = last.into_values().filter(|(_, failed)| *failed);
    failed.map(|(id, _)| id).collect()
}

impl Events {
    pub(super) fn of_drill(&mut self, was: Option<&Drill>, is: &Drill) {
        let what = &is.what;
        if is.under_way && was.is_none() {
            let text = format!("a drill is running, {what}: what fails may be simulated");
            self.add(kinds::DRILL_BEGUN, false, text);
        }
        let (Some((verdict, why)), true) = (&is.ended, was.is_none_or(|was| was.ended.is_none()))
        else {
            return;
        };
        let (word, good, alert) = match verdict {
            DrillVerdict::Passed => ("has passed", true, ""),
            DrillVerdict::Failed => ("failed", false, kinds::DRILL_ENDED.alert),
            DrillVerdict::Stopped => ("was stopped", true, ""),
            DrillVerdict::Unknown | DrillVerdict::Unspecified => ("has no result", false, ""),
        };
        let text = format!("the drill is over; {what} {word}: {why}");
        let event = self.add(kinds::DRILL_ENDED, good, text);
        event.alert = alert.into();
        if was.is_none() {
            event.at_ms = is.at.0;
        }
    }
}
