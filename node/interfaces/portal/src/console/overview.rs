//! The first page: the cluster's health, its figures, its queue over time, and its nodes.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use holdfast_cluster::now;
use holdfast_ledger::members::drill::DRILL_DOMAIN;
use holdfast_ledger::members::readiness;
use holdfast_ledger::query::{self, Counts};
use holdfast_ledger::{KvError, KvRead};
use holdfast_mail::Domain;
use holdfast_mail::address::to_unicode;
use holdfast_mail::readable::{bytes, count, grouped};
use holdfast_operations::whereabouts::{what_reply_means, why_down};
use holdfast_reports::faults;
use holdfast_reports::status::{self, Health, Verdict};
use holdfast_reports::{DomainStatus, StatusReply, plain};

use super::domains::{self, Facet};
use super::findings::{self, Findings};
use super::markdown::Prose;
use super::nodes::{self, Map, Region};
use super::page::{Answer, Frame, age, label, render};
use super::session::SignedIn;
use super::traffic::{self, PERIODS, Period};
use super::{Console, domain_page};
use crate::web::chart::Chart;

/// Domains with queued mail that are listed.
const QUEUES_SHOWN: usize = 8;

const REMARKS_SHOWN: usize = 8;

#[derive(serde::Deserialize)]
pub(super) struct Asked {
    #[serde(default)]
    period: String,
}

#[derive(Template)]
#[template(path = "console/overview.html")]
struct Page {
    frame: Frame,
    colour: &'static str,
    headline: &'static str,
    health: String,
    figures: [Figure; 4],
    findings: Arc<Findings>,
    /// The numbers of domains by colour. Empty: they are not counted yet.
    colours: Vec<Facet>,
    chart: Chart,
    period: Period,
    periods: [Period; 3],
    /// What the chart covers.
    counted: String,
    regions: Vec<Region>,
    map: Option<Map>,
    remarks: Vec<Remark>,
    /// When the remarks were found, and how many are not shown.
    remarks_note: String,
    queues: Vec<Queue>,
    queues_more: Option<String>,
}

struct Figure {
    name: &'static str,
    value: String,
    note: String,
}

struct Queue {
    link: Option<String>,
    domain: String,
    messages: String,
    oldest: String,
    why: String,
    details: String,
}

/// A fault that the last readiness check has found.
struct Remark {
    subject: String,
    found: Prose,
    fix: Prose,
}

pub(super) async fn show(
    State(console): State<Arc<Console>>,
    who: SignedIn,
    Query(asked): Query<Asked>,
) -> Answer {
    let status = status::with_health(&console.cluster, &console.surveys);
    let (status, findings) = tokio::join!(status, console.finder.recent());
    let (mut status, health) = status?;
    status.domains.retain(|it| it.domain != DRILL_DOMAIN);
    let view = console.cluster.view();
    let open = traffic::queue(&view)?;
    let (remarks, remarks_note) = remarks(&view)?;
    let period = PERIODS.into_iter().find(|it| it.word == asked.period);
    let period = period.unwrap_or(PERIODS[0]);
    let (colour, headline, mut health) = banner(&status, health);
    if status.nodes.iter().any(|it| it.drained && it.reachable) {
        health.push_str(" A drained node counts only until it is stopped. The page of each node says whether it may be stopped too.");
    }
    let survey = console.surveys.last();
    let more = status.domains.len().saturating_sub(QUEUES_SHOWN) as u64 + status.domains_more;
    render(&Page {
        frame: Frame::of(&who, "/"),
        colour,
        headline,
        health,
        figures: figures(&status, open),
        findings,
        colours: survey
            .map(|it| domains::colours(&it.domains))
            .unwrap_or_default(),
        chart: console.traffic.chart(period, now(), open.messages),
        period,
        periods: PERIODS,
        counted: format!(
            "All open mail, without the test messages of drills. {} has counted since {}.",
            who.node,
            console.traffic.since().unwrap_or_else(now).minute()
        ),
        regions: nodes::regions(&console, &status.nodes),
        map: Map::of(&status.nodes, &console.watch),
        remarks,
        remarks_note,
        queues: status
            .domains
            .iter()
            .take(QUEUES_SHOWN)
            .map(|it| queue(&view, it))
            .collect::<Result<_, _>>()?,
        queues_more: (more > 0).then(|| count(more, "more domain")),
    })
}

