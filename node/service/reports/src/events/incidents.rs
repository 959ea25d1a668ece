//! Events about incidents that single nodes report, such as a cloned node or differing states.

use holdfast_operations::domains::state::Colour;
use holdfast_report_proto::Incident;

use super::Events;
use crate::status::bounces;

/// Incidents about a member or about bounces are compared by node and kind, because their text may change while they last.
fn has(incidents: &[Incident], one: &Incident) -> bool {
    let may_change = !one.node.is_empty() || one.kind == bounces::KIND;
    let is_same = |other: &Incident| {
        other == one || may_change && other.node == one.node && other.kind == one.kind
    };
    incidents.iter().any(is_same)
}

impl Events {
    pub(super) fn of_incidents(&mut self, was: &[Incident], is: &[Incident]) {
        for new in is.iter().filter(|it| !has(was, it)) {
            let event = self.add_named(&new.kind, Colour::Yellow, new.text.clone());
            event.node = new.node.clone();
            event.alert = new.alert.clone();
        }
        // An incident without an alert is a single occurrence, and has no end to report.
        for ended in was.iter().filter(|it| !has(is, it) && !it.alert.is_empty()) {
            let text = format!("no longer reported: {}", ended.text);
            self.add_named(&format!("{}_no_more", ended.kind), Colour::Green, text)
                .node = ended.node.clone();
        }
    }
}
