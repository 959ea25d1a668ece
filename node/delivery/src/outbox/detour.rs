//! What a server does not take from this node, another node tries.
//!
//! The lease of the outbox is for all destinations, and each of them may block another node. So the lease stays, and its
//! holder asks the others, one after the other. The node that is asked reads the item from its own state, and only while
//! that state shows the lease. The holder records the outcome.
//!
//! The node that got an answer is asked first the next time, so a server that greylists sees it again. If all nodes have
//! failed, each further attempt is made by one node, in turns. Only the last attempt is made by all again.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::PeerRequest;
use holdfast_cluster::membership::Fitness;
use holdfast_cluster_proto::send_reply::Outcome;
use holdfast_cluster_proto::send_request::What;
use holdfast_cluster_proto::{Envelope, SendReply, SendRequest};
use holdfast_ledger::{ReportFate, Seq, level, query};
use holdfast_mail::{NodeId, mutant};
use holdfast_member::Cluster;
use holdfast_system::select;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::{Context, Ways, notices, send};
use crate::lease::Lease;

/// How long a node may take for one item. A server may take ten minutes for its last answer.
const SEND_TIME_MAX: Duration = Duration::from_secs(15 * 60);

/// How long the outcome of a round decides who tries first.
const ROUND_KEPT: Duration = Duration::from_secs(4 * 3600);

/// Destinations in memory. Strangers choose the domains that bounces go to.
const REMEMBERED_MAX: usize = 10_000;

/// The outcome of one node's attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Sent {
    pub(crate) outcome: Outcome,
    pub(crate) reply: String,
}

impl Sent {
    pub(crate) fn new(outcome: Outcome, reply: impl ToString) -> Self {
        let reply = reply.to_string();
        Self { outcome, reply }
    }

    /// `None`: it was not tried.
    pub(super) fn fate(&self) -> Option<ReportFate> {
        match self.outcome {
            Outcome::NotTried => None,
            Outcome::Delivered => Some(ReportFate::Delivered),
            Outcome::Dropped => Some(ReportFate::Dropped),
            Outcome::Deferred
            | Outcome::RefusedNode
            | Outcome::Unreached
            | Outcome::Cut
            | Outcome::InDoubt => Some(ReportFate::Deferred),
        }
    }

    fn is_blocked(&self) -> bool {
        matches!(
            self.outcome,
            Outcome::RefusedNode | Outcome::Unreached | Outcome::Cut
        )
    }
}

/// Something that is due.
pub(super) struct Item {
    /// The domain or host, as operators read it.
    pub(super) destination: String,
    pub(super) what: What,
    /// Earlier attempts.
    pub(super) attempts: u32,
    /// It is dropped if this attempt fails.
    pub(super) is_last: bool,
}

/// The last round of each destination that has blocked a node: its end, and the node that got an answer.
#[derive(Default)]
pub(super) struct Detours(Mutex<HashMap<String, (Instant, Option<NodeId>)>>);

impl Detours {
    fn last_round(&self, destination: &str) -> Option<Option<NodeId>> {
        let (at, node) = *self.0.lock().get(destination)?;
        (at.elapsed() < ROUND_KEPT).then_some(node)
    }

    fn remember(&self, destination: &str, node: Option<NodeId>) {
        let mut rounds = self.0.lock();
        if rounds.len() >= REMEMBERED_MAX {
            rounds.clear();
        }
        rounds.insert(destination.to_owned(), (Instant::now(), node));
    }
}

impl Context {
    /// Makes one attempt, with as many nodes as it takes. `here` is this node's own.
    pub(super) async fn by_any_node(
        &self,
        lease: &Lease,
        item: Item,
        here: impl Future<Output = Sent>,
    ) -> Sent {
        let me = self.cluster.me().id;
        let last_round = self.detours.last_round(&item.destination);
        let have_all_failed = last_round == Some(None);
        let is_round = item.is_last || !have_all_failed;
        let (mut here, mut fit, mut failed) = (Some(here), None, Vec::new());
        for node in self.in_turn(last_round, item.attempts) {
            if !lease.live().await {
                return Sent::new(Outcome::NotTried, "");
            }
            if node != me && fit.is_none() {
                fit = Some(self.fit_nodes().await);
            }
            let sent = match here.take_if(|_| node == me) {
                Some(here) => here.await,
                None if fit.iter().flatten().any(|it| *it == node) => {
                    self.ask(node, lease, item.what.clone()).await
                }
                None => continue,
            };
            if sent.is_blocked() {
                failed.push((node, sent));
                if !is_round || mutant("outbox-has-one-node") {
                    break;
                }
            } else if sent.outcome == Outcome::InDoubt {
                // No further node tries now. The silence may be this node's fault, so they take turns from now on.
                self.detours.remember(&item.destination, None);
                return sent;
            } else if sent.fate().is_some() {
                if have_all_failed || !failed.is_empty() {
                    self.detours.remember(&item.destination, Some(node));
                }
                self.report_blocks(&item.destination, &failed, node);
                return sent;
            } else if node == me {
                return sent;
            }
        }
        if is_round {
            self.detours.remember(&item.destination, None);
        }
        // An answer says more than a connection that failed.
        let telling = failed.into_iter().map(|(_, sent)| sent);
        let telling = telling.min_by_key(|it| it.outcome != Outcome::RefusedNode);
        telling.unwrap_or_else(|| Sent::new(Outcome::NotTried, ""))
    }

