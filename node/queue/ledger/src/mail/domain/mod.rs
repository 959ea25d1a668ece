//! Protected domains: their primaries, policies and routes.

pub(crate) mod apply;
pub(crate) mod host;
pub(crate) mod policy;
pub(crate) mod queries;
pub(crate) mod route;
