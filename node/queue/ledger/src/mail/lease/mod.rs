//! Leases: which node delivers for a domain, and which node sends notifications.

pub(crate) mod apply;
pub(crate) mod bounce_sender;
pub(crate) mod queries;
