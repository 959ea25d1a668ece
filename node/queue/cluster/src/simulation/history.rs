//! What senders and the primary have seen, and the rules that it must follow.

use std::any::Any;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use holdfast_ledger::{MESSAGES_A_ROW, query};
use holdfast_mail::{Domain, MessageId, NodeId};
use holdfast_storage::View;
use parking_lot::Mutex;

use super::senders::{DOMAIN, Mail};
use crate::Replica;

/// What senders and the primary have seen.
#[derive(Default)]
pub struct History {
    /// The content of messages whose sender got `250`.
    pub(super) accepted: BTreeMap<MessageId, Vec<u8>>,
    /// Messages without an answer to the sender.
    pub(super) unanswered: u64,
    pub(super) refused: BTreeSet<MessageId>,
    /// The messages that their senders send again, each with the node that did not accept it.
    pub(super) retries: Vec<(NodeId, Mail)>,
    /// The content of the messages that were offered, by their row in the ledger's table of fingerprints.
    rows: BTreeMap<[u8; 2], BTreeSet<Vec<u8>>>,
    /// The content of the messages that were offered at port 25.
    offered_by_smtp: Vec<Vec<u8>>,
    /// The messages that were offered so long ago that the ledger no longer recognises them.
    forgotten: BTreeSet<Vec<u8>>,
    /// The first message with each content that the primary accepted.
    first_copies: BTreeMap<Vec<u8>, MessageId>,
    /// How often the primary accepted each message.
    pub(super) delivered: BTreeMap<MessageId, u64>,
    /// Messages whose delivery is recorded in the ledger.
    pub(super) settled: BTreeSet<MessageId>,
    /// Messages that the primary accepted and that were still queued on a host between two of its crashes.
    pub(super) held: BTreeSet<(usize, u64, MessageId)>,
    /// The node with the lease at each epoch.
    pub(super) holders: BTreeMap<u64, u64>,
    pub(super) hashes: BTreeMap<u64, [u8; 32]>,
    /// The number of snapshots that each host had installed at the last check, for each time between two of its
    /// crashes.
    pub(super) installed: BTreeMap<(usize, u64), u64>,
    /// The nodes also have mail whose delivery this history does not see, such as bounces and that of drills.
    pub has_other_mail: bool,
    /// The senders have stopped.
    pub(super) calm: bool,
    pub(super) broken: Vec<String>,
    pub(super) elapsed: Duration,
    pub(super) story: Option<Box<dyn Story>>,
}

/// Further events in a run, with rules of their own. The crates above this one implement it.
pub trait Story: Any + Send {
    /// Called at the end, with a running node. `None`: another rule has ended the run early.
    fn broken_rules(&mut self, replica: Option<&Replica>) -> Vec<String>;
}

pub type Shared = Arc<Mutex<History>>;

/// What a sender gets at the end of its message.
#[derive(Clone, Copy)]
pub(super) enum Answer {
    Accepted,
    Refused,
    None,
}

impl History {
    /// The simulated time since the run began, without the days that were skipped.
    pub fn elapsed(&self) -> Duration {
        self.elapsed
    }

    /// The story of this run. It outlives the crashes of hosts.
    pub fn story<T: Story + Default>(&mut self) -> &mut T {
        let story: &mut dyn Any = &mut **self.story.get_or_insert_with(|| Box::<T>::default());
        story.downcast_mut().expect("a run has one story")
    }

    pub(super) fn a_day_has_passed(&mut self) {
        self.forgotten.extend(self.rows.values().flatten().cloned());
        self.forgotten.extend(self.offered_by_smtp.drain(..));
    }

    pub fn offered_by_smtp(&mut self, content: &[u8]) {
        self.offered_by_smtp.push(content.to_vec());
    }

    /// Records a `250` to a sender.
    pub fn acknowledged(&mut self, id: MessageId, content: &[u8]) {
        self.answered(id, content.to_vec(), Answer::Accepted);
    }

    /// How many acknowledged messages the primary has not accepted yet.
    pub fn undelivered(&self) -> usize {
        let ids = self.accepted.keys();
        ids.filter(|id| !self.delivered.contains_key(id)).count()
    }

    pub fn is_recorded_as_delivered(&self, id: MessageId) -> bool {
        self.settled.contains(&id)
    }

    pub fn has_broken_rule(&self) -> bool {
        !self.broken.is_empty()
    }

    /// A message that another node did not accept.
    pub(super) fn retry_at(&mut self, node: NodeId) -> Option<Mail> {
        let at = self.retries.iter().position(|(last, _)| *last != node)?;
        Some(self.retries.remove(at).1)
    }

    pub(super) fn offered(&mut self, mail: &Mail) {
        let row = self.rows.entry(mail.row()).or_default();
        row.insert(mail.content.clone());
    }

    /// Records the answer to a sender.
    pub(super) fn answered(&mut self, id: MessageId, content: Vec<u8>, answer: Answer) {
        match answer {
            Answer::Accepted => {
                self.accepted.insert(id, content);
            }
            Answer::Refused => {
                self.refused.insert(id);
            }
            Answer::None => self.unanswered += 1,
        }
    }

    /// Records that the primary accepted a message.
    pub fn took(&mut self, id: MessageId, content: &[u8]) {
        let wanted = self.accepted.get(&id).cloned();
        self.holds(wanted.is_none_or(|wanted| wanted == content), || {
            format!("{id} was delivered with other content")
        });
        let settled = self.settled.contains(&id);
        self.holds(!settled, || {
            format!("{id} was delivered again although its delivery was recorded")
        });
        let first = *self.first_copies.entry(content.to_vec()).or_insert(id);
        let is_in_full_row =
            |row: &BTreeSet<Vec<u8>>| row.len() > MESSAGES_A_ROW && row.contains(content);
        let is_once = first == id
            || self.forgotten.contains(content)
            || self.rows.values().any(is_in_full_row);
        self.holds(is_once, || {
            format!("{id} was not recognised as a repeat of {first}, and both were delivered")
        });
        *self.delivered.entry(id).or_default() += 1;
    }

    /// Records the leases and deliveries in a node's state.
    pub(super) fn sees(&mut self, host: usize, life: u64, view: &View) {
        let domain = Domain::parse(DOMAIN).unwrap();
        if let Some(lease) = query::lease(view, &domain).unwrap() {
            let holder = lease.node.0;
            let first = *self.holders.entry(lease.epoch).or_insert(holder);
            self.holds(first == holder, || {
                format!(
                    "nodes {first} and {holder} both have the lease at epoch {}",
                    lease.epoch
                )
            });
        }
        let unsettled = self
            .delivered
            .keys()
            .filter(|id| !self.settled.contains(id));
        for id in &unsettled.copied().collect::<Vec<_>>() {
            // A host that never had the message cannot show that it was delivered.
            if query::envelope(view, *id).unwrap().is_some() {
                self.held.insert((host, life, *id));
            } else if self.held.contains(&(host, life, *id)) {
                self.settled.insert(*id);
            }
        }
    }

    pub fn holds(&mut self, holds: bool, what: impl FnOnce() -> String) {
        if !holds {
            self.broken.push(what());
        }
    }
}
