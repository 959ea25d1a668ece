//! Coordinates one drill: sends canaries, begins the failure, measures its effect, ends it, and counts the canaries.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::random_id;
use holdfast_context::{Cluster, LEASE_TTL};
use holdfast_ledger::members::drill::{DRILL_DOMAIN, Drill, DrillEvent, DrillKind, DrillReport};
use holdfast_ledger::{Command, Disposal, PolicyChange, Primary, Reply, query};
use holdfast_mail::{Address, Domain, MessageId, NodeId, mutant};
use holdfast_net::dns::Resolver;
use holdfast_system::{select, spawn};
use parking_lot::Mutex;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use super::{DRILL_LEASE, has_ended, plan};
use crate::drill::canary::CanarySender;
use crate::drill::tally::{Tally, Timeline};

/// Canaries must arrive before the failure begins. Otherwise the drill would prove nothing.
const WARM_UP_TIME_MAX: Duration = Duration::from_secs(20);
const WARM_UP_CANARIES: usize = 5;

/// How often to look which node leads and which one delivers. The measured times are as exact as this.
const POLL_EVERY: Duration = Duration::from_millis(20);

/// How often the other members are asked whether they answer, and how often in a row one may be silent. A real failure
/// ends the drill.
const ASK_EVERY: Duration = Duration::from_secs(1);
const SILENCES_MAX: u32 = 3;

/// How long canaries are sent after the failure.
const AFTERMATH: Duration = Duration::from_secs(3);

/// How long the delivery of queued canaries may take afterwards.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(90);

const COMMIT_TIME_MAX: Duration = Duration::from_secs(60);

/// How often members are asked to prolong the failure: several times within [`DRILL_LEASE`].
const RENEW_EVERY: Duration = Duration::from_secs(3);

const INJECT_ATTEMPTS: u32 = 5;
const INJECT_RETRY_AFTER: Duration = Duration::from_millis(300);

/// Canaries that are not delivered are dropped after this time.
const LIFETIME_MS: u64 = 3_600_000;

pub(super) struct Coordinator {
    cluster: Cluster,
    resolver: Arc<Resolver>,
    drill: Drill,
    domain: Domain,
    began: Instant,
    tally: Arc<Mutex<Tally>>,
    timeline: Timeline,
    noting: JoinSet<()>,
    /// The number and the time of every canary that arrived. A node that restarts forgets its own.
    came: BTreeSet<(u64, u64)>,
    /// The last applied entry when the failure ended.
    healed_index: u64,
}

impl Coordinator {
    pub(super) fn new(cluster: Cluster, resolver: Arc<Resolver>, drill: Drill) -> Option<Self> {
        Some(Self {
            domain: Domain::parse(DRILL_DOMAIN).ok()?,
            timeline: Timeline {
                kind: drill.plan.kind(),
                planned_ms: drill.plan.duration_ms,
                ..Timeline::default()
            },
            cluster,
            resolver,
            drill,
            began: Instant::now(),
            tally: Arc::default(),
            came: BTreeSet::new(),
            noting: JoinSet::new(),
            healed_index: 0,
        })
    }

    pub(super) async fn run(mut self) {
        let id = self.drill.id;
        let ended = ended_by_another_node(self.cluster.clone(), id);
        let report = select! {
            report = self.measure() => report,
            () = ended, if !mutant("ended-drill-goes-on") => {
                return tracing::info!(drill = %id, "another node has ended the drill");
            }
        };
        let stored = async { while self.noting.join_next().await.is_some() {} };
        let _late = timeout(COMMIT_TIME_MAX, stored).await;
        tracing::info!(
            drill = %self.drill.id,
            verdict = report.verdict().as_str_name(),
            "the drill is over: {}",
            report.why
        );
        end(&self.cluster, &self.drill, report).await;
    }

    async fn measure(&mut self) -> DrillReport {
        match self.prepare().await {
            Ok(to) => self.run_phases(to).await,
            Err(why) => {
                self.timeline.stopped = Some(format!("nothing failed: {why}"));
                self.tally().report(&[], &self.timeline)
            }
        }
    }

