//! What each feature has of the node that it runs on: the [`Cluster`], the configuration, the log and the history, and the
//! ways to other servers. Nothing here is started by a person or by a sender.
//!
//! | folder | |
//! |---|---|
//! | `config/src/`, `config/src/notation.rs` | the node's file; times, sizes and addresses as people type them |
//! | `observe/`, `history/` | log, metrics, readiness, traces and systemd; what this node saw of each message |
//! | `transport/src/primary/` | finds a customer's server, connects to it, and knows whether it is up |
//! | `transport/src/smtp_io/` | connects an SMTP session to a socket |
//! | `transport/src/sender_check/` | whether a sender is forged, when its mail arrives and again before a bounce |
//! | `transport/src/http_client.rs` | every HTTP request of the node, and where it may go |
//! | `fault_injector.rs` | the failure that this node pretends in a drill |
//!
//! | question | file |
//! |---|---|
//! | Is a sender forged, and who gets no notifications? | `transport/src/sender_check/evidence.rs`, `Silence` in `ledger/src/mail/fate.rs` |
//! | Which signatures are verified? | `transport/src/sender_check/signatures.rs` |
//! | When does a `5xx` become a `4xx`? | `transport/src/smtp_io/server/final_answer.rs`, `cluster/src/status/commit_mark.rs` |
//! | Which primary is checked next? | `transport/src/primary/due.rs` |
//! | Which hosts may get mail, and which are nodes? | `transport/src/primary/hosts.rs`, `own_nodes.rs` there |
//! | When does mail go without TLS? | `transport/src/primary/tls_policy.rs`, `transport/src/smtp_io/client/opening.rs`, `delivery/src/connection/tls_fallback.rs` |
//! | What may be in the configuration file? | `config/src/sections.rs` |

mod cluster;
pub mod fault_injector;
pub mod history;
pub mod observe;
pub mod rank;
pub mod service;

use std::time::Duration;

pub use cluster::{Cluster, Sources};

/// How long a lease lasts after its grant or renewal, in logged time. It is short, because mail waits that long after the
/// delivering node dies. Three renewals fit in, so a lost proposal does no harm.
pub const LEASE_TTL: Duration = Duration::from_secs(6);
