//! Nodes stop at each step between the socket and the record of a delivery, by a kill or a power cut, and no
//! acknowledged mail is lost. Either one of three nodes stops and the others take over, or all stop.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use holdfast_cluster_tests::harness::{
    DISK_BYTES, PATIENCE, Run, binary_with_failpoints, in_its_own_world, wait_for,
};
use holdfast_cluster_tests::history::Fault;
use holdfast_cluster_tests::random::Random;

use super::snapshots::{SNAPSHOT_EVERY, installed, outlast_the_log, wait_until_installed};
use crate::{ALWAYS_TRIED, BODY_KEPT, is_soak};

/// The node that reaches a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Who {
    Anybody,
    Leader,
    Follower,
    /// The node with a domain's lease.
    Deliverer,
}

/// The event that makes a node reach a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum When {
    /// Mail arrives and is delivered.
    Mail,
    /// Nodes start, and the old leader is gone.
    Election,
    /// After a minute without a quorum, and only if the message's entry does not survive the next election. A test
    /// cannot cause this on purpose, but the simulation's senders reach this step too.
    Rarely,
    /// Mail was delivered more than a minute ago.
    Later,
    /// A node joins.
    Membership,
    /// A node was away for too long to catch up from the log.
    Snapshot,
}

use When::{Election, Later, Mail, Membership, Rarely, Snapshot};
use Who::{Anybody, Deliverer, Follower, Leader};

/// The steps in the order of a message, each with the highest number of earlier passes. Some steps are passed while
/// a node starts, and a node should do some work before it stops.
const STEPS: [(&str, u64, Who, When); 25] = [
    ("content-received", 30, Anybody, Mail),
    ("body-stored", 30, Anybody, Mail),
    ("peer-body-stored", 30, Anybody, Mail),
    ("entry-written", 60, Anybody, Mail),
    ("before-sync", 60, Anybody, Mail),
    ("synced", 60, Anybody, Mail),
    ("mark-written", 3, Anybody, Mail),
    ("before-send", 60, Leader, Mail),
    ("append-received", 60, Follower, Mail),
    ("gate-passed", 60, Follower, Mail),
    ("before-append-reply", 60, Follower, Mail),
    ("before-apply", 60, Anybody, Mail),
    ("applied", 60, Anybody, Mail),
    ("before-reply", 30, Anybody, Mail),
    ("reply-written", 100, Anybody, Mail),
    ("cancelled", 0, Anybody, Rarely),
    ("lease-acquired", 0, Deliverer, Election),
    ("before-delivery", 30, Deliverer, Mail),
    ("delivered", 30, Deliverer, Mail),
    ("before-settle", 10, Deliverer, Mail),
    ("recorded", 10, Deliverer, Mail),
    ("body-deleted", 0, Anybody, Later),
    ("vote-written", 0, Follower, Election),
    ("membership-applied", 1, Anybody, Membership),
    ("snapshot-received", 0, Follower, Snapshot),
];

/// Enough time to get a lease and to deliver: after a start, or after the holder has stopped.
const LEASE_TIME_MAX: Duration = Duration::from_secs(20);
/// The pause between two attempts to make a node reach its step.
const NUDGE_EVERY: Duration = Duration::from_secs(8);
/// Enough time for the others to elect a leader.
const DEAD_FOR: Duration = Duration::from_secs(3);

/// Starts a killed node that stops at `failpoint`: a step, `*`, and how often the node passes it before.
pub(crate) fn restart_with(run: &mut Run, node: &str, failpoint: String) {
    let variables = [("HOLDFAST_FAILPOINT", failpoint)];
    run.restart_as(node, &binary_with_failpoints(), &variables);
}

#[test]
#[ignore = "needs ops/test"]
fn every_step_in_the_sources_is_listed_and_the_other_way_round() {
    let mut found = BTreeSet::new();
    let node = Path::new(env!("CARGO_MANIFEST_DIR")).join("../node");
    let mut folders = vec![node];
    while let Some(folder) = folders.pop() {
        for path in fs::read_dir(folder).unwrap().map(|e| e.unwrap().path()) {
            if path.is_dir() {
                folders.push(path);
                continue;
            }
            let text = fs::read_to_string(path).unwrap_or_default();
            for (at, call) in text.match_indices("failpoint::reach(\"") {
                let step = text[at + call.len()..].split('"').next().unwrap();
                assert!(found.insert(step.to_owned()), "{step} is at two places");
            }
        }
    }
    let listed = STEPS.map(|(step, ..)| step.to_owned());
    assert_eq!(found, BTreeSet::from(listed));
}

