//! The scheduler's tasks: they acquire and renew leases, run a delivery under each, and release the lease at its end.

use std::sync::Arc;

use holdfast_mail::Domain;
use holdfast_system::spawn;
use holdfast_transport::primary::health;
use holdfast_transport::primary::server::Server;
use holdfast_transport::primary::target::Destination;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::Scheduler;
use super::starts::{START_TIME_MAX, Starts};
use crate::domain_delivery::state::DeliveryState;
use crate::domain_delivery::{self, Finish};
use crate::lease::{Lease, requests};

/// External servers that the other nodes are asked about at a time. A few show that this node's port 25 is closed.
const COMPARING_MAX: usize = 2;

pub(super) enum TaskResult {
    Acquired {
        domain: Domain,
        server: Option<Server>,
        lease: Option<Lease>,
    },
    Started(Server),
    Renewed,
    Compared,
    Delivered {
        domain: Domain,
        /// `None`: the delivery failed.
        finish: Option<Finish>,
    },
}

impl Scheduler {
    /// Requests the lease, or lets the domain wait for its turn at its server.
    pub(super) fn acquire(&mut self, domain: Domain) {
        let server = Server::of_domain(&self.cluster, &domain);
        if (server.as_ref()).is_some_and(|server| !self.starts.begin(server, &domain)) {
            return;
        }
        self.acquiring.insert(domain.clone());
        let cluster = self.cluster.clone();
        self.tasks.spawn(async move {
            let lease = requests::acquire(&cluster, &domain).await;
            TaskResult::Acquired {
                domain,
                server,
                lease,
            }
        });
    }

    fn begin(&mut self, domain: Domain, server: Option<Server>, lease: Lease) {
        let destination = Destination {
            cluster: self.cluster.clone(),
            resolver: Arc::clone(&self.resolver),
            domain: domain.clone(),
            reversed: self.options.reversed.clone(),
            relay: self.options.relay_via.clone(),
        };
        let is_external = destination.is_external().unwrap_or_else(|error| {
            tracing::error!(%domain, %error, "cannot read whether the domain is external");
            false
        });
        // A relay is one host for all external domains, and belongs to the operator.
        let is_external = is_external && destination.relay.is_none();
        if is_external {
            self.external.insert(domain.clone());
        }
        let state = Arc::new(DeliveryState::new(
            destination,
            is_external,
            lease,
            &self.options,
        ));
        self.deliveries.insert(domain.clone(), Arc::clone(&state));
        self.options.counters.leases.inc();
        if let Some(server) = server {
            let started = state.started.clone();
            self.tasks.spawn(async move {
                let _in_time = timeout(START_TIME_MAX, started.cancelled()).await;
                TaskResult::Started(server)
            });
        }
        let stop = self.stop.child_token();
        self.tasks.spawn(async move {
            // A separate task keeps a panic from losing the result for the scheduler.
            let delivery = spawn(domain_delivery::run(Arc::clone(&state), stop));
            let finish = AbortOnDropHandle::new(delivery).await;
            match &finish {
                Ok(Finish::LeaseLost) => {}
                Ok(Finish::HandOver { to, flushes }) if state.has_mail() == Ok(true) => {
                    requests::release(&state, Some(*to)).await;
                    if state.flushes() != *flushes {
                        spawn(requests::repeat_flush(state));
                    }
                }
                Ok(_) => requests::release(&state, None).await,
                Err(error) => tracing::error!(%domain, %error, "the delivery for a domain failed"),
            }
            TaskResult::Delivered {
                domain,
                finish: finish.ok(),
            }
        });
    }

    /// Renews all leases with one command. A slow command does not delay the next one.
    pub(super) fn renew(&mut self) {
        if self.deliveries.is_empty() {
            return;
        }
        let cluster = self.cluster.clone();
        let leases: Vec<_> = self
            .deliveries
            .iter()
            .map(|(domain, state)| (domain.clone(), state.lease.clone()))
            .collect();
        self.tasks.spawn(async move {
            requests::renew(&cluster, leases).await;
            TaskResult::Renewed
        });
    }

    fn delivered(&mut self, domain: Domain, finish: Option<Finish>) {
        let Some(state) = self.deliveries.remove(&domain) else {
            return;
        };
        let now = Instant::now();
        self.external.remove(&domain);
        self.options.counters.leases.dec();
        match finish {
            Some(Finish::HandOver { .. }) => self.plan.handed_over(domain.clone(), now),
            Some(Finish::Backoff) => {
                self.compare(&state);
                let delay = self.plan.back_off(domain.clone(), now);
                self.next_try(&domain, delay);
            }
            // A request for delivery may have come after the attempt.
            Some(Finish::NoProbeSlot) if state.flushes() > 0 => {}
            Some(Finish::NoProbeSlot) => {
                // If a probe slot has become free meanwhile, the domain is tried again at once.
                if self.follow_probes(&domain) || self.options.probes.is_full() {
                    self.postpone(&domain);
                }
            }
            Some(Finish::Crowded) => self.plan.postpone_crowded(domain.clone(), now),
            Some(Finish::Idle { until, mark }) if state.work_mark() == mark => {
                self.plan.idle(domain.clone(), now, until);
                self.next_try(&domain, until.saturating_duration_since(now));
            }
            Some(Finish::Done) => self.plan.reached(&domain),
            Some(Finish::Idle { .. } | Finish::LeaseLost) | None => {}
        }
        self.plan.ended(domain.clone(), state.lease.epoch, now);
        // New mail may have come while the lease was released.
        self.consider(&domain);
    }

    /// Finds out whether only this node does not reach an external server. The other nodes try the mail in any case.
    fn compare(&mut self, state: &Arc<DeliveryState>) {
        if self.comparing < COMPARING_MAX && !self.plan.has_backed_off(state.domain()) {
            self.comparing += 1;
            let state = Arc::clone(state);
            self.tasks.spawn(async move {
                health::compare(&state.destination).await;
                TaskResult::Compared
            });
        }
    }

    pub(super) fn done(&mut self, done: Result<TaskResult, tokio::task::JoinError>) {
        match done {
            Ok(TaskResult::Renewed) => {}
            Ok(TaskResult::Compared) => self.comparing = self.comparing.saturating_sub(1),
            Ok(TaskResult::Started(server)) => self.starts.end(server),
            Ok(TaskResult::Acquired {
                domain,
                server,
                lease,
            }) => {
                self.acquiring.remove(&domain);
                if let Some(lease) = lease {
                    self.plan.forget(&domain);
                    return self.begin(domain, server, lease);
                }
                self.plan.refused(&domain, Instant::now());
                if let Some(server) = server {
                    self.starts.end(server);
                }
            }
            Ok(TaskResult::Delivered { domain, finish }) => self.delivered(domain, finish),
            Err(error) => {
                // It is unknown which lease was requested. Another request does no harm.
                tracing::error!(%error, "a delivery task failed");
                self.acquiring.clear();
                self.comparing = 0;
                self.starts = Starts::default();
            }
        }
    }
}
