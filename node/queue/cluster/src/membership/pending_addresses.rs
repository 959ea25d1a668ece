//! Names and addresses that other members have announced and the ledger does not have yet.

use std::collections::BTreeMap;

use holdfast_ledger::Member;
use holdfast_mail::NodeId;
use parking_lot::Mutex;

#[derive(Default)]
pub(crate) struct PendingAddresses(Mutex<BTreeMap<NodeId, Change>>);

struct Change {
    /// The ledger's data at the time of the announcement. If the ledger changes, the announcement no longer counts.
    before: Member,
    now: Member,
}

impl PendingAddresses {
    pub(crate) fn record(&self, before: Member, now: Member) {
        self.0.lock().insert(now.id, Change { before, now });
    }

    /// The member's current data: the announcement if it still counts, otherwise the ledger's.
    pub(crate) fn now(&self, recorded: Member) -> Member {
        match self.0.lock().get(&recorded.id) {
            Some(change) if change.before == recorded => change.now.clone(),
            _ => recorded,
        }
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn member(id: u64, name: &str) -> Member {
        Member {
            id: NodeId(id),
            name: name.to_owned(),
            region: "here".to_owned(),
            cluster_address: format!("{name}.example:7400"),
            smtp_name: format!("{name}.example"),
            smtp_address: format!("{name}.example:25"),
        }
    }

    #[test]
    fn what_a_member_says_of_itself_counts_until_the_ledger_has_anything_else() {
        let announced = PendingAddresses::default();
        announced.record(member(2, "old"), member(2, "new"));
        for (recorded, now) in [
            (member(2, "old"), "new"),
            (member(2, "new"), "new"),
            (member(2, "newer"), "newer"),
            (member(3, "old"), "old"),
        ] {
            let id = recorded.id.0;
            assert_eq!(announced.now(recorded), member(id, now));
        }
    }
}
