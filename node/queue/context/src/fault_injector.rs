//! Simulates a failure at this node during a drill. In a drill, one node, the coordinator, sends test messages
//! (canaries) through the cluster while others pretend to fail. The canaries are delivered to a sink in each node.
//!
//! The failure is only in memory, and ends by this node's own clock. So nothing has to be undone if the coordinator or
//! the network fails. The failure lasts some seconds, and the coordinator renews it until the drill's time is over. A
//! node that is restarted meanwhile resumes the failure at the next renewal.
//!
//! No disk, database or mail is touched. The node leaves requests of other nodes unanswered, and features ask whether
//! the node pretends to be lost.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster::{CutOff, Fault, Faults, PeerRequest, now};
use holdfast_cluster_proto as wire;
use holdfast_ledger::KvError;
use holdfast_ledger::members::drill::{Drill, DrillKind, drills};
use holdfast_mail::{Advised, MessageId, NodeId};
use holdfast_storage::View;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Cluster;

/// The most receipts of canaries in memory. The longest drill at the highest rate needs a tenth of this.
const RECEIPTS_MAX: usize = 1_000_000;

/// How long a failure lasts after the last renewal. A few renewals may be lost, and a coordinator that fails leaves no
/// node cut off for longer.
pub const DRILL_LEASE: Duration = Duration::from_secs(15);

const ASK_TIME_MAX: Duration = Duration::from_secs(3);

#[derive(Debug)]
struct Failure {
    drill: MessageId,
    kind: DrillKind,
    /// The nodes that fail.
    nodes: Vec<NodeId>,
    until: Instant,
}

impl Failure {
    fn is_on(&self) -> bool {
        Instant::now() < self.until
    }

    /// Whether the drill simulates the total loss of `node`.
    fn kills(&self, node: NodeId) -> bool {
        let kills = matches!(
            self.kind,
            DrillKind::LeaderLoss | DrillKind::NodeLoss | DrillKind::RegionLoss
        );
        kills && self.nodes.contains(&node)
    }

    /// What the node `me` has to simulate.
    fn fault(&self, me: NodeId) -> Fault {
        let nodes: BTreeSet<NodeId> = self.nodes.iter().copied().collect();
        let is_hit = nodes.contains(&me);
        let cut_off = match self.kind {
            DrillKind::Partition if is_hit => CutOff::FromAllBut(nodes),
            DrillKind::Partition => CutOff::From(nodes),
            _ if self.kills(me) => CutOff::FromAllBut(BTreeSet::new()),
            _ => CutOff::From(nodes.into_iter().filter(|node| self.kills(*node)).collect()),
        };
        Fault {
            cut_off,
            disk_is_full: self.kind == DrillKind::DiskFull && is_hit,
            until: self.until,
        }
    }
}

/// This node's part in drills.
pub struct FaultInjector {
    me: NodeId,
    faults: Arc<Faults>,
    failure: watch::Sender<Option<Arc<Failure>>>,
    /// The last drill that was ended. A late renewal does not begin it again.
    ended: Mutex<Option<MessageId>>,
    /// The canaries of the last drill that arrived at this node.
    receipts: Mutex<(Option<MessageId>, Vec<wire::Receipt>)>,
    /// When this process started. Receipts are only in memory, so earlier ones are lost.
    started: Instant,
    /// Where this node's SMTP sink for canaries listens.
    sink: OnceLock<SocketAddr>,
}

impl FaultInjector {
    pub(crate) fn new(me: NodeId, faults: Arc<Faults>) -> Self {
        Self {
            me,
            faults,
            failure: watch::Sender::new(None),
            ended: Mutex::default(),
            receipts: Mutex::default(),
            started: Instant::now(),
            sink: OnceLock::new(),
        }
    }

    fn failure(&self) -> Option<Arc<Failure>> {
        self.failure
            .borrow()
            .clone()
            .filter(|failure| failure.is_on())
    }

    pub fn is_on(&self, drill: MessageId) -> bool {
        self.failure().is_some_and(|failure| failure.drill == drill)
    }

    /// Whether the failure of `drill` is over at this node: it was ended, or not renewed.
    pub fn is_done_with(&self, drill: MessageId) -> bool {
        let ended = self.ended.lock();
        let failure = self.failure.borrow().clone();
        *ended == Some(drill)
            || failure.is_some_and(|failure| failure.drill == drill && !failure.is_on())
    }

    pub fn pretends(&self) -> bool {
        self.failure()
            .is_some_and(|failure| failure.nodes.contains(&self.me))
    }

