//! Records the machines that still connect to this node as a member of its former cluster.
//!
//! Such a caller refuses this node's new certificate before it shows its own. But the server name in its SNI has
//! the id of its cluster. That name proves nothing, so it is only reported.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::time::Instant;

use crate::authority;

/// A running node calls every few seconds.
const KEPT: Duration = Duration::from_secs(60);

/// More than a cluster has voters.
const MACHINES_MAX: usize = 16;

#[derive(Default)]
pub(super) struct FormerCallers {
    cluster: Option<[u8; 16]>,
    last_calls: BTreeMap<IpAddr, Instant>,
}

impl FormerCallers {
    pub(super) fn record(&mut self, server_name: &str, caller: IpAddr, now: Instant) {
        let asked = authority::node_of(server_name);
        if asked.is_none_or(|(_, cluster)| Some(cluster) != self.cluster) {
            return;
        }
        self.expire(now);
        let caller = caller.to_canonical();
        if self.last_calls.len() < MACHINES_MAX || self.last_calls.contains_key(&caller) {
            self.last_calls.insert(caller, now);
        }
    }

    /// Records the callers of `cluster` from now on, and returns the recent ones.
    pub(super) fn watch(&mut self, cluster: [u8; 16], now: Instant) -> Vec<IpAddr> {
        self.cluster = Some(cluster);
        self.expire(now);
        self.last_calls.keys().copied().collect()
    }

    fn expire(&mut self, now: Instant) {
        self.last_calls.retain(|_, at| now < *at + KEPT);
    }
}

#[cfg(test)]
mod tests {
    use holdfast_mail::NodeId;

    use super::*;

    #[test]
    fn only_callers_of_the_former_cluster_are_kept_and_only_a_few_for_a_minute() {
        let former = [7; 16];
        let now = Instant::now();
        let name = |cluster| authority::node_name(NodeId(1), cluster);
        let machine = |number| IpAddr::from([192, 0, 2, number]);
        let mut callers = FormerCallers::default();
        callers.watch(former, now);
        for stranger in [&name([8; 16]), "join.holdfast.internal", ""] {
            callers.record(stranger, machine(1), now);
        }
        assert!(callers.watch(former, now).is_empty());
        for number in 0..200 {
            callers.record(&name(former), machine(number), now);
        }
        assert_eq!(callers.last_calls.len(), MACHINES_MAX);
        callers.record(&name(former), machine(3), now + KEPT / 2);
        callers.record(&name(former), machine(201), now + KEPT);
        assert_eq!(callers.watch(former, now + KEPT), [3, 201].map(machine));
        assert!(callers.watch(former, now + KEPT * 2).is_empty());
    }
}