    /// Makes the domain for the canaries. Returns their recipient.
    async fn prepare(&self) -> Result<Address, String> {
        let local = format!("canary-{:016x}", random_id() as u64);
        let to = Address::parse(&format!("{local}@{DRILL_DOMAIN}"), false);
        let to = to.map_err(|error| error.to_string())?;
        let domain = &self.domain;
        let commands = [
            Command::SetDomain {
                domain: domain.clone(),
                primary: Primary {
                    host: DRILL_DOMAIN.to_owned(),
                    port: 25,
                },
                must_be_new: false,
                must_exist: false,
            },
            Command::SetRecipients {
                domain: domain.clone(),
                add: vec![local],
                remove: Vec::new(),
                clear: true,
            },
            Command::SetPolicy {
                domain: domain.clone(),
                change: PolicyChange {
                    lifetime_ms: Some(LIFETIME_MS),
                    listed_only: Some(true),
                    ..PolicyChange::default()
                },
            },
        ];
        // The node to block gets the lease explicitly. It may not rank first for the domain, because an operator can
        // name any node, and an earlier drill moves it to the last rank.
        let grant = self.blocked_node().map(|node| Command::AcquireLease {
            domain: domain.clone(),
            node,
            ttl_ms: LEASE_TTL.as_millis() as u64,
        });
        for command in commands.into_iter().chain(grant) {
            let until = Instant::now() + WARM_UP_TIME_MAX;
            match self.cluster.propose(command, until).await {
                Ok(Reply::Refused(refusal)) => return Err(refusal.to_string()),
                Ok(_) => {}
                Err(error) => return Err(error.to_string()),
            }
        }
        Ok(to)
    }

    /// The node that the canaries' server is to refuse.
    fn blocked_node(&self) -> Option<NodeId> {
        let node = self.drill.plan.nodes.first().copied().map(NodeId);
        node.filter(|_| self.timeline.kind == DrillKind::NodeBlocked)
    }

    /// The node that has the lease of the canaries' domain.
    fn holder(&self) -> Option<NodeId> {
        let lease = query::lease(&self.cluster.view(), &self.domain).ok()??;
        (lease.until > self.cluster.ledger_now()).then_some(lease.node)
    }

    async fn run_phases(&mut self, to: Address) -> DrillReport {
        let stop = CancellationToken::new();
        let sender = CanarySender {
            cluster: self.cluster.clone(),
            resolver: self.resolver.clone(),
            drill: self.drill.id,
            to,
            began: self.began,
            tally: self.tally.clone(),
        };
        let sending = AbortOnDropHandle::new(spawn(sender.run(self.drill.plan.rate, stop.clone())));
        match self.warm_up().await {
            Ok(()) => {
                self.simulate_failure().await;
                self.heal().await;
                let until = Instant::now() + AFTERMATH;
                while Instant::now() < until {
                    self.count_queued();
                    sleep(POLL_EVERY).await;
                }
            }
            Err(why) => self.timeline.stopped = Some(format!("nothing failed: {why}")),
        }
        stop.cancel();
        if sending.await.is_err() {
            tracing::error!(drill = %self.drill.id, "the task that sends canaries failed");
        }
        self.drain(DRAIN_TIME_MAX).await;
        let receipts = self.receipts().await;
        self.tally().report(&receipts, &self.timeline)
    }

    async fn warm_up(&mut self) -> Result<(), String> {
        let deadline = Instant::now() + WARM_UP_TIME_MAX;
        loop {
            let accepted = self.tally().accepted();
            let queued = query::counts(&self.cluster.view(), &self.domain).map_err(|e| e.0)?;
            // Some canaries were delivered.
            if accepted >= WARM_UP_CANARIES && queued.messages < accepted as u64 {
                self.note_event(format!(
                    "{accepted} test messages were accepted, and they are arriving"
                ));
                self.receipts().await;
                return match self.blocked_node() {
                    Some(node) if self.holder() != Some(node) => Err(format!(
                        "{} does not deliver the test messages",
                        self.name(node)
                    )),
                    _ => Ok(()),
                };
            }
            if Instant::now() >= deadline {
                return Err(format!(
                    "{accepted} test messages were accepted within {} s, and {} of them are still queued: this is a \
                     real failure",
                    WARM_UP_TIME_MAX.as_secs(),
                    queued.messages
                ));
            }
            sleep(POLL_EVERY).await;
        }
    }

