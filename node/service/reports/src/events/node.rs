//! Events about the nodes.

use holdfast_operations::domains::state::Colour;
use holdfast_report_proto as report;

use super::{Events, kinds};
use crate::faults::node::{self, DIVERGED, DRAINED, NodeFault, SILENT};

/// The other faults are known only while the node answers.
static KNOWN_WHILE_DOWN: [&NodeFault; 3] = [&DIVERGED, &SILENT, &DRAINED];

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Node {
    pub(super) is_voter: bool,
    pub(super) smtp_name: String,
    pub(super) version: String,
    /// Each with its text.
    pub(super) faults: Vec<(&'static NodeFault, String)>,
}

impl Node {
    pub(super) fn from_status(node: &report::NodeStatus, all: &[report::NodeStatus]) -> Self {
        Self {
            is_voter: node.role != "learner",
            smtp_name: node.smtp_name.clone(),
            version: node.version.clone(),
            faults: node::faults(node)
                .map(|it| (it, it.text(node, all)))
                .collect(),
        }
    }

    pub(super) fn healthy_baseline(&self) -> Self {
        Self {
            faults: Vec::new(),
            ..self.clone()
        }
    }

    fn text_of(&self, fault: &NodeFault) -> Option<&String> {
        self.faults
            .iter()
            .find_map(|(it, text)| (*it == fault).then_some(text))
    }

    pub(super) fn answers(&self) -> bool {
        self.text_of(&SILENT).or(self.text_of(&DIVERGED)).is_none()
    }

    /// While a node does not answer, its last faults stay open. So each fault gets one beginning and one end.
    pub(super) fn keep_faults(&mut self, before: &Self) {
        if !self.answers() {
            self.faults.retain(|(it, _)| KNOWN_WHILE_DOWN.contains(it));
            let is_open = |fault: &NodeFault| *fault != DRAINED && self.text_of(fault).is_none();
            let open = Vec::from_iter(before.faults.iter().filter(|(it, _)| is_open(it)).cloned());
            self.faults.extend(open);
        }
    }
}

impl Events {
    pub(super) fn of_node(&mut self, name: &str, was: &Node, is: &Node) {
        let first = self.list.len();
        for fault in node::ALL {
            let Some(kinds) = &fault.events else { continue };
            match (was.text_of(fault), is.text_of(fault)) {
                (None, Some(text)) => {
                    self.add_named(kinds.begins, fault.gravity.colour(), text.clone())
                        .alert
                        .extend(fault.alert);
                }
                (Some(_), None) => {
                    self.add_named(
                        kinds.ends,
                        Colour::Green,
                        format!("{name} {}", kinds.says_at_end),
                    );
                }
                _ => {}
            }
        }
        if is.answers() && was.answers() {
            if !was.is_voter && is.is_voter {
                let text = format!("{name} is a voter now");
                self.add(kinds::NODE_VOTER, true, text);
            }
            if was.version != is.version {
                let text = format!("{name} runs version {} (was {})", is.version, was.version);
                self.add(kinds::NODE_VERSION, true, text);
            }
        }
        for event in &mut self.list[first..] {
            event.node = name.into();
        }
    }
}
