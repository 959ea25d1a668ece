//! The bytes of a message: its header fields, and those that the cluster adds.

pub mod header_fields;
pub mod opening;
pub mod quoted_printable;
pub mod spam_status;
pub(crate) mod summary;
pub mod trace;
