//! The page of one node: its state and since when, its links, and its maintenance.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use holdfast_cluster::now;
use holdfast_mail::{NodeId, Sentence, Timestamp};
use holdfast_operations::Error;
use holdfast_operations::maintenance::drain;
use holdfast_operations::maintenance::name_use::{NameUse, Zones};
use holdfast_reports::faults::node::faults;
use holdfast_reports::{BlockedAt, NodeStatus, plain, status};

use super::links::{self, Link};
use super::watch::Since;
use super::{Node, drained_since};
use crate::console::actions::{Action, Button};
use crate::console::markdown::Prose;
use crate::console::page::{Answer, Frame, Refusal, render, sentence};
use crate::console::session::SignedIn;
use crate::console::{Console, findings, runbooks};
use crate::web::filters;

/// A smaller difference between two clocks can be an error of the measurement.
const CLOCK_TOLERANCE_MS: u64 = 1_000;

/// A node on a blocklist can be refused by thousands of servers.
const BLOCKS_LISTED_MAX: usize = 20;

#[derive(Template)]
#[template(path = "console/node.html")]
struct Page {
    frame: Frame,
    node: Node,
    /// The runbook's name and title.
    runbook: Option<(&'static str, String)>,
    /// The node is drained, and the cluster can do without it.
    may_stop: bool,
    maintenance: Prose,
    /// Names the domains whose MX records list no other node that accepts mail.
    domains_warning: Option<String>,
    /// `None`: the cluster needs the node, so it cannot be drained.
    button: Option<Button>,
    drained_since: Option<Sentence>,
    /// Since when the node is up to date, or behind.
    condition_since: Sentence,
    last_silence: Option<Timestamp>,
    links: Vec<Link>,
    /// The servers that take no mail from the node, below what they have in common.
    blocks: Vec<(&'static str, Vec<Block>)>,
    blocks_more: usize,
    incidents: Vec<Prose>,
}

struct Block {
    destination: String,
    since: Sentence,
    reply: String,
}

pub(in crate::console) async fn show(
    State(console): State<Arc<Console>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Answer {
    let all = status::status(&console.cluster, &console.surveys).await?;
    let unknown = || Refusal::new(StatusCode::NOT_FOUND, "The cluster has no such node.");
    let at = all.nodes.iter().position(|node| node.name == name);
    let at = at.ok_or_else(unknown)?;
    let status = &all.nodes[at];
    let advice = maintenance(&console, status).await;
    let action = if status.drained {
        Some(Action::Undrain(name.clone()))
    } else {
        advice.is_ok().then(|| Action::Drain(name.clone()))
    };
    let (may_stop, maintenance) = advice.unwrap_or_else(|error| {
        let why = sentence(error.brief());
        let fix = error.for_operators().fix.map(|fix| sentence(&fix));
        let advice = format!("Do not stop {name} now. {why} {}", fix.unwrap_or_default());
        (false, advice)
    });
    let name_use = NameUse::find(&console.cluster, NodeId(status.id), Zones::Stored).await?;
    // Without a quorum, this node does not know which others accept mail.
    let domains_warning = name_use.last_node_warning().filter(|_| all.quorum);
    let mut links = links::between(&all.nodes, &console.watch.round_trips());
    links.retain(|link| link.ends.contains(&at));
    let incidents = all.incidents.iter().filter(|it| it.node == status.name);
    let node = Node::from_status(&console, status);
    let alert = faults(status).next().and_then(|fault| fault.alert);
    render(&Page {
        frame: Frame::new(&who, "/"),
        runbook: alert.map(|alert| (alert, runbooks::title(alert))),
        may_stop,
        maintenance: Prose::with_commands(maintenance),
        domains_warning: domains_warning.map(|it| sentence(&it)),
        button: action.map(|action| Button::new(&who, action)),
        drained_since: drained_since(&console, status).map(Sentence::from),
        condition_since: console.watch.since(status, now()).into(),
        last_silence: console.watch.last_silence(status.id),
        links,
        blocks: blocks(&status.blocked),
        blocks_more: status.blocked.len().saturating_sub(BLOCKS_LISTED_MAX),
        incidents: incidents.map(|it| findings::in_words(&it.text)).collect(),
        node,
    })
}

/// Whether the node is ready to be stopped, and the advice. An error says why the cluster needs the node.
async fn maintenance(console: &Console, node: &NodeStatus) -> Result<(bool, String), Error> {
    let id = NodeId(node.id);
    // This also counts for a drained node: another one may have failed since.
    if node.reachable {
        drain::preview(&console.cluster, id).await?;
    }
    let advice = match (node.reachable, node.drained) {
        (false, false) => "Drain the node only if it should accept no mail when it returns.",
        (false, true) => "The node is drained. Undrain it when it runs again.",
        (true, false) => {
            "The other nodes are a quorum without this one. Drain it before you stop it."
        }
        (true, true) => {
            let (progress, is_done) = drain::progress(&console.cluster, id).await?;
            let advice = if is_done {
                "The node is safe to stop. It accepts no mail until it is undrained.".to_owned()
            } else {
                format!("Do not stop the node yet. {}", sentence(&progress))
            };
            return Ok((is_done, advice));
        }
    };
    Ok((false, advice.to_owned()))
}

impl Page {
    /// How far the node's clock is from that of the node that makes the page.
    fn clock_difference(&self) -> Option<Duration> {
        let difference = self.node.status.clock_ahead_ms.unsigned_abs();
        (difference >= CLOCK_TOLERANCE_MS).then(|| Duration::from_millis(difference))
    }

    fn certificate_end(&self) -> Option<Timestamp> {
        let end_ms = self.node.status.certificate_ends_ms;
        (end_ms > 0).then_some(Timestamp(end_ms))
    }
}

fn blocks(all: &[BlockedAt]) -> Vec<(&'static str, Vec<Block>)> {
    let block = |at: &BlockedAt| Block {
        destination: plain(&at.destination),
        since: Since::Exactly(Timestamp(at.since_ms)).into(),
        reply: plain(&at.why),
    };
    let listed = |is_refused| {
        let listed = all.iter().take(BLOCKS_LISTED_MAX);
        Vec::from_iter(listed.filter(|at| at.is_refused == is_refused).map(block))
    };
    vec![
        ("These servers refuse this node", listed(true)),
        ("This node cannot reach these servers", listed(false)),
    ]
}
