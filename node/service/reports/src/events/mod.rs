//! `holdfast events`: what changes in the cluster, as it changes.
//!
//! In each pass, the node that is asked reads the state of the whole cluster, and reports what differs from the pass
//! before. The first pass is compared with a cluster in which all is well, so it reports all current problems. Programs
//! read the `kind` of an event, so a released kind never changes.

mod by_primary;
mod cancellations;
mod copies;
mod domain;
pub(crate) mod drill;
mod incidents;
pub mod kinds;
mod links;
mod node;
mod problems;
mod remarks;
#[cfg(test)]
mod tests;
mod undelivered;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_context::Cluster;
use holdfast_ledger::members::readiness::{self, Remark};
use holdfast_mail::Timestamp;
use holdfast_mail::readable::count;
use holdfast_operations::Error;
use holdfast_operations::domains::explain::{BY_MX, primary_text};
use holdfast_operations::domains::setup::node_addresses::{Dependents, NodeChange, Published};
use holdfast_operations::domains::state::Colour;
use holdfast_operations::mail_search::domains_with_missed_mail;
use holdfast_operations::watch::Surveys;
use holdfast_report_proto as report;
use holdfast_system::spawn;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep};

use super::status;
use crate::ResultStream;
use crate::faults::cluster::{self, ClusterFault, LOG_AHEAD, NO_QUORUM, NO_SPARE};
use cancellations::Cancellations;
use copies::Copies;
use domain::Domain;
use drill::Drill;
use links::Links;
use node::Node;
use undelivered::{ByDomain, UndeliveredCounter};

const PAUSE_MIN: Duration = Duration::from_secs(1);

/// A pass over many domains is slow. The pause after a pass is at least this many times as long as the pass.
const PAUSE_FACTOR: u32 = 20;

/// The first pass reports mail that bounced within this time.
const BOUNCE_AGE_MAX: Duration = Duration::from_secs(86_400);

