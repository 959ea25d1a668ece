//! How a customer leaves, and what becomes of the domain's mail.
//!
//! A timer may do no more to mail than expiry does. So a cancelled domain keeps its undelivered mail. The name's next
//! owner learns nothing of that mail (`former_owner.rs`).

pub(crate) mod apply;
pub(crate) mod former_owner;
pub(crate) mod queries;
pub(crate) mod retirement;
