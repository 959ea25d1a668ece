//! Requests between nodes: which are accepted, how they are answered, and the connections to other nodes.
//!
//! Each request names the cluster, the sender and the receiver, and must match the certificate. A removed node is
//! told that it was removed, and stops.

pub(crate) mod addresses;
pub(crate) mod ask;
pub(crate) mod clones;
pub(crate) mod peer_auth;
pub(crate) mod peers;
pub(crate) mod requests;
pub(crate) mod router;
pub(crate) mod service;