    /// This node and the others on duty, in the order in which they try.
    fn in_turn(&self, last_round: Option<Option<NodeId>>, attempts: u32) -> Vec<NodeId> {
        let me = self.cluster.me().id;
        let mut nodes = vec![me];
        nodes.extend(self.cluster.on_duty().into_iter().filter(|it| *it != me));
        let first = match last_round {
            None => 0,
            Some(None) => attempts as usize % nodes.len(),
            Some(Some(node)) => nodes.iter().position(|it| *it == node).unwrap_or(0),
        };
        nodes.rotate_left(first);
        nodes
    }

    /// The nodes that this one talks with, and that are current and know the request.
    async fn fit_nodes(&self) -> Vec<NodeId> {
        let reports = self.cluster.reports().await;
        let fit = Fitness::of_all(&reports).filter(|(report, fitness)| {
            let status = report.status.as_ref();
            fitness.is_current()
                && self.cluster.talks_with(report.member.id)
                && status.is_ok_and(|it| it.level >= level::BLOCKS)
        });
        fit.map(|(report, _)| report.member.id).collect()
    }

    async fn ask(&self, node: NodeId, lease: &Lease, what: What) -> Sent {
        let request = SendRequest {
            envelope: None,
            epoch: lease.epoch,
            what: Some(what),
        };
        let reply = select! {
            reply = self.cluster.ask::<SendOne>(node, request) => reply,
            () = lease.ended() => Err("the lease has ended".to_owned()),
        };
        match reply {
            Ok(reply) => Sent::new(reply.outcome(), reply.reply),
            Err(why) => Sent::new(
                Outcome::InDoubt,
                format!("the node that tried it has not answered: {why}"),
            ),
        }
    }

    /// The fault is that of the nodes that have failed, because `answered` got through.
    fn report_blocks(&self, destination: &str, failed: &[(NodeId, Sent)], answered: NodeId) {
        let blocked = self.cluster.activity().blocked();
        blocked.clear(answered, destination);
        for (node, sent) in failed.iter().filter(|(_, it)| it.outcome != Outcome::Cut) {
            let is_refused = sent.outcome == Outcome::RefusedNode;
            blocked.note(*node, destination, &sent.reply, is_refused);
        }
    }
}

/// Asks another node to try an item of the outbox.
struct SendOne;

impl PeerRequest for SendOne {
    type Message = SendRequest;
    type Reply = SendReply;
    const METHOD: &'static str = "Send";
    const TIME_MAX: Duration = SEND_TIME_MAX.saturating_add(Duration::from_secs(30));

    fn envelope(message: &mut Self::Message) -> &mut Option<Envelope> {
        &mut message.envelope
    }
}

/// Tries what the holder of the outbox's lease asks for.
pub(super) fn answer_others(cluster: &Cluster, ways: &Arc<Ways>) {
    let ways = Arc::clone(ways);
    cluster.answer::<SendOne, _>(move |cluster, holder, asked| {
        let context = Context::new(cluster, Arc::clone(&ways));
        async move {
            let sent = timeout(SEND_TIME_MAX, send_for(&context, holder, asked)).await;
            let Sent { outcome, reply } = sent.map_err(|_| "the server takes too long")??;
            let outcome = outcome.into();
            Ok(SendReply { outcome, reply })
        }
    });
}

async fn send_for(context: &Context, holder: NodeId, asked: SendRequest) -> Result<Sent, String> {
    let cluster = &context.cluster;
    let is_current = cluster.read_barrier().await && !cluster.is_drained();
    let seen = query::bounce_sender(&cluster.view()).map_err(|error| error.to_string())?;
    let has_lease = seen.is_some_and(|it| it.node == holder && it.epoch == asked.epoch);
    // The holder ends the request if it loses the lease.
    let lease = Lease::new(asked.epoch, Instant::now() + SEND_TIME_MAX);
    let sent = match asked.what.filter(|_| is_current && has_lease) {
        Some(What::Report(seq)) => send::for_holder(context, &lease, Seq(seq)).await,
        Some(What::Notices(which)) => notices::for_holder(context, &lease, &which).await,
        None => Ok(None),
    };
    let sent = sent.map_err(|error| error.to_string())?;
    Ok(sent.unwrap_or_else(|| Sent::new(Outcome::NotTried, "")))
}
