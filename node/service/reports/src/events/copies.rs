//! Events about the copies of the bodies.

use std::collections::BTreeSet;

use holdfast_report_proto as report;

use super::{Events, Fault};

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
            begins: (
                "copies_missing",
                "HoldfastCopiesMissing",
                format!("bodies are missing at {nodes}, and are being fetched; the fewest good copies of a message: {fewest}"),
            ),
            ends: ("copies_complete", "no node that answers lacks a body that another one has".into()),
        });
        for id in is.unreadable.difference(&was.unreadable) {
            let text = format!("no node that answers can read message {id}");
            self.add("message_unreadable", false, text).alert = "HoldfastMailDamaged".into();
        }
        for id in is.damaged.difference(&was.damaged) {
            let text = format!(
                "message {id} is damaged, and on hold: bring back a node that has a copy, or bounce it with `holdfast \
                 mail bounce --on-hold {id}`"
            );
            self.add("message_damaged", false, text).alert = "HoldfastMailDamaged".into();
        }
        let is_bad = |copies: &Copies| !copies.unreadable.is_empty() || !copies.damaged.is_empty();
        if is_bad(was) && !is_bad(is) {
            self.add(
                "no_message_damaged",
                true,
                "no message is damaged any more".into(),
            );
        }
    }
}
