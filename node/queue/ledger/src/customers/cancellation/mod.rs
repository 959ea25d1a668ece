//! How a customer leaves, and what becomes of the domain's mail.

pub(crate) mod apply;
pub(crate) mod former_owner;
pub(crate) mod queries;
pub(crate) mod retirement;
