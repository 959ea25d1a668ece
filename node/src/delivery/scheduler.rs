//! Decides which domains this node delivers for, and keeps their leases.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use holdfast_ledger::query::{self, queued_domains};
use holdfast_ledger::{Command, Effect, KvError, Reply};
use holdfast_mail::Domain;
use holdfast_net::dns::Resolver;
use holdfast_system::failpoint;
use holdfast_system::select;
use tokio::sync::broadcast;
use tokio::sync::broadcast::error::{RecvError, TryRecvError};
use tokio::task::JoinSet;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::Options;
use super::domain_delivery;
use super::lease_policy;
use crate::cluster::Cluster;
use crate::delivery::domain_delivery::Finish;
use crate::delivery::lease::Lease;
use crate::delivery::lease_policy::{Decision, LEASE_TTL, Plan, PolicyInputs, RENEW_INTERVAL};
use crate::delivery::state::DeliveryState;
use crate::delivery::waiting::Waiting;
use crate::primary::health;
use crate::primary::target::Destination;
use crate::rank;

/// How often all domains with queued mail are read. This is the longest delay after a lost effect.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);

/// With many such domains, the pause is so many times longer than it took to read them.
const SCAN_SHARE: u32 = 50;
const SCAN_PAUSE_MAX: Duration = Duration::from_secs(20);

/// How often domains without a lease are considered again.
const PLAN_INTERVAL: Duration = Duration::from_millis(250);

/// Domains read from the view at a time.
const DOMAINS_PAGE: usize = 256;

/// Domains that are considered before other tasks run.
const DOMAINS_IN_A_ROW: usize = 64;

/// Domains that this node delivers for at a time. Each costs a task, a lease renewal and, while its primary is away, a
/// probe every few seconds.
const DOMAINS_MAX: usize = 4096;

/// External domains among them. A customer could send mail to many domains whose servers defer everything, and that must
/// not delay the delivery to other customers.
const EXTERNAL_MAX: usize = DOMAINS_MAX / 2;

/// Domains among them whose primary is away. The outage of a server with thousands of domains must not delay the
/// delivery to other customers either.
pub(super) const PROBED_MAX: usize = DOMAINS_MAX / 4;

/// Leases that are requested at a time.
const ACQUIRING_MAX: usize = 64;

/// Effects that are collected before anything is done. They are grouped by domain.
const EFFECTS_MAX: usize = 1024;

/// How long a proposal about leases may take. A later answer is out of date.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(3);

/// How often to check whether the view shows a new lease.
const VIEW_POLL: Duration = Duration::from_millis(5);

pub(super) struct Scheduler {
    options: Options,
    cluster: Cluster,
    resolver: Arc<Resolver>,
    plan: Plan,
    deliveries: HashMap<Domain, Arc<DeliveryState>>,
    /// External domains among them.
    external: HashSet<Domain>,
    acquiring: HashSet<Domain>,
    waiting: Waiting,
    tasks: JoinSet<Done>,
    renewals: Interval,
    /// Tells the deliveries to finish.
    stop: CancellationToken,
}

/// The result of a task of the scheduler.
enum Done {
    Acquired {
        domain: Domain,
        lease: Option<Lease>,
    },
    Renewed,
    Delivered {
        domain: Domain,
        /// `None`: the delivery failed.
        finish: Option<Finish>,
    },
}

/// What the collected effects ask for.
#[derive(Default)]
struct PendingWork {
    /// Some effects were missed, so everything may have changed.
    all: bool,
    look: HashSet<Domain>,
    flush: HashSet<Domain>,
    /// Domains in `flush` whose record has changed.
    changed: HashSet<Domain>,
    /// Mail is back at its old place in the queue.
    again: HashSet<Domain>,
}

impl Scheduler {
    pub(super) fn new(options: Options, cluster: Cluster, resolver: Arc<Resolver>) -> Self {
        Self {
            options,
            cluster,
            resolver,
            plan: Plan::default(),
            deliveries: HashMap::new(),
            external: HashSet::new(),
            acquiring: HashSet::new(),
            waiting: Waiting::default(),
            tasks: JoinSet::new(),
            renewals: ticks(RENEW_INTERVAL),
            stop: CancellationToken::new(),
        }
    }

