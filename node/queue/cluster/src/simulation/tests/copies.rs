//! Bodies that rot, tear or vanish: on one node, and on all that answer.

use std::sync::Arc;

use futures::future::join_all;
use holdfast_ledger::query;
use holdfast_mail::{BodyRef, Domain, MessageId};
use parking_lot::Mutex;

use crate::simulation::quiet::{DOMAIN, undelivered};
use crate::simulation::template::template;
use crate::simulation::{HOSTS, Simulation};

/// Longer than any scenario.
const FOR_EVER_MS: u64 = 10_000_000;

/// So many that 16 fetches at a time take more than half a minute between continents.
const MESSAGES: usize = 2_500;

/// Time for some round trips and an election, milliseconds.
const BULK_MS_MAX: u64 = 15_000;

/// How long the nodes may seem well while no entry commits, milliseconds.
const STALL_NOTICED_MS: u64 = 15_000;

/// Whether a message was accepted, once its sender knows.
type Answer = Arc<Mutex<Option<bool>>>;

impl Simulation {
    /// Whether the host can read the body.
    pub(super) fn can_read(&self, host: usize, body: &BodyRef) -> bool {
        let Some(replica) = self.replica(host) else {
            return false;
        };
        let Ok(mut reader) = replica.bodies().store().reader(body.id) else {
            return false;
        };
        std::iter::from_fn(|| reader.next().transpose()).all(|chunk| chunk.is_ok())
    }

    fn spoil(&mut self, host: usize, id: MessageId) {
        self.replica(host).unwrap().bodies().spoil(id);
        self.hosts[host].spoiled += 1;
    }

    /// How many messages the host has queued, and which are damaged.
    fn mail(&self, host: usize) -> (u64, Vec<MessageId>) {
        let view = self.replica(host).unwrap().view();
        let queued = query::pending(&view, &Domain::parse(DOMAIN).unwrap()).unwrap();
        let damaged = query::damaged(&view, None, usize::MAX).unwrap();
        (queued, damaged.into_iter().map(|(id, _)| id).collect())
    }

    fn offer_many(&mut self, host: usize) -> Vec<BodyRef> {
        let bodies = self.on(host, 90_000, |replica| async move {
            join_all((0..MESSAGES).map(|_| undelivered(replica.clone(), 7))).await
        });
        bodies.unwrap().into_iter().map(Option::unwrap).collect()
    }

    pub(crate) fn ends_well(self) {
        let broken = std::mem::take(&mut self.history.lock().broken);
        self.end();
        assert_eq!(broken, [""; 0]);
    }
}

#[test]
fn the_scrub_replaces_a_rotten_copy_that_nothing_has_asked_for() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 2);
    let body = simulation.offer(0, 1_000).unwrap();
    assert!(simulation.until(5_000, |it| it.has(2, &body)));
    simulation.spoil(2, body.id);
    assert!(!simulation.until(3_000, |it| it.can_read(2, &body)));

    // All hosts stand still until the next pass is due.
    simulation.now += 600_000;
    assert!(simulation.until(20_000, |it| it.can_read(2, &body)));
    let report = simulation.replica(2).unwrap().bodies().report();
    assert_eq!(report.found_bad, 1);
    simulation.ends_well();
}

#[test]
fn power_cuts_that_tear_segments_and_lose_rows_harm_no_acknowledged_body() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 2);
    let accepted: Arc<Mutex<Vec<BodyRef>>> = Arc::default();
    for round in 0..5 {
        let before = accepted.lock().len();
        for (host, bytes) in (0..HOSTS).flat_map(|host| [(host, 1_000), (host, 300_000)]) {
            let accepted = accepted.clone();
            simulation.on(host, 0, move |replica| async move {
                while let Some(body) = undelivered(replica.clone(), bytes).await {
                    accepted.lock().push(body);
                }
            });
        }
        // The power fails just after an acknowledgement, while the other messages are at different steps.
        assert!(simulation.until(10_000, |_| accepted.lock().len() > before + 2 * round));
        (0..HOSTS).for_each(|host| simulation.crash(host, 100, true));
        simulation = simulation.settle();
        let bodies = accepted.lock().clone();
        let has_all = |it: &Simulation, host| bodies.iter().rev().all(|body| it.has(host, body));
        assert!(simulation.until(10_000, |it| (0..HOSTS).all(|host| has_all(it, host))));
        for host in 0..HOSTS {
            assert!(bodies.iter().all(|body| simulation.can_read(host, body)));
            let report = simulation.replica(host).unwrap().bodies().report();
            assert_eq!(report.found_bad, 0, "a row names chunks that were torn");
        }
    }
    simulation.ends_well();
}

