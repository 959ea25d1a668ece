//! Lets other nodes try a bounce or a notice that a server does not accept from this node.
//!
//! The outbox has one lease for all destinations, and each destination may block a different node. So the holder keeps
//! the lease, asks the others in turn (`turns.rs`), and records the outcome. A node that is asked reads the item from
//! its own state, and only if that state shows the holder's lease.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::PeerRequest;
use holdfast_cluster::membership::Fitness;
use holdfast_cluster_proto::send_reply::Outcome;
use holdfast_cluster_proto::send_request::What;
use holdfast_cluster_proto::{Envelope, SendReply, SendRequest};
use holdfast_context::Cluster;
use holdfast_ledger::{ReportFate, Seq, query};
use holdfast_mail::{Domain, NodeId};
use holdfast_system::select;
use tokio::time::{Instant, timeout};

use super::turns::Attempted;
use super::{Context, Settings, notices, route, send};
use crate::lease::Lease;
use crate::round::RELAY;

/// How long a node may take for one item. A server may take ten minutes for its last answer.
const SEND_TIME_MAX: Duration = Duration::from_secs(15 * 60);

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

    /// `None`: the item was not tried.
    pub(super) fn fate(&self) -> Option<ReportFate> {
        match self.outcome {
            Outcome::NotTried => None,
            Outcome::Delivered => Some(ReportFate::Delivered),
            Outcome::Dropped => Some(ReportFate::Dropped),
            Outcome::Deferred
            | Outcome::Refused
            | Outcome::RefusedNode
            | Outcome::Unreached
            | Outcome::Cut
            | Outcome::InDoubt => Some(ReportFate::Deferred),
        }
    }
}

/// Items with equal values go to the same server.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Server {
    Relay,
    /// A domain, or the URL of a webhook.
    Named(String),
}

/// A notification to a sender, or a group of notices, that is due.
pub(super) struct Item {
    /// The domain or host, as operators read it.
    pub(super) destination: String,
    pub(super) server: Server,
    pub(super) what: What,
    /// Earlier attempts.
    pub(super) attempts: u32,
    /// The item is dropped if this attempt fails.
    pub(super) is_last: bool,
}

impl Context {
    /// Makes one attempt, with as many nodes as it takes. `here` is this node's own try.
    pub(super) async fn by_any_node(
        &self,
        lease: &Lease,
        item: Item,
        here: impl Future<Output = Sent>,
    ) -> Attempted {
        let me = self.cluster.me().id;
        let mut nodes = vec![me];
        nodes.extend(self.cluster.on_duty().into_iter().filter(|it| *it != me));
        self.turns
            .lock()
            .order(&item, &mut nodes, self.cluster.time());
        let mut here = Some(here);
        let mut fit = None;
        let mut tries = Vec::new();
        for &node in &nodes {
            if !self
                .turns
                .lock()
                .goes_on(&item, &tries, self.cluster.time())
            {
                break;
            }
            if !lease.live().await {
                tries.clear();
                break;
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
            if node == me || sent.fate().is_some() {
                tries.push((node, sent));
            }
        }
        if let Some(((node, last), failed)) = tries.split_last()
            && matches!(
                last.outcome,
                Outcome::Delivered | Outcome::Deferred | Outcome::Dropped
            )
        {
            let destination = match item.server {
                Server::Relay => RELAY,
                Server::Named(_) => &item.destination,
            };
            self.report_blocks(destination, failed, *node);
        }
        self.turns
            .lock()
            .end(&item, &nodes, &tries, self.cluster.time())
    }

    pub(super) fn server_of(&self, domain: &Domain) -> Server {
        let is_relayed = self.settings.via.is_some()
            && matches!(route::customer(&self.cluster.view(), domain), Ok(None));
        if is_relayed {
            Server::Relay
        } else {
            Server::Named(domain.to_string())
        }
    }

    /// The nodes that this node reaches, and that are current.
    async fn fit_nodes(&self) -> Vec<NodeId> {
        let reports = self.cluster.reports().await;
        let fit = Fitness::of_all(&reports).filter(|(report, fitness)| {
            fitness.is_current() && self.cluster.talks_with(report.member.id)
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

    /// Reports the `failed` nodes as blocked at the destination, because the node `answered` got through.
    fn report_blocks(&self, destination: &str, failed: &[(NodeId, Sent)], answered: NodeId) {
        let blocked = self.cluster.activity().blocked();
        blocked.clear(answered, destination);
        for (node, sent) in failed
            .iter()
            .filter(|(_, it)| !matches!(it.outcome, Outcome::Cut | Outcome::Deferred))
        {
            let is_refused = sent.outcome != Outcome::Unreached;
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
pub(super) fn answer_others(cluster: &Cluster, settings: &Arc<Settings>) {
    let settings = Arc::clone(settings);
    cluster.answer::<SendOne, _>(move |cluster, holder, asked| {
        let context = Context::new(cluster, Arc::clone(&settings));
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
