//! Refuses a second process with a node's identity, as from a cloned machine.
//!
//! Each process has a random number. A caller with a new number is usually the node after a restart, and must not wait.
//! It is a clone only if another process answers at the node's address *after* its first call.
//!
//! The nodes may disagree about which of two processes is the clone: one that has just started finds the copy under
//! the node's name, and the others keep their connections to the original. So a process that *any* node has refused takes
//! no part in consensus, until that node accepts it again ([`OwnRefusals`]).

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_mail::mutant;
use parking_lot::Mutex;
use tokio::time::Instant;
use tonic::Status;

/// How long after its last answer a process has the exclusive use of the node's identity.
const ANSWER_TTL: Duration = Duration::from_secs(10);

/// A caller that was silent for this time is forgotten.
const CALLER_TTL: Duration = Duration::from_secs(60);

/// This many probes of a process that has ended may still arrive: one on each connection.
const LATE_PROBES_MAX: u32 = 5;

#[derive(Default)]
pub(crate) struct Clones(Mutex<BTreeMap<u64, Node>>);

struct Node {
    /// The process that answers at the node's address, and when it was last asked.
    process: u32,
    asked_at: Instant,
    others: BTreeMap<u32, Caller>,
}

struct Caller {
    first_call: Instant,
    last_call: Instant,
    refused_probes: u32,
}

impl Clones {
    /// Records the process that has answered at a node's address.
    pub(crate) fn answered(&self, node: u64, process: u32, asked_at: Instant) {
        let mut nodes = self.0.lock();
        let others = BTreeMap::new();
        let node = nodes.entry(node).or_insert(Node {
            process,
            asked_at,
            others,
        });
        if asked_at >= node.asked_at {
            node.process = process;
            node.asked_at = asked_at;
            node.others.remove(&process);
        }
    }

    /// Records a call, and returns whether it may be answered.
    pub(crate) fn admits(&self, node: u64, process: u32) -> bool {
        let mut nodes = self.0.lock();
        let Some(node) = nodes.get_mut(&node).filter(|it| it.process != process) else {
            return true;
        };
        let now = Instant::now();
        node.others.retain(|_, it| now - it.last_call < CALLER_TTL);
        let caller = node.others.entry(process).or_insert(Caller {
            first_call: now,
            last_call: now,
            refused_probes: 0,
        });
        caller.last_call = now;
        node.asked_at <= caller.first_call || now - node.asked_at >= ANSWER_TTL
    }

    /// Counts a refused probe, and returns whether its sender certainly still runs.
    pub(crate) fn keeps_probing(&self, node: u64, process: u32) -> bool {
        let mut nodes = self.0.lock();
        let caller = nodes
            .get_mut(&node)
            .and_then(|it| it.others.get_mut(&process));
        caller.is_some_and(|caller| {
            caller.refused_probes = caller.refused_probes.saturating_add(1);
            caller.refused_probes > LATE_PROBES_MAX
        })
    }
}

/// The nodes that have refused this process as a clone, each with the time of its last refusal.
///
/// Time alone ends no refusal. A node that has become silent may still be in a quorum with the other process.
#[derive(Default)]
pub(crate) struct OwnRefusals(Mutex<BTreeMap<u64, Instant>>);

impl OwnRefusals {
    pub(crate) fn refused_by(&self, node: u64) {
        self.0.lock().insert(node, Instant::now());
    }

    /// Records that a node has found this process at its address. Returns whether that ends the last refusal.
    ///
    /// A node may have connections to both processes for a while. It then refuses each of them from time to time.
    pub(crate) fn found_by(&self, node: u64) -> bool {
        let mut all = self.0.lock();
        let is_over = all.get(&node).is_some_and(|at| at.elapsed() >= ANSWER_TTL);
        is_over && all.remove(&node).is_some() && all.is_empty()
    }

    pub(crate) fn first(&self) -> Option<u64> {
        self.0.lock().keys().next().copied()
    }

    /// Whether this process may ask for votes or give them, and send or acknowledge entries.
    pub(crate) fn check(&self) -> Result<(), Status> {
        if self.first().is_none() || mutant("refused-clone-is-elected") {
            return Ok(());
        }
        Err(Status::unavailable(
            "this process is refused as a clone, and takes no part",
        ))
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_node_that_restarts_is_never_refused_and_its_late_probes_are_no_clone() {
        let clones = Clones::default();
        let asked_at = Instant::now();
        clones.answered(2, 70, asked_at);
        sleep(SECOND).await;
        assert!(clones.admits(2, 71));
        clones.answered(2, 70, asked_at);
        assert!(clones.admits(2, 71));
        for _ in 0..LATE_PROBES_MAX {
            sleep(SECOND).await;
            clones.answered(2, 71, Instant::now());
            assert!(clones.admits(2, 70) || !clones.keeps_probing(2, 70));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_clone_is_refused_for_as_long_as_the_original_answers() {
        let clones = Clones::default();
        clones.answered(2, 70, Instant::now());
        clones.admits(2, 71);
        sleep(SECOND).await;
        clones.answered(2, 70, Instant::now());
        assert!(!clones.admits(2, 71) && clones.admits(2, 70));
        assert!((0..=LATE_PROBES_MAX).any(|_| clones.keeps_probing(2, 71)));
        sleep(ANSWER_TTL).await;
        assert!(clones.admits(2, 71));
    }

    #[tokio::test(start_paused = true)]
    async fn a_refused_process_takes_part_again_when_each_node_that_refused_it_has_found_it() {
        let refusals = OwnRefusals::default();
        refusals.refused_by(2);
        refusals.refused_by(3);
        assert!(
            !refusals.found_by(2),
            "it may have found the other process too"
        );
        sleep(3600 * SECOND).await;
        assert!(!refusals.found_by(4) && !refusals.found_by(3));
        assert!(refusals.check().is_err());
        assert!(refusals.found_by(2) && refusals.check().is_ok());
    }
}
