//! Decides which domains this node delivers for, and keeps their leases.

pub(crate) mod pending_work;
pub(crate) mod starts;
pub(crate) mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use holdfast_context::{Cluster, rank};
use holdfast_ledger::KvError;
use holdfast_ledger::mail::round::ServerRecord;
use holdfast_ledger::query::{self, queued_domains};
use holdfast_mail::Domain;
use holdfast_net::dns::Resolver;
use holdfast_system::select;
use holdfast_system::ticker::Ticker;
use holdfast_transport::primary::health;
use holdfast_transport::primary::server::Server;
use holdfast_transport::primary::target::Destination;
use tokio::sync::broadcast::error::RecvError;
use tokio::task::JoinSet;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::{Options, domain_delivery};
use crate::domain_delivery::Finish;
use crate::domain_delivery::state::DeliveryState;
use crate::lease::policy::{Decision, Plan, PolicyInputs, RENEW_INTERVAL, Sighting};
use crate::lease::{Lease, requests};
use pending_work::PendingWork;
use starts::{START_TIME_MAX, Starts};
use waiting::Waiting;

/// How often all domains with queued mail are read. This is the longest delay after a lost effect.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);

/// With many such domains, the delay is so many times longer than it took to read them.
const SCAN_SHARE: u32 = 50;
const SCAN_DELAY_MAX: Duration = Duration::from_secs(20);

/// How often domains without a lease are considered again.
const PLAN_INTERVAL: Duration = Duration::from_millis(250);

/// Domains read from the view at a time.
const DOMAINS_PAGE: usize = 256;

/// Domains that are considered before other tasks run.
const DOMAINS_IN_A_ROW: usize = 64;

/// Domains that this node delivers for at a time. Each costs a task, a lease renewal and, while its primary is away, a
/// probe every few seconds.
pub(super) const DOMAINS_MAX: usize = 4096;

/// External domains among them. A customer could send mail to many domains whose servers defer everything, and that must
/// not delay the delivery to other customers.
const EXTERNAL_MAX: usize = DOMAINS_MAX / 2;

/// Domains among them whose primary is away. The outage of thousands of servers must not delay the delivery to
/// other customers either.
pub(super) const PROBED_MAX: usize = DOMAINS_MAX / 4;

/// Leases that are requested at a time.
const ACQUIRING_MAX: usize = 64;

/// External servers that the other nodes are asked about at a time. A few show that this node's port 25 is closed.
const COMPARING_MAX: usize = 2;

pub(super) struct Scheduler {
    options: Options,
    cluster: Cluster,
    resolver: Arc<Resolver>,
    plan: Plan,
    deliveries: BTreeMap<Domain, Arc<DeliveryState>>,
    /// External domains among them.
    external: BTreeSet<Domain>,
    /// External domains have found no place since the last look.
    is_external_crowded: bool,
    acquiring: BTreeSet<Domain>,
    comparing: usize,
    waiting: Waiting,
    starts: Starts<Server>,
    tasks: JoinSet<Done>,
    renewals: Interval,
    /// Tells the deliveries to finish.
    stop: CancellationToken,
}

