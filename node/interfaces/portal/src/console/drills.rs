//! Drills: their list, their reports, and the buttons that start and stop one.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect};
use holdfast_config::notation;
use holdfast_context::Cluster;
use holdfast_ledger::drill::{DrillKind, DrillPlan, DrillVerdict};
use holdfast_ledger::members::drill::{KINDS, kind};
use holdfast_mail::Timestamp;
use holdfast_operations::drill::control;
use holdfast_operations::drill::plan::{DrillRequest, cuts_off, takes_node};
use holdfast_operations::{Fix, Kind};
use holdfast_proto::ledger::DrillReport;
use holdfast_reports::drill::{self, RATE, figures, plan, seconds, state_word};
use holdfast_reports::{Drill, DrillSchedule};

use super::Console;
use super::page::{Answer, Frame, Refusal, capital, label, lasting, plain_words, render};
use super::session::{Posted, SignedIn};
use crate::web::chart::{Chart, Flow};
use crate::web::{Done, Problem, filters};

/// Pairs of bars in the chart of a report, at most.
const BARS_MAX: usize = 80;

/// The fields of the form that plans a drill.
#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct DrillForm {
    kind: String,
    /// `node:NAME` or `region:NAME`. Empty: the cluster chooses.
    target: String,
    duration: String,
}

