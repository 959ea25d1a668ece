//! Incidents: faults that one node has seen and that operators must know of. They are not in the ledger, because they
//! may concern the log itself. The node keeps them in memory for a while, and its report carries them to `status`,
//! `events` and the metrics.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster_proto::{self as wire, IncidentKind};
use holdfast_ledger::Member;
use holdfast_mail::NodeId;
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::membership::name_of;
use crate::recovery::former;
use crate::upkeep::comparison;
use crate::{NodeReport, Replica};

/// How long an incident that is over stays listed.
const LISTED: Duration = Duration::from_secs(3600);

/// How long a clone stays listed. It would call again within this time if it still ran.
const CALLER_LISTED: Duration = Duration::from_secs(15);

pub(crate) struct Incidents {
    me: Member,
    /// By kind and node: the text, and until when it is listed.
    listed: Mutex<BTreeMap<(IncidentKind, u64), (String, Instant)>>,
}

impl Incidents {
    pub(crate) fn new(me: Member) -> Self {
        let listed = Mutex::default();
        Self { me, listed }
    }

    /// Finished mail has lost its content, because this node's disk is nearly full.
    pub(crate) fn evicted_for_disk(&self) {
        let name = &self.me.name;
        let text = format!(
            "the content of finished mail was deleted early on all nodes, because the disk of {name} is nearly full: \
             free disk space on {name}"
        );
        self.list(IncidentKind::DiskEvicts, self.me.id.0, text, LISTED);
    }

    /// A follower's log ends at `end`, if that is known, and it had acknowledged the entries up to `stored`.
    pub(crate) fn set_back(&self, node: u64, name: &str, end: Option<u64>, stored: u64) {
        let entries = match end.filter(|end| *end < stored) {
            Some(end) => format!("{} to {stored}", end + 1),
            None => format!("up to {stored}"),
        };
        let text = format!(
            "{name} has lost log entries that it had acknowledged ({entries}), and the leader sends them again. Unless \
             its disk was restored from a snapshot, that disk loses flushed writes: holdfast node replace"
        );
        if !self.has(IncidentKind::NodeSetBack, node) {
            tracing::error!(node, "{text}");
        }
        self.list(IncidentKind::NodeSetBack, node, text, LISTED);
    }

    /// Two processes claim to be `node`. This process may be one of them.
    pub(crate) fn cloned(&self, node: u64, text: String) {
        if !self.has(IncidentKind::NodeCloned, node) {
            tracing::warn!(node, "{text}");
        }
        self.list(IncidentKind::NodeCloned, node, text, CALLER_LISTED);
    }

    fn list(&self, kind: IncidentKind, node: u64, text: String, time: Duration) {
        let until = Instant::now() + time;
        self.listed.lock().insert((kind, node), (text, until));
    }

    fn has(&self, kind: IncidentKind, node: u64) -> bool {
        let listed = self.listed.lock();
        (listed.get(&(kind, node))).is_some_and(|(_, until)| Instant::now() < *until)
    }
}

pub(crate) fn incident(kind: IncidentKind, node: u64, text: String) -> wire::Incident {
    let kind = kind.into();
    wire::Incident { kind, node, text }
}

impl Replica {
    pub(crate) fn own_incidents(&self) -> Vec<wire::Incident> {
        let former = former::callers(&self.0.store, &self.0.credentials.nodes());
        let former = former
            .into_iter()
            .map(|text| incident(IncidentKind::FormerNode, 0, text));
        let former = former.chain(self.lasting_refusal());
        let mut listed = self.0.incidents.listed.lock();
        listed.retain(|_, (_, until)| Instant::now() < *until);
        let listed =
            (listed.iter()).map(|((kind, node), (text, _))| incident(*kind, *node, text.clone()));
        listed.chain(former).collect()
    }

    /// Says why this process takes no part, once the node that refused it no longer repeats its reason.
    fn lasting_refusal(&self) -> Option<wire::Incident> {
        let me = self.me();
        let other = name_of(self, NodeId(self.0.peers.refusals.first()?));
        let text = format!(
            "{name} takes no part, because {other} has refused it as a clone and has not accepted it since. It resumes \
             when {other} reaches it. If {other} is lost, make sure that no copy of {name} runs, and restart {name}",
            name = me.name
        );
        let is_listed = self.0.incidents.has(IncidentKind::NodeCloned, me.id.0);
        (!is_listed).then(|| incident(IncidentKind::NodeCloned, me.id.0, text))
    }

    /// How many clones and nodes of the former cluster call this node.
    pub fn stray_nodes(&self) -> usize {
        let kinds = [IncidentKind::NodeCloned, IncidentKind::FormerNode];
        self.own_incidents()
            .iter()
            .filter(|it| kinds.contains(&it.kind()))
            .count()
    }
}

/// The incidents of the whole cluster, each once.
pub fn incidents(reports: &[NodeReport]) -> Vec<wire::Incident> {
    let mut all = comparison::differences(reports);
    let answers = reports.iter().filter_map(|it| it.status.as_ref().ok());
    for seen in answers.flat_map(|status| &status.incidents) {
        let is_same = |known: &wire::Incident| {
            known == seen || seen.node != 0 && (known.kind, known.node) == (seen.kind, seen.node)
        };
        if !all.iter().any(is_same) {
            all.push(seen.clone());
        }
    }
    all
}