    pub(super) async fn run(mut self, stop: CancellationToken) {
        let mut effects = self.cluster.effects();
        let mut effects_open = true;
        let [mut scan, mut plan] = [SCAN_INTERVAL, PLAN_INTERVAL].map(ticks);
        let mut drained = self.cluster.drained();
        let is_drained = *drained.borrow_and_update();
        self.follow(is_drained).await;
        loop {
            select! {
                () = stop.cancelled() => break,
                Ok(()) = drained.changed() => {
                    let is_drained = *drained.borrow_and_update();
                    self.follow(is_drained).await;
                }
                effect = effects.recv(), if effects_open => {
                    effects_open = !matches!(effect, Err(RecvError::Closed));
                    let pending = PendingWork::gather(effect, &mut effects);
                    self.read(pending).await;
                }
                _ = scan.tick() => {
                    let began = Instant::now();
                    self.scan().await;
                    scan.reset_after((began.elapsed() * SCAN_SHARE).clamp(SCAN_INTERVAL, SCAN_PAUSE_MAX));
                }
                _ = plan.tick() => {
                    // Without a quorum no lease is requested, and all domains would stay due.
                    if self.cluster.has_quorum() {
                        self.consider_all(&self.plan.due(Instant::now())).await;
                    }
                }
                _ = self.renewals.tick() => self.renew(),
                Some(done) = self.tasks.join_next(), if !self.tasks.is_empty() => {
                    self.done(done);
                    while self.has_room() && let Some(domain) = self.waiting.pop() {
                        self.consider(&domain);
                    }
                }
            }
        }
        self.finish().await;
    }

    /// A node in maintenance lets its deliveries end, releases their leases, and begins none.
    async fn follow(&mut self, drained: bool) {
        if drained {
            self.stop.cancel();
        } else if self.stop.is_cancelled() {
            self.stop = CancellationToken::new();
            self.scan().await;
        }
    }

    /// Lets the deliveries end, and keeps their leases until then.
    async fn finish(mut self) {
        self.stop.cancel();
        let deadline = Instant::now() + self.options.grace;
        self.renewals.reset_immediately();
        while !self.deliveries.is_empty() {
            select! {
                () = tokio::time::sleep_until(deadline) => {
                    tracing::warn!(
                        domains = self.deliveries.len(),
                        "messages under way did not finish in time and were cut off; they are kept"
                    );
                    break;
                }
                _ = self.renewals.tick() => self.renew(),
                Some(done) = self.tasks.join_next(), if !self.tasks.is_empty() => {
                    self.done(done);
                }
            }
        }
        self.tasks.shutdown().await;
        self.options.counters.leases.set(0);
    }

    async fn read(&mut self, pending: PendingWork) {
        if pending.all {
            self.deliveries.values().for_each(|state| state.again());
            self.scan().await;
        }
        for domain in &pending.flush {
            match self.deliveries.get(domain) {
                Some(state) if pending.changed.contains(domain) => state.changed(),
                Some(state) => state.flush(),
                None => self.plan.ask_now(domain, Instant::now()),
            }
        }
        for domain in &pending.again {
            if let Some(state) = self.deliveries.get(domain) {
                state.again();
            }
        }
        let look = pending.look.union(&pending.flush);
        let domains: Vec<Domain> = look.chain(&pending.again).cloned().collect();
        self.consider_all(&domains).await;
    }

    /// Considers every domain with mail to deliver.
    async fn scan(&mut self) {
        let mut after = None;
        loop {
            let mut page = match queued_domains(&self.cluster.view(), after.as_ref(), DOMAINS_PAGE)
            {
                Ok(page) => page,
                Err(error) => {
                    tracing::error!(%error, "the domains with queued mail cannot be listed");
                    return;
                }
            };
            after = page.get(DOMAINS_PAGE - 1).cloned();
            page.retain(|domain| !self.plan.leaves(domain, Instant::now()));
            self.consider_all(&page).await;
            if after.is_none() {
                return;
            }
            self.pause().await;
        }
    }

    pub(super) async fn consider_all(&mut self, domains: &[Domain]) {
        for (part, domains) in domains.chunks(DOMAINS_IN_A_ROW).enumerate() {
            if part > 0 {
                self.pause().await;
            }
            domains.iter().for_each(|domain| self.consider(domain));
        }
    }

    /// Lets other tasks run during long work, and keeps the leases.
    async fn pause(&mut self) {
        tokio::task::yield_now().await;
        if self.renewals.tick().now_or_never().is_some() {
            self.renew();
        }
    }

    fn consider(&mut self, domain: &Domain) {
        if let Some(state) = self.deliveries.get(domain) {
            state.more();
            return;
        }
        if self.waiting.has(domain) || self.acquiring.contains(domain) || self.stop.is_cancelled() {
            return;
        }
        match self.decide(domain) {
            Ok(true) if self.has_room() => self.acquire(domain.clone()),
            Ok(true) => {
                let is_down = health::is_recorded_down(&self.cluster, domain);
                self.waiting.push(domain.clone(), is_down);
            }
            Ok(false) => {}
            Err(error) => tracing::error!(%domain, %error, "the lease cannot be read"),
        }
    }

