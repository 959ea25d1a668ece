//! Events about the copies of the bodies.

use std::collections::BTreeSet;

use holdfast_report_proto as report;

use super::{Events, Fault, kinds};

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Copies {
    /// The fewest good copies of a message, while a node lacks bodies.
    pub(super) fewest: Option<u32>,
    /// The names of the nodes that lack bodies.
    pub(super) fetching: Vec<String>,
    /// The first messages that no node that answers can read, and that are not marked as damaged.
    pub(super) unreadable: BTreeSet<String>,
    /// The first damaged messages.
    pub(super) damaged: BTreeSet<String>,
}

impl Copies {
    pub(super) fn count(status: &report::StatusReply) -> Self {
        let fetching = status.nodes.iter().filter(|node| node.bodies_missing > 0);
        let fetching: Vec<_> = fetching.map(|node| node.name.clone()).collect();
        Self {
            fewest: status.copies_min.filter(|_| !fetching.is_empty()),
            fetching,
            unreadable: status.unreadable.iter().cloned().collect(),
            damaged: status.damaged.iter().map(|it| it.id.clone()).collect(),
        }
    }
}

impl Events {
    pub(super) fn of_copies(&mut self, was: &Copies, is: &Copies) {
        let fewest = is.fewest.unwrap_or_default();
        let nodes = is.fetching.join(", ");
        self.of_fault(Fault {
            // Each further lost copy is reported as a new fault.
            was: was.fewest.is_some_and(|was| is.fewest.is_none_or(|is| was <= is)),
            is: is.fewest.is_some(),
            kind: kinds::COPIES_MISSING,
            begins: format!("stored messages are missing at {nodes}, and are being fetched; the fewest good copies of \
                a message: {fewest}"),
            ends: "no node that answers lacks a stored message that another one has".into(),
        });
        for id in is.unreadable.difference(&was.unreadable) {
            let text = format!("no node that answers can read message {id}");
            self.add(kinds::MESSAGE_UNREADABLE, false, text);
        }
        for id in is.damaged.difference(&was.damaged) {
            let text = format!(
                "message {id} is damaged, and on hold: bring back a node that has a copy, or bounce it with `holdfast \
                 mail bounce --on-hold {id}`"
            );
            self.add(kinds::MESSAGE_DAMAGED, false, text);
        }
        let is_bad = |copies: &Copies| !copies.unreadable.is_empty() || !copies.damaged.is_empty();
        if is_bad(was) && !is_bad(is) {
            self.end(
                kinds::MESSAGE_DAMAGED,
                "no message is damaged any more".into(),
            );
        }
    }
}
