//! What senders and the primary have seen, and the rules that it must follow.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use holdfast_ledger::query;
use holdfast_mail::{Domain, MessageId};
use holdfast_storage::View;

use super::senders::DOMAIN;

/// What senders and the primary have seen.
#[derive(Default)]
pub struct History {
    /// The content of messages whose sender got `250`.
    pub(super) accepted: BTreeMap<MessageId, Vec<u8>>,
    /// Messages without an answer to the sender.
    pub(super) unanswered: u64,
    pub(super) refused: BTreeSet<MessageId>,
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
    /// The senders have stopped.
    pub(super) calm: bool,
    pub(super) broken: Vec<String>,
}

/// The shared history.
pub type Shared = Arc<Mutex<History>>;

/// What a sender gets at the end of its message.
#[derive(Clone, Copy)]
pub(super) enum Answer {
    Accepted,
    Refused,
    None,
}

impl History {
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
        *self.delivered.entry(id).or_default() += 1;
    }

    /// Records the leases and deliveries in a node's state.
    pub(super) fn sees(&mut self, (host, life): (usize, u64), view: &View) {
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
        for id in self.delivered.keys() {
            // A host that never had the message cannot show that it was delivered.
            if query::envelope(view, *id).unwrap().is_some() {
                self.held.insert((host, life, *id));
            } else if self.held.contains(&(host, life, *id)) {
                self.settled.insert(*id);
            }
        }
    }

    pub(super) fn holds(&mut self, holds: bool, what: impl FnOnce() -> String) {
        if !holds {
            self.broken.push(what());
        }
    }
}
