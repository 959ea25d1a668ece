//! Message bodies. The node that receives a message writes the body to its own disk. At the same time it streams
//! the body to every other member in pieces of 256 KiB, while the client is still sending. A member that misses a
//! body fetches it.
//!
//! A body is never in the Raft log. The [gate](gate) lets an entry into a log only where the entry's bodies are
//! durable.
//!
//! - A body of several pieces is durable on a quorum and on the leader before its `Accept` is proposed, so that no
//!   batch waits for a long transfer. No message waits for a member outside the fastest quorum, unless that is the leader.
//! - A node waits for a body only while the body is under way, or until the streams have shown that they do not bring
//!   it. A timer ends such a wait only after a fault, or on an overloaded link.
//! - A body is deleted a minute after no recipient needs it any more. Its message is then *completed*. A follower that
//!   is further behind learns this from a peer, and does not need the body.
//! - The body of a refused message is deleted in the same way, after a `Cancel`.
//! - A node that was stopped at that moment still has the body. A search finds such bodies by the tombstones of their
//!   messages: a minute after a start or a snapshot, and each hour.
//! - A node checks its bodies after each start and in a slow scrub, and fetches those that are missing or damaged.
//! - If a quorum lacks a body, the leader marks the message as damaged. Only then do entries pass the gate without it.
//!
//! | file | |
//! |---|---|
//! | `writer.rs`, `lane.rs`, `push.rs` | a new body, on this disk and on its way to other members |
//! | `inbound.rs`, `receiver.rs`, `arrivals.rs` | the streams from other members, and the bodies that they bring |
//! | `wait.rs`, `fetch.rs` | a body that is needed here, and has not arrived |
//! | `bulk.rs`, `serve.rs` | many bodies at once; the answers to peers that fetch |
//! | `inventory.rs`, `scrub.rs`, `repair.rs` | which bodies this node lacks, how it finds that out, and how it gets them |
//! | `damage.rs` | a body that no node can read |
//! | `reader.rs`, `deletion.rs` | reading a body for a delivery, and deleting it |
//! | `migration.rs` | the bodies that an earlier release has stored |

mod arrivals;
mod bulk;
mod damage;
mod deletion;
mod fetch;
pub(crate) mod gate;
mod inbound;
mod inventory;
mod lane;
pub(crate) mod migration;
#[cfg(test)]
mod pieces;
mod push;
mod reader;
mod receiver;
pub(crate) mod repair;
pub(crate) mod scrub;
mod serve;
mod wait;
mod writer;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use holdfast_cluster_proto::bodies_client::BodiesClient;
use holdfast_ledger::{KvError, query};
use holdfast_mail::{MessageId, mutant};
use holdfast_storage::{BodyStore, Store};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;
use tonic::Status;
use tonic::transport::Channel;

use crate::raft::types::VoterSets;
use crate::rpc::peers::{Peers, Purpose};
use crate::upkeep::disk_space::DiskSpace;
use arrivals::Arrivals;
pub(crate) use bulk::BULK_BODIES;
use fetch::Fetches;
use inbound::Inbound;
pub use inventory::BodyReport;
use inventory::Inventory;
use push::Outbound;
pub use reader::{BodyError, BodyReader};
pub use scrub::BodyCheck;
pub(crate) use serve::LogState;
use writer::Acks;
pub use writer::{BodyWriter, Copies};

/// The bodies on this node, and those on their way to other nodes. Clones share the data.
#[derive(Clone)]
pub struct Bodies(Arc<Inner>);

struct Inner {
    me: u64,
    store: Arc<BodyStore>,
    state: Arc<Store>,
    peers: Arc<Peers>,
    voters: watch::Receiver<VoterSets>,
    /// The send queues to the other members.
    outbound: Mutex<BTreeMap<u64, Outbound>>,
    inbound: Inbound,
    leader: Mutex<Option<u64>>,
    /// The members' answers to this node's new bodies. The map is sorted by id, so the oldest one is dropped first.
    acks: Mutex<BTreeMap<MessageId, Acks>>,
    fetches: Fetches,
    arrivals: Arc<Arrivals>,
    /// The bodies that have come from other nodes since the start.
    received: Arc<AtomicU64>,
    disk_space: Arc<DiskSpace>,
    /// What this node has waited for until a timer ended the wait.
    #[cfg(test)]
    timeouts: Mutex<Vec<&'static str>>,
    released: Mutex<VecDeque<(Instant, MessageId)>>,
    /// Since when there may be bodies whose release this node has missed.
    missed_releases: Mutex<Option<Instant>>,
    stuck_move: Mutex<Option<String>>,
    inventory: Arc<Inventory>,
    /// The messages that this leader has marked as damaged in entries that are not applied yet.
    decided: Mutex<BTreeSet<MessageId>>,
}

/// Whether an entry needs a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Need {
    Needed,
    /// Its message is completed or cancelled.
    Over,
    /// Its message is marked as damaged. The entry can pass the gate without the body, which is then missing.
    Damaged,
}

impl Bodies {
    pub fn store(&self) -> &BodyStore {
        &self.0.store
    }

