//! Disks without free space.

use super::template::template;
use super::{HOSTS, Simulation};
use crate::Replica;

const BYTES: usize = 1_000;

impl Simulation {
    /// Fills a host's disk, or frees it again.
    fn fill(&self, host: usize, full: bool) {
        let replica = self.replica(host).unwrap();
        replica.set_disk_free_min(if full { u64::MAX } else { 0 });
    }

    fn no_node_accepts_mail(&self) -> bool {
        (0..HOSTS).all(|host| self.replica(host).is_some_and(|it| !it.has_room()))
    }
}

#[test]
fn full_disks_stop_mail_where_no_quorum_has_room_and_stop_no_node() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 2);
    let leader = simulation.replica(0).unwrap().leader().unwrap();
    let mut nodes = template.identities.iter().map(|it| it.node_id);
    let full = nodes.position(|node| node == leader).unwrap();
    let [other, third] = [(full + 1) % HOSTS, (full + 2) % HOSTS];

    // The leader's disk is full: another node becomes leader, and the two others continue without it.
    simulation.fill(full, true);
    let moved = |simulation: &Simulation| {
        let led = |it: Replica| it.leader().is_some_and(|now| now != leader);
        (0..HOSTS).all(|host| simulation.replica(host).is_some_and(led))
    };
    assert!(simulation.until(30_000, moved));
    let first = simulation.offer(other, BYTES).unwrap();
    assert!(!simulation.until(20_000, |it| it.has(full, &first)));
    assert!(simulation.has(third, &first));
    assert!(simulation.replica(other).unwrap().has_room());

    // Now no quorum has space, and every node knows it.
    simulation.fill(other, true);
    assert!(simulation.until(5_000, Simulation::no_node_accepts_mail));

    // There is space again: the node that was behind gets what it lacks.
    simulation.fill(full, false);
    assert!(simulation.until(60_000, |it| it.has(full, &first)));
    assert!(simulation.until(30_000, |it| !it.no_node_accepts_mail()));
    let second = simulation.offer(third, BYTES).unwrap();
    assert!(simulation.until(30_000, |it| it.has(full, &second)));
    simulation.end();
}
