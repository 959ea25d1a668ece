//! A node's connections with other mail servers and web servers. The crates `inbound` and `delivery` decide what is
//! accepted and sent. This crate finds the other side, checks it, and moves the bytes.
//!
//! | path | |
//! |---|---|
//! | `primary/` | finds a customer's server, connects to it, and records whether it is up |
//! | `smtp_io/` | runs the sessions of the crate `smtp` over sockets, with time limits and TLS |
//! | `sender_check/` | whether a sender is forged, when its mail arrives and again before a bounce |
//! | `http_client.rs` | every HTTP request of the node, and where it may go |
//! | `pickup.rs` | a customer's request for queued mail, by ETRN, finger or the portal |
//!
//! | question | file |
//! |---|---|
//! | When does a `5xx` become a `4xx`? | `smtp_io/server/final_answer.rs` |
//! | When does mail go without TLS? | `primary/tls_policy.rs`, `smtp_io/client/opening.rs` |

pub mod http_client;
pub mod pickup;
pub mod primary;
pub mod sender_check;
pub mod smtp_io;
