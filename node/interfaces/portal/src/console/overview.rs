//! The first page: the verdict, the drawing of the nodes and the problems. Below them are the figures and the queues.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Query, State};
use holdfast_cluster::now;
use holdfast_ledger::members::drill::DRILL_DOMAIN;
use holdfast_ledger::members::readiness;
use holdfast_ledger::query::{self, Counts};
use holdfast_ledger::{KvError, KvRead};
use holdfast_mail::address::to_unicode;
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::domains::state::Colour;
use holdfast_operations::whereabouts::{what_reply_means, why_down};
use holdfast_reports::faults;
use holdfast_reports::status::{self, Health, Verdict};
use holdfast_reports::{DomainStatus, StatusReply, plain};

use super::domains::{self, Facet};
use super::findings::{self, Findings};
use super::markdown::Prose;
use super::nodes::{self, Map, Node};
use super::page::{Answer, Frame, label, plain_words, render};
use super::session::SignedIn;
use super::traffic::{self, PERIODS, Period};
use super::{Console, domain_page};
use crate::web::chart::Chart;
use crate::web::filters;

/// Domains with queued mail that are listed.
const QUEUES_SHOWN: usize = 8;

const PROBLEMS_SHOWN: usize = 5;
const REMARKS_SHOWN: usize = 8;

#[derive(serde::Deserialize)]
pub(super) struct ChartQuery {
    #[serde(default)]
    period: String,
}

#[derive(Template)]
#[template(path = "console/overview.html")]
struct Page {
    frame: Frame,
    banner: Banner,
    status: StatusReply,
    nodes_may_fail: u64,
    open: Counts,
    findings: Arc<Findings>,
    /// The numbers of domains by colour. Empty: they are not counted yet.
    colours: Vec<Facet>,
    chart: Option<Chart>,
    period: Period,
    nodes: Vec<Node>,
    map: Option<Map>,
    remarks: Vec<Remark>,
    remarks_checked_at: Option<Timestamp>,
    queues: Vec<Queue>,
    /// The reason that most of the queues share. It stands once, above them.
    common_why: Option<String>,
    queues_more: u64,
}

struct Banner {
    colour: &'static str,
    headline: &'static str,
    /// The sentences of `holdfast status`.
    text: String,
    /// The list of problems says the same as the text.
    is_folded: bool,
}

struct Queue {
    link: Option<String>,
    domain: String,
    messages: u64,
    oldest: Duration,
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
    Query(asked): Query<ChartQuery>,
) -> Answer {
    let status = status::with_health(&console.cluster, &console.surveys);
    let (status, findings) = tokio::join!(status, console.finder.recent());
    let (mut status, health) = status?;
    status.domains.retain(|it| it.domain != DRILL_DOMAIN);
    let open = console.cluster.read_long(traffic::queue).await?;
    let view = console.cluster.view();
    let readiness = readiness::stored(&view)?;
    let period = PERIODS.into_iter().find(|it| it.word == asked.period);
    let period = period.unwrap_or(PERIODS[0]);
    let survey = console.surveys.last();
    let queues = status.domains.iter().take(QUEUES_SHOWN);
    let queues: Vec<_> = queues
        .map(|it| queue(&view, it))
        .collect::<Result<_, _>>()?;
    render(&Page {
        frame: Frame::new(&who, "/"),
        banner: banner(&status, &health, &findings),
        nodes_may_fail: status.nodes_may_fail.into(),
        open,
        findings,
        colours: survey
            .map(|it| domains::colours(&it.domains))
            .unwrap_or_default(),
        chart: console.traffic.chart(period, now(), open.messages),
        period,
        nodes: nodes::by_region(&console, &status.nodes),
        map: Map::new(&status.nodes, &console.watch),
        remarks: readiness.remarks.iter().map(remark).collect(),
        remarks_checked_at: readiness.checked_at,
        common_why: common_why(&queues),
        queues_more: (status.domains.len() - queues.len()) as u64 + status.domains_more,
        queues,
        status,
    })
}