    /// Injects the failure. Returns when its time is over, an operator stops it, or a node really fails.
    async fn simulate_failure(&mut self) {
        let failing: Vec<NodeId> = self.drill.plan.nodes.iter().copied().map(NodeId).collect();
        let fails = |node: &NodeId| failing.contains(node);
        let lasts = Duration::from_millis(self.drill.plan.duration_ms);
        let is_lost = |node: NodeId| plan::cuts_off(self.drill.plan.kind()) && fails(&node);
        let holder_is_lost = self.holder().is_some_and(is_lost);
        self.timeline.leader_failed = self.cluster.leader().is_some_and(is_lost);
        // The nodes that stay are asked first, so that they know about the failure when it begins.
        let (lost, stay): (Vec<_>, Vec<_>) = self
            .members()
            .into_iter()
            .partition(|(node, _)| fails(node));
        let injected = Instant::now();
        for nodes in [&stay, &lost] {
            if let Err(why) = self.inject(nodes, lasts.min(DRILL_LEASE)).await {
                self.timeline.stopped = Some(format!("the failure could not begin: {why}"));
                return;
            }
        }
        let all = stay.iter().chain(&lost).map(|(node, _)| *node).collect();
        let renewing = renew(self.cluster.clone(), self.drill.id, all, injected + lasts);
        let _renewing = AbortOnDropHandle::new(spawn(renewing));
        self.timeline.injected = Some(self.elapsed());
        self.note_event(self.failure_text(&lost));
        // A question waits seconds for the node that is cut off. In this loop, it would falsify the report's times.
        let mut silent = AbortOnDropHandle::new(spawn(first_silent(self.cluster.clone(), stay)));
        while injected.elapsed() < lasts {
            if let Ok(found) = timeout(POLL_EVERY, &mut silent).await {
                self.timeline.stopped = Some(match found {
                    Ok(name) => format!("{name} does not answer, and this is a real failure"),
                    Err(error) => format!("the nodes cannot be watched: {error}"),
                });
                return;
            }
            self.note_failover(&failing, holder_is_lost);
            if let Some(node) = self.blocked_node() {
                self.follow_refusal(node).await;
            }
            if !self.cluster.fault_injector().is_on(self.drill.id)
                && injected.elapsed() + ASK_EVERY < lasts
            {
                self.timeline.stopped = Some("an operator stopped it".to_owned());
                return;
            }
        }
    }

    fn failure_text(&self, lost: &[(NodeId, String)]) -> String {
        let names: Vec<&str> = lost.iter().map(|(_, name)| name.as_str()).collect();
        let names = names.join(", ");
        match self.timeline.kind {
            DrillKind::PrimaryOutage => "the test messages' server is down".to_owned(),
            DrillKind::DiskFull => format!("{names}: its disk counts as full"),
            DrillKind::NodeBlocked => {
                format!("{names}: on the blocklist of the test messages' server")
            }
            DrillKind::Partition => {
                format!("{names}: cut off from the other nodes, not from senders")
            }
            _ => format!("{names}: cut off from everything"),
        }
    }

    /// Notes when another node leads, and when another node delivers.
    fn note_failover(&mut self, failing: &[NodeId], holder_is_lost: bool) {
        if self.timeline.leader_failed
            && self.timeline.led.is_none()
            && let Some(leader) = self.cluster.leader()
            && !failing.contains(&leader)
            && self.cluster.has_quorum()
        {
            self.timeline.led = Some(self.elapsed());
            self.note_event(format!("{} leads", self.name(leader)));
        }
        if holder_is_lost
            && self.timeline.taken_over.is_none()
            && let Some(node) = self.holder().filter(|node| !failing.contains(node))
        {
            self.note_takeover(node);
        }
    }

    /// Notes when the node reports its refusal to operators, and when a new canary has arrived by another node.
    async fn follow_refusal(&mut self, blocked: NodeId) {
        if !self.timeline.was_refused && self.reports_refusal(blocked).await {
            self.timeline.was_refused = true;
            self.note_event(format!("{} is refused, and reports it", self.name(blocked)));
        }
        if self.timeline.taken_over.is_none()
            && let Some(node) = self.holder().filter(|node| *node != blocked)
            && let Ok(reply) = self.cluster.receipts_at(node, self.drill.id).await
        {
            let is_new = |canary: u64| self.came.iter().all(|(known, _)| *known != canary);
            if reply.receipts.iter().any(|it| is_new(it.canary)) {
                self.note_takeover(node);
            }
        }
    }

