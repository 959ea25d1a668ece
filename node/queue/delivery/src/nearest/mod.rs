//! Moves a long backlog to a node that is much nearer to its server.
//!
//! Each message takes round trips, so the distance to the server sets the rate. A node that has delivered a message of
//! a long backlog asks the other nodes (`search.rs`). If one is much nearer, each domain of that server is handed over
//! to it, and this node requests no further lease there (`placement.rs`). Nothing of this is in the ledger: after a
//! restart, or without answers from the near node, all nodes deliver as usual.

pub(crate) mod placement;
mod search;

use std::time::Duration;

use holdfast_cluster_proto::NearerRequest;
use holdfast_context::Cluster;
use holdfast_ledger::mail::round::ServerRecord;
use holdfast_ledger::{KvError, query};
use holdfast_mail::{Domain, Envelope, NodeId};
use holdfast_smtp::client::RcptStatus;
use holdfast_system::select;
use tokio::time::{Instant, sleep};

use crate::attempt::{Attempt, is_for_all_nodes};
use crate::domain_delivery::state::DeliveryState;
use crate::queue::Job;
use crate::queue::mailboxes::SLOW;
use crate::servers::{ConnectionSlot, SlotRequester};
use placement::Reception;
pub(crate) use search::answer_searches;

/// Whether this node would request a lease that it is given.
pub(crate) fn can_deliver(cluster: &Cluster) -> bool {
    cluster.is_current() && !cluster.is_drained()
}

/// Whether the domain's mail may be left to that node. A read error counts as no, so the mail stays where it is.
pub(crate) fn may_leave_to(cluster: &Cluster, domain: &Domain, node: NodeId) -> bool {
    let may_leave = || -> Result<bool, KvError> {
        let view = cluster.view();
        let record = ServerRecord::read(&view, domain)?;
        let now = cluster.time();
        let has_failed = record.shuts_out(node, now) || record.has_stalled(node, now);
        Ok(!has_failed && query::receive_session(&view, domain)?.is_none())
    };
    cluster.on_duty().contains(&node) && may_leave() == Ok(true)
}

fn micros(time: Duration) -> u64 {
    time.as_micros().try_into().unwrap_or(u64::MAX)
}

/// `None`: the attempt says nothing about this node. A retry may fail for the same reason at every node.
fn reception(job: &Job, attempt: &Attempt, took: Duration) -> Option<Reception> {
    let is_blocked = (attempt.about_us()).is_some_and(|(about, _)| about.concerns_all_mail());
    let mut refusals = (attempt.results.iter()).filter(|it| it.fate == RcptStatus::Refused);
    if attempt.has_delivered() {
        Some(Reception::Delivered(took))
    } else if is_blocked || attempt.is_throttled() {
        Some(Reception::ShutOut)
    } else if job.attempts > 0 {
        None
    } else if attempt.has_deferred() {
        Some(Reception::Deferred)
    } else {
        (refusals.any(|it| !is_for_all_nodes(it))).then_some(Reception::Refused)
    }
}

impl DeliveryState {
    /// Notes an attempt. Returns the question for the other nodes, if it is time to search for a nearer one.
    pub(crate) fn note_reception(
        &self,
        slot: &ConnectionSlot,
        (job, envelope): (&Job, &Envelope),
        attempt: &Attempt,
        took: Duration,
    ) -> Option<NearerRequest> {
        let reception = reception(job, attempt, took).filter(|_| self.may_move)?;
        slot.placement(|it, now| it.attempted(reception, now));
        let delivered = (attempt.results.iter()).find(|it| it.fate == RcptStatus::Delivered)?;
        let recipient = envelope.recipients.get(delivered.recipient as usize)?;
        let (sender, recipient) = (envelope.reverse_path.as_str(), recipient.address.as_str());
        // The other nodes ask without SMTPUTF8.
        if !sender.is_ascii() || !recipient.is_ascii() {
            return None;
        }
        let connections = self.queue_state().connections_max();
        let round_trip = slot.placement(|it, now| it.begin_search(connections, now))?;
        Some(NearerRequest {
            envelope: None,
            server: slot.server.to_string(),
            round_trip_us: micros(round_trip),
            domain: self.domain().to_string(),
            sender: sender.to_owned(),
            recipient: recipient.to_owned(),
            delivery_us: micros(took),
        })
    }

    /// The other nodes' sessions use the slot of a connection that has ended, so the server sees no additional one.
    pub(crate) async fn search_nearer(&self, slot: &ConnectionSlot, request: NearerRequest) {
        let cluster = self.cluster();
        let mut nodes = cluster.on_duty();
        nodes.retain(|node| *node != self.me() && may_leave_to(cluster, self.domain(), *node));
        let own = Duration::from_micros(request.round_trip_us);
        let keep_slot = async {
            loop {
                slot.progressed();
                sleep(SLOW / 2).await;
            }
        };
        let found = select! {
            found = search::nearest(cluster, nodes, request) => found,
            never = keep_slot => never,
        };
        if let Some((node, round_trip)) = found {
            tracing::info!(
                server = %slot.server, %node, ?round_trip, own_round_trip = ?own,
                "another node is much nearer to the server, and takes its backlog"
            );
            slot.placement(|it, now| it.found(node, now));
        }
    }

    /// The messages that do not wait for a retry. A read error counts as none.
    pub(crate) fn due_messages(&self) -> u64 {
        let pending = query::pending(&self.cluster().view(), self.domain()).unwrap_or_default();
        pending.saturating_sub(self.queue_state().queue.retries() as u64)
    }

    /// The node that should take this domain over, because it is nearer or because the server prefers it.
    pub(crate) fn better_holder(
        &self,
        requester: &SlotRequester,
        began: Instant,
    ) -> Option<NodeId> {
        let node = requester.placement(|it, now| it.next_holder(began, now))?;
        let is_free = self.hand_over.lock().allows_move(Instant::now());
        (is_free && self.due_messages() > 0 && may_leave_to(self.cluster(), self.domain(), node))
            .then_some(node)
    }
}
