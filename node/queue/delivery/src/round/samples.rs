//! Limits a round to a few messages of the queue.
//!
//! A backup MX carries mostly spam, and a server may ban an address for its refused mail. So a node repeats only a few
//! *samples* of what a server has not taken from another node. If those get the same answer, the node skips the rest,
//! for all domains of that server. The second tries of a node's own refusals are sampled too, for each domain.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_ledger::mail::round::TURN_TIME;
use holdfast_mail::{Domain, Timestamp};
use tokio::sync::{Mutex, OwnedMutexGuard};
use tokio::time::timeout;

/// The failed samples of one round, for all nodes together. Each node gets at least one.
const FAILED_MAX: usize = 6;

/// A node's samples for one reply. One is too few: spam may get the same reply as a blocked node.
const ALIKE_MAX: usize = 2;

/// How long a sample counts for other domains while its own round has no result yet.
const FRESH: Duration = Duration::from_secs(60);

/// Samples go one at a time, unless one takes longer than this.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Servers in memory, and samples for each.
const SERVERS_MAX: usize = 4096;
const SAMPLES_MAX: usize = 16;

/// The attempt at a message that a node has failed with.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    /// The fingerprint of the reply to the failed attempt.
    pub(super) likeness: u32,
    pub(super) domain: Domain,
    /// The epoch of the domain's lease.
    pub(super) epoch: u64,
    pub(super) at: Timestamp,
}

/// The samples at one server that have got the same answer as the attempt before.
#[derive(Debug, Default)]
pub(super) struct FailedSamples(Vec<Sample>);

impl FailedSamples {
    /// Whether the samples show that `next` would fail too. `is_common`: all nodes got the reply for that domain.
    pub(super) fn predict_failure(
        &self,
        next: &Sample,
        nodes: usize,
        is_common: impl Fn(&Domain) -> bool,
    ) -> bool {
        let alike = || {
            self.0
                .iter()
                .filter(|known| known.likeness == next.likeness)
        };
        let is_other = |known: &&Sample| known.domain != next.domain;
        let is_recent = |known: &&Sample| {
            known.is_of_turn(next) || is_other(known) && next.at.since(known.at) < FRESH
        };
        alike().filter(is_recent).count() >= per_node(nodes).min(ALIKE_MAX)
            || alike()
                .filter(is_other)
                .any(|known| is_common(&known.domain))
    }

    /// Whether enough samples of this turn have got the reply of `next` again.
    pub(super) fn repeat_reply_of(&self, next: &Sample) -> bool {
        let is_alike = |known: &&Sample| known.likeness == next.likeness && known.is_of_turn(next);
        self.0.iter().filter(is_alike).count() >= ALIKE_MAX
    }

    /// Whether this node has tried enough in its turn, with whatever answers.
    pub(super) fn are_enough(&self, next: &Sample, nodes: usize) -> bool {
        self.0.iter().filter(|known| known.is_of_turn(next)).count() >= per_node(nodes)
    }

    /// Adds a sample that got the expected reply. Any other result cancels the earlier samples for that reply.
    pub(super) fn add(&mut self, sample: Sample, has_failed: bool) {
        if has_failed {
            self.0.push(sample);
            self.0.drain(..self.0.len().saturating_sub(SAMPLES_MAX));
        } else {
            self.0.retain(|known| known.likeness != sample.likeness);
        }
    }
}

impl Sample {
    fn is_of_turn(&self, next: &Self) -> bool {
        self.epoch == next.epoch && next.at.since(self.at) < TURN_TIME
    }
}

fn per_node(nodes: usize) -> usize {
    (FAILED_MAX / nodes.saturating_sub(1).max(1)).max(1)
}

/// The samples of this node, by server.
#[derive(Debug, Default)]
pub(crate) struct Samples(parking_lot::Mutex<BTreeMap<String, Arc<Mutex<FailedSamples>>>>);

impl Samples {
    /// Waits until the sample that is under way has its answer. `None`: that takes too long.
    pub(super) async fn at(&self, server: String) -> Option<OwnedMutexGuard<FailedSamples>> {
        let samples = {
            let mut servers = self.0.lock();
            if servers.len() >= SERVERS_MAX && !servers.contains_key(&server) {
                servers.pop_first();
            }
            Arc::clone(servers.entry(server).or_default())
        };
        timeout(WAIT_MAX, samples.lock_owned()).await.ok()
    }
}
