//! Rules about the agreement of the nodes.

pub mod copies_missing;
pub mod replicas_disagree;
pub mod two_lease_holders;
