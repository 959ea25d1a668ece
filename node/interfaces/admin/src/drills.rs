//! `holdfast drill`.

use std::time::Duration;

use holdfast_admin_proto as wire;
use holdfast_cluster::{now, random_id};
use holdfast_context::Cluster;
use holdfast_context::fault_injector::DRILL_LEASE;
use holdfast_ledger::members::drill::{
    Drill, DrillKind, DrillPlan, DrillSchedule, SCHEDULE_EVERY_MIN, drills, schedules,
};
use holdfast_ledger::{Command, PLAN_NAME_OCTETS_MAX, Refusal};
use holdfast_mail::{MessageId, NodeId, Timestamp};
use holdfast_operations::drill::plan::{DrillRequest, kind_name};
use holdfast_operations::drill::{plan, schedule};
use holdfast_operations::{Error, Kind, Person, is_no_rehearsal};
use tokio::sync::{broadcast, mpsc};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::Pieces;

/// How often a running drill is read, besides after each change.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// How long this node may take to apply what the cluster has committed.
const APPLY_TIME_MAX: Duration = Duration::from_secs(10);

/// Begins a drill and reports each change of it. A dry run only reports the plan.
pub async fn run(
    cluster: Cluster,
    person: &Person,
    request: wire::DrillRunRequest,
) -> Result<Pieces<wire::Drill>, Error> {
    is_no_rehearsal(&cluster)?;
    let plan = plan::make(&cluster, &drill_request(&request))
        .await
        .map_err(not_begun)?;
    let (progress, steps) = mpsc::channel(16);
    if request.dry_run {
        let would = wire::Drill {
            rate: plan.rate,
            ..planned(&cluster, &plan)
        };
        // There is room for it.
        let _gone = progress.send(Ok(would)).await;
        return Ok(steps);
    }
    let mut effects = cluster.effects();
    let id = MessageId::new(now(), random_id());
    person
        .propose(&cluster, Command::BeginDrill { id, plan })
        .await?;
    tokio::spawn(async move {
        let mut ticks = interval(LOOK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last = None;
        let begun = Instant::now();
        loop {
            let found = find(&cluster, id);
            // The entry is committed. This node applies it a moment later.
            if last.is_none() && found.is_err() && begun.elapsed() < APPLY_TIME_MAX {
                ticks.tick().await;
                continue;
            }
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

pub fn list(cluster: &Cluster) -> Result<wire::DrillList, Error> {
    let view = cluster.view();
    let all = drills(&view)?;
    let schedules = schedules(&view)?.into_iter();
    Ok(wire::DrillList {
        drills: all
            .into_iter()
            .map(|drill| to_wire(cluster, drill))
            .collect(),
        schedules: schedules
            .map(|(name, schedule)| schedule_to_wire(name, schedule))
            .collect(),
    })
}

/// Ends the failure at every node that answers.
pub async fn stop(cluster: &Cluster, person: &Person) -> Result<wire::Drill, Error> {
    let open = cluster.drill_under_way()?;
    let drill = open.ok_or_else(|| Error::not_found("No drill is running."))?;
    let members = cluster.members();
    let stops = members
        .iter()
        .map(|member| cluster.inject_at(member.id, drill.id, Duration::ZERO));
    let done = futures::future::join_all(stops).await;
    let failed: Vec<String> = members
        .iter()
        .zip(done)
        .filter_map(|(member, done)| Some(format!("{}: {}", member.name, done.err()?)))
        .collect();
    let stopped = format!("drill {} stopped", kind_name(drill.plan.kind()));
    person.notes(cluster, stopped).await;
    if !failed.is_empty() {
        return Err(Error::unavailable(format!(
            "not every node was reached ({}). These nodes end the drill by themselves, {} s after they last heard from \
                 the node that runs it",
            failed.join("; "),
            DRILL_LEASE.as_secs()
        )));
    }
    Ok(to_wire(cluster, drill))
}

pub(super) async fn set_schedule(
    cluster: &Cluster,
    person: &Person,
    set: wire::DrillSchedule,
) -> Result<(), Error> {
    let schedule = match set.every_ms {
        0 => None,
        _ => Some(scheduled(cluster, &set)?),
    };
    let name = set.name;
    let is_removed = schedule.is_none();
    let command = Command::ScheduleDrill {
        name: name.clone(),
        schedule,
    };
    match person.propose(cluster, command).await {
        // Of a name that none can have, too.
        Err(Error {
            reason: Some(Refusal::UnknownDrill | Refusal::Malformed),
            ..
        }) if is_removed => Err(Error::not_found(format!(
            "there is no schedule {name}; nothing was changed\nfix: see which there are: holdfast drill \
                     schedule list"
        ))),
        outcome => outcome.map(drop),
    }
}

/// The same checks as of a drill that is run; who fails is decided each time.
fn scheduled(cluster: &Cluster, set: &wire::DrillSchedule) -> Result<DrillSchedule, Error> {
    check_schedule(&set.name, set.every_ms).map_err(Error::wrong)?;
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
            return Err(Error::wrong(
                "a schedule with days needs a time of day\nfix: --at 03:00",
            ));
        }
        at => Some(schedule::parse(at, &set.days).map_err(Error::wrong)?),
    };
    let next = match (set.next_at_ms, &time) {
        (0, None) => now().plus(Duration::from_millis(set.every_ms)),
        (at, None) => Timestamp(at),
        // The first such time of day that is not before the one that is asked for.
        (at, Some(time)) => {
            let from = now().max(Timestamp(at.saturating_sub(1)));
            schedule::first(time, from).map_err(Error::wrong)?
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

fn schedule_to_wire(name: String, schedule: DrillSchedule) -> wire::DrillSchedule {
    let time = schedule.time.as_ref();
    wire::DrillSchedule {
        name,
        kind: kind_name(schedule.kind()).to_owned(),
        at: time.map(schedule::clock).unwrap_or_default(),
        days: time.map(schedule::days).unwrap_or_default(),
        region: schedule.region,
        every_ms: schedule.every_ms,
        next_at_ms: schedule.next_at_ms,
        duration_ms: schedule.duration_ms,
        rate: schedule.rate,
        not_run: schedule.not_run,
        not_run_at_ms: schedule.not_run_at_ms,
    }
}

/// Checks what the ledger checks too, with errors that say what to type.
fn check_schedule(name: &str, every_ms: u64) -> Result<(), String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    if !(1..=PLAN_NAME_OCTETS_MAX).contains(&name.len()) || !name.bytes().all(is_plain) {
        return Err(format!(
            "{name:?} is not a valid name for a schedule: use 1 to {PLAN_NAME_OCTETS_MAX} letters, digits and ._-"
        ));
    }
    if u128::from(every_ms) < SCHEDULE_EVERY_MIN.as_millis() {
        return Err(format!(
            "from one drill of a schedule to the next there are {} minutes at least: what a failure did to delivery \
             must be over first\nfix: --every 1h, or more",
            SCHEDULE_EVERY_MIN.as_secs() / 60
        ));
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

fn not_begun(mut error: Error) -> Error {
    if error.kind == Kind::Conflict {
        error.why = format!("no drill was begun, nothing was changed: {}", error.why);
    }
    error
}

fn find(cluster: &Cluster, id: MessageId) -> Result<wire::Drill, Error> {
    let all = drills(&cluster.view())?;
    let found = all.into_iter().find(|drill| drill.id == id);
    let found = found.ok_or_else(|| Error::not_found("the drill is not known any more"))?;
    Ok(to_wire(cluster, found))
}

fn planned(cluster: &Cluster, plan: &DrillPlan) -> wire::Drill {
    let members = cluster.members();
    let name = |node: u64| {
        let member = members.iter().find(|member| member.id == NodeId(node));
        member.map_or_else(|| NodeId(node).to_string(), |member| member.name.clone())
    };
    wire::Drill {
        kind: kind_name(plan.kind()).to_owned(),
        nodes: plan.nodes.iter().map(|node| name(*node)).collect(),
        conductor: name(plan.coordinator),
        region: plan.region.clone(),
        duration_ms: plan.duration_ms,
        rate: plan.rate,
        ..wire::Drill::default()
    }
}

pub(super) fn to_wire(cluster: &Cluster, drill: Drill) -> wire::Drill {
    let under_way = drill.is_under_way(now());
    let mut events = drill.events;
    // The events come from several nodes and may arrive in another order.
    events.sort_by_key(|event| event.at_ms);
    wire::Drill {
        id: drill.id.to_string(),
        began_at_ms: drill.began_at.0,
        under_way,
        events,
        report: drill.report,
        ..planned(cluster, &drill.plan)
    }
}

/// The last drill of each kind and region, for the status.
pub(super) fn last_of_each(cluster: &Cluster) -> Result<Vec<wire::Drill>, Error> {
    let all = drills(&cluster.view())?;
    let mut last: Vec<Drill> = Vec::new();
    for drill in all.into_iter().rev() {
        let of = |drill: &Drill| (drill.plan.kind, drill.plan.region.clone());
        if !last.iter().any(|known| of(known) == of(&drill)) {
            last.push(drill);
        }
    }
    Ok(last
        .into_iter()
        .map(|drill| to_wire(cluster, drill))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schedule_that_the_ledger_would_call_malformed_is_refused_in_words() {
        let hour = 3_600_000;
        assert_eq!(check_schedule("weekly_eu-1.0", hour), Ok(()));
        let why = check_schedule("weekly", hour - 1).unwrap_err();
        assert!(why.contains("60 minutes at least"), "{why}");
        assert!(why.contains("\nfix: --every 1h"), "{why}");
        for name in ["", "every week", "wöchentlich", &"x".repeat(65)] {
            let why = check_schedule(name, hour).unwrap_err();
            assert!(why.contains("is not a valid name for a schedule"), "{why}");
        }
    }
}
