//! Monitors the links between nodes. A heartbeat proves little about a link: it is small, goes one way, and has its own
//! connection.
//!
//! | file | |
//! |---|---|
//! | `probe.rs` | probes each connection to each other member |
//! | `warm_up.rs` | opens the windows of a new or slowed connection with growing probes |
//! | `new_connections.rs` | tests each minute whether a new connection can still be opened |
//! | `link.rs` | diagnoses one link from its unanswered probes |
//! | `rows.rs` | each node's results are its *row*; the probes carry the rows to all nodes |
//! | `table.rs` | all rows together: which nodes *talk*, that is, reach each other in both directions |
//! | `faults.rs` | the faulty links in the nodes' reports, and their texts |

mod faults;
mod link;
pub(crate) mod new_connections;
pub(crate) mod probe;
mod rows;
mod table;
mod warm_up;

use std::time::Duration;

use holdfast_cluster_proto as wire;
use holdfast_mail::NodeId;

use crate::Replica;
use crate::membership::voter_sets;
pub use faults::{BrokenLink, broken_links, faulty_links};
pub(crate) use rows::Rows;
pub(crate) use table::{Table, best_group, is_quorum};

/// A disk hangs if a flush has not returned after this time.
const FLUSH_TIME_MAX: Duration = Duration::from_secs(10);

impl Replica {
    /// The table as this node knows it without asking. The rows of other nodes are a second or two old.
    pub(crate) fn link_table(&self) -> Table {
        let mut rows = self.0.links.heard();
        rows.push(self.measured_row());
        Table::new(rows)
    }

    fn measured_row(&self) -> wire::LinkRow {
        wire::LinkRow {
            node: self.me().id.0,
            process: self.0.peers.process,
            broken: self.0.links.broken(self.me().id.0, self.is_stalled()),
            keeps_leader: self.0.placement.keeps_leader(),
            flush_seconds: self.0.flush_times.recent().as_secs(),
            ..wire::LinkRow::default()
        }
    }

    /// This node's row as it is sent to other nodes, with a new serial number.
    pub(crate) fn link_row(&self) -> wire::LinkRow {
        wire::LinkRow {
            serial: self.0.links.next_serial(),
            commits: self.commits(),
            has_diverged: self.0.phase.diverged.borrow().is_some(),
            ..self.measured_row()
        }
    }

    /// Whether the links between this node and another one work in both directions.
    pub fn talks_with(&self, node: NodeId) -> bool {
        self.link_table().talk(self.me().id.0, node.0)
    }

    pub(crate) fn disk_hangs(&self) -> bool {
        self.0.flush_times.running() >= FLUSH_TIME_MAX
    }

    /// Whether no probe has reached the node for some seconds, and no other node has heard of it either.
    pub(crate) fn is_known_as_down(&self, node: u64) -> bool {
        let table = self.link_table();
        !table.has_row(node) && !table.calls(self.me().id.0, node)
    }

    /// Whether nothing is known to keep this node from getting mail committed: its disk answers, and it talks with a
    /// leader whose entries reach a quorum. Otherwise senders are turned away at once. Only the self-test proves that mail
    /// does commit.
    pub fn commits(&self) -> bool {
        let Some(NodeId(leader)) = self.leader() else {
            return false;
        };
        let hangs = self.disk_hangs() || self.0.links.are_proposals_late(leader);
        let is_refused = self.0.peers.refusals.check().is_err();
        if hangs || is_refused || !self.has_quorum() || self.is_stalled() {
            return false;
        }
        let me = self.me().id.0;
        let table = self.link_table();
        let is_silent = leader == me && self.0.silence.is_on();
        !is_silent && table.talk(me, leader) && table.sends_to_quorum(leader, &voter_sets(self))
    }

    /// Whether other nodes accept mail, and this one does not because of a bad link.
    pub fn is_cut_off(&self) -> bool {
        let me = self.me().id.0;
        let table = self.link_table();
        let is_apart = |row: &wire::LinkRow| row.commits && !table.talk(me, row.node);
        table.rows().any(is_apart) && !self.commits()
    }

    /// The name of each other member, and whether it runs while the link from this node to it is faulty.
    pub fn own_links(&self) -> Vec<(String, bool)> {
        let me = self.me().id.0;
        let table = self.link_table();
        let is_broken = |node| {
            table.has_row(node)
                && (table.lack(me, node).is_some() || self.0.links.has_connect_failure(node))
        };
        let members = self.0.members.borrow();
        let others = members.iter().filter(|(node, _)| **node != me);
        others
            .map(|(node, member)| (member.name.clone(), is_broken(*node)))
            .collect()
    }
}
