//! The audit.

pub(crate) mod apply;
pub(crate) mod queries;
