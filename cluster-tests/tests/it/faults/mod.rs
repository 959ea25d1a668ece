//! Nodes, links and clocks that fail, and clients that take too much.

mod catching_up;
mod clocks;
pub(crate) mod failpoints;
mod floods;
mod half_well;
mod kills;
mod links;
mod neighbour;
mod partitions;
mod quorum;
pub(crate) mod snapshots;
mod stalled_log;
mod storm;
