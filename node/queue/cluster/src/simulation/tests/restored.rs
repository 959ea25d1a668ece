//! Disks that are set back to a snapshot, and states that differ.

use std::path::{Path, PathBuf};

use holdfast_cluster_proto::{self as wire, IncidentKind};
use holdfast_ledger::Kv;

use crate::incidents;
use crate::raft::{codec, divergence, follower};
use crate::simulation::Simulation;
use crate::simulation::disk::copy;
use crate::simulation::template::template;

const FOR_LONG: u64 = 3_600_000;

impl Simulation {
    fn snapshot_of(&self, host: usize) -> PathBuf {
        let snapshot = self.dir.path().join("snapshot");
        copy(&self.hosts[host].dir, &snapshot);
        snapshot
    }

    fn set_back(&mut self, host: usize, snapshot: &Path) {
        self.crash(host, 0, false);
        self.hosts[host].dir = snapshot.to_owned();
        assert!(self.until(5_000, |it| it.replica(host).is_some()));
    }

    fn incidents(&mut self, host: usize) -> Vec<(IncidentKind, u64)> {
        let reports = self.on(host, 5_000, |it| async move { it.reports().await });
        incidents(&reports.unwrap())
            .iter()
            .map(|it| (it.kind(), it.node))
            .collect()
    }
}

#[test]
fn a_follower_with_an_older_disk_catches_up_and_is_reported() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 2);
    let [leader, back, other] = simulation.roles(&template);
    let snapshot = simulation.snapshot_of(back);
    let body = simulation.offer(leader, 1_000).unwrap();
    assert!(simulation.until(5_000, |it| it.has(back, &body)));
    simulation.until(1_000, |_| false);
    simulation.set_back(back, &snapshot);
    assert!(!simulation.has(back, &body));
    assert!(simulation.until(10_000, |it| it.has(back, &body)));
    let node = template.identities[back].node_id.0;
    assert_eq!(
        simulation.incidents(other),
        [(IncidentKind::NodeSetBack, node)]
    );
    simulation.ends_well();
}

/// The two others then have a shorter log, a longer one, or one that is already replaced by a snapshot.
#[test]
fn the_only_complete_node_stops_and_keeps_its_mail_when_two_older_ones_have_gone_on() {
    let template = template();
    for (seed, later_messages) in [(2, 1), (2, 60), (1, 150)] {
        let mut simulation = Simulation::quiet(&template, seed);
        let [whole, back, away] = simulation.roles(&template);
        simulation.until(1_000, |_| false);
        let snapshot = simulation.snapshot_of(back);
        simulation.crash(away, FOR_LONG, false);
        let bodies = [(); 30].map(|()| simulation.offer(whole, 1_000).unwrap());
        // Its flush takes the rows of the others to the disk.
        simulation.offer(whole, 1_000).unwrap();
        simulation.crash(whole, FOR_LONG, false);
        simulation.hosts[away].up_at = 0;
        simulation.set_back(back, &snapshot);
        for _ in 0..later_messages {
            simulation.offer(back, 1_000).unwrap();
        }

        simulation.hosts[whole].up_at = 0;
        let has_stopped =
            |it: &Simulation| divergence::mark(&it.hosts[whole].dir).unwrap().is_some();
        assert!(
            simulation.until(40_000, has_stopped),
            "{later_messages}: it follows another history"
        );
        assert!(bodies.iter().all(|it| simulation.has(whole, it)));
        assert!(simulation.until(1_100, |it| it.replica(whole).is_none()));
        let told = simulation.on(away, 10, |it| async move { it.0.links.diverged() });
        assert_eq!(told, Some(vec![template.identities[whole].node_id.0]));
        let life = simulation.hosts[whole].life;
        assert!(!simulation.until(1_200, |it| it.replica(whole).is_some()));
        assert!(simulation.hosts[whole].life > life, "it was started again");
        simulation.end();
    }
}

#[test]
fn a_late_request_of_a_deposed_leader_stops_nothing() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 2);
    let [deposed, other, _] = simulation.roles(&template);
    let applied = |it: &Simulation| it.replica(other).unwrap().0.applied.borrow().unwrap();
    simulation.offer(other, 1_000).unwrap();
    let old = codec::log_id_to_wire(&applied(&simulation));
    simulation.crash(deposed, FOR_LONG, false);
    assert!(simulation.until(20_000, |it| applied(it).leader_id.term > old.term));
    // It had gone on with entries of its own, at the same indexes.
    let index = applied(&simulation).index;
    let late = wire::AppendRequest {
        vote: Some(wire::Vote {
            term: old.term,
            node: old.leader,
            committed: true,
        }),
        prev: Some(wire::LogId { index, ..old }),
        ..wire::AppendRequest::default()
    };
    let reply = simulation.on(other, 1_000, move |it| async move {
        follower::append(&it.0, (late, old.leader)).await
    });
    let outcome = reply.unwrap().unwrap().outcome;
    assert!(matches!(
        outcome,
        Some(wire::append_reply::Outcome::HigherVote(_))
    ));
    assert!(simulation.offer(other, 1_000).is_some());
    simulation.ends_well();
}

#[test]
fn a_state_that_differs_is_named_at_every_node_and_stops_nothing() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 2);
    let hosts @ [_, odd, _] = simulation.roles(&template);
    let store = simulation.replica(odd).unwrap().0.store.clone();
    let mut rows = store.batch();
    rows.put(b"\xffno entry has written this", b"");
    store.commit(rows, &[]).unwrap();
    simulation.until(62_000, |_| false);
    let node = template.identities[odd].node_id.0;
    for host in hosts {
        assert_eq!(
            simulation.incidents(host),
            [(IncidentKind::StateDiffers, node)]
        );
        assert!(simulation.offer(host, 1_000).is_some());
    }
    simulation.end();
}