    /// Whether this node pretends to be lost.
    pub fn is_dead(&self) -> bool {
        self.failure().is_some_and(|failure| failure.kills(self.me))
    }

    /// Resolves when this node begins to pretend that it is lost.
    pub async fn dies(&self) {
        let mut failure = self.failure.subscribe();
        let kills = |failure: &Option<Arc<Failure>>| {
            failure
                .as_ref()
                .is_some_and(|failure| failure.is_on() && failure.kills(self.me))
        };
        if failure.wait_for(kills).await.is_err() {
            std::future::pending().await
        }
    }

    /// Whether the sink for canaries pretends to be down.
    pub fn primary_is_down(&self) -> bool {
        self.failure()
            .is_some_and(|failure| failure.kind == DrillKind::PrimaryOutage)
    }

    /// Whether the server for canaries refuses this node.
    pub fn is_blocked(&self) -> bool {
        self.failure().is_some_and(|failure| {
            failure.kind == DrillKind::NodeBlocked && failure.nodes.contains(&self.me)
        })
    }

    /// Begins or renews the failure. False: the drill was ended.
    fn begin(&self, drill: &Drill, lasts: Duration) -> bool {
        let ended = self.ended.lock();
        if *ended == Some(drill.id) {
            return false;
        }
        let failure = Failure {
            drill: drill.id,
            kind: drill.plan.kind(),
            nodes: drill.plan.nodes.iter().map(|node| NodeId(*node)).collect(),
            until: Instant::now() + lasts.min(DRILL_LEASE),
        };
        if !self.is_on(drill.id) {
            tracing::warn!(
                drill = %failure.drill,
                kind = failure.kind.as_str_name(),
                "a drill: this node pretends a failure"
            );
        }
        self.faults.set(Some(failure.fault(self.me)));
        self.failure.send_replace(Some(Arc::new(failure)));
        true
    }

    fn end(&self, drill: MessageId) {
        let mut ended = self.ended.lock();
        *ended = Some(drill);
        let was_on = self
            .failure
            .send_if_modified(|failure| failure.take_if(|it| it.drill == drill).is_some());
        if was_on {
            self.faults.set(None);
            tracing::info!(%drill, "the drill's failure is over");
        }
    }

    /// Notes a canary that arrived at this node.
    pub fn received(&self, drill: MessageId, receipt: wire::Receipt) {
        let mut receipts = self.receipts.lock();
        if receipts.0 != Some(drill) {
            *receipts = (Some(drill), Vec::new());
        }
        if receipts.1.len() < RECEIPTS_MAX {
            receipts.1.push(receipt);
        }
    }

    fn receipts(&self, drill: MessageId) -> wire::ReceiptsReply {
        let receipts = self.receipts.lock();
        wire::ReceiptsReply {
            receipts: match receipts.0 {
                Some(of) if of == drill => receipts.1.clone(),
                _ => Vec::new(),
            },
            kept_ms: u64::try_from(self.started.elapsed().as_millis()).ok(),
        }
    }

    /// Sets the address for canaries. It can be set once.
    pub fn set_sink(&self, sink: SocketAddr) {
        let _set_before = self.sink.set(sink);
    }

    pub fn sink(&self) -> Option<SocketAddr> {
        self.sink.get().copied()
    }
}

impl Cluster {
    pub fn drill_under_way(&self) -> Result<Option<Drill>, KvError> {
        under_way(&self.view())
    }

    /// Begins or renews the failure of `drill` at this node, for at most [`DRILL_LEASE`]. Zero ends it. A node whose
    /// ledger does not have the drill refuses.
    fn inject_here(&self, caller: NodeId, drill: MessageId, lasts: Duration) -> Result<(), String> {
        if lasts.is_zero() {
            self.fault_injector().end(drill);
            return Ok(());
        }
        let known = drills(&self.view()).map_err(|error| error.0)?;
        let known = known.iter().find(|known| known.id == drill);
        let known = known.ok_or("this node does not know the drill yet")?;
        let is_coordinator = caller.0 == known.plan.coordinator;
        let goes_on = is_coordinator && known.is_under_way(self.ledger_now());
        if goes_on && self.fault_injector().begin(known, lasts) {
            Ok(())
        } else {
            Err("the drill has ended, or another node coordinates it".to_owned())
        }
    }

