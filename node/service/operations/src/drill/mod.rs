//! Drills: simulates failures, on command or by a schedule, and measures their effect.
//!
//! ```text
//!   BeginDrill ─► the coordinator, a node that does not fail
//!                   │ sends canaries to every node, as any sender would
//!                   │ sends `Rehearse` to every member, every three seconds: simulate the failure for 15 seconds
//!                   │ watches which node leads, which one delivers, and which ones do not answer
//!                   │ sends `Rehearse` to end the failure, which would also end by itself
//!                   ▼ collects the Receipts of every member
//!                 EndDrill with the report
//! ```
//!
//! `BeginDrill` in the log makes a drill the only one, and names its coordinator. The failure itself is not in the log:
//! each member simulates it, in memory and by its own clock (`holdfast_context::fault_injector`). So it ends within 15
//! seconds if the coordinator fails. The leader then ends the drill.
//!
//! A member that simulates its loss does not answer the other nodes, and drops the connections of senders. It still
//! hears the request that ends the drill. A member whose log does not have the drill simulates nothing.
//!
//! Canaries go to `drill.invalid`, a domain that exists while the drill lasts, with one recipient that only the
//! coordinator knows. The domain's primary is on the loopback address of the node that delivers (`sink.rs`).
//!
//! In `node-blocked`, the target gets the domain's lease before the first canary, whatever its rank is. From then on
//! the delivery is left alone: it must move to another node by itself.
//!
//! The leader begins the drills of schedules (`schedule.rs`).

mod canary;
pub mod control;
mod coordinator;
pub mod plan;
pub mod schedule;
mod sink;
mod tally;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster::now;
use holdfast_context::Cluster;
use holdfast_context::fault_injector::DRILL_LEASE;
use holdfast_ledger::members::drill::{
    DRILL_DOMAIN, Drill, DrillReport, DrillSchedule, DrillVerdict, drills, schedules,
};
use holdfast_ledger::{Command, Effect, KvError, Reply};
use holdfast_mail::{MessageId, NodeId};
use holdfast_net::dns::Resolver;
use holdfast_system::spawn;
use holdfast_system::ticker::Ticker;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{Instant, MissedTickBehavior, interval};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::Person;
use coordinator::Coordinator;
use plan::DrillRequest;

/// How often to look for drills that are due, or whose coordinator has failed.
const TICK: Duration = Duration::from_secs(1);

/// A coordinator that first sees its drill later than this has restarted, and abandons the drill.
const BEGIN_TIME_MAX: Duration = Duration::from_secs(10);

const COMMAND_TIME_MAX: Duration = Duration::from_secs(10);

struct DrillScheduler {
    cluster: Cluster,
    resolver: Arc<Resolver>,
    /// Drills that this node has begun to coordinate.
    known: HashSet<MessageId>,
    running: Option<AbortOnDropHandle<()>>,
}

pub fn run(
    cluster: Cluster,
    resolver: Arc<Resolver>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let sink = match sink::listen(&cluster) {
            Ok(listener) => spawn(sink::run(cluster.clone(), listener)),
            Err(error) => {
                tracing::error!("cannot listen for canaries, so every drill will fail: {error}");
                stop.cancelled().await;
                return;
            }
        };
        let _sink = AbortOnDropHandle::new(sink);
        let mut effects = cluster.effects(|it| matches!(it, Effect::DrillChanged));
        let mut scheduler = DrillScheduler {
            cluster,
            resolver,
            known: HashSet::new(),
            running: None,
        };
        let mut ticks = interval(TICK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut ticker = Ticker::for_task("drills");
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = ticker.after(ticks.tick()) => {}
                effect = effects.recv() => match effect {
                    Ok(_) | Err(RecvError::Lagged(_)) => {}
                    Err(RecvError::Closed) => return,
                },
            }
            if let Err(error) = scheduler.poll().await {
                tracing::error!("cannot read the drills: {}", error.0);
            }
        }
    })
}

/// Whether the drill has its report. If the state cannot be read, the scheduler logs that.
fn has_ended(cluster: &Cluster, id: MessageId) -> bool {
    let known = drills(&cluster.view()).unwrap_or_default();
    known.iter().any(|it| it.id == id && it.report.is_some())
}

