//! The steps whose nodes have delays between them.

pub(crate) mod drain;
pub(crate) mod election;
pub(crate) mod loss;
pub(crate) mod regions;
