//! Events about what single nodes have seen.

use holdfast_report_proto::Incident;

use super::Events;

/// The text about a member may change while the incident lasts.
fn has(incidents: &[Incident], one: &Incident) -> bool {
    let is_same = |other: &Incident| {
        other == one || !one.node.is_empty() && other.node == one.node && other.kind == one.kind
    };
    incidents.iter().any(is_same)
}

impl Events {
    pub(super) fn of_incidents(&mut self, was: &[Incident], is: &[Incident]) {
        for new in is.iter().filter(|it| !has(was, it)) {
            let event = self.add(&new.kind, false, new.text.clone());
            (event.node, event.alert) = (new.node.clone(), new.alert.clone());
        }
        // One without an alert was over when it was told.
        for over in was.iter().filter(|it| !has(is, it) && !it.alert.is_empty()) {
            let text = format!("no longer reported: {}", over.text);
            self.add(&format!("{}_no_more", over.kind), true, text).node = over.node.clone();
        }
    }
}
