//! The files of `holdfast-cluster` that its targets need, without the database that the crate stands on.

#[path = "../../../../queue/cluster/src/raft/codec.rs"]
pub(crate) mod codec;
#[path = "../../../../queue/cluster/src/raft/snapshot.rs"]
pub(crate) mod snapshot;
#[path = "../../../../queue/cluster/src/raft/types.rs"]
pub(crate) mod types;

/// Named by an alias in `types`, and not used here.
pub(crate) mod state_machine {
    pub(crate) struct StateMachine;
}