    /// Asks a member to begin, renew or end the failure of the drill.
    pub fn inject_at(
        &self,
        node: NodeId,
        drill: MessageId,
        lasts: Duration,
    ) -> BoxFuture<'_, Result<(), String>> {
        Box::pin(async move {
            if node == self.me().id {
                return self.inject_here(node, drill, lasts);
            }
            let asked = wire::RehearseRequest {
                envelope: None,
                drill: drill.to_bytes().to_vec().into(),
                for_ms: u64::try_from(lasts.as_millis()).unwrap_or(u64::MAX),
            };
            match self.ask::<InjectFault>(node, asked).await?.refused {
                refused if refused.is_empty() => Ok(()),
                refused => Err(refused),
            }
        })
    }

    /// The canaries of `drill` that arrived at a member.
    pub fn receipts_at(
        &self,
        node: NodeId,
        drill: MessageId,
    ) -> BoxFuture<'_, Result<wire::ReceiptsReply, String>> {
        Box::pin(async move {
            if node == self.me().id {
                return Ok(self.fault_injector().receipts(drill));
            }
            let asked = wire::ReceiptsRequest {
                envelope: None,
                drill: drill.to_bytes().to_vec().into(),
            };
            self.ask::<Receipts>(node, asked).await
        })
    }
}

pub(crate) struct InjectFault;

impl PeerRequest for InjectFault {
    type Message = wire::RehearseRequest;
    type Reply = wire::RehearseReply;
    const METHOD: &'static str = "Rehearse";
    const TIME_MAX: Duration = ASK_TIME_MAX;
    /// A node that pretends to be lost must hear the end of the drill.
    const IN_DRILLS: bool = true;

    fn envelope(message: &mut Self::Message) -> &mut Option<wire::Envelope> {
        &mut message.envelope
    }
}

pub(crate) struct Receipts;

impl PeerRequest for Receipts {
    type Message = wire::ReceiptsRequest;
    type Reply = wire::ReceiptsReply;
    const METHOD: &'static str = "Receipts";
    const TIME_MAX: Duration = ASK_TIME_MAX;
    const IN_DRILLS: bool = true;

    fn envelope(message: &mut Self::Message) -> &mut Option<wire::Envelope> {
        &mut message.envelope
    }
}

/// Registers the handlers for a coordinator's requests, and the guard against removing members during a drill.
pub fn answer_others(cluster: &Cluster) {
    cluster.answer::<InjectFault, _>(|cluster, from, asked| async move {
        let lasts = Duration::from_millis(asked.for_ms);
        let injected = cluster.inject_here(from, drill_id(&asked.drill)?, lasts);
        Ok(wire::RehearseReply {
            refused: injected.err().unwrap_or_default(),
        })
    });
    cluster.answer::<Receipts, _>(|cluster, _, asked| async move {
        Ok(cluster.fault_injector().receipts(drill_id(&asked.drill)?))
    });
    cluster.guard_members(check_no_drill);
}

fn drill_id(bytes: &[u8]) -> Result<MessageId, String> {
    MessageId::from_bytes(bytes).ok_or_else(|| "a drill's id has 16 bytes".to_owned())
}

fn under_way(view: &View) -> Result<Option<Drill>, KvError> {
    let mut all = drills(view)?.into_iter();
    let now = now().max(holdfast_ledger::query::now(view)?);
    Ok(all.find(|drill| drill.is_under_way(now)))
}