    pub(crate) fn new(
        me: u64,
        store: Arc<BodyStore>,
        state: Arc<Store>,
        peers: Arc<Peers>,
        voters: watch::Receiver<VoterSets>,
        disk_space: Arc<DiskSpace>,
    ) -> Self {
        Self(Arc::new(Inner {
            me,
            store,
            state,
            peers,
            voters,
            outbound: Mutex::default(),
            acks: Mutex::default(),
            inbound: Inbound::default(),
            leader: Mutex::default(),
            fetches: Fetches::default(),
            arrivals: Arc::default(),
            disk_space,
            #[cfg(test)]
            timeouts: Mutex::default(),
            released: Mutex::default(),
            missed_releases: Mutex::new(Some(Instant::now())),
            stuck_move: Mutex::default(),
            received: Arc::default(),
            inventory: Arc::default(),
            decided: Mutex::default(),
        }))
    }

    pub(crate) fn set_leader(&self, leader: Option<u64>) {
        let former = std::mem::replace(&mut *self.0.leader.lock(), leader);
        if let Some(former) = former.filter(|former| Some(*former) != leader) {
            self.0.inbound.suspect(former);
            self.wake_writers();
        }
    }

    fn timed_out(&self, awaited: &'static str) {
        tracing::debug!(awaited, "a wait for a body has timed out");
        #[cfg(test)]
        self.0.timeouts.lock().push(awaited);
    }

    #[cfg(test)]
    pub(crate) fn take_timeouts(&self) -> Vec<&'static str> {
        std::mem::take(&mut *self.0.timeouts.lock())
    }

    /// Runs `work` on a thread that may wait for the disk.
    pub(crate) async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let bodies = self.clone();
        holdfast_system::blocking(move || work(&bodies)).await?
    }

    pub(crate) fn is_disk_full(&self) -> bool {
        self.0.disk_space.is_full()
    }

    /// Whether the body is on this disk, complete and not known to be bad. It is durable no later than its entry.
    pub fn present(&self, id: MessageId) -> io::Result<bool> {
        if self.0.inventory.lacks(id) {
            return Ok(false);
        }
        match self.0.store.present(id) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                self.replace_copy(id, &error).map(|()| false)
            }
            Ok(true) if self.may_lack_chunks(id)? => match self.check_files(id) {
                Ok(()) => Ok(true),
                Err(error) => self.replace_copy(id, &error).map(|()| false),
            },
            present => present,
        }
    }

    /// Whether the body's chunks may be lost unnoticed. The check at the start covers only the bodies that the state
    /// names. The entry of any other body may still arrive.
    fn may_lack_chunks(&self, id: MessageId) -> io::Result<bool> {
        if !self.0.store.is_from_earlier_run(id)? || mutant("end-row-proves-a-body") {
            return Ok(false);
        }
        let envelope = query::envelope(&self.0.state.view(), id).map_err(unreadable_state)?;
        Ok(envelope.is_none())
    }

    fn check_files(&self, id: MessageId) -> io::Result<()> {
        let mut reader = self.0.store.reader(id)?;
        while reader.is_in_old_store() && reader.next()?.is_some() {}
        reader.check_files()
    }

    /// Whether the entry at `index` needs the body. The need is over only if the completion is committed: the
    /// message has left a tombstone, or this node has applied the entry and has no envelope for it.
    ///
    /// The tombstone is enough for an entry at any index. If the reply to a proposal is lost, the proposal is repeated.
    /// It may then enter the log after the message was delivered, when its body is about to be deleted everywhere.
    /// No node can apply that entry before it is committed, and no follower would accept it without the body.
    fn need(&self, id: MessageId, index: u64, applied: Option<u64>) -> Result<Need, KvError> {
        // Read before the state: a decision leaves this set when it is applied.
        let is_decided = self.0.decided.lock().contains(&id);
        let view = self.0.state.view();
        let is_over = query::marked_at(&view, id)?.is_some()
            || applied.is_some_and(|applied| applied >= index)
                && query::envelope(&view, id)?.is_none();
        Ok(if is_over {
            Need::Over
        } else if is_decided || query::is_damaged(&view, id)? {
            Need::Damaged
        } else {
            Need::Needed
        })
    }

    /// Whether these nodes are a majority of each set of voters.
    fn is_quorum(&self, nodes: &BTreeSet<u64>) -> bool {
        let is_majority = |set: &BTreeSet<u64>| set.intersection(nodes).count() > set.len() / 2;
        self.0.voters.borrow().iter().all(is_majority)
    }

    fn client(&self, peer: u64) -> Result<BodiesClient<Channel>, Status> {
        let client = self.0.peers.bodies(peer, Purpose::Bulk);
        client.ok_or_else(|| Status::unavailable("its address is not known"))
    }
}

#[cfg(any(test, feature = "simulation"))]
impl Bodies {
    /// Damages this node's copy, like silent corruption of the disk.
    pub(crate) fn spoil(&self, id: MessageId) {
        self.0.store.spoil(id);
    }
}

fn storage(error: impl ToString) -> Status {
    gate::Closed::store(error).into()
}

fn unreadable_state(error: KvError) -> io::Error {
    io::Error::other(error.0)
}