impl Page {
    fn nodes_up(&self) -> usize {
        self.status
            .nodes
            .iter()
            .filter(|node| node.reachable)
            .count()
    }

    fn nodes_drained(&self) -> usize {
        self.status.nodes.iter().filter(|node| node.drained).count()
    }

    fn has_drained_node_up(&self) -> bool {
        self.status
            .nodes
            .iter()
            .any(|node| node.drained && node.reachable)
    }

    fn leader(&self) -> Option<&Node> {
        self.nodes
            .iter()
            .find(|node| node.status.id == self.status.leader)
    }

    fn is_exception(&self, queue: &Queue) -> bool {
        self.common_why.as_ref() != Some(&queue.why)
    }

    fn has_exceptions(&self) -> bool {
        self.queues.iter().any(|queue| self.is_exception(queue))
    }
}

fn banner(status: &StatusReply, health: &Health, findings: &Findings) -> Banner {
    let is_down = faults::cluster::outage(status).is_some();
    let (colour, headline) = match health.verdict {
        // The headline speaks only of this node: the other nodes may have a quorum.
        _ if !status.quorum => ("red", "This node has no quorum"),
        _ if is_down => ("red", "No mail is accepted"),
        Verdict::Healthy => ("green", "The cluster is healthy"),
        Verdict::NoSpare => ("yellow", "The cluster works"),
        Verdict::Impaired => ("yellow", "The cluster accepts mail, and needs attention"),
    };
    let is_listed = findings
        .groups
        .iter()
        .any(|it| !it.is_of_domains && it.colour == Colour::Red);
    Banner {
        colour,
        headline,
        text: health.details.clone(),
        is_folded: is_listed && !is_down && !status.rehearsal,
    }
}

fn remark(remark: &readiness::Remark) -> Remark {
    Remark {
        subject: match remark.of.as_str() {
            "" => label(&remark.subject),
            of => format!("{}: {}", label(&remark.subject), plain(of)),
        },
        found: findings::in_words(&remark.found),
        fix: Prose::with_commands(remark.fix.as_str()),
    }
}

fn common_why(queues: &[Queue]) -> Option<String> {
    let sharing = |why: &String| queues.iter().filter(|it| it.why == *why).count();
    let most = queues
        .iter()
        .map(|it| &it.why)
        .max_by_key(|why| sharing(why));
    most.filter(|why| sharing(why) > 1).cloned()
}

fn queue(view: &dyn KvRead, of: &DomainStatus) -> Result<Queue, KvError> {
    let name = Domain::from_stored(&of.domain).map_err(|error| KvError(error.to_string()))?;
    let record = query::accepting_domain(view, &name)?;
    let down = query::reach(view, &name)?.filter(|reach| reach.down.is_some());
    let policy = query::policy(view, &name)?;
    let is_fetched = policy.signed_in_only || policy.atrn && (down.is_some() || of.tries > 0);
    let why = match down {
        _ if of.waiting == 0 && of.refused == 0 => "The mail is on hold or deleted.".to_owned(),
        _ if policy.pause().is_some() => "Delivery is paused.".to_owned(),
        _ if policy.stop.is_some() => "The first MX is now another server.".to_owned(),
        _ if is_fetched => "The mail waits until the customer fetches it.".to_owned(),
        Some(reach) => format!("The server {}.", why_down(reach.how)),
        None if of.tries > 0 => "The server cannot be reached.".to_owned(),
        None if of.last_reply.is_empty() => "The mail is waiting for its turn.".to_owned(),
        None => format!("The server {}.", what_reply_means(&of.last_reply)),
    };
    Ok(Queue {
        // Only customers' domains have a page, not the domains that customers send mail to.
        link: record.map(|it| domain_page::link(it.name.as_str())),
        domain: to_unicode(&of.domain).into_owned(),
        messages: query::not_deleted(view, &name)?,
        oldest: now().since(Timestamp(of.oldest_ms)),
        why,
        details: plain(if of.state.is_empty() {
            &of.last_reply
        } else {
            &of.state
        }),
    })
}
