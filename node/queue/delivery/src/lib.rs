//! Delivers queued mail to the customers' primaries.
//!
//! ```text
//!   effects, every 2 s ─► scheduler ── plan ──► AcquireLease, RenewLeases, ReleaseLease
//!                           │ one domain delivery for each domain whose lease this node has
//!                           ▼
//!                         domain_delivery ── concurrency ─► workers: one session, many messages
//!                           │                                 │ outcomes
//!                           ▼                                 ▼
//!                         probe of the primary              recorder ──► Settle
//! ```
//!
//! **One node delivers for a domain at a time.** The lease in the ledger says which. The lease's epoch is the
//! index of the log entry that granted it, and an outcome with an old epoch is not recorded. The node uses the lease
//! only while its own state shows a recent renewal (`lease/mod.rs`).
//!
//! **Work moves to a node that can do it.** If the server takes no connection or no message from this node, the lease
//! goes to one that has not tried yet (`round/`), whatever words the server uses.
//!
//! **Domains of one server share its probes** while it is down (`servers/probes.rs`), and take turns when it is back
//! (`scheduler/starts.rs`). They share its connections, on all nodes (`servers/`).
//!
//! **The ledger decides what is queued.** A domain delivery begins by reading the queued rows, and every effect may be
//! lost.
//!
//! **Mail from one sender to one mailbox arrives in order** (`queue/order.rs`), unless the primary defers or hangs on a
//! message. Other mail goes in parallel.
//!
//! **After a crash, only the unrecorded messages may arrive twice** (`queue/unrecorded.rs`): the connections, and what one
//! commit records. If the connection broke before the primary's answer, the ledger says when the message is tried again.
//!
//! **An answer has a subject** (`node/queue/mail/src/answer/mod.rs`). Only an answer about a recipient or a message can end mail.
//! An answer about one mailbox holds up no other mailbox (`queue/mailboxes.rs`), and what one host defers goes to the next
//! one (`attempt/failover.rs`).
//!
//! **A session has terms** (`connection/session.rs`). If the primary is to know the original client, a session carries the mail of
//! one client. If sessions under TLS keep breaking, mail goes in clear text where TLS is optional (`connection/tls_fallback.rs`).
//!
//! `outbox/` sends bounces and notices.
//!
//! | question | file |
//! |---|---|
//! | Which node delivers for a domain? | `lease/policy.rs` |
//! | When may a lease be used, and what does an election do to it? | `lease/mod.rs`, `cluster/src/status/lag.rs` |
//! | When does another node try? | `round/hand_over.rs`, `outbox/turns.rs`, `ledger/src/mail/round/mod.rs` |
//! | Which domains share the probes of a server, and how many start at once? | `servers/probes.rs`, `scheduler/starts.rs` there |
//! | Which message goes next, and when is one tried again? | `queue/mod.rs`, `mail/src/routing/retry.rs` |
//! | Which message may overtake which, and how many may arrive twice? | `queue/order.rs`, `queue/unrecorded.rs` there |
//! | When does an attempt go on at the next host? | `attempt/failover.rs` |
//! | Which domain gets the next connection to a server? | `servers/share.rs` |
//! | How many connections does a domain want, and how many messages does a mailbox get? | `queue/concurrency.rs`, `queue/mailboxes.rs` there |
//! | Which notice goes next, and where may a webhook lead? | `outbox/notices.rs`, `operations/src/notices/webhook.rs` |

// The order of a hash table differs from run to run, and a seed of the simulation would then not repeat.
#![warn(clippy::iter_over_hash_type)]

mod attempt;
mod connection;
pub(crate) mod domain_delivery;
pub(crate) mod lease;
pub mod metrics;
pub(crate) mod outbox;
pub(crate) mod outcomes;
pub(crate) mod queue;
mod round;
pub(crate) mod scheduler;
mod servers;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use holdfast_context::Cluster;
use holdfast_net::dns::Resolver;
use holdfast_system::select;
use holdfast_transport::primary::relay::Relay;
use holdfast_transport::primary::reversed::ReversedConnections;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

pub use metrics::Counters;
use servers::Servers;
use servers::probes::Probes;

/// How long messages in delivery may take when the node stops.
pub(crate) const GRACE_DEFAULT: Duration = Duration::from_secs(20);

#[derive(Clone, Debug)]
pub struct Options {
    /// Connections to one server at a time, for all its domains and of all nodes.
    connections_max: Arc<AtomicUsize>,
    /// Messages for one mailbox in a minute. 0: the limit that the primary's provider publishes.
    mailbox_per_minute: Arc<AtomicU32>,
    probes: Arc<Probes>,
    servers: Arc<Servers>,
    samples: Arc<round::Samples>,
    /// How long to wait for messages in delivery after `stop` is cancelled.
    pub grace: Duration,
    /// A relay for notifications and for mail that customers send. `None`: they go to the mail exchangers of their
    /// domains.
    pub relay_via: Option<Arc<Relay>>,
    /// The URL of the portal, for links in notices.
    pub portal: Option<String>,
    pub counters: Counters,
    /// Connections that customers made, and that wait for mail.
    pub reversed: ReversedConnections,
}

impl Default for Options {
    fn default() -> Self {
        let courier = holdfast_config::Courier::default();
        Self {
            connections_max: Arc::new(AtomicUsize::new(courier.connections_max as usize)),
            mailbox_per_minute: Arc::default(),
            probes: Probes::new(scheduler::PROBED_MAX),
            servers: Arc::default(),
            samples: Arc::default(),
            grace: GRACE_DEFAULT,
            relay_via: None,
            portal: None,
            counters: Counters::default(),
            reversed: ReversedConnections::default(),
        }
    }
}

impl Options {
    /// Takes effect when the next delivery of each domain begins.
    pub fn set(&self, config: &holdfast_config::Courier) {
        self.connections_max
            .store(config.connections_max as usize, Ordering::Relaxed);
        self.mailbox_per_minute
            .store(config.mailbox_per_minute.unwrap_or(0), Ordering::Relaxed);
    }
}

/// Delivers until `stop` is cancelled. Then waits up to `options.grace` for the messages in delivery, records their
/// outcomes and releases the leases.
pub async fn run(
    options: Options,
    cluster: Cluster,
    resolver: Arc<Resolver>,
    stop: CancellationToken,
) {
    let ends = outcomes::follow(cluster.clone(), options.counters.clone(), cluster.effects());
    let _ends = AbortOnDropHandle::new(tokio::spawn(ends));
    let comparing = servers::compare(Arc::clone(&options.servers), cluster.clone());
    let _comparing = AbortOnDropHandle::new(tokio::spawn(comparing));
    let outbox = outbox::Outbox::new(&options, cluster.clone(), Arc::clone(&resolver));
    let outbox = AbortOnDropHandle::new(tokio::spawn(outbox.run(stop.clone())));
    let deliveries = scheduler::Scheduler::new(options, cluster, resolver).run(stop);
    with_outbox(deliveries, outbox).await;
}

/// Runs until the deliveries have ended. Also returns if the outbox fails: the process ends then, because
/// a node that notifies no sender would look healthy.
async fn with_outbox(deliveries: impl Future<Output = ()>, outbox: AbortOnDropHandle<()>) {
    tokio::pin!(deliveries);
    select! {
        () = &mut deliveries => {}
        ended = outbox => match ended {
            // At a stop, deliveries take longer.
            Ok(()) => deliveries.await,
            Err(error) => tracing::error!("the task that notifies senders failed: {error}"),
        }
    }
}
