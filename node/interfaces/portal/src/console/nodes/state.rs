//! How the console shows the state of a node.

use holdfast_reports::NodeStatus;
use holdfast_reports::faults::node::faults;

pub(in crate::console) struct Words {
    pub(in crate::console) colour: &'static str,
    pub(in crate::console) badge: &'static str,
    /// Follows the node's name.
    pub(super) predicate: &'static str,
}

impl From<&NodeStatus> for Words {
    fn from(node: &NodeStatus) -> Self {
        let (colour, badge, predicate) = match faults(node).next() {
            None => ("green", "Up", "is up"),
            Some(fault) => (fault.gravity.colour().word(), fault.badge, fault.says),
        };
        Self {
            colour,
            badge,
            predicate,
        }
    }
}