impl DrillScheduler {
    async fn poll(&mut self) -> Result<(), KvError> {
        let view = self.cluster.view();
        let all = drills(&view)?;
        let open = all.iter().filter(|drill| drill.report.is_none());
        for drill in open {
            let is_mine = drill.plan.coordinator == self.cluster.me().id.0;
            if is_mine && !self.known.contains(&drill.id) {
                self.known.insert(drill.id);
                if self.cluster.ledger_now().since(drill.began_at) < BEGIN_TIME_MAX {
                    self.coordinate(drill.clone());
                } else {
                    self.end_abandoned(drill);
                }
            } else if self.is_leader()
                && (!drill.is_under_way(self.cluster.ledger_now())
                    || self.is_abandoned(drill).await)
            {
                self.end_abandoned(drill);
            }
        }
        if all
            .iter()
            .any(|drill| drill.is_under_way(self.cluster.ledger_now()))
        {
            return Ok(());
        }
        // Clear the block that a drill has left at this node. No later canary would clear it by being delivered.
        let blocked = self.cluster.activity().blocked();
        blocked.clear(self.cluster.me().id, DRILL_DOMAIN);
        if self.is_leader() {
            for (name, schedule) in schedules(&view)? {
                if schedule.next_at_ms <= now().0 {
                    self.begin(&name, schedule, &all).await;
                    break;
                }
            }
        }
        Ok(())
    }

    fn is_leader(&self) -> bool {
        self.cluster.leader() == Some(self.cluster.me().id) && self.cluster.has_quorum()
    }

    /// Whether the coordinator has failed. It does not answer, and did not ask this node to go on or to end the drill.
    async fn is_abandoned(&self, drill: &Drill) -> bool {
        self.cluster.fault_injector().is_done_with(drill.id) && {
            let reports = self.cluster.reports().await;
            let coordinator = NodeId(drill.plan.coordinator);
            !reports
                .iter()
                .any(|report| report.member.id == coordinator && report.status.is_ok())
        }
    }

    fn coordinate(&mut self, drill: Drill) {
        let coordinator = Coordinator::new(self.cluster.clone(), self.resolver.clone(), drill);
        self.running = coordinator.map(|it| AbortOnDropHandle::new(spawn(it.run())));
    }

    fn end_abandoned(&self, drill: &Drill) {
        let report = DrillReport {
            verdict: DrillVerdict::Unknown.into(),
            why: "the node that ran the drill stopped; the other nodes ended the failure by themselves"
                .to_owned(),
            ..DrillReport::default()
        };
        let cluster = self.cluster.clone();
        let drill = drill.clone();
        spawn(async move { coordinator::end(&cluster, &drill, report).await });
    }

    /// Begins a scheduled drill, if it is safe now.
    async fn begin(&self, name: &str, schedule: DrillSchedule, past: &[Drill]) {
        if let Some(why) = schedule::obstacle(&schedule, now()) {
            return self.postpone(name, schedule, why).await;
        }
        let request = DrillRequest {
            kind: schedule.kind(),
            region: schedule.region.clone(),
            node: String::new(),
            lasts: Duration::from_millis(schedule.duration_ms),
            rate: schedule.rate,
        };
        let region = plan::overdue_region(&self.cluster, &request, past);
        let request = DrillRequest { region, ..request };
        let plan = match plan::make(&self.cluster, &request).await {
            Ok(plan) => plan,
            Err(why) => return self.postpone(name, schedule, why.to_string()).await,
        };
        // The next time is stored first, so that the next leader does not begin the drill again.
        if !self.reschedule(name, schedule.clone(), None).await {
            return;
        }
        let id = self.cluster.new_id();
        let until = Instant::now() + COMMAND_TIME_MAX;
        let begun = self
            .cluster
            .propose(Command::BeginDrill { id, plan }, until);
        match begun.await {
            Ok(Reply::Refused(why)) => self.postpone(name, schedule, why.to_string()).await,
            Ok(_) => {}
            Err(error) => {
                tracing::warn!(
                    schedule = name,
                    "a scheduled drill may not have begun: {error}"
                );
            }
        }
    }

    /// Commits the schedule's next time and `not_run`, the reason for a skipped drill. Returns whether that succeeded.
    async fn reschedule(
        &self,
        name: &str,
        schedule: DrillSchedule,
        not_run: Option<String>,
    ) -> bool {
        let next = schedule::moved_on(schedule, now(), not_run);
        let command = Command::ScheduleDrill {
            name: name.to_owned(),
            schedule: Some(next),
        };
        let until = Instant::now() + COMMAND_TIME_MAX;
        let why = match self.cluster.propose(command, until).await {
            Ok(Reply::Refused(why)) => why.to_string(),
            Ok(_) => return true,
            Err(error) => error.to_string(),
        };
        tracing::warn!(
            schedule = name,
            "the next time of a scheduled drill was not stored: {why}"
        );
        false
    }

    /// Postpones a drill that cannot run now. Operators read the reason in the list of schedules and in the audit.
    async fn postpone(&self, name: &str, schedule: DrillSchedule, why: String) {
        let person = Person {
            who: format!("schedule {name}"),
            from: self.cluster.me().name.clone(),
        };
        let note = format!(
            "the drill did not run: {}",
            why.lines().next().unwrap_or_default()
        );
        if self.reschedule(name, schedule, Some(why)).await {
            person.notes(&self.cluster, note).await;
        }
    }
}
