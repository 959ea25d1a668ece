//! Decides which domains this node delivers for. `tasks.rs` acquires their leases and runs their deliveries.

mod pending_work;
mod starts;
mod tasks;
mod waiting;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use holdfast_context::{Cluster, rank};
use holdfast_ledger::mail::round::ServerRecord;
use holdfast_ledger::query::{self, queued_domains};
use holdfast_ledger::{Effect, KvError};
use holdfast_mail::Domain;
use holdfast_net::dns::Resolver;
use holdfast_system::select;
use holdfast_system::ticker::Ticker;
use holdfast_transport::primary::health;
use holdfast_transport::primary::server::Server;
use tokio::sync::broadcast::error::RecvError;
use tokio::task::JoinSet;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;

use super::Options;
use crate::domain_delivery::state::DeliveryState;
use crate::lease::policy::{Decision, ObservedLease, Plan, PolicyInputs, RENEW_INTERVAL};
use crate::nearest;
use pending_work::PendingWork;
use starts::Starts;
use tasks::TaskResult;
use waiting::Waiting;

/// How often all domains with queued mail are read. This is the longest delay after a lost effect.
const SCAN_INTERVAL: Duration = Duration::from_secs(2);

/// The pause between scans is this multiple of a scan's duration, so that many domains cost little CPU.
const SCAN_SHARE: u32 = 50;
const SCAN_DELAY_MAX: Duration = Duration::from_secs(20);

/// How often domains without a lease are considered again.
const PLAN_INTERVAL: Duration = Duration::from_millis(250);

const DOMAINS_PAGE: usize = 256;

/// Domains that are considered before other tasks run.
const DOMAINS_IN_A_ROW: usize = 64;

/// The *delivery slots*: domains that this node delivers for at a time. Each costs a task and a lease.
pub(super) const DOMAINS_MAX: usize = 4096;

/// The slots for external domains. One customer's mail to many deferring servers must not delay other customers.
const EXTERNAL_MAX: usize = DOMAINS_MAX / 2;

/// The slots for domains whose primary is down. An outage of thousands of servers must not delay other customers.
pub(super) const PROBED_MAX: usize = DOMAINS_MAX / 4;

/// Leases that are requested at a time.
const ACQUIRING_MAX: usize = 64;

