//! The customer's own mail server, the *primary*: the way to it, and whether it is up.
//!
//! `target.rs` finds the way from a domain's route to an SMTP session, and `dial.rs` from a name or from MX
//! records. `own_nodes.rs` makes sure that queued mail never goes to a node of this cluster. `health.rs` and
//! `monitor.rs` find out whether a primary can be reached, and `due.rs` says which one is next. `server.rs` says
//! which domains share one. `original_client.rs` is for primaries that are to know the original client of a message.

pub(crate) mod dial;
mod due;
pub(crate) mod health;
pub mod monitor;
pub(crate) mod original_client;
pub(crate) mod own_nodes;
pub(crate) mod reversed;
pub(crate) mod server;
pub mod target;
