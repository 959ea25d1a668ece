//! `holdfast drill`: runs, stops and schedules simulated failures.

use std::time::Duration;

use holdfast_admin_proto as wire;
use holdfast_cluster::now;
use holdfast_context::Cluster;
use holdfast_ledger::members::drill::{DrillKind, DrillSchedule, SCHEDULE_EVERY_MIN};
use holdfast_ledger::{Command, Effect, PLAN_NAME_BYTES_MAX, Refusal};
use holdfast_mail::Timestamp;
use holdfast_operations::drill::plan::{self, DrillRequest};
use holdfast_operations::drill::{control, schedule};
use holdfast_operations::{Error, Person};
use holdfast_reports::{ResultStream, drill};
use holdfast_system::spawn;
use tokio::sync::{broadcast, mpsc};
use tokio::time::{MissedTickBehavior, interval};

use crate::pages;

/// How often a running drill is read, besides after each change.
const POLL_EVERY: Duration = Duration::from_millis(200);

/// Begins a drill and reports each change of it. A dry run only reports the plan.
pub(super) async fn run(
    cluster: Cluster,
    person: &Person,
    request: wire::DrillRunRequest,
) -> Result<ResultStream<wire::Drill>, Error> {
    let plan = control::prepare(&cluster, &drill_request(&request)).await?;
    if request.dry_run {
        return Ok(pages::ready(vec![drill::planned(&cluster, &plan)]));
    }
    let mut effects = cluster.effects(|it| matches!(it, Effect::DrillChanged));
    let id = control::begin(&cluster, person, plan).await?;
    let (progress, steps) = mpsc::channel(16);
    spawn(async move {
        let mut ticks = interval(POLL_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last = None;
        loop {
            let found = drill::find(&cluster, id);
            let is_over = !matches!(&found, Ok(drill) if drill.under_way);
            if last.as_ref() != found.as_ref().ok() || is_over {
                last = found.as_ref().ok().cloned();
                if progress.send(found).await.is_err() || is_over {
                    return;
                }
            }
            tokio::select! {
                _ = ticks.tick() => {}
                effect = effects.recv() => if matches!(effect, Err(broadcast::error::RecvError::Closed)) {
                    return;
                },
            }
        }
    });
    Ok(steps)
}

pub(super) async fn stop(cluster: &Cluster, person: &Person) -> Result<wire::Drill, Error> {
    Ok(drill::report(
        cluster,
        control::stop(cluster, person, control::running(cluster)?).await?,
    ))
}

pub(super) async fn set_schedule(
    cluster: &Cluster,
    person: &Person,
    set: wire::DrillSchedule,
) -> Result<(), Error> {
    let schedule = match set.every_ms {
        0 => None,
        _ => Some(schedule_from_wire(cluster, &set)?),
    };
    let name = set.name;
    let is_removed = schedule.is_none();
    let command = Command::ScheduleDrill {
        name: name.clone(),
        schedule,
    };
    match person.propose(cluster, command).await {
        // `Malformed` means an invalid name, which no schedule has either.
        Err(Error {
            reason: Some(Refusal::UnknownDrill | Refusal::Malformed),
            ..
        }) if is_removed => Err(Error::not_found(format!(
            "there is no schedule {name}; nothing was changed"
        ))
        .operator_fix("list the schedules: holdfast drill schedule list")),
        outcome => outcome.map(drop),
    }
}

/// Checks a schedule as a single drill is checked. The failing nodes are chosen at each run.
fn schedule_from_wire(
    cluster: &Cluster,
    set: &wire::DrillSchedule,
) -> Result<DrillSchedule, Error> {
    check_schedule(&set.name, set.every_ms)?;
    let drill_request = drill_request(&wire::DrillRunRequest {
        kind: set.kind.clone(),
        region: set.region.clone(),
        duration_ms: set.duration_ms,
        rate: set.rate,
        ..wire::DrillRunRequest::default()
    });
    let members = cluster.members();
    let regions = members.iter().map(|member| member.region.as_str());
    plan::check(&drill_request, &regions.collect())?;
    let time = match set.at.as_str() {
        "" if set.days.is_empty() => None,
        "" => {
            let why = "a schedule with days needs a time of day";
            let fix = "--at 03:00";
            return Err(Error::wrong(why).operator_fix(fix));
        }
        at => Some(schedule::parse(at, &set.days)?),
    };
    let next = match (set.next_at_ms, &time) {
        (0, None) => now().plus(Duration::from_millis(set.every_ms)),
        (at, None) => Timestamp(at),
        // The first run is at that time of day, and not before the requested start.
        (at, Some(time)) => {
            let from = now().max(Timestamp(at.saturating_sub(1)));
            schedule::first(time, from)?
        }
    };
    Ok(DrillSchedule {
        kind: drill_request.kind.into(),
        region: drill_request.region,
        every_ms: set.every_ms,
        next_at_ms: next.0,
        duration_ms: set.duration_ms,
        rate: set.rate,
        time,
        ..DrillSchedule::default()
    })
}

/// Checks what the ledger checks too, with errors that say what to run.
fn check_schedule(name: &str, every_ms: u64) -> Result<(), Error> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if !(1..=PLAN_NAME_BYTES_MAX).contains(&name.len()) || !name.bytes().all(is_plain) {
        return Err(Error::wrong(format!(
            "{name:?} is not a valid name for a schedule: use 1 to {PLAN_NAME_BYTES_MAX} letters, digits and ._-"
        )));
    }
    if u128::from(every_ms) < SCHEDULE_EVERY_MIN.as_millis() {
        let why = format!(
            "scheduled drills must be at least {} minutes apart, so that delivery \
             can recover in between",
            SCHEDULE_EVERY_MIN.as_secs() / 60
        );
        let fix = "--every 1h, or more";
        return Err(Error::wrong(why).operator_fix(fix));
    }
    Ok(())
}

fn drill_request(request: &wire::DrillRunRequest) -> DrillRequest {
    let kind = plan::kind(&request.kind).unwrap_or(DrillKind::Unspecified);
    DrillRequest {
        kind,
        region: request.region.clone(),
        node: request.node.clone(),
        lasts: Duration::from_millis(request.duration_ms),
        rate: request.rate,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_that_the_ledger_would_call_malformed_is_refused_in_words() {
        let hour = 3_600_000;
        check_schedule("weekly_eu-1.0", hour).unwrap();
        let why = crate::text_for_operators(&check_schedule("weekly", hour - 1).unwrap_err());
        assert!(why.contains("at least 60 minutes apart"), "{why}");
        assert!(why.contains("\nfix: --every 1h"), "{why}");
        for name in ["", "every week", "wöchentlich", &"x".repeat(65)] {
            let why = check_schedule(name, hour).unwrap_err().why;
            assert!(why.contains("is not a valid name for a schedule"), "{why}");
        }
    }
}