    fn has_room(&self) -> bool {
        self.deliveries.len() + self.acquiring.len() < DOMAINS_MAX
            && self.acquiring.len() < ACQUIRING_MAX
    }

    /// Whether to request the lease now.
    fn decide(&mut self, domain: &Domain) -> Result<bool, KvError> {
        let view = self.cluster.view();
        let me = self.cluster.me().id;
        let members = self.cluster.on_duty();
        let rank = rank::rank(domain, me, &members);
        let queued = query::pending(&view, domain)? > 0;
        // Over a connection that a customer made, only the node with that connection can deliver.
        let session = query::receive_session(&view, domain)?;
        let over = session
            .filter(|a| self.cluster.time() < a.until)
            .and_then(|a| a.over);
        let rank = match over {
            Some(node) if node == me => rank.map(|_| 0),
            Some(_) => None,
            None => rank,
        };
        let Some(rank) = rank.filter(|_| queued) else {
            self.plan.forget(domain);
            self.plan.reached(domain);
            if !queued {
                self.cluster.activity().reached(domain);
            }
            return Ok(false);
        };
        if self.external.len() >= EXTERNAL_MAX && query::is_external(&view, domain)? {
            return Ok(false);
        }
        let inputs = PolicyInputs {
            rank,
            lease: query::lease(&view, domain)?,
            me,
            clock: self.cluster.time(),
            domain,
        };
        let decision = self.plan.decide(inputs, Instant::now());
        Ok(decision == Decision::Acquire && self.cluster.has_quorum())
    }

    fn acquire(&mut self, domain: Domain) {
        self.acquiring.insert(domain.clone());
        let cluster = self.cluster.clone();
        self.tasks.spawn(async move {
            let lease = acquire(&cluster, &domain).await;
            Done::Acquired { domain, lease }
        });
    }

    fn begin(&mut self, domain: Domain, lease: Lease) {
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
        let stop = self.stop.child_token();
        self.tasks.spawn(async move {
            // In a task of its own, so that the lease is handled even after a panic.
            let delivery = tokio::spawn(domain_delivery::run(Arc::clone(&state), stop));
            let finish = AbortOnDropHandle::new(delivery).await;
            match &finish {
                Ok(Finish::LeaseLost) => {}
                Ok(_) => release(&state).await,
                Err(error) => tracing::error!(%domain, %error, "the delivery for a domain failed"),
            }
            Done::Delivered {
                domain,
                finish: finish.ok(),
            }
        });
    }

    /// Renews all leases with one command. A slow command does not delay the next one.
    fn renew(&mut self) {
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
            renew(&cluster, leases).await;
            Done::Renewed
        });
    }

    /// Tells operators when this node tries the domain again.
    fn next_try(&self, domain: &Domain, delay: Duration) {
        let next = holdfast_cluster::now().plus(delay);
        self.cluster.activity().next_try(domain, Some(next));
    }

    fn done(&mut self, done: Result<Done, tokio::task::JoinError>) {
        match done {
            Ok(Done::Renewed) => {}
            Ok(Done::Acquired { domain, lease }) => {
                self.acquiring.remove(&domain);
                match lease {
                    Some(lease) => {
                        self.plan.forget(&domain);
                        self.begin(domain, lease);
                    }
                    None => self.plan.refused(&domain, Instant::now()),
                }
            }
            Ok(Done::Delivered { domain, finish }) => {
                let state = self.deliveries.remove(&domain);
                self.external.remove(&domain);
                self.options.counters.leases.dec();
                match finish {
                    Some(Finish::Elsewhere) => self.plan.pass(domain.clone(), Instant::now()),
                    Some(Finish::Resting) => {
                        let delay = self.plan.rest(domain.clone(), Instant::now());
                        self.next_try(&domain, delay);
                    }
                    // A request for delivery may have come after the attempt.
                    Some(Finish::Postponed) if state.is_some_and(|state| state.flushes() > 0) => {}
                    Some(Finish::Postponed) => {
                        let delay = self.plan.postpone(domain.clone(), Instant::now());
                        self.next_try(&domain, delay);
                    }
                    Some(Finish::Done) => self.plan.reached(&domain),
                    Some(Finish::LeaseLost) | None => {}
                }
                // New mail may have come while the lease was released.
                self.consider(&domain);
            }
            Err(error) => {
                // It is unknown which lease was requested. Another request does no harm.
                tracing::error!(%error, "a delivery task failed");
                self.acquiring.clear();
            }
        }
    }
}

