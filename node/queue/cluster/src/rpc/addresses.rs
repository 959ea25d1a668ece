//! The address at which this node calls each other node.
//!
//! The address that was learned last counts. Raft's membership is the last to get a new address, and repeats the old
//! one at every election. So an address from Raft counts only when it has changed there.

use std::collections::HashMap;

use parking_lot::Mutex;

#[derive(Default)]
pub(crate) struct Addresses(Mutex<HashMap<u64, NodeAddress>>);

#[derive(Default)]
struct NodeAddress {
    in_use: String,
    in_raft: Option<String>,
}

impl Addresses {
    /// Records an address that a node has announced, or that the ledger has.
    pub(crate) fn learn(&self, node: u64, address: &str) {
        address.clone_into(&mut self.0.lock().entry(node).or_default().in_use);
    }

    pub(crate) fn learn_from_raft(&self, node: u64, address: &str) {
        let mut all = self.0.lock();
        let known = all.entry(node).or_default();
        if known.in_raft.as_deref() != Some(address) {
            known.in_raft = Some(address.to_owned());
            address.clone_into(&mut known.in_use);
        }
    }

    pub(crate) fn for_node(&self, node: u64) -> Option<String> {
        self.0.lock().get(&node).map(|known| known.in_use.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_election_does_not_bring_back_the_old_address_of_a_moved_node() {
        let addresses = Addresses::default();
        assert_eq!(addresses.for_node(2), None);
        addresses.learn_from_raft(2, "old");
        addresses.learn(2, "new");
        addresses.learn_from_raft(2, "old");
        assert_eq!(addresses.for_node(2).as_deref(), Some("new"));
        addresses.learn_from_raft(2, "newer");
        assert_eq!(addresses.for_node(2).as_deref(), Some("newer"));
    }
}