/// Refuses the removal of a member during a drill. A node's failure might be simulated, and a removal would change what
/// the drill measures.
fn check_no_drill(view: &View) -> Result<(), Advised> {
    match under_way(view) {
        Ok(None) => Ok(()),
        Ok(Some(_)) => Err(Advised::new(
            "a drill is running, and a node may only pretend to be lost; nothing was changed",
            "wait until the drill is over, or end it: holdfast drill stop; and then see which nodes answer",
        )),
        Err(error) => Err(error.0.into()),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::members::drill::DrillPlan;
    use holdfast_mail::Timestamp;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn drill(kind: DrillKind, nodes: &[u64]) -> Drill {
        Drill {
            id: MessageId::new(Timestamp(1), 1),
            plan: DrillPlan {
                kind: kind.into(),
                nodes: nodes.to_vec(),
                ..DrillPlan::default()
            },
            began_at: Timestamp(1),
            events: Vec::new(),
            report: None,
        }
    }

    fn pretender(node: u64) -> FaultInjector {
        FaultInjector::new(NodeId(node), Arc::default())
    }

    async fn is_heard(node: &FaultInjector, peer: u64) -> bool {
        let heard = node.faults.admit(NodeId(peer));
        matches!(tokio::time::timeout(SECOND / 10, heard).await, Ok(Ok(())))
    }

    #[tokio::test(start_paused = true)]
    async fn a_lost_node_comes_back_when_the_coordinator_fails() {
        let lost = drill(DrillKind::NodeLoss, &[2]);
        let (one, two) = (pretender(1), pretender(2));
        one.begin(&lost, 60 * SECOND);
        two.begin(&lost, 60 * SECOND);
        assert!(!is_heard(&one, 2).await && !is_heard(&two, 1).await && !is_heard(&two, 3).await);
        assert!(is_heard(&one, 3).await);
        assert!(two.is_dead() && !one.is_dead());
        two.dies().await;
        // The failure is renewed for a while, and then the coordinator fails.
        let began = Instant::now();
        let renewed = async {
            for _ in 0..4 {
                tokio::time::sleep(DRILL_LEASE / 2).await;
                one.begin(&lost, 60 * SECOND);
                two.begin(&lost, 60 * SECOND);
            }
        };
        let (late, ()) = tokio::join!(two.faults.admit(NodeId(3)), renewed);
        assert_eq!(late.unwrap_err().message(), "lost in a drill");
        assert_eq!(began.elapsed().as_secs(), (DRILL_LEASE * 3).as_secs());
        // The failure has ended by itself.
        assert!(is_heard(&one, 2).await && is_heard(&two, 1).await && !two.is_dead());
        assert!(two.is_done_with(lost.id));
    }

    #[tokio::test(start_paused = true)]
    async fn a_drill_that_was_ended_is_not_begun_again_by_a_renewal_that_was_under_way() {
        let lost = drill(DrillKind::NodeLoss, &[2]);
        let two = pretender(2);
        assert!(two.begin(&lost, SECOND) && !two.is_done_with(lost.id));
        two.end(lost.id);
        assert!(!two.begin(&lost, SECOND) && !two.is_dead() && two.is_done_with(lost.id));
        let next = Drill {
            id: MessageId::new(Timestamp(2), 2),
            ..lost
        };
        assert!(two.begin(&next, SECOND) && two.is_dead());
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_says_for_how_long_it_has_kept_what_came_and_forgets_it_with_its_start() {
        let drill = MessageId::new(Timestamp(1), 1);
        let kept = |node: &FaultInjector| {
            let reply = node.receipts(drill);
            (reply.receipts.len(), reply.kept_ms)
        };
        let two = pretender(2);
        two.received(drill, wire::Receipt::default());
        tokio::time::advance(SECOND * 9).await;
        assert_eq!(kept(&two), (1, Some(9_000)));
        assert_eq!(kept(&pretender(2)), (0, Some(0)));
    }

    #[tokio::test(start_paused = true)]
    async fn in_a_partition_each_side_hears_its_own_and_no_node_is_dead() {
        let parted = drill(DrillKind::Partition, &[2, 3]);
        let two = pretender(2);
        two.begin(&parted, 60 * SECOND);
        assert!(is_heard(&two, 3).await && !is_heard(&two, 1).await);
        assert!(!two.is_dead());
        assert!(two.pretends());
        two.end(parted.id);
        assert!(is_heard(&two, 1).await && !two.is_on(parted.id) && !two.pretends());
        // A node that does not fail takes part in the drill, and works normally.
        let one = pretender(1);
        one.begin(&parted, 60 * SECOND);
        assert!(one.is_on(parted.id) && !one.pretends());
    }

    #[tokio::test(start_paused = true)]
    async fn a_full_disk_and_a_primary_that_is_down_cut_no_node_off() {
        let two = pretender(2);
        two.begin(&drill(DrillKind::DiskFull, &[2]), SECOND);
        assert!(two.faults.disk_is_full() && !two.primary_is_down() && is_heard(&two, 1).await);
        two.begin(&drill(DrillKind::PrimaryOutage, &[]), SECOND);
        assert!(!two.faults.disk_is_full() && two.primary_is_down() && is_heard(&two, 1).await);
        tokio::time::advance(SECOND * 2).await;
        assert!(!two.primary_is_down());
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_named_node_is_refused_and_only_for_its_time() {
        let (one, two) = (pretender(1), pretender(2));
        for node in [&one, &two] {
            node.begin(&drill(DrillKind::NodeBlocked, &[2]), SECOND);
        }
        assert!(two.is_blocked() && !one.is_blocked());
        assert!(!two.is_dead() && is_heard(&two, 1).await && is_heard(&one, 2).await);
        tokio::time::advance(SECOND * 2).await;
        assert!(!two.is_blocked());
    }
}