/// The colour, a headline, and the sentences of `holdfast status`.
fn banner(status: &StatusReply, health: Health) -> (&'static str, &'static str, String) {
    let all = health.to_string();
    match health.verdict {
        // The headline speaks only of this node: the other nodes may have a quorum.
        _ if !status.quorum => ("red", "This node has no quorum", all),
        _ if faults::cluster::outage(status).is_some() => ("red", "No mail is accepted", all),
        Verdict::Healthy => ("green", "The cluster is healthy", health.details),
        Verdict::NoSpare => ("yellow", "The cluster works", health.details),
        Verdict::Impaired => (
            "yellow",
            "The cluster accepts mail, and needs attention",
            all,
        ),
    }
}

fn figures(status: &StatusReply, open: Counts) -> [Figure; 4] {
    let figure = |name, value, note| Figure { name, value, note };
    let up = status.nodes.iter().filter(|node| node.reachable).count();
    let leader = status.nodes.iter().find(|node| node.id == status.leader);
    let drained = status.nodes.iter().filter(|node| node.drained).count();
    let spare = count(status.nodes_may_fail.into(), "node");
    [
        figure(
            "Nodes up",
            format!("{up} of {}", status.nodes.len()),
            if status.quorum && drained > 0 {
                format!("{drained} drained")
            } else if status.quorum {
                format!("{spare} may fail")
            } else {
                "no quorum".to_owned()
            },
        ),
        figure(
            "Leader",
            leader.map_or_else(|| "None".to_owned(), |node| node.name.clone()),
            leader.map_or_else(String::new, |node| format!("in region {}", node.region)),
        ),
        figure("Open messages", grouped(open.messages), bytes(open.bytes)),
        match status.copies_min {
            Some(copies) => figure(
                "Copies",
                copies.to_string(),
                "of each message, at least".to_owned(),
            ),
            None => figure("Copies", "–".to_owned(), "no mail is open".to_owned()),
        },
    ]
}

fn remarks(view: &dyn KvRead) -> Result<(Vec<Remark>, String), KvError> {
    let stored = readiness::stored(view)?;
    let shown = stored
        .remarks
        .iter()
        .take(REMARKS_SHOWN)
        .map(|remark| Remark {
            subject: match remark.of.as_str() {
                "" => label(&remark.subject),
                of => format!("{}: {}", label(&remark.subject), plain(of)),
            },
            found: findings::in_words(&remark.found),
            fix: Prose::with_commands(&remark.fix),
        });
    let more = stored.remarks.len().saturating_sub(REMARKS_SHOWN);
    let more = (more > 0).then(|| format!("And {more} more. "));
    let checked = stored
        .checked_at
        .map(|at| format!("Checked on {}.", at.minute()));
    Ok((shown.collect(), more.into_iter().chain(checked).collect()))
}

fn queue(view: &dyn KvRead, of: &DomainStatus) -> Result<Queue, KvError> {
    let name = Domain::from_stored(&of.domain).map_err(|error| KvError(error.to_string()))?;
    let record = query::accepting_domain(view, &name)?;
    let down = query::reach(view, &name)?.filter(|reach| reach.down.is_some());
    let policy = query::policy(view, &name)?;
    let is_fetched = policy.signed_in_only || policy.atrn && (down.is_some() || of.tries > 0);
    let why = match down {
        _ if of.waiting == 0 && of.refused == 0 => "The mail is on hold or deleted.".to_owned(),
        _ if policy.stop.is_some() => "Delivery is paused.".to_owned(),
        _ if is_fetched => "The mail waits until the customer fetches it.".to_owned(),
        Some(reach) => format!("The server {}.", why_down(reach.how)),
        None if of.tries > 0 => "The server cannot be reached.".to_owned(),
        None if of.last_reply.is_empty() => "The mail waits for its turn.".to_owned(),
        None => format!("The server {}.", what_reply_means(&of.last_reply)),
    };
    Ok(Queue {
        // Only customers' domains have a page, not the domains that customers send mail to.
        link: record.map(|it| domain_page::link(it.name.as_str())),
        domain: to_unicode(&of.domain).into_owned(),
        messages: grouped(of.messages),
        oldest: age(of.oldest_ms),
        why,
        details: plain(if of.state.is_empty() {
            &of.last_reply
        } else {
            &of.state
        }),
    })
}