/// The facts about the cluster whose changes cause events.
#[derive(Clone, Debug, Default, PartialEq)]
struct ClusterState {
    at: Timestamp,
    leader: String,
    term: u64,
    /// Each with its text.
    faults: Vec<(&'static ClusterFault, String)>,
    copies: Copies,
    links: Links,
    incidents: Vec<report::Incident>,
    /// The feature level, and the one that could be finalized.
    level: u32,
    next_level: Option<u32>,
    authority: CaRotation,
    /// The stored drills by id, the newest last.
    drills: BTreeMap<String, Drill>,
    nodes: BTreeMap<String, Node>,
    /// The name of the SPF record with the nodes' addresses.
    published: String,
    domains: BTreeMap<String, Domain>,
    /// Messages that expired without a notification. Also those of external domains.
    missed: ByDomain,
    cancellations: Cancellations,
    remarks: Vec<Remark>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum CaRotation {
    #[default]
    Idle,
    /// Some nodes do not trust or use the new authority yet.
    InProgress,
    /// All nodes use the new authority. The old one is still trusted.
    AwaitsFinish,
}

/// Which events the domains of one server make.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grouping {
    PerDomain,
    /// One event for each cause. It names no domain if it is about several.
    PerPrimary,
}

pub fn events(
    cluster: Cluster,
    surveys: Arc<Surveys>,
    follow: bool,
    grouping: Grouping,
) -> ResultStream<report::Event> {
    let (out, events) = mpsc::channel(64);
    spawn(async move {
        let watch = UndeliveredCounter::begin(&cluster);
        let mut before: Option<ClusterState> = None;
        loop {
            let began = Instant::now();
            let mut state = match read_state(&cluster, &surveys, before.as_ref()).await {
                Ok(state) => state,
                Err(error) => {
                    let _gone = out.send(Err(error)).await;
                    return;
                }
            };
            if let Some(before) = &before {
                state.keep_reports_of_silent_nodes(before);
                state.count_undelivered(before, &watch.take());
            }
            let known = before.unwrap_or_else(|| state.healthy_baseline());
            let mut events = differences(&known, &state);
            if grouping == Grouping::PerPrimary {
                events = by_primary::join(events, &known, &state);
            }
            for event in events {
                if out.send(Ok(event)).await.is_err() {
                    return;
                }
            }
            before = Some(state);
            if !follow {
                return;
            }
            tokio::select! {
                () = sleep(PAUSE_MIN.max(began.elapsed() * PAUSE_FACTOR)) => {}
                () = out.closed() => return,
            }
        }
    });
    events
}

async fn read_state(
    cluster: &Cluster,
    surveys: &Surveys,
    before: Option<&ClusterState>,
) -> Result<ClusterState, Error> {
    let status = status::status(cluster, surveys).await?;
    let leader = status.nodes.iter().find(|node| node.id == status.leader);
    let leader = leader.map(|node| node.name.clone()).unwrap_or_default();
    let nodes = status.nodes.iter();
    let missed = cluster.read_long(|view| domains_with_missed_mail(view, usize::MAX));
    let missed = missed.await?.into_iter();
    let at = cluster.ledger_now();
    let service = cluster.service();
    let domains = cluster.read_long(move |view| Domain::all(view, &service, at));
    let remarks = readiness::stored(&cluster.view())?.remarks;
    let mut state = ClusterState {
        at,
        remarks,
        leader,
        term: status.term,
        faults: cluster::faults(&status)
            .map(|it| (it, (it.text)(&status)))
            .collect(),
        copies: Copies::count(&status),
        links: Links::new(&status.nodes, before.map(|it| &it.links), at),
        incidents: status.incidents.clone(),
        level: status.level,
        next_level: next_level(&status),
        authority: authority(status.rotation.as_ref()),
        drills: drill::stored(cluster)?,
        nodes: nodes
            .map(|node| (node.name.clone(), Node::from_status(node, &status.nodes)))
            .collect(),
        published: Published::name_in(cluster),
        domains: domains.await?,
        cancellations: cluster
            .read_long(move |view| Cancellations::at(view, at))
            .await?,
        missed: missed.map(|(of, count)| (of.to_string(), count)).collect(),
    };
    for bounced in &status.bounced {
        if let Some(domain) = state.domains.get_mut(&bounced.domain) {
            domain.bounced = bounced.messages;
            domain.has_bounced_long_ago = at.since(Timestamp(bounced.last_ms)) >= BOUNCE_AGE_MAX;
        }
    }
    for unknown in &status.clients_unknown {
        if let Some(domain) = state.domains.get_mut(&unknown.domain) {
            domain.client_unknown = Some(unknown.why.clone());
        }
    }
    Ok(state)
}

/// The level above the cluster's that every node knows, if there is one.
fn next_level(status: &report::StatusReply) -> Option<u32> {
    let known = status.nodes.iter().map(|node| node.level).min()?;
    (known > status.level).then_some(known)
}

fn authority(rotation: Option<&report::Rotation>) -> CaRotation {
    match rotation {
        None => CaRotation::Idle,
        Some(it) if it.not_trusting.is_empty() && it.not_using.is_empty() => {
            CaRotation::AwaitsFinish
        }
        Some(_) => CaRotation::InProgress,
    }
}

impl ClusterState {
    /// The state that the first pass is compared with.
    fn healthy_baseline(&self) -> Self {
        let nodes = self.nodes.iter();
        let domains = self.domains.iter();
        Self {
            faults: Vec::new(),
            copies: Copies::default(),
            links: Links::default(),
            incidents: Vec::new(),
            drills: drill::settled(&self.drills),
            nodes: nodes
                .map(|(name, node)| (name.clone(), node.healthy_baseline()))
                .collect(),
            domains: domains
                .map(|(name, domain)| (name.clone(), domain.healthy_baseline()))
                .collect(),
            missed: ByDomain::new(),
            cancellations: Cancellations::default(),
            remarks: Vec::new(),
            ..self.clone()
        }
    }

    /// Some facts are known only to the node that saw them. While a node does not answer, its last report counts.
    /// Otherwise the same bounces would be reported again when the node answers.
    fn keep_reports_of_silent_nodes(&mut self, before: &Self) {
        if self.nodes.values().all(Node::answers) {
            return;
        }
        for (name, node) in &mut self.nodes {
            if let Some(known) = before.nodes.get(name) {
                node.keep_faults(known);
            }
        }
        for (name, domain) in &mut self.domains {
            if let Some(known) = before.domains.get(name) {
                domain.keep_reports(known);
            }
        }
    }

