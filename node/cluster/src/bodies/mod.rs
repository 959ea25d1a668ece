//! Message bodies. The node that receives a message writes the body to its own disk. At the same time it streams
//! the body to every other member in pieces of 256 KiB, while the client is still sending. A member that misses a
//! body fetches it.
//!
//! A body is never in the log. The [gate](gate) lets an entry into a log only where the entry's bodies are
//! durable.
//!
//! - A body above 1 MiB is durable on a quorum before its `Accept` is proposed, so that no follower holds up
//!   its log for a long transfer.
//! - A body is deleted a minute after the last recipient's row. A follower that is further behind learns that
//!   the message is completed, and does not need the body.
//! - The body of a refused message goes in the same way, after a `Cancel`.
//! - A node that was stopped at that moment still has the body. An hourly search finds such bodies by the tombstones
//!   of their messages.
//!
//! | file | |
//! |---|---|
//! | `writer.rs`, `push.rs`, `receiver.rs` | a new body, on this disk and on its way to other members |
//! | `wait.rs`, `fetch.rs` | a body that is needed here, and has not arrived |
//! | `reader.rs`, `deletion.rs` | the content for a delivery, and the end |

mod deletion;
mod fetch;
pub(crate) mod gate;
pub(crate) mod missing;
#[cfg(test)]
mod pieces;
mod push;
mod reader;
mod receiver;
mod wait;
mod writer;

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::io;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use holdfast_ledger::{KvRead, query};
use holdfast_mail::MessageId;
use holdfast_storage::{BodyStore, Store};
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use tonic::Status;

use crate::disk_space::DiskSpace;
use crate::raft::types::VoterSets;
use crate::rpc::peers::Peers;
use fetch::Fetches;
use push::Outbound;
pub use reader::{BodyError, BodyReader};
pub use writer::{BodyWriter, Copies};

/// An arriving body that has not grown for this long is fetched instead.
const ARRIVAL_STALL: Duration = Duration::from_secs(2);

/// The bodies on this node, and those on their way to other nodes. Clones share the data.
#[derive(Clone)]
pub struct Bodies(Arc<Inner>);

struct Inner {
    me: u64,
    store: Arc<BodyStore>,
    state: Arc<Store>,
    peers: Arc<Peers>,
    voters: watch::Receiver<VoterSets>,
    /// The open streams to other members.
    outbound: Mutex<BTreeMap<u64, Outbound>>,
    /// The members that reported a body as durable. The map is sorted by id, so the oldest one is dropped first.
    acks: Mutex<BTreeMap<MessageId, BTreeSet<u64>>>,
    acked: tokio::sync::Notify,
    fetches: Fetches,
    /// The bodies that are arriving, and the stream that writes each.
    arrivals: Mutex<HashMap<MessageId, Arrival>>,
    waiting: Mutex<HashMap<MessageId, Vec<oneshot::Sender<()>>>>,
    disk_space: Arc<DiskSpace>,
    /// The start time of the newest body that was streamed to this node, in milliseconds since the epoch.
    newest: AtomicU64,
    released: Mutex<VecDeque<(Instant, MessageId)>>,
}

struct Arrival {
    writer: u64,
    touched: Instant,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Bodies {
    /// The bodies on this node's disk.
    pub fn store(&self) -> &BodyStore {
        &self.0.store
    }

    pub(crate) fn new(
        me: u64,
        store: Arc<BodyStore>,
        state: Arc<Store>,
        peers: Arc<Peers>,
        (voters, disk_space): (watch::Receiver<VoterSets>, Arc<DiskSpace>),
    ) -> Self {
        Self(Arc::new(Inner {
            me,
            store,
            state,
            peers,
            voters,
            outbound: Mutex::default(),
            acks: Mutex::default(),
            acked: tokio::sync::Notify::new(),
            fetches: Fetches::default(),
            arrivals: Mutex::default(),
            waiting: Mutex::default(),
            disk_space,
            newest: AtomicU64::new(0),
            released: Mutex::default(),
        }))
    }

    /// Whether this node's disk has no space for another body.
    pub(crate) fn is_disk_full(&self) -> bool {
        self.0.disk_space.is_full()
    }

    /// Whether the body is on this disk, complete and durable. A copy whose end row cannot be read is deleted,
    /// because it would block a good copy for ever.
    pub fn present(&self, id: MessageId) -> io::Result<bool> {
        match self.0.store.present(id) {
            Err(error) if error.kind() == io::ErrorKind::InvalidData => {
                tracing::error!(body = %id, "a body on this disk cannot be used: {error}");
                self.0.store.delete(&[id])?;
                Ok(false)
            }
            present => present,
        }
    }

    /// Whether the entry at `index` no longer needs the body. This is only true if the completion is committed: the
    /// message has left a tombstone, or this node has applied the entry and has no envelope for it.
    ///
    /// The tombstone is enough for an entry at any index. If the reply to a proposal is lost, the proposal is repeated.
    /// It may then enter the log after the message was delivered, when its body is about to be deleted everywhere.
    /// No node can apply that entry before it is committed, and no follower would accept it without the body.
    fn is_over(&self, id: MessageId, index: u64, applied: Option<u64>) -> Result<bool, Status> {
        let view = self.0.state.view();
        let read = |error: holdfast_ledger::KvError| Status::internal(error.0);
        if query::marked_at(&view, id).map_err(read)?.is_some() {
            return Ok(true);
        }
        Ok(applied.is_some_and(|applied| applied >= index)
            && query::envelope(&view, id).map_err(read)?.is_none())
    }

    /// How many bodies of queued and refused messages are not on this disk.
    pub fn missing(&self, view: &dyn KvRead) -> io::Result<u64> {
        let mut after = None;
        let mut missing = 0;
        loop {
            let live = query::bodies(view, after, 512).map_err(|e| io::Error::other(e.0))?;
            let Some(last) = live.last().map(|body| body.id) else {
                return Ok(missing);
            };
            for body in &live {
                missing += u64::from(!self.present(body.id)?);
            }
            after = Some(last);
        }
    }
}

#[cfg(any(test, feature = "simulation"))]
impl Bodies {
    /// Damages this node's copy, like a disk that lies.
    pub(crate) fn spoil(&self, id: MessageId) {
        self.0.store.spoil(id);
    }
}

fn storage(error: impl std::fmt::Display) -> Status {
    Status::internal(format!("the body store failed: {error}"))
}
