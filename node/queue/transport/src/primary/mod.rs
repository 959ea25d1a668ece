//! The customer's own mail server, the *primary*: how to connect to it, and whether it is up.
//!
//! `target.rs` opens an SMTP session as the domain's route says. `hosts.rs` finds the hosts for a name or for MX
//! records, and `dial.rs` opens a session with one of them, those in `failed_hosts.rs` last. `own_nodes.rs` makes sure
//! that queued mail never goes to a node of this cluster. `tls_policy.rs` says which TLS a mail exchanger asks for.
//! `health.rs` and `monitor.rs` find out whether a primary can be reached, and `due.rs` says which one is next.
//! `server.rs` says which domains share its probes. `original_client.rs` is for primaries that get a message's client
//! by XCLIENT or PROXY. `relay.rs` is the smarthost for external domains. `other_nodes.rs` asks peers to try a server,
//! `mta_sts/` fetches policies, and `reversed.rs` has the connections of ATRN.
//! `callout.rs` asks about a recipient, and `outbound.rs` tries whether connections get out at all.
//! `better_host.rs` says whether senders can deliver to a host before the nodes, and `zone_requests.rs` has a zone checked
//! whose records have changed.
//! `recipient_rule.rs` says whether a list or the primary decides about a domain's recipients.
//! `real_mail/` decides which of a primary's refusals and deferrals are worth an alarm.

pub mod better_host;
pub mod callout;
pub mod dial;
mod due;
pub mod failed_hosts;
pub mod health;
pub mod hosts;
pub mod monitor;
pub mod mta_sts;
pub mod original_client;
pub mod other_nodes;
pub mod outbound;
pub mod own_nodes;
pub mod real_mail;
pub mod recipient_rule;
pub mod relay;
pub mod reversed;
pub mod server;
pub mod target;
mod tls_policy;
pub mod zone_requests;
