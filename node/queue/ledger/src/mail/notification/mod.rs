//! Notifications to senders (RFC 3464): bounces, and reports of delay or success.

pub(crate) mod pending_dsn;
pub(crate) mod queries;
pub(crate) mod receivers;
pub(crate) mod recheck;
pub(crate) mod report;