#[test]
fn a_distant_node_fetches_in_bulk_what_it_has_missed_and_what_it_has_lost() {
    // With the odd seed, the node gets a snapshot.
    for seed in [2, 3] {
        let template = template();
        let mut simulation = Simulation::on_three_continents(&template, seed);
        let [leader, _, away] = simulation.roles(&template);
        simulation.crash(away, FOR_EVER_MS, false);
        let bodies = simulation.offer_many(leader);
        for _ in 0..60 * (seed % 2) {
            simulation.offer(leader, 7).unwrap();
        }
        let has_all = |it: &Simulation| {
            let has = |body| it.can_read(away, body) && it.has(away, body);
            bodies.iter().rev().all(has)
        };
        simulation.hosts[away].up_at = 0;
        assert!(simulation.until(BULK_MS_MAX, has_all), "seed {seed}");
        let installed = simulation
            .replica(away)
            .unwrap()
            .measure()
            .snapshots_installed;
        assert_eq!(installed, seed % 2);

        simulation.crash(away, 0, false);
        let folder = simulation.hosts[away].dir.join("bodies");
        std::fs::remove_dir_all(&folder).unwrap();
        std::fs::create_dir(&folder).unwrap();
        simulation.hosts[away].spoiled = u64::MAX;
        assert!(simulation.until(BULK_MS_MAX, has_all), "seed {seed}");
        simulation.ends_well();
    }
}

#[test]
fn a_body_that_no_node_can_read_stops_no_other_mail_and_goes_on_when_a_copy_returns() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 2);
    let [leader, lost, behind] = simulation.roles(&template);
    simulation.crash(behind, FOR_EVER_MS, false);
    let body = simulation.offer(leader, 1_000).unwrap();
    simulation.spoil(leader, body.id);
    simulation.crash(lost, FOR_EVER_MS, false);
    simulation.hosts[behind].up_at = 0;
    simulation.hosts[behind].spoiled += 1;

    assert!(simulation.offer(leader, 1_000).is_some());
    let is_marked = |it: &Simulation| it.mail(behind) == (1, vec![body.id]);
    assert!(simulation.until(5_000, is_marked));

    simulation.hosts[lost].up_at = 0;
    let is_repaired = |it: &Simulation| {
        (0..3).all(|host| it.can_read(host, &body) && it.mail(host) == (2, Vec::new()))
    };
    assert!(simulation.until(30_000, is_repaired));
    simulation.ends_well();
}

/// The leader has the only copy of a message whose sender waits, and the copy rots. Returns the message, and where
/// its answer will be.
fn rot_before_the_quorum(
    simulation: &mut Simulation,
    [leader, others @ ..]: [usize; 3],
) -> (MessageId, Answer) {
    for host in others {
        simulation.crash(host, FOR_EVER_MS, false);
        simulation.hosts[host].spoiled += 1;
    }
    let accepted = Answer::default();
    let answer = accepted.clone();
    simulation.on(leader, 200, move |replica| async move {
        let is_accepted = undelivered(replica, 1_000).await.is_some();
        *answer.lock() = Some(is_accepted);
    });
    let replica = simulation.replica(leader).unwrap();
    let id = replica.bodies().store().ids(None, 1).unwrap()[0];
    simulation.spoil(leader, id);
    (id, accepted)
}

#[test]
fn a_sender_gets_no_250_for_a_body_that_was_lost_before_a_quorum_had_it() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 2);
    let roles @ [leader, second, third] = simulation.roles(&template);
    let (id, accepted) = rot_before_the_quorum(&mut simulation, roles);
    simulation.hosts[second].up_at = 0;
    simulation.hosts[third].up_at = 0;
    assert!(simulation.until(20_000, |it| it.mail(leader).1 == [id]
        && accepted.lock().is_some()));
    assert_eq!(*accepted.lock(), Some(false));
    assert!(simulation.offer(second, 1_000).is_some());
    simulation.ends_well();
}

#[test]
fn the_log_waits_for_a_silent_node_as_long_as_a_sender_may_wait_there_and_says_so() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 2);
    let roles @ [leader, second, _] = simulation.roles(&template);
    let (id, _) = rot_before_the_quorum(&mut simulation, roles);
    simulation.hosts[second].up_at = 0;

    // Both nodes answer heartbeats, and both know that nothing commits.
    let are_stalled = |it: &Simulation| {
        [leader, second].map(|host| it.replica(host).is_some_and(|it| it.is_stalled()))
    };
    assert!(
        simulation.until(STALL_NOTICED_MS, |it| are_stalled(it) == [true; 2]),
        "green while mail stands"
    );
    let is_named =
        |it: &Simulation| it.replica(leader).unwrap().bodies().report().unreadable == [id];
    assert!(simulation.until(30_000, is_named));
    let is_damaged = |it: &Simulation| it.mail(second).1 == [id];
    assert!(!simulation.until(30_000, is_damaged), "its sender may wait");
    assert!(simulation.until(100_000, is_damaged));
    assert!(simulation.offer(second, 1_000).is_some());
    assert!(simulation.until(2_000, |it| are_stalled(it) == [false; 2]));
    simulation.ends_well();
}
