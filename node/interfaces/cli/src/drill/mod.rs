//! `holdfast drill …`: rehearses failures.

mod page;

use std::path::{Path, PathBuf};

use clap::builder::ArgPredicate;
use clap::{Args, Subcommand, ValueEnum};
use holdfast_admin_proto::{
    Drill as DrillRecord, DrillList, DrillRunRequest, DrillSchedule, Empty,
};
use holdfast_proto::ledger::DrillVerdict;
pub(crate) use holdfast_reports::drill::state_word;
use holdfast_reports::drill::{self, RATE, figures, seconds, verdict};
use serde_json::{Value, json};

use crate::cli::{Global, values};
use crate::client::{self, Client};
use crate::doctor;
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};
use crate::status;

const NO_DRILL: &str = "No drill yet. To run one: holdfast drill run";

const RUN: &str = r#"Examples:
  holdfast drill run
  holdfast drill run --kind node-loss --duration 10m --dry-run
  holdfast drill run --kind region-loss --region us --html report.html"#;

const SCHEDULE_SET: &str = r#"Examples:
  holdfast drill schedule set weekly --kind region-loss --every 7d
  holdfast drill schedule set nightly --kind node-loss --every 1d --at 03:00
  holdfast drill schedule set sat --kind leader-loss --every 7d --at "03:00 Europe/Berlin" --on sat"#;

#[derive(Debug, Subcommand)]
pub(crate) enum Drill {
    /// Rehearse a failure now. Nodes pretend the failure, and test messages (canaries) measure its effect. It
    /// ends by itself (exit 3 if the drill fails, 5 if the cluster is not healthy enough)
    #[command(after_help = RUN)]
    Run(DrillRun),
    /// List the last drills
    List,
    /// Show the report of a drill
    Show {
        /// Id from `drill list` [default: the last drill]
        id: Option<String>,
        /// Also write the report to an HTML file
        #[arg(long, value_name = "FILE")]
        html: Option<PathBuf>,
    },
    /// End the running drill
    Stop,
    /// Run drills regularly
    #[command(subcommand)]
    Schedule(Schedule),
}