    /// `ended`: the messages that were seen to end without delivery since the pass before.
    fn count_undelivered(&mut self, before: &Self, ended: &ByDomain) {
        for (name, domain) in &mut self.domains {
            if let Some(was) = before.domains.get(name) {
                domain.count_undelivered(was, ended.get(name).copied().unwrap_or(0));
            }
        }
    }

    fn text_of(&self, fault: &ClusterFault) -> Option<&String> {
        self.faults
            .iter()
            .find_map(|(it, text)| (*it == fault).then_some(text))
    }

    /// The names under which the nodes send and receive mail.
    fn hosts(&self) -> BTreeSet<&str> {
        let hosts = self.nodes.values().map(|node| node.smtp_name.as_str());
        hosts.filter(|host| !host.is_empty()).collect()
    }
}

/// Collects the events of one pass.
struct Events {
    at: Timestamp,
    list: Vec<report::Event>,
}

/// Whether a fault existed in the pass before and exists now, and the texts for its beginning and its end.
struct Fault {
    was: bool,
    is: bool,
    kind: kinds::Kind,
    begins: String,
    ends: String,
}

impl Events {
    fn add(&mut self, kind: kinds::Kind, is_good: bool, text: String) -> &mut report::Event {
        let colour = if is_good { Colour::Green } else { kind.colour };
        let event = self.add_named(kind.name, colour, text);
        event.alert = kind.alert.into();
        event
    }

    fn end(&mut self, kind: kinds::Kind, text: String) -> &mut report::Event {
        debug_assert!(!kind.end.is_empty(), "{} has no end", kind.name);
        self.add_named(kind.end, Colour::Green, text)
    }

    /// `kind` must come from a row of `kinds.rs` or `faults/`, or the manual lacks it.
    fn add_named(&mut self, kind: &str, colour: Colour, text: String) -> &mut report::Event {
        self.list.push(report::Event {
            at_ms: self.at.0,
            kind: kind.into(),
            good: colour == Colour::Green,
            colour: colour.word().into(),
            text,
            ..report::Event::default()
        });
        let last = self.list.len() - 1;
        &mut self.list[last]
    }

    /// Adds and returns an event if the fault has just begun or ended.
    fn of_fault(&mut self, fault: Fault) -> Option<&mut report::Event> {
        match (fault.was, fault.is) {
            (false, true) => Some(self.add(fault.kind, false, fault.begins)),
            (true, false) => Some(self.end(fault.kind, fault.ends)),
            _ => None,
        }
    }

    fn of_cluster(&mut self, was: &ClusterState, is: &ClusterState) {
        if was.leader != is.leader && !is.leader.is_empty() {
            let text = format!("{} leads (term {})", is.leader, is.term);
            self.add(kinds::LEADER, true, text).node = is.leader.clone();
        }
        for fault in cluster::ALL {
            let Some(kinds) = &fault.events else { continue };
            match (was.text_of(fault), is.text_of(fault)) {
                (None, Some(_)) if *fault == NO_SPARE && is.text_of(&NO_QUORUM).is_some() => {}
                (None, Some(text)) => {
                    // Nobody can mend logged time, so it must not keep the exit code at 3.
                    let is_remark = *fault == LOG_AHEAD;
                    let colour = if is_remark {
                        Colour::Green
                    } else {
                        fault.gravity.colour()
                    };
                    let event = self.add_named(kinds.begins, colour, text.clone());
                    event.remark = is_remark;
                    event.alert = fault.alert.into();
                }
                (Some(_), None) => {
                    self.add_named(kinds.ends, Colour::Green, kinds.says_at_end.into());
                }
                _ => {}
            }
        }
    }

