//! What the cluster knows about a domain: its settings, its recipients, what becomes of its mail, in sentences, and what
//! its owner has to set up.

pub mod backlog;
pub mod explain;
pub mod lifetime;
pub mod node_addresses;
pub mod quota;
pub mod recipients;
pub mod settings;
pub mod setup;
pub mod test_message;

#[cfg(test)]
pub(crate) mod test_state;
mod trial;
