//! Consensus on openraft, with its log and state machine.
//!
//! A command goes from `propose.rs` and `batches.rs` to the leader, from `network.rs` and `pipeline.rs` to each
//! `follower.rs`, into `log_storage.rs`, and at last to `state_machine.rs`.

pub(crate) mod batches;
pub(crate) mod clock;
pub(crate) mod codec;
pub(crate) mod divergence;
pub(crate) mod follower;
pub(crate) mod leader_contact;
pub(crate) mod log_storage;
pub(crate) mod network;
mod pipeline;
pub(crate) mod propose;
#[cfg(any(test, feature = "simulation"))]
pub(crate) mod runtime;
pub(crate) mod snapshot;
pub(crate) mod snapshot_transfer;
pub(crate) mod stall;
pub(crate) mod standstill;
pub(crate) mod state_machine;
pub(crate) mod stoppable;
pub(crate) mod timing;
pub(crate) mod types;
