//! Which hosts get a domain's mail, and when they are tried again.

pub mod retry;
pub mod route;
pub mod sts;