#[test]
#[ignore = "needs root"]
fn a_node_that_dies_at_any_step_is_done_without() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, 3 * DISK_BYTES);
        let mut random = Random::new(run.seed);
        run.primaries_come_up();
        run.send(6);
        run.wait_for_acknowledged(10);
        let mut cases = draw(&mut random);
        let mut steps = BTreeSet::new();
        // Most cases take two to ten seconds. Only the soak plays each step with both faults.
        cases.retain(|case| steps.insert(case.step) || is_soak());
        for case in cases {
            let begun = Instant::now();
            case.play(&mut run, &mut random);
            eprintln!("  {case:?} took {:.1} s", begun.elapsed().as_secs_f64());
        }
        finish(run);
    });
}

#[derive(Clone, Copy, Debug)]
struct Case {
    step: &'static str,
    passed_max: u64,
    who: Who,
    when: When,
    fault: Fault,
}

/// All cases in random order.
fn draw(random: &mut Random) -> Vec<Case> {
    let mut cases = Vec::new();
    for (step, passed_max, who, when) in STEPS {
        let is_played = match when {
            Mail | Election | Membership => true,
            // This takes more than a minute.
            Later => is_soak(),
            Rarely | Snapshot => false,
        };
        if !is_played {
            continue;
        }
        cases.extend([Fault::Kill, Fault::PowerCut].map(|fault| Case {
            step,
            passed_max,
            who,
            when,
            fault,
        }));
    }
    for at in (1..cases.len()).rev() {
        cases.swap(at, random.between(0, at as u64) as usize);
    }
    cases
}

impl Case {
    /// One node gets a failpoint, reaches the step and stops there. The others continue, and the node comes back.
    fn play(&self, run: &mut Run, random: &mut Random) {
        let newcomer = (self.when == Membership).then(|| run.add_newcomer());
        let begun = Instant::now();
        let victim = loop {
            let (victim, is_to_lead) = self.victim(run, random);
            let failpoint = format!("{}*{}", self.step, random.between(0, self.passed_max));
            let what = format!("{victim} at {failpoint}, then {:?}", self.fault);
            run.recorder.note(&what);
            run.kill(&victim);
            restart_with(run, &victim, failpoint);
            if self.is_reached(run, &victim, is_to_lead) {
                break victim;
            }
            // The leases stay with the other nodes.
            assert!(begun.elapsed() < self.time_max(), "{what} did not come");
            run.kill(&victim);
            run.restart(&victim);
            run.sandbox.wait_until_healthy();
        };
        strike(run, &victim, self.fault);
        run.wait_for_recovery(self.fault);
        run.restart(&victim);
        if let Some(newcomer) = newcomer {
            newcomer.leave();
            wait_for("the newcomer to leave", || {
                run.has_left(&newcomer).then_some(())
            });
        }
        run.sandbox.wait_until_healthy();
    }

    fn time_max(&self) -> Duration {
        match self.when {
            Later => BODY_KEPT + PATIENCE,
            _ => PATIENCE,
        }
    }

    /// Whether the victim stops. It may stop at any moment, so the test sends it no requests.
    fn is_reached(&self, run: &mut Run, victim: &str, is_to_lead: bool) -> bool {
        let limit = match self.who {
            Deliverer => LEASE_TIME_MAX,
            _ => self.time_max(),
        };
        let (begun, mut nudged) = (Instant::now(), Instant::now());
        while !run.sandbox.is_halted(victim) {
            if begun.elapsed() > limit {
                return false;
            }
            std::thread::sleep(Duration::from_millis(50));
            if nudged.elapsed() > NUDGE_EVERY {
                self.nudge(run, victim, is_to_lead);
                nudged = Instant::now();
            }
        }
        true
    }

    /// The node that gets the failpoint, and whether it must be the leader.
    fn victim(&self, run: &Run, random: &mut Random) -> (String, bool) {
        let leader = run.leader();
        let mut followers = run.sandbox.names();
        followers.retain(|name| *name != leader);
        let follower = followers.swap_remove(random.between(0, 1) as usize);
        match self.who {
            Leader => (leader, true),
            Follower => (follower, false),
            Anybody if random.one_in(2) => (leader, true),
            Anybody => (follower, false),
            // It gets its lease back if it starts quickly, or else when its successor stops.
            Deliverer => (deliverer(run), false),
        }
    }

    /// Does something that may make the victim reach its step.
    fn nudge(&self, run: &mut Run, victim: &str, is_to_lead: bool) {
        if self.who == Deliverer {
            return pause_the_successor(run, victim);
        }
        let mut others = run.sandbox.names();
        others.retain(|name| name != victim);
        let status = run.sandbox.status_of(&others[0]).unwrap_or_default();
        let leader = status["leader"].as_str().unwrap_or_default().to_owned();
        let transfer = |run: &Run, to: &str| {
            let command = ["cluster", "transfer-leader", to];
            drop(run.sandbox.ask(&others[0], &command));
        };
        match self.when {
            Election if leader == victim => transfer(run, &others[0]),
            Election if others.contains(&leader) => {
                run.kill(&leader);
                std::thread::sleep(DEAD_FOR);
                run.restart(&leader);
            }
            _ if is_to_lead && leader != victim => transfer(run, victim),
            _ => {}
        }
    }
}

