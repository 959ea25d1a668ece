//! Delivers queued mail to the customers' own servers, the *primaries*, and to *external* domains. Start with [`run`].
//!
//! ```text
//!   effects, every 2 s ─► scheduler ──► AcquireLease, RenewLeases, ReleaseLease
//!                           │ one task for each lease
//!                           ▼
//!                         domain_delivery ── queue ─► connections: one session, many attempts
//!                           │                           │ outcomes
//!                           ▼                           ▼
//!                         probes of the primary       recorder ──► Settle
//! ```
//!
//! - **One node delivers for a domain at a time**: the one with the lease. The lease's epoch is the index of the log
//!   entry that granted it, and the ledger records no outcome with an old epoch.
//! - **The ledger decides what is queued.** A delivery reads the rows from the *view*, this node's applied state.
//!   Effects only wake it, and may be lost.
//! - **Mail from one sender to one mailbox arrives in order**, unless the primary defers a message or hangs on it.
//! - **After a crash, only unrecorded messages may arrive twice** (`queue/unrecorded.rs`).
//! - **A reply has a subject** (`mail/src/answer/`). Only a reply about a recipient or a message can end mail.
//!
//! | folder or file | decides |
//! |---|---|
//! | `scheduler/` | which domains this node delivers for, and how many start at once |
//! | `lease/` | which node requests a lease, and how long it may use it |
//! | `domain_delivery/` | when connections open, when a primary is down, and how outcomes are recorded |
//! | `queue/` | which message goes next: order, retries, rates of mailboxes, the window of connections |
//! | `connection/` | which session carries a message, and when TLS is left out |
//! | `attempt/` | what the replies to one message mean, and when the next host is tried |
//! | `servers/` | how domains and nodes share the connections and probes of one server |
//! | `round/` | when another node tries a server that accepts nothing from this one |
//! | `nearest/` | when a long backlog moves to a node that is nearer to its server |
//! | `outbox/` | when mail expires, and how bounces and notices are sent |
//! | `outcomes.rs`, `metrics.rs` | what the history and the metrics get |

// The order of a hash table differs from run to run, and a seed of the simulation would then not repeat.
#![warn(clippy::iter_over_hash_type)]

mod attempt;
mod connection;
mod domain_delivery;
mod lease;
pub mod metrics;
mod nearest;
mod outbox;
mod outcomes;
mod queue;
mod round;
mod scheduler;
mod servers;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::Effect;
use holdfast_net::dns::Resolver;
use holdfast_system::{select, spawn};
use holdfast_transport::primary::relay::Relay;
use holdfast_transport::primary::reversed::ReversedConnections;
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

pub use metrics::Counters;
pub use outbox::notices::{Notice, Notifier};
use servers::Servers;
use servers::probes::Probes;

/// How long messages in delivery may take when the node stops.
pub(crate) const GRACE_DEFAULT: Duration = Duration::from_secs(20);

#[derive(Clone)]
pub struct Options {
    /// Connections to one server at a time, for all its domains and of all nodes.
    connections_max: Arc<AtomicUsize>,
    /// Messages for one mailbox in a minute. 0: the limit that the primary's provider publishes.
    mailbox_per_minute: Arc<AtomicU32>,
    probes: Arc<Probes>,
    servers: Arc<Servers>,
    /// How long to wait for messages in delivery after `stop` is cancelled.
    pub grace: Duration,
    /// A relay for notifications and for mail that customers send. `None`: they go to the mail exchangers of their
    /// domains.
    pub relay_via: Option<Arc<Relay>>,
    /// `None`: notices of events are deferred.
    pub notifier: Option<Arc<dyn Notifier>>,
    pub counters: Counters,
    /// ATRN connections that wait for mail.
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
            grace: GRACE_DEFAULT,
            relay_via: None,
            notifier: None,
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
pub fn run(
    options: Options,
    cluster: Cluster,
    resolver: Arc<Resolver>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let effects = cluster.effects(|it| matches!(it, Effect::Ended { .. }));
        let ends = outcomes::follow(cluster.clone(), options.counters.clone(), effects);
        let _ends = AbortOnDropHandle::new(spawn(ends));
        nearest::answer_searches(
            &cluster,
            Arc::clone(&options.servers),
            Arc::clone(&resolver),
        );
        let comparing = servers::compare(Arc::clone(&options.servers), cluster.clone());
        let _comparing = AbortOnDropHandle::new(spawn(comparing));
        let outbox = outbox::Outbox::new(&options, cluster.clone(), Arc::clone(&resolver));
        let outbox = AbortOnDropHandle::new(spawn(outbox.run(stop.clone())));
        let deliveries = scheduler::Scheduler::new(options, cluster, resolver).run(stop);
        with_outbox(deliveries, outbox).await;
    })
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
