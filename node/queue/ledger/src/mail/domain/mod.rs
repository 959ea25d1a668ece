//! Protected domains: their names, policies and routes.

pub(crate) mod apply;
pub(crate) mod host;
pub(crate) mod merge;
pub mod names;
pub(crate) mod policy;
pub(crate) mod queries;
pub(crate) mod route;
