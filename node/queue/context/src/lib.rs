//! What each feature has of the node that it runs on: the [`Cluster`], the configuration, the log and the history, and the
//! ways to other servers. Nothing here is started by a person or by a sender.
//!
//! | folder | |
//! |---|---|
//! | `config/`, `notation.rs` | the node's file; times, sizes and addresses as people type them |
//! | `observe/`, `history/` | log, metrics, readiness, traces and systemd; what this node saw of each message |
//! | `primary/` | finds a customer's server, connects to it, and knows whether it is up |
//! | `smtp_io/` | connects an SMTP session to a socket |
//! | `sender_check/` | whether a sender is forged, when its mail arrives and again before a bounce |
//! | `http_client.rs` | every HTTP request of the node, and where it may go |
//! | `fault_injector.rs` | the failure that this node pretends in a drill |
//!
//! | question | file |
//! |---|---|
//! | Is a sender forged, and who gets no notifications? | `sender_check/evidence.rs`, `Silence` in `ledger/src/fate.rs` |
//! | Which signatures are verified? | `sender_check/signatures.rs` |
//! | When does a `5xx` become a `4xx`? | `smtp_io/server/final_answer.rs`, `cluster/src/commit_mark.rs` |
//! | Which primary is checked next? | `primary/due.rs` |
//! | Which hosts may get mail, and which are nodes? | `primary/hosts.rs`, `own_nodes.rs` there |
//! | When does mail go without TLS? | `primary/tls_policy.rs`, `smtp_io/client/opening.rs`, `delivery/src/tls_fallback.rs` |
//! | What may be in the configuration file? | `config/sections.rs` |

mod cluster;
pub mod config;
pub mod fault_injector;
pub mod history;
pub mod http_client;
pub mod notation;
pub mod observe;
pub mod primary;
pub mod rank;
pub mod sender_check;
pub mod service;
pub mod smtp_io;

use std::time::Duration;

pub use cluster::{Cluster, Sources};

/// How long a lease lasts after its grant or renewal, in logged time. It is short, because mail waits that long after the
/// delivering node dies. Three renewals fit in, so a lost proposal does no harm.
pub const LEASE_TTL: Duration = Duration::from_secs(6);