/// The result of a task of the scheduler.
enum Done {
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
    pub(super) fn new(options: Options, cluster: Cluster, resolver: Arc<Resolver>) -> Self {
        Self {
            options,
            cluster,
            resolver,
            plan: Plan::default(),
            deliveries: BTreeMap::new(),
            external: BTreeSet::new(),
            is_external_crowded: false,
            acquiring: BTreeSet::new(),
            comparing: 0,
            waiting: Waiting::default(),
            starts: Starts::default(),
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
        let mut rounds = Ticker::of("leases");
        loop {
            let is_busy = rounds.is_awaited()
                && (!self.acquiring.is_empty() || self.plan.waits_for_its_turn(Instant::now()));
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
                    scan.reset_after((began.elapsed() * SCAN_SHARE).clamp(SCAN_INTERVAL, SCAN_DELAY_MAX));
                }
                () = rounds.asked(is_busy) => self.scan().await,
                _ = plan.tick() => {
                    // Otherwise no lease is granted, and all domains would stay due.
                    if self.cluster.steady_since().is_some() {
                        self.consider_due().await;
                        self.make_places();
                    }
                }
                _ = self.renewals.tick() => self.renew(),
                Some(done) = self.tasks.join_next(), if !self.tasks.is_empty() => {
                    self.done(done);
                    self.consider_waiting();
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

    async fn read(&mut self, mut pending: PendingWork) {
        for state in pending
            .new_mail
            .iter()
            .filter_map(|it| self.deliveries.get(it))
        {
            state.on_arrival();
        }
        for domain in pending.new_mail.iter().chain(&pending.again) {
            self.plan.wake(Some(domain), Instant::now());
        }
        if pending.all {
            self.plan.wake(None, Instant::now());
            self.deliveries
                .values()
                .for_each(|state| state.on_requeue());
            self.scan().await;
        }
        for domain in &pending.flush {
            match self.deliveries.get(domain) {
                Some(state) if pending.changed.contains(domain) => state.on_domain_change(),
                Some(state) => state.flush(),
                None => self.plan.ask_now(domain, Instant::now()),
            }
        }
        for domain in &pending.again {
            if let Some(state) = self.deliveries.get(domain) {
                state.on_requeue();
            }
        }
        let now = Instant::now();
        let is_wanted = |domain: &Domain| !self.plan.leaves(domain, now);
        (pending.look).extend(pending.new_mail.into_iter().filter(is_wanted));
        let look = pending.look.union(&pending.flush);
        let domains: Vec<Domain> = look.chain(&pending.again).cloned().collect();
        self.consider_all(&domains).await;
    }

    /// If domains wait for a place, deliveries with nothing due give theirs away: first those that wait longest.
    fn make_places(&mut self) {
        let is_full = self.deliveries.len() + self.acquiring.len() >= DOMAINS_MAX;
        let wanted = if is_full { self.waiting.len() } else { 0 };
        let only_external = std::mem::take(&mut self.is_external_crowded) && wanted == 0;
        if wanted == 0 && !only_external {
            return;
        }
        let states = self.deliveries.values();
        let states = states.filter(|state| state.is_external || !only_external);
        let mut idle: Vec<_> = states
            .filter_map(|it| Some((it.idle_until()?, it)))
            .collect();
        idle.sort_by_key(|(until, _)| std::cmp::Reverse(*until));
        let places = if only_external { ACQUIRING_MAX } else { wanted };
        for (_, state) in idle.into_iter().take(places.min(ACQUIRING_MAX)) {
            state.give_way();
        }
    }

    fn consider_waiting(&mut self) {
        while self.has_room()
            && let Some(domain) = self.waiting.pop().or_else(|| self.starts.next())
        {
            self.consider(&domain);
        }
    }

    async fn consider_due(&mut self) {
        let mut domains = Vec::from_iter(self.options.probes.take_woken());
        domains.iter().for_each(|domain| self.plan.forget(domain));
        domains.extend(self.plan.due(Instant::now()));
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
            self.give_way().await;
        }
    }

    pub(super) async fn consider_all(&mut self, domains: &[Domain]) {
        for (part, domains) in domains.chunks(DOMAINS_IN_A_ROW).enumerate() {
            if part > 0 {
                self.give_way().await;
            }
            domains.iter().for_each(|domain| self.consider(domain));
        }
    }

    /// Lets other tasks run during long work, and keeps the leases.
    async fn give_way(&mut self) {
        tokio::task::yield_now().await;
        if self.renewals.tick().now_or_never().is_some() {
            self.renew();
        }
    }

    fn consider(&mut self, domain: &Domain) {
        if let Some(state) = self.deliveries.get(domain) {
            state.on_new_mail();
            return;
        }
        let is_waiting = self.waiting.has(domain) || self.starts.is_waiting(domain);
        if is_waiting || self.acquiring.contains(domain) || self.stop.is_cancelled() {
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
        let lease = query::lease(&view, domain)?;
        let mut members = self.cluster.on_duty();
        Sighting::rivals(lease, me, &mut members);
        let rank = rank::rank(domain, me, &members);
        let rank = match ServerRecord::read(&view, domain)?.preferred(self.cluster.time()) {
            Some((node, since)) if node == me => {
                self.plan
                    .preferred(domain, self.cluster.time().since(since), Instant::now());
                rank.map(|_| 0)
            }
            Some((node, _)) if rank::rank(domain, node, &members) > rank => {
                rank.map(|rank| rank + 1)
            }
            _ => rank,
        };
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
        let is_wanted = queued
            && rank.is_some()
            && query::may_leave(&view, domain, self.cluster.time())?
                .stop()
                .is_none();
        let Some(rank) = rank.filter(|_| is_wanted) else {
            self.plan.forget(domain);
            self.plan.reached(domain);
            if !queued {
                self.cluster.activity().reached(domain);
            }
            return Ok(false);
        };
        let inputs = PolicyInputs {
            rank,
            ranks: members.len(),
            lease,
            me,
            clock: self.cluster.time(),
            steady_since: self.cluster.steady_since(),
            domain,
        };
        let decision = self.plan.decide(inputs, Instant::now());
        if decision != Decision::Acquire || !self.cluster.has_quorum() {
            return Ok(false);
        }
        if self.external.len() >= EXTERNAL_MAX && query::is_external(&view, domain)? {
            self.plan.refused(domain, Instant::now());
            self.is_external_crowded = true;
            return Ok(false);
        }
        // A domain's own attempt records that its primary is down.
        let may_follow =
            !self.plan.is_requested(domain) && health::is_recorded_down(&self.cluster, domain);
        if may_follow && self.follow_probes(domain) {
            self.postpone(domain);
            return Ok(false);
        }
        Ok(true)
    }

    /// Whether the domain now waits for the probes of other domains.
    fn follow_probes(&self, domain: &Domain) -> bool {
        let server = Server::of_domain(&self.cluster, domain);
        server.is_some_and(|server| self.options.probes.follow(&server, domain))
    }

    fn postpone(&mut self, domain: &Domain) {
        let delay = self.plan.postpone(domain.clone(), Instant::now());
        self.next_try(domain, delay);
    }

    /// Requests the lease, or lets the domain wait for its turn at its server.
    fn acquire(&mut self, domain: Domain) {
        let server = Server::of_domain(&self.cluster, &domain);
        if (server.as_ref()).is_some_and(|server| !self.starts.begin(server, &domain)) {
            return;
        }
        self.acquiring.insert(domain.clone());
        let cluster = self.cluster.clone();
        self.tasks.spawn(async move {
            let lease = requests::acquire(&cluster, &domain).await;
            Done::Acquired {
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
                Done::Started(server)
            });
        }
        let stop = self.stop.child_token();
        self.tasks.spawn(async move {
            // In a task of its own, so that the lease is handled even after a panic.
            let delivery = tokio::spawn(domain_delivery::run(Arc::clone(&state), stop));
            let finish = AbortOnDropHandle::new(delivery).await;
            match &finish {
                Ok(Finish::LeaseLost) => {}
                Ok(Finish::HandOver { to, flushes }) if state.has_mail() == Ok(true) => {
                    requests::release(&state, Some(*to)).await;
                    if state.flushes() != *flushes {
                        tokio::spawn(requests::repeat_flush(state));
                    }
                }
                Ok(_) => requests::release(&state, None).await,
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
            requests::renew(&cluster, leases).await;
            Done::Renewed
        });
    }

    /// Tells operators when this node tries the domain again.
    fn next_try(&self, domain: &Domain, delay: Duration) {
        let next = holdfast_cluster::now().plus(delay);
        self.cluster.activity().next_try(domain, Some(next));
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
                let delay = self.plan.rest(domain.clone(), now);
                self.next_try(&domain, delay);
            }
            // A request for delivery may have come after the attempt.
            Some(Finish::NoProbeSlot) if state.flushes() > 0 => {}
            Some(Finish::NoProbeSlot) => {
                // With room, the probes that held it back have ended meanwhile.
                if self.follow_probes(&domain) || self.options.probes.is_full() {
                    self.postpone(&domain);
                }
            }
            Some(Finish::Crowded) => self.plan.make_room(domain.clone(), now),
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
        if self.comparing < COMPARING_MAX && !self.plan.has_rested(state.domain()) {
            self.comparing += 1;
            let state = Arc::clone(state);
            self.tasks.spawn(async move {
                health::compare(&state.destination).await;
                Done::Compared
            });
        }
    }

    fn done(&mut self, done: Result<Done, tokio::task::JoinError>) {
        match done {
            Ok(Done::Renewed) => {}
            Ok(Done::Compared) => self.comparing = self.comparing.saturating_sub(1),
            Ok(Done::Started(server)) => self.starts.end(server),
            Ok(Done::Acquired {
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
            Ok(Done::Delivered { domain, finish }) => self.delivered(domain, finish),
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

fn ticks(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
