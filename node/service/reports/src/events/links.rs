//! Events about the links between the nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_mail::Timestamp;
use holdfast_report_proto as report;

use super::{Events, kinds};

/// A link must work for this time before its problem is over, so that a flapping link is reported once.
const STEADY: Duration = Duration::from_secs(60);

/// By the names of the calling and of the answering node: what is wrong, and when that was last seen.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Links(BTreeMap<(String, String), (String, Timestamp)>);

impl Links {
    pub(super) fn new(nodes: &[report::NodeStatus], before: Option<&Self>, at: Timestamp) -> Self {
        let mut links = before.cloned().unwrap_or_default().0;
        let is_silent = |name: &str| nodes.iter().any(|it| it.name == name && !it.reachable);
        links.retain(|(from, to), (_, seen)| {
            // While either node is down, the link cannot be seen to work, so its problem stays open.
            if is_silent(from) || is_silent(to) {
                *seen = at;
            }
            at.since(*seen) < STEADY
        });
        for node in nodes {
            for link in &node.broken_links {
                let text = format!("{}. To do: {}", link.text, link.fix);
                links.insert((node.name.clone(), link.to.clone()), (text, at));
            }
        }
        Self(links)
    }
}

impl Events {
    pub(super) fn of_links(&mut self, Links(was): &Links, Links(is): &Links) {
        for ((from, _), (text, _)) in is.iter().filter(|(link, _)| !was.contains_key(link)) {
            self.add(kinds::LINK_BROKEN, false, text.clone()).node = from.clone();
        }
        for (from, to) in was.keys().filter(|link| !is.contains_key(link)) {
            let text =
                format!("the network link from {from} to {to} has had no fault for a minute");
            self.end(kinds::LINK_BROKEN, text).node = from.clone();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_that_flaps_makes_one_problem() {
        let (mut told, mut before) = (Vec::new(), Links::default());
        for second in 0..400 {
            let is_broken = second < 300 && second % 30 < 10;
            let node = report::NodeStatus {
                reachable: true,
                broken_links: Vec::from_iter(is_broken.then(report::BrokenLink::default)),
                ..report::NodeStatus::default()
            };
            let (at, list) = (Timestamp(second * 1000), Vec::new());
            let (mut events, now) = (Events { at, list }, Links::new(&[node], Some(&before), at));
            events.of_links(&before, &now);
            told.extend(events.list.iter().map(|it| format!("{second} {}", it.kind)));
            before = now;
        }
        assert_eq!(told, ["0 link_broken", "339 link_works"]);
    }
}
