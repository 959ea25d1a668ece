//! The replicated log, the replicated state and the message bodies. Only this crate uses openraft, and none of
//! openraft's types leave it.
//!
//! `stores.rs` opens a data directory, `founding.rs` begins a cluster, and `lifecycle.rs` starts a [`Replica`]
//! (`handle.rs`). `delivery/examples/failover.rs` shows these steps.
//!
//! | folder | |
//! |---|---|
//! | `acceptor/` | how a message enters: body, proposal, cancel, and senders that repeat their message |
//! | `raft/` | consensus: log, state machine, batches, snapshots, clock, time-outs |
//! | `bodies/` | message bodies, and the gate that keeps an entry out of the log until its bodies are durable |
//! | `membership/` | how nodes join, leave, are replaced and drained; certificates |
//! | `links/` | which nodes talk with each other, and whether this one can get mail committed |
//! | `rpc/` | which requests the cluster port accepts, their answers, connections to the other nodes |
//! | `status/` | what a node reports: its status, lag, incidents and metrics |
//! | `upkeep/` | periodic work: disk space, eviction, sweeps, wipes, and the comparison of states |
//! | `recovery/` | copies of a cluster, and a new cluster from a copy or from a stopped node |
//! | `conversion/` | how a node with the data of an older release waits, and one node converts it |
//! | `simulation/` | whole clusters in one thread |
//!
//! The process ends if consensus or another necessary task ends or panics. Otherwise the rest would look healthy,
//! but accept no mail.
//!
//! | question | file |
//! |---|---|
//! | Which body goes to a peer next, and how long does one wait for a quorum? | `bodies/lane.rs`, `writer.rs` there |
//! | May a message be passed through, or must it be queued? | `acceptor/passed.rs`, `inbound/src/transaction/overtaking.rs` |
//! | How does a node find a bad copy, and when is a message damaged? | `bodies/scrub.rs`, `damage.rs` there, `ledger/src/mail/message/damage.rs` |
//! | Is a node current, or a spare? | `membership/health.rs`, `acceptor/self_test.rs`, `status/fresh_reports.rs` |
//! | How many good copies are there, and may a node go? | `membership/redundancy.rs` |
//! | When do commands share an entry, and how many entries are in transit? | `raft/batches.rs`, `pipeline.rs` there |
//! | Which node leads? | `membership/leadership/`, `membership/maintenance.rs` |
//! | How are copies noticed that differ? | `raft/divergence.rs`, `upkeep/comparison.rs` |
//! | Is a caller a node after its restart, or a clone? | `rpc/clones.rs` |
//! | When has deleted data left a disk? | `upkeep/wipe.rs`, `storage/src/old_files.rs` |
//! | When is the log stalled? | `raft/stall.rs` |
//! | Who writes a snapshot file? | `raft/snapshot_transfer.rs` |
//! | How does a node find another one? | `rpc/addresses.rs`, `net/src/node_finder.rs` |

pub mod acceptor;
mod bodies;
mod conversion;
mod effects;
mod faults;
mod founding;
#[cfg(test)]
mod fuzz;
mod handle;
mod lifecycle;
mod links;
pub mod membership;
mod ordered_watch;
mod raft;
pub mod recovery;
mod rpc;
#[cfg(any(test, feature = "simulation"))]
pub mod simulation;
mod status;
mod stores;
#[cfg(test)]
mod tests;
mod upkeep;

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use holdfast_ledger::Member;
use holdfast_net::node_finder::NodeFinder;
use holdfast_storage::StoreError;
use holdfast_system::random;

pub use bodies::{Bodies, BodyCheck, BodyError, BodyReader, BodyReport, BodyWriter, Copies};
pub use conversion::await_conversion;
pub use faults::{CutOff, Fault, Faults};
pub use founding::found;
pub use handle::Replica;
pub use holdfast_cluster_proto::self_test::Outcome as SelfTestOutcome;
pub use lifecycle::start;
pub use links::{BrokenLink, broken_links, faulty_links};
pub use membership::credentials::read as credentials;
pub use membership::identity::{Identity, IdentityError};
pub use membership::level;
pub use membership::maintenance::{Duties, Served};
pub use membership::redundancy::Census;
pub use ordered_watch::OrderedWatch;
pub use raft::clock::{follow as follow_clock, now, set as set_clock};
pub use raft::propose::ProposeError;
pub use raft::standstill::Standstill;
pub use raft::timing::{SNAPSHOT_EVERY, WanProfile};
pub use rpc::requests::PeerRequest;
pub use status::commit_mark::CommitMark;
pub use status::incidents::incidents;
pub use status::lag::LAG_MAX;
pub use status::metrics::Measurements;
pub use status::reports::{NodeReport, RaftMember};
pub use stores::{Stores, create, is_there, reopen};
pub use upkeep::state_hash::StateHash;

type Fatal = Arc<dyn Fn(String) + Send + Sync>;

pub struct Options {
    pub data_dir: PathBuf,
    /// The id is ignored: it comes from the identity.
    pub member: Member,
    pub finder: NodeFinder,
    pub profile: WanProfile,
    /// Entries between two snapshots: [`SNAPSHOT_EVERY`], or fewer in tests.
    pub snapshot_every: u64,
    /// Below this many free bytes the node accepts no new mail.
    pub disk_free_min: u64,
    /// Called if this node can no longer be trusted, after a failed fsync or with unreadable state. It must end
    /// the process.
    pub fatal: Fatal,
    pub flush_times: holdfast_storage::FlushTimes,
}

#[derive(Debug, thiserror::Error)]
pub enum StartError {
    #[error(transparent)]
    Identity(#[from] IdentityError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("{0}")]
    Io(#[from] io::Error),
    #[error("TLS: {0}")]
    Tls(String),
    #[error("consensus: {0}")]
    Raft(String),
    #[error("{0}")]
    TooOld(String),
    #[error("the data of an older release cannot be converted, and is unchanged: {0}")]
    Conversion(io::Error),
    #[error("{0}")]
    Diverged(String),
}

/// The random part of a message id.
pub fn random_id() -> u128 {
    u128::from_be_bytes(random())
}