    async fn reports_refusal(&self, node: NodeId) -> bool {
        let reports = timeout(ASK_EVERY * 3, self.cluster.reports()).await;
        let reports = reports.unwrap_or_default().into_iter();
        let mut blocks = reports
            .filter_map(|it| it.status.ok())
            .flat_map(|it| it.blocked);
        blocks.any(|it| it.node == node.0 && it.destination == DRILL_DOMAIN && it.is_refused)
    }

    fn note_takeover(&mut self, node: NodeId) {
        self.timeline.taken_over = Some(self.elapsed());
        self.note_event(format!("{} delivers test messages", self.name(node)));
    }

    async fn heal(&mut self) {
        let members = self.members();
        if let Err(why) = self.inject(&members, Duration::ZERO).await {
            tracing::warn!("a node was not reached, and ends the failure by itself: {why}");
        }
        if self.timeline.injected.is_some() {
            self.timeline.healed = Some(self.elapsed());
            let applied = self.cluster.status().applied;
            self.healed_index = applied.map_or(0, |log| log.index);
            self.note_event("the failure is over".to_owned());
        }
    }

    /// Waits until no canary is queued, and their delivery has ended. A delivery task that is still running would go on
    /// with the canaries of the next drill, under a lease that is gone.
    async fn drain(&mut self, wait_max: Duration) {
        let deadline = Instant::now() + wait_max;
        // This node may not have applied the last accepted canaries yet. They would count as lost.
        self.cluster.read_barrier().await;
        while (self.count_queued() > 0 || self.holder().is_some()) && Instant::now() < deadline {
            sleep(POLL_EVERY).await;
        }
    }

    /// Counts the queued canaries. Notes when those from the time of the failure are delivered.
    fn count_queued(&mut self) -> u64 {
        let view = self.cluster.view();
        let first = query::queued(&view, &self.domain, None, 1).unwrap_or_default();
        let is_later = |queued: &query::QueueEntry| queued.seq.index() > self.healed_index;
        if self.timeline.healed.is_some()
            && self.timeline.drained.is_none()
            && first.first().is_none_or(is_later)
        {
            self.timeline.drained = Some(self.elapsed());
        }
        let counts = query::counts(&view, &self.domain);
        self.timeline.queued = counts.map_or(0, |counts| counts.messages);
        self.timeline.queued
    }

    /// The number and the time of every canary that arrived so far.
    async fn receipts(&mut self) -> Vec<(u64, u64)> {
        self.timeline.silent.clear();
        for (node, name) in self.members() {
            let lasts = self.elapsed();
            match self.cluster.receipts_at(node, self.drill.id).await {
                Ok(reply) => {
                    self.came.extend(reply.receipts.iter().map(|receipt| {
                        let since = receipt.at_ms.saturating_sub(self.drill.began_at.0);
                        (receipt.canary, since)
                    }));
                    // The node was restarted during the drill and has forgotten earlier canaries.
                    if reply.kept_ms.is_some_and(|kept| kept < lasts) {
                        self.timeline.silent.push(name);
                    }
                }
                Err(why) => {
                    tracing::warn!(node = name, "cannot ask which canaries arrived: {why}");
                    self.timeline.silent.push(name);
                }
            }
        }
        self.came.iter().copied().collect()
    }

    async fn inject(&self, nodes: &[(NodeId, String)], lasts: Duration) -> Result<(), String> {
        let asks = nodes.iter().map(|(node, name)| async move {
            let mut why = String::new();
            for _ in 0..INJECT_ATTEMPTS {
                match self.cluster.inject_at(*node, self.drill.id, lasts).await {
                    Ok(()) => return Ok(()),
                    Err(error) => why = error,
                }
                sleep(INJECT_RETRY_AFTER).await;
            }
            Err(format!("{name}: {why}"))
        });
        let done = futures::future::join_all(asks).await;
        done.into_iter().collect()
    }

    fn members(&self) -> Vec<(NodeId, String)> {
        let members = self.cluster.members().into_iter();
        members.map(|member| (member.id, member.name)).collect()
    }

    fn name(&self, node: NodeId) -> String {
        let named = self.members().into_iter().find(|(id, _)| *id == node);
        named.map_or_else(|| node.to_string(), |(_, name)| name)
    }