pub(super) struct Scheduler {
    options: Options,
    cluster: Cluster,
    resolver: Arc<Resolver>,
    plan: Plan,
    deliveries: BTreeMap<Domain, Arc<DeliveryState>>,
    external: BTreeSet<Domain>,
    /// An external domain has found no delivery slot since slots were last freed.
    is_external_crowded: bool,
    acquiring: BTreeSet<Domain>,
    comparing: usize,
    waiting: Waiting,
    starts: Starts<Server>,
    tasks: JoinSet<TaskResult>,
    renewals: Interval,
    /// Tells the deliveries to finish.
    stop: CancellationToken,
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
        let mut effects = self
            .cluster
            .effects(|it| !matches!(it, Effect::BodyReleased { .. }));
        let mut effects_open = true;
        let [mut scan, mut plan] = [SCAN_INTERVAL, PLAN_INTERVAL].map(ticks);
        let mut drained = self.cluster.drained();
        let is_drained = *drained.borrow_and_update();
        self.on_drain_change(is_drained).await;
        let mut ticker = Ticker::for_task("leases");
        loop {
            let is_busy = ticker.is_awaited()
                && (!self.acquiring.is_empty() || self.plan.waits_for_its_turn(Instant::now()));
            select! {
                () = stop.cancelled() => break,
                Ok(()) = drained.changed() => {
                    let is_drained = *drained.borrow_and_update();
                    self.on_drain_change(is_drained).await;
                }
                effect = effects.recv(), if effects_open => {
                    effects_open = !matches!(effect, Err(RecvError::Closed));
                    let pending = PendingWork::gather(effect, &mut effects);
                    self.on_effects(pending).await;
                }
                _ = scan.tick() => {
                    let began = Instant::now();
                    self.scan().await;
                    scan.reset_after((began.elapsed() * SCAN_SHARE).clamp(SCAN_INTERVAL, SCAN_DELAY_MAX));
                }
                () = ticker.asked(is_busy) => self.scan().await,
                _ = plan.tick() => {
                    // While no entries commit, no lease is granted, and all domains would stay due.
                    if self.cluster.steady_since().is_some() {
                        self.consider_due().await;
                        self.free_delivery_slots();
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
    async fn on_drain_change(&mut self, drained: bool) {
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

    async fn on_effects(&mut self, mut pending: PendingWork) {
        for state in pending
            .new_mail
            .iter()
            .filter_map(|it| self.deliveries.get(it))
        {
            state.on_arrival();
        }
        for domain in pending.new_mail.iter().chain(&pending.requeued) {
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
        for domain in &pending.requeued {
            if let Some(state) = self.deliveries.get(domain) {
                state.on_requeue();
            }
        }
        let now = Instant::now();
        let is_wanted = |domain: &Domain| self.may_acquire_for_new_mail(domain, now);
        (pending.look).extend(pending.new_mail.into_iter().filter(is_wanted));
        let look = pending.look.union(&pending.flush);
        let domains: Vec<Domain> = look.chain(&pending.requeued).cloned().collect();
        self.consider_all(&domains).await;
    }

    /// Whether new mail can make this node request the domain's lease.
    fn may_acquire_for_new_mail(&self, domain: &Domain, now: Instant) -> bool {
        if self.deliveries.contains_key(domain) || self.plan.is_postponed(domain, now) {
            return false;
        }
        let lease = query::lease(&self.cluster.view(), domain);
        !matches!(lease, Ok(Some(lease)) if self.plan.waits_for_holder(domain, lease, now))
    }

    /// Ends idle deliveries if other domains wait for a slot. Those whose next retry is latest end first.
    fn free_delivery_slots(&mut self) {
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
        let slots = if only_external { ACQUIRING_MAX } else { wanted };
        for (_, state) in idle.into_iter().take(slots.min(ACQUIRING_MAX)) {
            state.request_slot();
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
            page.retain(|domain| !self.plan.is_postponed(domain, Instant::now()));
            self.consider_all(&page).await;
            if after.is_none() {
                return;
            }
            self.yield_and_renew().await;
        }
    }

    pub(super) async fn consider_all(&mut self, domains: &[Domain]) {
        for (part, domains) in domains.chunks(DOMAINS_IN_A_ROW).enumerate() {
            if part > 0 {
                self.yield_and_renew().await;
            }
            domains.iter().for_each(|domain| self.consider(domain));
        }
    }

    async fn yield_and_renew(&mut self) {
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
        ObservedLease::skip_last_holder(lease, me, &mut members);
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
        // During ATRN, only the node with the customer's connection can deliver.
        let session = query::receive_session(&view, domain)?;
        let atrn_node = session
            .filter(|a| self.cluster.time() < a.until)
            .and_then(|a| a.over);
        let rank = match atrn_node {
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
        if lease.is_none_or(|it| it.node != me) && self.is_left_to_nearer_node(domain) {
            self.plan.refused(domain, Instant::now());
            return Ok(false);
        }
        if self.external.len() >= EXTERNAL_MAX && query::is_external(&view, domain)? {
            self.plan.refused(domain, Instant::now());
            self.is_external_crowded = true;
            return Ok(false);
        }
        // A domain relies on the probes of others only after its own attempt has recorded the outage.
        let may_follow = !self.plan.is_flush_requested(domain)
            && health::is_recorded_down(&self.cluster, domain);
        if may_follow && self.follow_probes(domain) {
            self.postpone(domain);
            return Ok(false);
        }
        Ok(true)
    }

    fn is_left_to_nearer_node(&self, domain: &Domain) -> bool {
        let node = self.options.servers.nearer_node(&self.cluster, domain);
        node.is_some_and(|node| nearest::may_leave_to(&self.cluster, domain, node))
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

    /// Tells operators when this node tries the domain again.
    fn next_try(&self, domain: &Domain, delay: Duration) {
        let next = holdfast_cluster::now().plus(delay);
        self.cluster.activity().next_try(domain, Some(next));
    }
}

fn ticks(period: Duration) -> Interval {
    let mut ticks = interval(period);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks
}