impl PendingWork {
    /// Collects the effect just received and those after it.
    fn gather(first: Result<Effect, RecvError>, effects: &mut broadcast::Receiver<Effect>) -> Self {
        let mut pending = Self::default();
        match first {
            Ok(effect) => pending.add(effect),
            Err(RecvError::Lagged(_)) => pending.all = true,
            Err(RecvError::Closed) => return pending,
        }
        for _ in 0..EFFECTS_MAX {
            match effects.try_recv() {
                Ok(effect) => pending.add(effect),
                Err(TryRecvError::Lagged(_)) => pending.all = true,
                Err(TryRecvError::Empty | TryRecvError::Closed) => break,
            }
        }
        pending
    }

    fn add(&mut self, effect: Effect) {
        match effect {
            Effect::MailQueued { domain } | Effect::LeaseChanged { domain } => {
                self.look.insert(domain);
            }
            Effect::FlushRequested { domain } => {
                self.flush.insert(domain);
            }
            // A changed primary is tried at once, like one that is back.
            Effect::DomainChanged { domain } => {
                self.changed.insert(domain.clone());
                self.flush.insert(domain);
            }
            Effect::Requeued { domain } => {
                self.again.insert(domain);
            }
            Effect::MembersChanged => self.all = true,
            Effect::BodyReleased { .. }
            | Effect::PolicyChanged { .. }
            | Effect::ReportDue
            | Effect::Ended { .. }
            | Effect::DrillChanged => {}
        }
    }
}

fn ticks(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}

/// Requests the lease, and waits until this node's view shows it. Then the view also shows all that was recorded under
/// earlier leases, so no row that is read is out of date.
async fn acquire(cluster: &Cluster, domain: &Domain) -> Option<Lease> {
    // A node that cannot deliver would renew the lease and keep other nodes from delivering.
    if !cluster.is_current() {
        return None;
    }
    let me = cluster.me().id;
    let asked = Instant::now();
    let command = Command::AcquireLease {
        domain: domain.clone(),
        node: me,
        ttl_ms: LEASE_TTL.as_millis() as u64,
    };
    let epoch = match cluster.propose(command, asked + PROPOSAL_TIMEOUT).await {
        Ok(Reply::Lease { epoch, .. }) => epoch,
        Ok(Reply::LeaseHeld { node, .. }) => {
            tracing::debug!(%domain, %node, "another node delivers");
            return None;
        }
        Ok(reply) => {
            tracing::debug!(%domain, ?reply, "the lease was not granted");
            return None;
        }
        Err(why) => {
            tracing::debug!(%domain, %why, "the lease could not be requested");
            return None;
        }
    };
    let lease = Lease::new(epoch, lease_policy::deliver_until(asked));
    while lease.is_live() {
        match query::lease(&cluster.view(), domain) {
            Ok(Some(seen)) if seen.node == me && seen.epoch == epoch => {
                tracing::info!(%domain, epoch, "delivering");
                failpoint::reach("lease-acquired");
                return Some(lease);
            }
            Ok(Some(seen)) if seen.epoch > epoch => return None,
            Ok(_) => sleep(VIEW_POLL).await,
            Err(error) => {
                tracing::error!(%domain, %error, "the lease cannot be read");
                return None;
            }
        }
    }
    None
}

/// Extends the leases that are still this node's, and ends the others.
async fn renew(cluster: &Cluster, leases: Vec<(Domain, Lease)>) {
    let asked = Instant::now();
    let command = Command::RenewLeases {
        node: cluster.me().id,
        leases: leases
            .iter()
            .map(|(domain, lease)| (domain.clone(), lease.epoch))
            .collect(),
        ttl_ms: LEASE_TTL.as_millis() as u64,
    };
    match cluster.propose(command, asked + PROPOSAL_TIMEOUT).await {
        Ok(Reply::Renewed { epochs }) => {
            let ours: HashSet<u64> = epochs.into_iter().collect();
            for (_, lease) in leases {
                if ours.contains(&lease.epoch) {
                    lease.extend(lease_policy::deliver_until(asked));
                } else {
                    lease.lose();
                }
            }
        }
        // This node is no longer a member.
        Ok(reply) => {
            tracing::warn!(?reply, "no lease was renewed");
            for (_, lease) in leases {
                lease.lose();
            }
        }
        Err(why) => tracing::warn!(%why, "leases could not be renewed yet"),
    }
}

/// Releases the lease, so that the next node does not have to wait for its end. One attempt is enough.
async fn release(state: &DeliveryState) {
    let command = Command::ReleaseLease {
        domain: state.domain().clone(),
        node: state.me(),
        epoch: state.lease.epoch,
    };
    let deadline = Instant::now() + PROPOSAL_TIMEOUT;
    let proposed = timeout(PROPOSAL_TIMEOUT, state.cluster().propose(command, deadline)).await;
    if let Ok(Err(why)) = proposed {
        tracing::debug!(domain = %state.domain(), %why, "the lease was not released, and will expire");
    }
}
