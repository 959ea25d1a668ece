//! The state of the link between each two nodes, in both directions together.

use holdfast_reports::{BrokenLink, NodeStatus, percent};

use super::watch::RoundTrips;
use crate::console::page::sentence;

/// From this share of lost packets on, in a million, a link is not green.
const LOSSY_PER_MILLION: u32 = 10_000;

pub(super) struct Link {
    /// The positions of the two nodes in the list.
    pub(super) ends: [usize; 2],
    pub(super) state: LinkState,
    pub(super) names: String,
    /// The round trip, or why there is none.
    pub(super) summary: String,
    /// The share of lost packets in the worse direction, if the link works and that is measured.
    pub(super) loss: Option<String>,
    /// For each broken direction: what is wrong, and what to do.
    pub(super) faults: Vec<String>,
}

/// The worst comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LinkState {
    Broken,
    /// A node does not answer, or nothing is measured yet.
    Unknown,
    /// It works, and loses packets.
    Lossy,
    Working,
}

/// All links, the worst first.
pub(super) fn between(nodes: &[NodeStatus], round_trips: &RoundTrips) -> Vec<Link> {
    let pairs =
        (0..nodes.len()).flat_map(|one| (one + 1..nodes.len()).map(move |other| [one, other]));
    let mut links = Vec::from_iter(pairs.map(|ends| Link::between(nodes, ends, round_trips)));
    links.sort_by_key(|link| link.state);
    links
}

impl Link {
    fn between(nodes: &[NodeStatus], ends: [usize; 2], round_trips: &RoundTrips) -> Self {
        let mut pair = ends.map(|at| &nodes[at]);
        pair.sort_by(|left, right| left.name.cmp(&right.name));
        let [one, other] = pair;
        let mut faults = Vec::new();
        let mut measured = Vec::new();
        let mut losses = Vec::new();
        for (from, to) in [(one, other), (other, one)] {
            let broken = from.broken_links.iter().filter(|link| link.to == to.name);
            faults.extend(broken.map(fault));
            losses.extend(from.packet_loss.iter().filter(|loss| loss.to == to.name));
            measured.extend(round_trips.get(&(from.id, to.id)).copied());
        }
        let loss = losses.into_iter().max_by_key(|loss| loss.per_million);
        let is_lossy = loss.is_some_and(|loss| loss.per_million >= LOSSY_PER_MILLION);
        let (state, summary) = match measured.into_iter().min() {
            _ if !faults.is_empty() => (LinkState::Broken, "Broken".to_owned()),
            _ if !one.reachable || !other.reachable => (LinkState::Unknown, "No answer".to_owned()),
            None => (LinkState::Unknown, "Not measured".to_owned()),
            Some(micros) if is_lossy => (LinkState::Lossy, milliseconds(micros)),
            Some(micros) => (LinkState::Working, milliseconds(micros)),
        };
        Self {
            loss: loss.filter(|_| state >= LinkState::Lossy).map(percent),
            ends,
            state,
            names: format!("{} and {}", one.name, other.name),
            summary,
            faults,
        }
    }

    pub(super) fn colour(&self) -> &'static str {
        match self.state {
            LinkState::Broken => "red",
            LinkState::Unknown => "grey",
            LinkState::Lossy => "yellow",
            LinkState::Working => "green",
        }
    }
}

fn fault(link: &BrokenLink) -> String {
    format!("{}. {}", link.text, sentence(&link.fix))
}

fn milliseconds(micros: u64) -> String {
    let decimals = usize::from(micros < 10_000);
    format!("{:.decimals$} ms", micros as f64 / 1000.0)
}

#[cfg(test)]
mod tests {
    use holdfast_reports::PacketLoss;

    use super::super::tests::healthy;
    use super::*;

    #[test]
    fn a_link_works_only_if_it_is_measured_and_neither_direction_is_broken() {
        let mut nodes = healthy(4);
        nodes[3].reachable = false;
        nodes[2].broken_links.push(BrokenLink {
            to: "n2".to_owned(),
            text: "n3 cannot reach n2".to_owned(),
            fix: "allow TCP".to_owned(),
            ..BrokenLink::default()
        });
        for (from, to, per_million) in [(0, "n2", 4_000), (1, "n1", 21_000), (1, "n3", 90_000)] {
            let to = to.to_owned();
            nodes[from].packet_loss.push(PacketLoss { to, per_million });
        }
        let measured = RoundTrips::from([((2, 1), 42_900), ((2, 3), 400), ((1, 4), 400)]);
        let links = between(&nodes, &measured);
        let shown = links
            .iter()
            .map(|it| format!("{}: {}", it.names, it.summary));
        let expected = [
            "n2 and n3: Broken",
            "n1 and n3: Not measured",
            "n1 and n4: No answer",
            "n2 and n4: No answer",
            "n3 and n4: No answer",
            "n1 and n2: 43 ms",
        ];
        assert_eq!(Vec::from_iter(shown), expected);
        assert_eq!(links[0].faults, ["n3 cannot reach n2. Allow TCP."]);
        let losses = links.iter().filter_map(|link| link.loss.as_deref());
        assert_eq!(Vec::from_iter(losses), ["2.1 %"]);
        assert_eq!(links[5].colour(), "yellow");
    }
}