/// A node that has a lease now.
fn deliverer(run: &Run) -> String {
    let delivered = run.recorder.history().deliveries().len();
    wait_for("a delivery", || {
        let history = run.recorder.history();
        let deliveries = history.deliveries();
        let last = deliveries.get(delivered)?;
        Some(last.by.to_owned())
    })
}

/// On a busy machine a start takes longer than a lease, and another node takes over the victim's domain. That node
/// is paused until the victim has the lease again and reaches its step.
fn pause_the_successor(run: &mut Run, victim: &str) {
    let history = run.recorder.history();
    let deliveries = history.deliveries();
    let own = deliveries.iter().rfind(|it| it.by == victim);
    let primary = own.expect("the victim has delivered").primary;
    let last = deliveries.iter().rfind(|it| it.primary == primary);
    let Some(successor) = last.map(|it| it.by).filter(|by| *by != victim) else {
        return;
    };
    run.pause(successor);
    let begun = Instant::now();
    while !run.sandbox.is_halted(victim) && begun.elapsed() < LEASE_TIME_MAX {
        std::thread::sleep(Duration::from_millis(50));
    }
    run.resume(successor);
}

fn strike(run: &mut Run, victim: &str, fault: Fault) {
    match fault {
        Fault::PowerCut => run.cut_power(&[victim.to_owned()]),
        _ => run.kill(victim),
    }
}

fn finish(mut run: Run) {
    run.sandbox.wait_until_healthy();
    run.stop_sending();
    run.drain();
    run.judge(
        &[
            ALWAYS_TRIED,
            &["acknowledged before the sync", "replicas disagree"],
        ]
        .concat(),
    );
}

#[test]
#[ignore = "needs root"]
fn a_node_that_dies_with_a_snapshot_in_hand_gets_it_again() {
    in_its_own_world(|| {
        let mut run = Run::with_short_logs(3, SNAPSHOT_EVERY);
        run.primaries_come_up();
        run.send(6);
        run.wait_for_acknowledged(10);
        for fault in [Fault::Kill, Fault::PowerCut] {
            let leader = run.leader();
            let names = run.sandbox.names();
            let victim = names.iter().find(|name| **name != leader);
            let victim = victim.expect("a follower").clone();
            let before = installed(&run, &victim);
            run.kill(&victim);
            outlast_the_log(&run);
            let failpoint = "snapshot-received*0".to_owned();
            restart_with(&mut run, &victim, failpoint);
            wait_for("a snapshot", || {
                run.sandbox.is_halted(&victim).then_some(())
            });
            run.recorder
                .note(format!("{victim} has a snapshot, then {fault:?}"));
            strike(&mut run, &victim, fault);
            run.wait_for_recovery(fault);
            run.restart(&victim);
            wait_until_installed(&run, &victim, before);
        }
        finish(run);
    });
}

#[test]
#[ignore = "only ops/soak runs it: it takes 9 minutes; needs root"]
fn nodes_that_all_die_at_any_step_lose_nothing() {
    in_its_own_world(|| {
        let mut run = Run::on_machines(3, 3 * DISK_BYTES);
        let mut random = Random::new(run.seed);
        run.primaries_come_up();
        run.send(4);
        run.wait_for_acknowledged(10);
        for fault in [Fault::Kill, Fault::PowerCut] {
            for (step, most, ..) in STEPS
                .into_iter()
                .filter(|(.., when)| [Mail, Election].contains(when))
            {
                let names = run.sandbox.names();
                // All nodes get the failpoint, because only some lead or deliver. The first one that reaches the
                // step stops.
                for name in &names {
                    run.kill(name);
                }
                for name in &names {
                    let failpoint = format!("{step}*{}", random.between(0, most));
                    restart_with(&mut run, name, failpoint);
                }
                wait_for(&format!("a node at {step}"), || {
                    names
                        .iter()
                        .any(|name| run.sandbox.is_halted(name))
                        .then_some(())
                });
                run.recorder
                    .note(format!("halted at {step}, then {fault:?}"));
                let is_halted = |name: &&String| run.sandbox.is_halted(name);
                let halted: Vec<String> = names.iter().filter(is_halted).cloned().collect();
                match fault {
                    Fault::PowerCut => run.cut_power(&halted),
                    _ => halted.iter().for_each(|name| run.kill(name)),
                }
                // The other nodes may stop at any moment.
                for name in &names {
                    if !halted.contains(name) {
                        run.kill(name);
                    }
                }
                run.restart_all(&names);
                run.wait_for_recovery(fault);
            }
        }
        finish(run);
    });
}
