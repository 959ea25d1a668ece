//! The page of one node: its state and since when, its links, and its maintenance.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use holdfast_cluster::now;
use holdfast_mail::{NodeId, Timestamp};
use holdfast_operations::Error;
use holdfast_operations::maintenance::drain;
use holdfast_reports::faults::node::faults;
use holdfast_reports::{BlockedAt, NodeStatus, plain, status};

use super::links::{self, Link};
use super::watch::Since;
use super::{Node, drained_since};
use crate::console::actions::{Action, Button};
use crate::console::markdown::Prose;
use crate::console::page::{Answer, Frame, Refusal, lasting, render, sentence};
use crate::console::session::SignedIn;
use crate::console::{Console, findings, runbooks};

/// A smaller difference between two clocks can be an error of the measurement.
const CLOCK_TOLERANCE_MS: u64 = 1_000;

/// A node on a blocklist can be refused by thousands of servers.
const BLOCKS_LISTED_MAX: usize = 20;

#[derive(Template)]
#[template(path = "console/node.html")]
struct Page {
    frame: Frame,
    node: Node,
    error: String,
    /// The runbook's name and title.
    runbook: Option<(&'static str, String)>,
    /// The node is drained, and the cluster can do without it.
    may_stop: bool,
    maintenance: String,
    button: Button,
    facts: Vec<(&'static str, String)>,
    links: Vec<Link>,
    /// Each has a sentence and the server's reply.
    blocks: Vec<(String, String)>,
    blocks_more: usize,
    incidents: Vec<Prose>,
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
    let (may_stop, maintenance) = maintenance(&console, status).await.unwrap_or_else(|error| {
        let why = sentence(error.brief());
        (false, format!("Do not stop {name} now. {why}"))
    });
    let mut links = links::between(&all.nodes, &console.watch.round_trips());
    links.retain(|link| link.ends.contains(&at));
    let incidents = all.incidents.iter().filter(|it| it.node == status.name);
    let action = if status.drained {
        Action::Undrain(name)
    } else {
        Action::Drain(name)
    };
    let node = Node::of(&console, status);
    let alert = faults(status).next().and_then(|fault| fault.alert);
    render(&Page {
        frame: Frame::of(&who, "/"),
        error: plain(&status.error),
        runbook: alert.map(|alert| (alert, runbooks::title(alert))),
        may_stop,
        maintenance,
        button: Button::new(&who, action),
        facts: facts(&console, &node, &who.node),
        links,
        blocks: status
            .blocked
            .iter()
            .take(BLOCKS_LISTED_MAX)
            .map(block)
            .collect(),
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
        (true, false) => "The cluster can do without this node now. Drain it before you stop it.",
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

/// `observer` is the node that makes the page.
fn facts(console: &Console, node: &Node, observer: &str) -> Vec<(&'static str, String)> {
    let status = &node.status;
    let mut facts = vec![
        ("Region", status.region.clone()),
        ("Role", node.role.clone()),
        ("Name for senders", status.smtp_name.clone()),
        ("Cluster address", status.cluster_address.clone()),
    ];
    facts.extend(drained_since(console, status).map(|since| ("Drained", since.to_string())));
    if !status.reachable {
        return facts;
    }
    let condition = if status.current {
        "Up to date"
    } else {
        "Behind"
    };
    facts.extend([
        (condition, console.watch.since(status, now()).to_string()),
        ("Lag", node.lag.clone()),
        ("Copies of mail", node.copies.clone()),
        ("Disk", node.disk.clone()),
        ("Version", status.version.clone()),
    ]);
    let silence = console.watch.last_silence(status.id);
    facts.extend(silence.map(|until| ("Last without an answer", until.minute())));
    let difference = status.clock_ahead_ms.unsigned_abs();
    if difference >= CLOCK_TOLERANCE_MS {
        let side = if status.clock_ahead_ms > 0 {
            "ahead of"
        } else {
            "behind"
        };
        facts.push((
            "Clock",
            format!("{} {side} {observer}", lasting(difference)),
        ));
    }
    if status.certificate_ends_ms > 0 {
        let end = Timestamp(status.certificate_ends_ms).minute();
        facts.push(("Cluster certificate", format!("Valid until {end}")));
    }
    facts
}

fn block(at: &BlockedAt) -> (String, String) {
    let what = if at.is_refused {
        "refuses this node"
    } else {
        "cannot be reached from this node"
    };
    let since = Since::Exactly(Timestamp(at.since_ms));
    (
        format!("{} {what}. {since}.", plain(&at.destination)),
        plain(&at.why),
    )
}
