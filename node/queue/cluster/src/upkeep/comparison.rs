//! Detects replicas that differ, by comparing hashes of their states.
//!
//! The leader writes a blank entry within its term. Each node hashes its state after that entry, in the background, and
//! reports the hash. A difference stops no node: the hashes do not say which state is right.

use std::time::Duration;

use holdfast_cluster_proto::{self as wire, IncidentKind};
use holdfast_storage::View;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::status::incidents::incident;
use crate::{NodeReport, Replica, StateHash};

const CHECK_EVERY: Duration = Duration::from_secs(60);

const COMPARE_EVERY: Duration = Duration::from_secs(23 * 3600);

/// The shortest time between two comparisons, so that a node that restarts often does not keep the others hashing.
const COOLDOWN: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(crate) struct Comparison {
    /// The state that is to be hashed next.
    waiting: Mutex<Option<View>>,
    has_work: Notify,
    last: Mutex<Option<(StateHash, Instant)>>,
}

impl Comparison {
    pub(crate) fn begin(&self, view: View) {
        *self.waiting.lock() = Some(view);
        self.has_work.notify_one();
    }

    pub(crate) fn report(&self) -> Option<wire::StateDigest> {
        let (state, at) = (*self.last.lock())?;
        Some(wire::StateDigest {
            index: state.applied,
            hash: state.hash.to_vec().into(),
            age_seconds: at.elapsed().as_secs(),
        })
    }
}

pub(crate) async fn run(replica: Replica) {
    futures::join!(hash(&replica.0.comparison), ask_for_hashes(&replica));
}

async fn hash(comparison: &Comparison) {
    loop {
        comparison.has_work.notified().await;
        let Some(view) = comparison.waiting.lock().take() else {
            continue;
        };
        match holdfast_system::blocking(move || StateHash::compute(&view))
            .await
            .flatten()
        {
            Ok(state) => *comparison.last.lock() = Some((state, Instant::now())),
            Err(error) => tracing::error!("cannot hash this node's state: {error}"),
        }
    }
}

async fn ask_for_hashes(replica: &Replica) {
    loop {
        sleep(CHECK_EVERY).await;
        let leads = replica.is_leader() && replica.commits();
        if !leads || !is_due(&replica.reports().await) {
            continue;
        }
        match timeout(CHECK_EVERY, replica.0.raft.write_blank()).await {
            Ok(Ok(_)) => sleep(COOLDOWN).await,
            _ => tracing::info!("the states are compared later: no entry commits now"),
        }
    }
}

/// A node that has started has no hash, and may have another disk now. So it is compared soon.
fn is_due(reports: &[NodeReport]) -> bool {
    let answers = reports.iter().filter_map(|it| it.status.as_ref().ok());
    let able = answers.filter(|it| !it.cut_off && it.behind_ms == 0);
    let recent = |status: &wire::MemberStatus| {
        let state = status.state.as_ref()?;
        (state.age_seconds < COMPARE_EVERY.as_secs()).then_some(state.index)
    };
    let indexes: Vec<Option<u64>> = able.map(recent).collect();
    indexes.len() > 1 && indexes.iter().any(|it| it.is_none() || *it != indexes[0])
}

/// An incident for each node whose hash is not that of most nodes. Two versions may store the same facts in other
/// bytes, so only nodes of one version are compared.
pub(crate) fn differences(reports: &[NodeReport]) -> Vec<wire::Incident> {
    let hashes = Vec::from_iter(reports.iter().filter_map(|report| {
        let status = report.status.as_ref().ok()?;
        let state = status.state.as_ref()?;
        let group = (state.index, &status.version, status.level);
        Some((&report.member, group, &state.hash))
    }));
    let mut found = Vec::new();
    for (member, group, hash) in &hashes {
        let comparable = hashes.iter().filter(|(_, its, _)| its == group);
        let others = Vec::from_iter(comparable.clone().filter(|(.., its)| its != hash));
        if 2 * others.len() >= comparable.count() {
            let others = Vec::from_iter(others.iter().map(|(it, ..)| it.name.as_str()));
            let name = &member.name;
            let others = others.join(", ");
            let index = group.0;
            let text =
                format!("the state of {name} differs from that of {others} after entry {index}");
            found.push(incident(IncidentKind::StateDiffers, member.id.0, text));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::health::tests::reports;

    /// A word for each node: its hash, and after a dash what else is special.
    fn hashed(nodes: &str) -> Vec<NodeReport> {
        let mut reports = reports(nodes);
        for (report, word) in reports.iter_mut().zip(nodes.split(' ')) {
            let (hash, special) = word.split_once('-').unwrap_or((word, ""));
            let status = report.status.as_mut().unwrap();
            status.level = 10 + u32::from(special == "newer");
            status.state = (hash.len() == 1).then(|| wire::StateDigest {
                index: 50 - u64::from(special == "earlier"),
                hash: hash.to_owned().into(),
                age_seconds: 86_400 * u64::from(special == "yesterday"),
            });
        }
        reports
    }

    #[test]
    fn the_odd_node_is_named_and_nodes_that_cannot_be_compared_are_not() {
        for (nodes, odd, due) in [
            ("a a a", &[][..], false),
            ("a b a", &[2], false),
            ("a b behind", &[1, 2], false),
            ("a a b-newer", &[], false),
            ("a a b-earlier", &[], true),
            ("a a started", &[], true),
            ("a-yesterday a a", &[], true),
            ("started behind behind", &[], false),
        ] {
            let reports = hashed(nodes);
            let named = Vec::from_iter(differences(&reports).iter().map(|it| it.node));
            assert_eq!((&named[..], is_due(&reports)), (odd, due), "{nodes}");
        }
    }
}
