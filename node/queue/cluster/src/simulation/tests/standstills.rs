//! One node finds each time without a quorum, and no node finds one while the cluster works.

use holdfast_ledger::query;

use crate::Standstill;
use crate::simulation::template::template;
use crate::simulation::{HOSTS, Simulation};

const OUTAGE_MS: u64 = 180_000;

/// An election and the next self-test take less.
const RECOVERY_MS: u64 = 40_000;

/// A cluster in which only the self-tests write.
fn idle_cluster(seed: u64) -> Simulation {
    let mut simulation = Simulation::begin(&template(), seed, |_, _| {}).settle();
    // The nodes were stopped since the template was made, an hour ago.
    assert_eq!(found_after(&mut simulation, 0).len(), 1);
    simulation
}

/// Lets `ms` pass, and takes what the nodes have found.
fn found_after(simulation: &mut Simulation, ms: u64) -> Vec<Standstill> {
    simulation.until(ms, |_| false);
    let mut found = Vec::new();
    for host in 0..HOSTS {
        let next = |replica: crate::Replica| async move {
            futures::FutureExt::now_or_never(replica.next_standstill())
        };
        while let Some(standstill) = simulation.on(host, 1_000, next).unwrap() {
            found.push(standstill);
        }
    }
    found
}

#[test]
fn a_time_without_a_quorum_is_found_once() {
    for (seed, down) in [(1, &[0, 1][..]), (2, &[1, 2]), (3, &[0, 1, 2])] {
        let mut simulation = idle_cluster(seed);
        let before = query::now(&simulation.replica(0).unwrap().view()).unwrap();
        for host in down {
            simulation.crash(*host, OUTAGE_MS, false);
        }
        let found = found_after(&mut simulation, OUTAGE_MS + RECOVERY_MS);
        let [Standstill { from, until }] = found[..] else {
            panic!("{down:?}: {found:?}");
        };
        assert!(from.0.abs_diff(before.0) < 5_000, "{down:?}: {found:?}");
        let lasted = until.0 - from.0;
        let expected = OUTAGE_MS - 5_000..OUTAGE_MS + RECOVERY_MS;
        assert!(expected.contains(&lasted), "{down:?}: {lasted}");
    }
}

#[test]
fn idle_time_restarts_a_lost_node_and_jumps_of_the_clocks_are_no_standstill() {
    let mut simulation = idle_cluster(4);
    assert_eq!(found_after(&mut simulation, OUTAGE_MS), []);
    for host in 0..HOSTS {
        simulation.crash(host, 10_000, false);
        assert_eq!(found_after(&mut simulation, 25_000), [], "host {host}");
    }
    simulation.crash(0, OUTAGE_MS, false);
    assert_eq!(found_after(&mut simulation, OUTAGE_MS + RECOVERY_MS), []);
    for host in 0..HOSTS {
        simulation.machine_of(host).unwrap().set_skew(86_400_000);
    }
    assert_eq!(found_after(&mut simulation, RECOVERY_MS), []);
}
