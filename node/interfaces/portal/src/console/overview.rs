//! The first page: the cluster's health, its figures, its mail over time, and its nodes.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use holdfast_cluster::now;
use holdfast_ledger::query;
use holdfast_mail::Domain;
use holdfast_mail::address::to_unicode;
use holdfast_mail::readable::{bytes, count, grouped};
use holdfast_reports::status::{self, Health, Verdict};
use holdfast_reports::{DomainStatus, StatusReply, plain};

use super::chart::Chart;
use super::domains::{self, Facet};
use super::findings::Findings;
use super::nodes::{self, Region};
use super::page::{Answer, Frame, age, render};
use super::session::SignedIn;
use super::traffic::{PERIODS, Period};
use super::{Console, domain_page};

/// Domains with queued mail that are listed.
const QUEUES_SHOWN: usize = 8;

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
    state: String,
}

pub(super) async fn show(
    State(console): State<Arc<Console>>,
    who: SignedIn,
    Query(asked): Query<Asked>,
) -> Answer {
    let status = status::with_health(&console.cluster, &console.surveys);
    let (status, findings) = tokio::join!(status, console.finder.recent());
    let (status, health) = status?;
    let period = PERIODS.into_iter().find(|it| it.word == asked.period);
    let period = period.unwrap_or(PERIODS[0]);
    let (colour, headline, health) = banner(&status, health);
    let survey = console.surveys.last();
    let more = status.domains.len().saturating_sub(QUEUES_SHOWN) as u64 + status.domains_more;
    render(&Page {
        frame: Frame::of(&who, "/"),
        colour,
        headline,
        health,
        figures: figures(&status),
        findings,
        colours: survey
            .map(|it| domains::colours(&it.domains))
            .unwrap_or_default(),
        chart: console.traffic.chart(period, now()),
        period,
        periods: PERIODS,
        counted: format!(
            "Messages of all nodes, {} for each pair of bars. {} has counted since {}.",
            count(period.minutes_per_bar, "minute"),
            who.node,
            console.traffic.since().unwrap_or_else(now).minute()
        ),
        regions: nodes::regions(&status.nodes),
        queues: status
            .domains
            .iter()
            .take(QUEUES_SHOWN)
            .map(|it| queue(&console, it))
            .collect(),
        queues_more: (more > 0).then(|| count(more, "more domain")),
    })
}

/// The colour, a headline, and the sentences of `holdfast status`.
fn banner(status: &StatusReply, health: Health) -> (&'static str, &'static str, String) {
    let all = health.to_string();
    match health.verdict {
        // The headline speaks only of this node: the other nodes may have a quorum.
        _ if !status.quorum => ("red", "This node has no quorum", all),
        _ if status.stalled || status.no_room => ("red", "No mail is accepted", all),
        Verdict::Healthy => ("green", "The cluster is healthy", health.details),
        Verdict::NoSpare => ("yellow", "The cluster works", health.details),
        Verdict::Impaired => (
            "yellow",
            "The cluster accepts mail, and needs attention",
            all,
        ),
    }
}

fn figures(status: &StatusReply) -> [Figure; 4] {
    let figure = |name, value, note| Figure { name, value, note };
    let up = status.nodes.iter().filter(|node| node.reachable).count();
    let leader = status.nodes.iter().find(|node| node.id == status.leader);
    let spare = count(status.nodes_may_fail.into(), "node");
    [
        figure(
            "Nodes up",
            format!("{up} of {}", status.nodes.len()),
            if status.quorum {
                format!("{spare} may fail")
            } else {
                "no quorum".to_owned()
            },
        ),
        figure(
            "Leader",
            leader.map_or_else(|| "None".to_owned(), |node| node.name.clone()),
            format!("term {}", status.term),
        ),
        figure(
            "Open messages",
            grouped(status.held_messages),
            bytes(status.held_bytes),
        ),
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

fn queue(console: &Console, of: &DomainStatus) -> Queue {
    let name = Domain::from_stored(&of.domain).ok();
    let record = name.and_then(|it| query::accepting_domain(&console.cluster.view(), &it).ok()?);
    Queue {
        // Only customers' domains have a page, not the domains that customers send mail to.
        link: record.map(|it| domain_page::link(it.name.as_str())),
        domain: to_unicode(&of.domain).into_owned(),
        messages: grouped(of.messages),
        oldest: age(of.oldest_ms),
        state: plain(if of.state.is_empty() {
            &of.last_reply
        } else {
            &of.state
        }),
    }
}