#[derive(Args, Debug)]
pub(crate) struct DrillRun {
    /// What fails [default: leader-loss; with fewer than three nodes, primary-outage]
    #[arg(long, value_enum)]
    pub(crate) kind: Option<DrillKind>,
    /// The region that fails (region-loss, partition) [default: the largest that the cluster can lose]
    #[arg(long)]
    pub(crate) region: Option<String>,
    /// The node that fails (node-loss, disk-full, node-blocked): name or id [default: the cluster chooses]
    #[arg(long, value_name = "NODE")]
    pub(crate) target: Option<String>,
    /// How long the failure lasts, at most 30m [default: 1m; with --kind, 5m]
    #[arg(long, value_name = "TIME", value_parser = values::duration_ms, hide_default_value = true)]
    #[arg(
        default_value = "1m",
        default_value_if("kind", ArgPredicate::IsPresent, "5m")
    )]
    pub(crate) duration: u64,
    /// Canaries per second
    #[arg(long, value_name = "N", default_value_t = RATE)]
    pub(crate) rate: u32,
    /// Also write the report to an HTML file
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
    /// Only say whether the drill is possible, and what would fail
    #[arg(long)]
    pub(crate) dry_run: bool,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum DrillKind {
    /// The leader is cut off from the other nodes and from senders
    LeaderLoss,
    /// Another node is cut off from the other nodes and from senders
    NodeLoss,
    /// All nodes of a region are cut off from the other nodes and from senders
    RegionLoss,
    /// All nodes of a region are cut off from the other nodes, but not from senders
    Partition,
    /// The primary of the canaries is down
    PrimaryOutage,
    /// A node's disk counts as full
    DiskFull,
    /// The primary of the canaries refuses one node, as a blocklist does
    NodeBlocked,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Schedule {
    /// Create or change a schedule. The first drill begins after one interval, or at the time of day. If the
    /// cluster is not healthy enough then, the drill is tried again an hour later, or at the next such time
    #[command(after_help = SCHEDULE_SET)]
    Set {
        /// Letters, digits and ._-
        name: String,
        /// What fails
        #[arg(long, value_enum)]
        kind: DrillKind,
        /// The region that fails [default: each in turn]
        #[arg(long)]
        region: Option<String>,
        /// Time from one drill to the next, at least 1h
        #[arg(long, value_name = "TIME", value_parser = interval)]
        every: u64,
        /// Begin at this time of day, in UTC or in the time zone that follows: "03:00 Europe/Berlin"
        #[arg(long, value_name = "TIME")]
        at: Option<String>,
        /// Begin only on these days of the week: sat,sun
        #[arg(long, value_name = "DAYS", value_delimiter = ',', requires = "at")]
        on: Vec<String>,
        /// How long the failure lasts, at most 30m
        #[arg(long, value_name = "TIME", value_parser = values::duration_ms, default_value = "5m")]
        duration: u64,
        /// Canaries per second
        #[arg(long, value_name = "N", default_value_t = RATE)]
        rate: u32,
    },
    /// List the schedules, with their next drills, and why the last one was not run
    List,
    /// Remove a schedule
    Remove {
        /// Name in `drill schedule list`
        name: String,
    },
}

/// Parses the time between drills into milliseconds. It has a minimum, because each drill delays some senders.
fn interval(text: &str) -> Result<u64, String> {
    match values::duration_ms(text)? {
        0..3_600_000 => Err("must be at least 1h".to_owned()),
        ms => Ok(ms),
    }
}

pub(crate) async fn run(global: &Global, command: Drill, output: Output) -> Result<Exit, Failure> {
    let mut client = client::connect(global).await?;
    match command {
        Drill::Run(asked) => return begin(&mut client, asked, output).await,
        Drill::List => list(&mut client, output).await?,
        Drill::Show { id, html } => {
            let all = read_drills(&mut client).await?.drills;
            let wanted = match &id {
                Some(id) => all.into_iter().find(|drill| drill.id == *id),
                None => all.into_iter().next_back(),
            };
            let drill = wanted.ok_or_else(|| {
                let text = match &id {
                    Some(id) => format!("No drill {id:?}. See: holdfast drill list"),
                    None => NO_DRILL.to_owned(),
                };
                Failure::new(text, "").exit(Exit::NotFound)
            })?;
            return show(&drill, html.as_deref(), output);
        }
        Drill::Stop => {
            let failed = "the drill was not stopped";
            let drill = client::answer(failed, client.drill_stop(Empty {})).await?;
            let text = format!(
                "The drill has ended on every node. To see the report: holdfast drill show {}",
                drill.id
            );
            output.result("drill/v1", &as_json(&drill), &text)?;
        }
        Drill::Schedule(command) => schedule(&mut client, command, output).await?,
    }
    Ok(Exit::Done)
}

async fn begin(client: &mut Client, asked: DrillRun, output: Output) -> Result<Exit, Failure> {
    let failed = "the drill was not started";
    let kind = match asked.kind {
        Some(kind) => kind,
        None if status::ask(client).await?.nodes.len() < 3 => DrillKind::PrimaryOutage,
        None => DrillKind::LeaderLoss,
    };
    let request = DrillRunRequest {
        kind: values::word(kind),
        region: asked.region.unwrap_or_default(),
        node: asked.target.unwrap_or_default(),
        duration_ms: asked.duration,
        rate: asked.rate,
        dry_run: asked.dry_run,
    };
    let begun = client.drill_run(request).await;
    let mut updates = client::untimed(failed, begun)?;
    let mut last: Option<DrillRecord> = None;
    loop {
        let next = updates.message().await.map_err(|status| {
            let unknown = Failure::from_status("the result of the drill is unknown", &status);
            unknown.exit(Exit::Unreachable).fix(
                "the drill ends by itself: see `holdfast drill list`, on another node if this one is cut off",
            )
        })?;
        let Some(drill) = next else { break };
        if !output.is_json() && last.is_none() {
            eprintln!("{}", plan(&drill, asked.dry_run));
        }
        last = Some(drill);
    }
    let drill = last.ok_or_else(|| Failure::new(failed, "the node closed the connection"))?;
    if asked.dry_run {
        let text = "The drill is possible. Nothing was changed.";
        output.result("drill/v1", &as_json(&drill), text)?;
        return Ok(Exit::Done);
    }
    let exit = show(&drill, asked.html.as_deref(), output)?;
    if exit == Exit::Done {
        output.remark(doctor::WHAT_IS_LEFT);
    }
    Ok(exit)
}

fn plan(drill: &DrillRecord, dry_run: bool) -> String {
    let time = output::span(std::time::Duration::from_millis(drill.duration_ms));
    let what = drill::plan(drill, &time);
    if dry_run {
        return what;
    }
    format!(
        "Drill {}: {what}\nThe report follows at its end. It goes on if you close this terminal. To end it now: holdfast drill stop",
        drill.id
    )
}

fn show(drill: &DrillRecord, html: Option<&Path>, output: Output) -> Result<Exit, Failure> {
    if let Some(path) = html {
        std::fs::write(path, page::page(drill)).map_err(|error| {
            let what = format!("the report was not written to {}", path.display());
            Failure::new(what, error)
                .fix("the cluster keeps the report: holdfast drill show --html FILE")
        })?;
        eprintln!("Report written to {}.", path.display());
    }
    if output.is_json() {
        output.json("drill/v1", &as_json(drill))?;
    } else {
        as_text(drill, output)?;
    }
    Ok(match &drill.report {
        Some(report) if report.verdict() != DrillVerdict::Passed => Exit::Unhealthy,
        _ => Exit::Done,
    })
}

fn as_text(drill: &DrillRecord, output: Output) -> Result<(), Failure> {
    output.line(format!(
        "Drill {}  {}{}{}",
        drill.id,
        drill.kind,
        if drill.region.is_empty() { "" } else { " " },
        drill.region
    ))?;
    for event in &drill.events {
        let what = output::plain(&event.what);
        output.line(format!("  t+{:<7} {what}", seconds(event.at_ms)))?;
    }
    let Some(report) = &drill.report else {
        return output.line(if drill.under_way {
            "  running"
        } else {
            "  result unknown"
        });
    };
    let figures = figures(report);
    let width = figures
        .iter()
        .map(|(name, _)| name.len())
        .max()
        .unwrap_or(0);
    for (name, value) in figures {
        output.line(format!("  {name:<width$}  {value}"))?;
    }
    let verdict = verdict(report.verdict());
    output.line(format!(
        "{}: {}",
        verdict.to_uppercase(),
        output::plain(&report.why)
    ))
}

async fn read_drills(client: &mut Client) -> Result<DrillList, Failure> {
    let failed = "the drills could not be read";
    client::answer(failed, client.drill_list(Empty {})).await
}

async fn list(client: &mut Client, output: Output) -> Result<(), Failure> {
    let drills = read_drills(client).await?.drills;
    let columns = [
        "BEGAN", "KIND", "REGION", "NODES", "RESULT", "GAP", "LOST", "TWICE", "ID",
    ];
    let mut list = output.list("drill/v1", &columns, &["GAP", "LOST", "TWICE"]);
    for drill in &drills {
        let report = drill.report.clone().unwrap_or_default();
        let row = [
            output::rfc3339(drill.began_at_ms / 1000 * 1000).unwrap_or_default(),
            drill.kind.clone(),
            drill.region.clone(),
            drill.nodes.join(","),
            state_word(drill).to_owned(),
            report.accept_gap_ms.map_or_else(|| "-".to_owned(), seconds),
            report.lost.to_string(),
            report.doubled.to_string(),
            drill.id.clone(),
        ];
        list.add(|| as_json(drill), row)?;
    }
    list.end(NO_DRILL)
}

async fn schedule(client: &mut Client, command: Schedule, output: Output) -> Result<(), Failure> {
    let (set, done) = match command {
        Schedule::Set {
            name,
            kind,
            region,
            every,
            at,
            on,
            duration,
            rate,
        } => (
            DrillSchedule {
                name,
                kind: values::word(kind),
                region: region.unwrap_or_default(),
                every_ms: every,
                at: at.unwrap_or_default(),
                days: on,
                duration_ms: duration,
                rate,
                ..DrillSchedule::default()
            },
            "set",
        ),
        Schedule::Remove { name } => (
            DrillSchedule {
                name,
                ..DrillSchedule::default()
            },
            "removed",
        ),
        Schedule::List => return schedules(client, output).await,
    };
    let name = set.name.clone();
    let failed = format!("the schedule {name} was not {done}");
    client::answer(&failed, client.drill_schedule_set(set)).await?;
    // The schedule is set, also if the list cannot be read.
    let all = read_drills(client).await.map(|it| it.schedules);
    output.warn(
        all.iter()
            .flatten()
            .filter(|it| it.name == name)
            .find_map(left_out),
    );
    let value = json!({"name": name, "done": done});
    let text = format!("Schedule {name} {done}.");
    output.result("drill-schedule-set/v1", &value, &text)
}

async fn schedules(client: &mut Client, output: Output) -> Result<(), Failure> {
    let schedules = read_drills(client).await?.schedules;
    let columns = ["NAME", "KIND", "REGION", "EVERY", "AT", "LASTS", "NEXT"];
    let mut list = output.list("drill-schedule/v1", &columns, &[]);
    let span = |ms| output::span(std::time::Duration::from_millis(ms));
    for schedule in &schedules {
        let value = json!({
            "name": schedule.name,
            "kind": schedule.kind,
            "region": schedule.region,
            "every_ms": schedule.every_ms,
            "at": output::non_empty(&schedule.at),
            "days": schedule.days,
            "next_at": output::rfc3339(schedule.next_at_ms),
            "duration_ms": schedule.duration_ms,
            "rate": schedule.rate,
            "left_out": schedule.left_out,
            "not_run": (!schedule.not_run.is_empty()).then(|| json!({
                "at": output::rfc3339(schedule.not_run_at_ms),
                "why": schedule.not_run,
            })),
        });
        let region = match schedule.region.as_str() {
            "" if schedule.kind == "region-loss" || schedule.kind == "partition" => "in turn",
            region => region,
        };
        let row = [
            schedule.name.clone(),
            schedule.kind.clone(),
            region.to_owned(),
            span(schedule.every_ms),
            time_of_day(schedule),
            span(schedule.duration_ms),
            output::rfc3339(schedule.next_at_ms / 1000 * 1000).unwrap_or_default(),
        ];
        list.add(|| value, row)?;
    }
    list.end("No schedule yet. To create one: holdfast drill schedule set weekly --kind region-loss --every 7d")?;
    if output.is_json() {
        return Ok(());
    }
    for schedule in schedules.iter().filter(|it| !it.not_run.is_empty()) {
        let at = output::rfc3339(schedule.not_run_at_ms / 1000 * 1000).unwrap_or_default();
        let why = output::plain(&schedule.not_run);
        output.line(format!("{} was not run at {at}: {why}", schedule.name))?;
    }
    output.lines(&Vec::from_iter(schedules.iter().filter_map(left_out)))
}

fn left_out(schedule: &DrillSchedule) -> Option<String> {
    let regions = output::plain(&schedule.left_out.join(" and "));
    (!regions.is_empty()).then(|| format!("{} leaves out {regions}: without a region that has half of the nodes or more, the cluster takes no mail", schedule.name))
}

/// `03:00 UTC sat,sun`; `-` if a drill may begin at any time.
fn time_of_day(schedule: &DrillSchedule) -> String {
    match (schedule.at.as_str(), schedule.days.join(",")) {
        ("", _) => "-".to_owned(),
        (at, days) if days.is_empty() => at.to_owned(),
        (at, days) => format!("{at} {days}"),
    }
}

pub(crate) fn as_json(drill: &DrillRecord) -> Value {
    let events: Vec<Value> = drill
        .events
        .iter()
        .map(|event| json!({"at_ms": event.at_ms, "what": event.what}))
        .collect();
    json!({
        "id": drill.id,
        "kind": drill.kind,
        "region": drill.region,
        "nodes": drill.nodes,
        "conductor": drill.coordinator,
        "began_at": output::rfc3339(drill.began_at_ms),
        "duration_ms": drill.duration_ms,
        "rate": drill.rate,
        "state": state_word(drill),
        "events": events,
        "report": drill.report.as_ref().map(|report| json!({
            "verdict": verdict(report.verdict()),
            "why": report.why,
            "injected_ms": report.injected_ms,
            "healed_ms": report.healed_ms,
            "leader_ms": report.leader_ms,
            "accept_gap_ms": report.accept_gap_ms,
            "takeover_ms": report.takeover_ms,
            "drain_ms": report.drain_ms,
            "sent": report.sent,
            "accepted": report.accepted,
            "delivered": report.delivered,
            "lost": report.lost,
            "doubled": report.doubled,
            "unknown": report.unknown,
            "put_off": report.put_off,
            "accepted_per_s": report.accepted_per_s,
            "delivered_per_s": report.delivered_per_s,
        })),
    })
}
