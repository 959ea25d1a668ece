//! What operators read about a node that some servers take no mail from: in `status`, `events` and `doctor`.

use holdfast_mail::readable::count;
use holdfast_report_proto::{BlockedAt, NodeStatus};

use crate::plain;

/// A finding names at most this many servers. `status --json` has all.
const NAMED_MAX: usize = 3;

pub struct Finding {
    pub what: String,
    pub fix: String,
}

/// Says which servers refuse `node` or cannot be reached from it. `nodes` are all nodes, including that one.
pub fn finding(node: &NodeStatus, nodes: &[NodeStatus]) -> Option<Finding> {
    let name = &node.name;
    let (refusing, unreached): (Vec<_>, Vec<_>) = node.blocked.iter().partition(|it| it.is_refused);
    let (mut what, mut fix) = (Vec::new(), Vec::new());
    if let Some(servers) = named(&refusing) {
        what.push(format!("is refused by {servers}"));
        fix.push(format!(
            "have the address of {name} taken off the blocklist, or allowed at the server"
        ));
    }
    if let Some(servers) = named(&unreached) {
        what.push(format!("cannot reach {servers}"));
        fix.push(format!(
            "let {name} connect to port 25, in its firewall and at its hosting provider"
        ));
    }
    if what.is_empty() {
        return None;
    }
    let has_another = |block: &BlockedAt| {
        let is_there = |it: &BlockedAt| it.destination == block.destination;
        let mut others = nodes.iter().filter(|it| it.current && !it.drained);
        others.any(|it| !it.blocked.iter().any(is_there))
    };
    let meanwhile = if node.blocked.iter().all(has_another) {
        "the other nodes try meanwhile"
    } else {
        "some of these servers accept mail from no node"
    };
    Some(Finding {
        what: format!("{name} {}; {meanwhile}", what.join(", and ")),
        fix: fix.join("; "),
    })
}

/// Lists the first servers. Only the first one, which is the newest, comes with its reason.
fn named(blocks: &[&BlockedAt]) -> Option<String> {
    let (first, rest) = blocks.split_first()?;
    let mut names = vec![format!("{} ({})", first.destination, first.why)];
    names.extend(
        rest.iter()
            .take(NAMED_MAX - 1)
            .map(|it| it.destination.clone()),
    );
    if blocks.len() > NAMED_MAX {
        names.push(count((blocks.len() - NAMED_MAX) as u64, "more server"));
    }
    Some(plain(&names.join(", ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, servers: &[(&str, bool)]) -> NodeStatus {
        let block = |(destination, is_refused): &(&str, bool)| BlockedAt {
            destination: (*destination).into(),
            why: if *is_refused {
                "554 listed"
            } else {
                "timed out"
            }
            .into(),
            is_refused: *is_refused,
            ..BlockedAt::default()
        };
        NodeStatus {
            name: name.into(),
            current: true,
            blocked: servers.iter().map(block).collect(),
            ..NodeStatus::default()
        }
    }

    #[test]
    fn a_blocked_node_is_named_with_the_servers_and_what_happens_to_the_mail() {
        let servers = [
            ("a", true),
            ("b", true),
            ("c", true),
            ("d", true),
            ("e", false),
        ];
        let nodes = [node("n1", &[]), node("n2", &servers)];
        assert!(finding(&nodes[0], &nodes).is_none());
        let Finding { what, fix } = finding(&nodes[1], &nodes).unwrap();
        assert_eq!(
            what,
            "n2 is refused by a (554 listed), b, c, 1 more server, and cannot reach e (timed out); the other nodes \
             try meanwhile"
        );
        assert!(
            fix.contains("blocklist") && fix.contains("port 25"),
            "{fix}"
        );
        let alone = finding(&nodes[1], &nodes[1..]).unwrap().what;
        assert!(alone.ends_with("accept mail from no node"), "{alone}");
    }
}
