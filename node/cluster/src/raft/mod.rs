//! Consensus on openraft, with its log and state machine.

pub(crate) mod batches;
pub(crate) mod clock;
pub(crate) mod codec;
#[cfg(any(test, feature = "simulation"))]
mod in_order;
pub(crate) mod leader_contact;
mod log_search;
pub(crate) mod log_storage;
pub(crate) mod network;
pub(crate) mod propose;
#[cfg(any(test, feature = "simulation"))]
pub(crate) mod runtime;
pub(crate) mod snapshot;
pub(crate) mod snapshot_transfer;
pub(crate) mod stall;
pub(crate) mod state_machine;
pub(crate) mod timing;
pub(crate) mod types;