    fn elapsed(&self) -> u64 {
        u64::try_from(self.began.elapsed().as_millis()).unwrap_or(u64::MAX)
    }

    fn tally(&self) -> parking_lot::MutexGuard<'_, Tally> {
        self.tally.lock()
    }

    /// Adds an event to the drill, as soon as there is a quorum.
    fn note_event(&mut self, what: String) {
        tracing::info!(drill = %self.drill.id, kind = plan::kind_name(self.timeline.kind), "{what}");
        let event = DrillEvent {
            at_ms: self.elapsed(),
            what,
        };
        let cluster = self.cluster.clone();
        let id = self.drill.id;
        self.noting.spawn(async move {
            let until = Instant::now() + COMMIT_TIME_MAX;
            let stored = cluster
                .propose(Command::NoteDrill { id, event }, until)
                .await;
            if let Err(error) = stored {
                tracing::warn!(drill = %id, "cannot store an event of the drill: {error}");
            }
        });
    }
}

/// Returns when the drill has a report. The leader writes one if the coordinator is cut off, and the next drill may begin
/// then. Its canaries have the same domain, so the old coordinator must not go on.
async fn ended_by_another_node(cluster: Cluster, id: MessageId) {
    while !has_ended(&cluster, id) {
        sleep(ASK_EVERY).await;
    }
}

/// Returns the name of the first of these nodes that stops answering.
async fn first_silent(cluster: Cluster, nodes: Vec<(NodeId, String)>) -> String {
    let mut silences = vec![0_u32; nodes.len()];
    let mut ask_at = Instant::now() + ASK_EVERY;
    loop {
        sleep_until(ask_at).await;
        ask_at = Instant::now() + ASK_EVERY;
        let reports = timeout(ASK_EVERY * 3, cluster.reports()).await;
        let reports = reports.unwrap_or_default();
        for (count, (node, name)) in silences.iter_mut().zip(&nodes) {
            let report = reports.iter().find(|report| report.member.id == *node);
            let answers = report.is_some_and(|report| report.status.is_ok());
            *count = if answers { 0 } else { *count + 1 };
            if *count == SILENCES_MAX {
                return name.clone();
            }
        }
    }
}

/// Asks every member to go on with the failure until `until`.
async fn renew(cluster: Cluster, drill: MessageId, nodes: Vec<NodeId>, until: Instant) {
    loop {
        sleep(RENEW_EVERY).await;
        let left = until.saturating_duration_since(Instant::now());
        if left.is_zero() {
            return;
        }
        let asks = nodes.iter().map(|node| {
            let asked = cluster.inject_at(*node, drill, left.min(DRILL_LEASE));
            async move { (*node, asked.await) }
        });
        for (node, done) in futures::future::join_all(asks).await {
            if let Err(why) = done {
                tracing::info!(%node, %drill, "the node may end the failure early: {why}");
            }
        }
    }
}

/// Ends a drill, deletes the remaining canaries and removes their domain.
pub(super) async fn end(cluster: &Cluster, drill: &Drill, report: DrillReport) {
    let id = drill.id;
    let propose = async |command: Command| {
        let verb = command.verb();
        let until = Instant::now() + COMMIT_TIME_MAX;
        match cluster.propose(command, until).await {
            Ok(Reply::Refused(refusal)) => tracing::debug!(drill = %id, verb, "{refusal}"),
            Ok(Reply::Disposed { more, .. }) => return more,
            Ok(_) => {}
            Err(error) => tracing::warn!(drill = %id, verb, "{error}"),
        }
        false
    };
    propose(Command::EndDrill { id, report }).await;
    // A node that was cut off can come here when the domain has the canaries of the next drill.
    cluster.read_barrier().await;
    if (cluster.drill_under_way()).is_ok_and(|open| open.is_some_and(|open| open.id != id)) {
        return;
    }
    let Ok(domain) = Domain::parse(DRILL_DOMAIN) else {
        return;
    };
    while propose(Command::Dispose {
        domain: domain.clone(),
        how: Disposal::Discard,
        messages: Vec::new(),
        queued: true,
        by: format!("drill {id}"),
        states: Vec::new(),
    })
    .await
    {}
    propose(Command::RemoveDomain { domain }).await;
}
