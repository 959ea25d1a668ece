//! Draws the nodes on a ring, with their links. The page of each node has the same facts as text.

use std::f64::consts::TAU;

use askama::Template;
use holdfast_mail::readable::count_is;
use holdfast_reports::NodeStatus;

use super::links::{self, Link, LinkState};
use super::state::Words;
use super::watch::{RoundTrips, Watch};

/// The size of a node's box, as in the template. A unit is about a pixel on a phone.
const BOX: Point = Point { x: 84, y: 40 };
const MARGIN: i32 = 4;
const LETTERS_MAX: usize = 10;

/// The ring grows with the nodes, so that their boxes do not touch.
const RADIUS_MIN: usize = 132;
const RADIUS_PER_NODE: usize = 17;

/// With more nodes the round trips would cover each other. The pages of the nodes have them all.
const FULLY_LABELLED_MAX: usize = 5;

#[derive(Template)]
#[template(path = "console/map.html")]
pub(in crate::console) struct Map {
    view_box: String,
    boxes: Vec<NodeBox>,
    lines: Vec<Line>,
    verdict: String,
    /// Then the list of problems names the link, and the verdict is only for screen readers.
    has_broken_link: bool,
}

#[derive(Clone, Copy)]
struct Point {
    x: i32,
    y: i32,
}

struct NodeBox {
    at: Point,
    name: String,
    note: String,
    colour: &'static str,
}

struct Line {
    from: Point,
    to: Point,
    class: &'static str,
    is_broken: bool,
    /// Where the round trip stands, or the cross of a broken link.
    mark: Point,
    label: Option<String>,
}

impl Map {
    /// `None`: a single node has no links.
    pub(in crate::console) fn new(nodes: &[NodeStatus], watch: &Watch) -> Option<Self> {
        (nodes.len() > 1).then(|| Self::draw(nodes.to_vec(), &watch.round_trips()))
    }

    fn draw(mut nodes: Vec<NodeStatus>, round_trips: &RoundTrips) -> Self {
        nodes.sort_by_key(|node| (node.region.clone(), node.name.clone()));
        let points = ring(nodes.len());
        let links = links::between(&nodes, round_trips);
        // Broken links are drawn last, above the others.
        let lines = Vec::from_iter(
            links
                .iter()
                .rev()
                .map(|link| Line::new(link, &nodes, &points)),
        );
        Self {
            view_box: view_box(&points),
            boxes: nodes
                .iter()
                .zip(points)
                .map(|(node, at)| NodeBox::new(node, at))
                .collect(),
            lines,
            verdict: verdict(&links),
            has_broken_link: links.iter().any(|link| link.state == LinkState::Broken),
        }
    }
}

impl NodeBox {
    fn new(node: &NodeStatus, at: Point) -> Self {
        let words = Words::from(node);
        Self {
            at,
            name: shortened(&node.name),
            note: shortened(words.badge),
            colour: words.colour,
        }
    }
}

impl Line {
    fn new(link: &Link, nodes: &[NodeStatus], points: &[Point]) -> Self {
        let [one, other] = link.ends;
        let (from, to) = (points[one], points[other]);
        let steps = (other - one).min(nodes.len() - (other - one));
        // The links between opposite nodes all cross in the centre.
        let is_crossed = steps > 1 && 2 * steps == nodes.len();
        let percent = if is_crossed { 35 } else { 50 };
        let is_of_leader = is_leader(&nodes[one]) || is_leader(&nodes[other]);
        let has_room = nodes.len() <= FULLY_LABELLED_MAX || is_of_leader && steps > 1;
        Self {
            from,
            to,
            class: match link.state {
                LinkState::Broken => "broken",
                LinkState::Unknown => "unknown",
                LinkState::Lossy => "lossy",
                LinkState::Working => "working",
            },
            is_broken: link.state == LinkState::Broken,
            mark: Point {
                x: from.x + (to.x - from.x) * percent / 100,
                y: from.y + (to.y - from.y) * percent / 100,
            },
            label: (has_room && link.state >= LinkState::Lossy).then(|| link.summary.clone()),
        }
    }
}

fn is_leader(node: &NodeStatus) -> bool {
    node.role == "leader"
}

fn verdict(links: &[Link]) -> String {
    let number = |state| links.iter().filter(|link| link.state == state).count() as u64;
    match (number(LinkState::Broken), number(LinkState::Unknown)) {
        (0, 0) => match number(LinkState::Lossy) {
            0 => "All links work.".to_owned(),
            lossy => format!("All links work, {lossy} with packet loss."),
        },
        (0, unknown) => format!("{} not known to work.", count_is(unknown, "link")),
        (broken, _) => format!("{} broken.", count_is(broken, "link")),
    }
}

/// Points around the origin, clockwise. The two lowest ones are level.
fn ring(nodes: usize) -> Vec<Point> {
    let radius = RADIUS_MIN.max(nodes * RADIUS_PER_NODE) as f64;
    let first = if nodes % 2 == 1 { 0.0 } else { -0.5 };
    let point = |number: usize| {
        let angle = TAU * (first + number as f64) / nodes as f64;
        Point {
            x: (radius * angle.sin()).round() as i32,
            y: (-radius * angle.cos()).round() as i32,
        }
    };
    (0..nodes).map(point).collect()
}

fn view_box(points: &[Point]) -> String {
    let right = points
        .iter()
        .map(|it| it.x)
        .fold(RADIUS_MIN as i32, i32::max)
        + BOX.x / 2
        + MARGIN;
    let top = points.iter().map(|it| it.y).fold(0, i32::min) - BOX.y / 2 - MARGIN;
    let bottom = points.iter().map(|it| it.y).fold(0, i32::max) + BOX.y / 2 + MARGIN;
    format!("{} {top} {} {}", -right, 2 * right, bottom - top)
}

/// Keeps both ends of a long name, because the names of nodes often differ only in a number.
fn shortened(name: &str) -> String {
    let letters = Vec::from_iter(name.chars());
    if letters.len() <= LETTERS_MAX {
        return name.to_owned();
    }
    let [start, end] = [&letters[..5], &letters[letters.len() - 3..]].map(String::from_iter);
    format!("{start}…{end}")
}

#[cfg(test)]
mod tests {
    use holdfast_reports::BrokenLink;

    use super::super::tests::healthy;
    use super::*;

    #[test]
    fn no_box_covers_another() {
        for nodes in 2..=15 {
            let points = ring(nodes);
            for (at, one) in points.iter().enumerate() {
                let is_apart = |other: &Point| {
                    (one.x - other.x).abs() > BOX.x || (one.y - other.y).abs() > BOX.y
                };
                assert!(points[..at].iter().all(is_apart), "{nodes} nodes");
            }
        }
        assert_eq!(shortened("frankfurt-mx-12"), "frank…-12");
    }

    #[test]
    fn a_broken_link_among_nine_nodes_is_marked() {
        let mut nodes = healthy(9);
        nodes[6].broken_links.push(BrokenLink {
            to: "n2".to_owned(),
            text: "n7 cannot reach n2".to_owned(),
            ..BrokenLink::default()
        });
        let map = Map::draw(nodes, &RoundTrips::new());
        assert_eq!(map.lines.len(), 36);
        assert_eq!(map.verdict, "1 link is broken.");
        let html = map.to_string();
        assert_eq!(html.matches("class=\"link broken\"").count(), 1);
        assert!(
            !html.contains("n7 cannot reach n2"),
            "that is a problem's text"
        );
    }
}
