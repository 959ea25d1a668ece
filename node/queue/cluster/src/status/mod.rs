//! What a node knows and reports about its own condition.

pub(crate) mod commit_mark;
mod fresh_reports;
pub(crate) mod incidents;
pub(crate) mod lag;
pub(crate) mod metrics;
pub(crate) mod reports;