    /// The feature level and the certificate authority.
    fn of_versions(&mut self, was: &ClusterState, is: &ClusterState) {
        if was.level != is.level {
            let text = format!("the cluster uses feature level {} now", is.level);
            self.add(kinds::LEVEL, true, text);
        }
        if let Some(next) = is.next_level
            && was.next_level != is.next_level
        {
            let text = format!(
                "every node supports feature level {next}, and the cluster uses {}: `holdfast cluster \
                 finalize-upgrade`, once you are sure that you will not downgrade",
                is.level
            );
            self.add(kinds::LEVEL_TO_FINALIZE, true, text);
        }
        if was.authority == is.authority {
            return;
        }
        let (kind, text) = match is.authority {
            CaRotation::InProgress => (
                kinds::AUTHORITY_ROTATES,
                "the certificate authority is being replaced: `holdfast cluster rotate-ca` shows the progress",
            ),
            CaRotation::AwaitsFinish => (
                kinds::AUTHORITY_MAY_GO,
                "every node has a certificate from the new authority: `holdfast cluster rotate-ca --finish` drops the \
                 old one",
            ),
            CaRotation::Idle => (
                kinds::AUTHORITY_ROTATED,
                "the old certificate authority is no longer trusted",
            ),
        };
        self.add(kind, true, text.into());
    }

    /// When a node joins or leaves, names the domains whose servers allow the nodes by address.
    fn of_addresses(&mut self, was: &ClusterState, is: &ClusterState) {
        let (old, new) = (was.hosts(), is.hosts());
        if old == new {
            return;
        }
        let mut dependents = Dependents::default();
        for (name, _) in is.domains.iter().filter(|(_, it)| it.has_allowlist) {
            dependents.add(name);
        }
        let joined = new.difference(&old).copied().map(NodeChange::Joined);
        let left = old.difference(&new).copied().map(NodeChange::Left);
        for change in joined.chain(left) {
            if let Some(text) = dependents.notice(change, &is.published) {
                self.add(kinds::NODE_ADDRESSES, false, text);
            }
        }
    }
}

/// The events between two states. Those of the cluster come before those of nodes and domains.
fn differences(before: &ClusterState, after: &ClusterState) -> Vec<report::Event> {
    let mut events = Events {
        at: after.at,
        list: Vec::new(),
    };
    events.of_links(&before.links, &after.links);
    events.of_cluster(before, after);
    events.of_copies(&before.copies, &after.copies);
    events.of_incidents(&before.incidents, &after.incidents);
    events.of_versions(before, after);
    for (id, is) in &after.drills {
        events.of_drill(before.drills.get(id), is);
    }
    for (name, is) in &after.nodes {
        match before.nodes.get(name) {
            Some(was) => events.of_node(name, was, is),
            None => {
                let text = format!("{name} has joined");
                events.add(kinds::NODE_JOINED, true, text).node = name.clone();
            }
        }
    }
    let is_gone = |name: &&String| !after.nodes.contains_key(*name);
    for name in before.nodes.keys().filter(is_gone) {
        let text = format!("{name} has left the cluster permanently");
        events.add(kinds::NODE_LEFT, true, text).node = name.clone();
    }
    events.of_addresses(before, after);
    for (name, is) in &after.domains {
        match before.domains.get(name) {
            Some(was) => events.of_domain(name, was, is),
            None => {
                let text = format!("{name} was added");
                events.add(kinds::DOMAIN_ADDED, true, text).domain = name.clone();
            }
        }
    }
    let is_gone = |name: &&String| !after.domains.contains_key(*name);
    for name in before.domains.keys().filter(is_gone) {
        let text = format!("{name} was removed");
        events.add(kinds::DOMAIN_REMOVED, true, text).domain = name.clone();
    }
    events.of_cancellations(&before.cancellations, &after.cancellations);
    events.of_missed(&before.missed, &after.missed);
    events.of_remarks(&before.remarks, &after.remarks);
    for event in &mut events.list {
        let primary = after.domains.get(&event.domain).map(|it| &it.primary);
        event.primary = match primary {
            Some(Some(primary)) => primary_text(primary),
            Some(None) => BY_MX.to_owned(),
            None => String::new(),
        };
    }
    events.list
}

fn messages(number: u64) -> String {
    count(number, "message")
}