#[derive(Template)]
#[template(path = "console/drills/list.html")]
struct List {
    frame: Frame,
    asked: DrillForm,
    /// Why the drill in the form is not possible.
    problem: Option<String>,
    /// The value and the label of each kind of drill.
    kinds: Vec<(&'static str, String)>,
    /// The value and the name of each node, and of each region.
    nodes: Vec<(String, String)>,
    regions: BTreeSet<(String, String)>,
    /// The newest first.
    drills: Vec<Summary>,
    schedules: Vec<Schedule>,
}

struct Summary {
    id: String,
    title: String,
    began: Timestamp,
    colour: &'static str,
    result: String,
    /// The longest time in which the cluster accepted no test message.
    gap: Option<String>,
    lost: Option<u64>,
    may_be_stopped: bool,
}

struct Schedule {
    name: String,
    kind: String,
    every: Duration,
    next: Timestamp,
    not_run: String,
}

#[derive(Template)]
#[template(path = "console/drills/question.html")]
struct Question {
    frame: Frame,
    asked: DrillForm,
    title: String,
    plan: String,
    /// The node that serves this page is cut off in the drill.
    fails_here: bool,
}

#[derive(Template)]
#[template(path = "console/drills/report.html")]
struct Report {
    frame: Frame,
    drill: Summary,
    plan: String,
    why: String,
    figures: Vec<(String, String)>,
    chart: Option<Chart>,
    /// The time since the beginning, and what happened.
    events: Vec<(String, String)>,
}

pub(super) async fn list(State(console): State<Arc<Console>>, who: SignedIn) -> Answer {
    let asked = DrillForm {
        duration: "1m".to_owned(),
        ..DrillForm::default()
    };
    list_with_form(&console, &who, asked, None)
}

fn list_with_form(
    console: &Console,
    who: &SignedIn,
    asked: DrillForm,
    problem: Option<String>,
) -> Answer {
    let cluster = &console.cluster;
    let (known, members) = (drill::list(cluster)?, cluster.members());
    let target = |prefix: &str, name: &String| (format!("{prefix}:{name}"), name.clone());
    render(&List {
        frame: Frame::new(who, "/drills"),
        asked,
        problem,
        kinds: KINDS.map(|(_, word)| (word, label(word))).into(),
        nodes: members.iter().map(|it| target("node", &it.name)).collect(),
        regions: members
            .iter()
            .map(|it| target("region", &it.region))
            .collect(),
        drills: known
            .drills
            .iter()
            .rev()
            .map(|it| summary(cluster, it))
            .collect(),
        schedules: known.schedules.into_iter().map(schedule).collect(),
    })
}

impl List {
    fn is_chosen(&self, value: &str) -> bool {
        self.asked.kind == value || self.asked.target == value
    }
}

pub(super) async fn report(
    State(console): State<Arc<Console>>,
    who: SignedIn,
    Path(id): Path<String>,
) -> Answer {
    let all = drill::list(&console.cluster)?.drills;
    let drill = all.into_iter().find(|it| it.id == id);
    let missing = "There is no such drill. The cluster keeps only the last ones.";
    let drill = drill.ok_or_else(|| Refusal::new(StatusCode::NOT_FOUND, missing))?;
    let report = drill.report.as_ref();
    let figures = report.map(figures).unwrap_or_default().into_iter();
    render(&Report {
        frame: Frame::new(&who, "/drills"),
        drill: summary(&console.cluster, &drill),
        plan: plan(&drill, &lasting(drill.duration_ms)),
        why: report
            .map(|it| capital(&plain_words(&it.why)))
            .unwrap_or_default(),
        figures: figures
            .map(|(name, value)| (capital(name), value))
            .collect(),
        chart: report.and_then(chart),
        events: drill
            .events
            .iter()
            .map(|it| (seconds(it.at_ms), plain_words(&it.what)))
            .collect(),
    })
}

/// Shows what would fail, and asks for confirmation. The form names the planned node or region, so that the cluster
/// does not choose another one at the start.
pub(super) async fn ask(
    State(console): State<Arc<Console>>,
    who: SignedIn,
    Query(mut asked): Query<DrillForm>,
) -> Answer {
    who.may_operate()?;
    let planned = match prepare(&console, &asked).await {
        Ok(planned) => planned,
        Err(refusal) => {
            let page = list_with_form(&console, &who, asked, Some(refusal.text()))?;
            return Ok((refusal.status, page).into_response());
        }
    };
    let drill = drill::planned(&console.cluster, &planned);
    asked.target = match drill.nodes.first() {
        Some(node) if takes_node(planned.kind()) => format!("node:{node}"),
        _ if !drill.region.is_empty() => format!("region:{}", drill.region),
        _ => String::new(),
    };
    render(&Question {
        frame: Frame::new(&who, "/drills"),
        asked,
        title: title(&drill),
        plan: plan(&drill, &lasting(drill.duration_ms)),
        fails_here: cuts_off(planned.kind()) && drill.nodes.contains(&who.node),
    })
}

pub(super) async fn start(State(console): State<Arc<Console>>, posted: Posted) -> Answer {
    posted.who.may_operate()?;
    let field = |name| posted.fields.get(name).to_owned();
    let asked = DrillForm {
        kind: field("kind"),
        target: field("target"),
        duration: field("duration"),
    };
    let planned = prepare(&console, &asked).await?;
    let id = control::begin(&console.cluster, &posted.who.person(), planned).await?;
    let drill = drill::find(&console.cluster, id)?;
    Ok(Redirect::to(&format!("/drills/{}", drill.id)).into_response())
}

pub(super) async fn stop(State(console): State<Arc<Console>>, posted: Posted) -> Answer {
    posted.who.may_operate()?;
    let id = posted.fields.get("id").parse();
    let id = id.map_err(|_| Problem::damaged_form())?;
    control::stop(&console.cluster, &posted.who.person(), id).await?;
    let done = Done::at(format!("/drills/{id}")).saying("The drill was stopped.");
    Ok(done.into_response())
}

async fn prepare(console: &Console, asked: &DrillForm) -> Result<DrillPlan, Refusal> {
    let wrong =
        |why: notation::NoSpan| Problem::Wrong(why.or("the duration is not a time such as 5m"));
    let target = |prefix: &str| asked.target.strip_prefix(prefix).unwrap_or_default();
    let request = DrillRequest {
        kind: kind(&asked.kind).unwrap_or(DrillKind::Unspecified),
        region: target("region:").to_owned(),
        node: target("node:").to_owned(),
        lasts: notation::span(&asked.duration).map_err(wrong)?,
        rate: RATE,
    };
    let planned = control::prepare(&console.cluster, &request).await;
    planned.map_err(|error| match error.kind {
        // The advice for a wrong request names options of the command line.
        Kind::Wrong => error.with(Fix::NotNeeded).into(),
        _ => error.into(),
    })
}

/// `Region loss: eu`
fn title(drill: &Drill) -> String {
    match (drill.region.as_str(), drill.nodes.join(", ")) {
        ("", nodes) if nodes.is_empty() => label(&drill.kind),
        ("", nodes) => format!("{}: {nodes}", label(&drill.kind)),
        (region, _) => format!("{}: {region}", label(&drill.kind)),
    }
}

fn summary(cluster: &Cluster, drill: &Drill) -> Summary {
    let report = drill.report.as_ref();
    let is_over = |id| control::is_failure_over(cluster, id);
    let is_ending = drill.under_way && drill.id.parse().is_ok_and(is_over);
    Summary {
        id: drill.id.clone(),
        title: title(drill),
        began: Timestamp(drill.began_at_ms),
        colour: match report.map(DrillReport::verdict) {
            Some(DrillVerdict::Passed) => "green",
            Some(DrillVerdict::Failed) => "red",
            _ if drill.under_way => "yellow",
            _ => "grey",
        },
        result: capital(if is_ending {
            "ending"
        } else {
            state_word(drill)
        }),
        gap: report.and_then(|it| it.accept_gap_ms).map(seconds),
        lost: report.map(|it| it.lost),
        may_be_stopped: drill.under_way && !is_ending,
    }
}

fn schedule(schedule: DrillSchedule) -> Schedule {
    Schedule {
        kind: label(&schedule.kind),
        every: Duration::from_millis(schedule.every_ms),
        next: Timestamp(schedule.next_at_ms),
        not_run: plain_words(&schedule.not_run),
        name: schedule.name,
    }
}

fn chart(report: &DrillReport) -> Option<Chart> {
    let all = report
        .accepted_per_s
        .len()
        .max(report.delivered_per_s.len());
    let step = all.div_ceil(BARS_MAX).max(1);
    let sum = |counts: &[u32], slot: usize| {
        let counts = counts.iter().skip(slot * step).take(step);
        counts.map(|count| u64::from(*count)).sum()
    };
    let flow = |slot| Flow {
        accepted: sum(&report.accepted_per_s, slot),
        delivered: sum(&report.delivered_per_s, slot),
    };
    // The labels divide the time into four parts.
    let flows: Vec<Flow> = (0..all.div_ceil(step).next_multiple_of(4))
        .map(flow)
        .collect();
    let failure = report.injected_ms..report.healed_ms;
    let middle_ms = |slot: usize| (slot * step * 1000 + step * 500) as u64;
    let chart = Chart::draw(&flows, |slot| format!("{} s", slot * step));
    (all > 0).then(|| chart.shaded("The failure", |slot| failure.contains(&middle_ms(slot))))
}
