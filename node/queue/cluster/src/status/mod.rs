//! What a node knows and reports about its own condition.

pub(crate) mod commit_mark;
pub(crate) mod incidents;
pub(crate) mod lag;
pub(crate) mod metrics;
pub(crate) mod reports;
