//! IP addresses: networks, private ranges and blocklists.

pub mod blocklist;
pub mod ip_scope;
pub mod network;
