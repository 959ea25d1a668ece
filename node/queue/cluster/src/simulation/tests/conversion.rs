//! Clusters whose data is of an older release. `cluster-tests/releases/` has real data; here only the level and
//! the store of the bodies are old.

use std::sync::Arc;

use holdfast_ledger::{Kv, level, query};
use holdfast_mail::BodyRef;
use holdfast_storage::{BodyStore, Store};
use holdfast_system::simulated::mix;

use crate::StateHash;
use crate::conversion::log_tail;
use crate::simulation::disk::has_bodies_family;
use crate::simulation::template::{Template, template};
use crate::simulation::{HOSTS, Simulation};

/// The key of the level's row, and its value for level 9.
const OLD_LEVEL: (&[u8], &[u8]) = (&[0x50], &[8, 9]);

fn store_options() -> holdfast_storage::Options {
    holdfast_storage::Options {
        fatal: Arc::new(|why| panic!("{why}")),
        flush_times: Default::default(),
        failures: Default::default(),
    }
}

impl Simulation {
    fn stopped_store(&self, host: usize) -> Store {
        Store::open(&self.hosts[host].dir.join("ledger"), store_options()).unwrap()
    }

    fn stopped_bodies(&self, host: usize) -> BodyStore {
        let ledger = Arc::new(self.stopped_store(host));
        BodyStore::open(
            &self.hosts[host].dir.join("bodies"),
            ledger,
            store_options(),
        )
        .unwrap()
    }

    /// Stops the host, and gives it old bodies and an old level. It may then copy a state whose bodies it lacks.
    fn make_old(&mut self, host: usize) {
        self.power_off(host);
        let downgraded = self.stopped_bodies(host).downgrade(drop).unwrap();
        assert_eq!(downgraded.unreadable, []);
        let store = self.stopped_store(host);
        let mut rows = store.batch();
        rows.put(OLD_LEVEL.0, OLD_LEVEL.1);
        store.commit(rows, &[]).unwrap();
        store.write_out();
        self.hosts[host].spoiled = u64::MAX;
        self.history.lock().hashes.clear();
    }

    /// A cluster that has lost its power just after it acknowledged mail. One follower stopped earlier.
    fn old_cluster(template: &Template, seed: u64) -> (Self, Vec<BodyRef>) {
        let mut simulation = Self::quiet(template, seed);
        let [leader, lagging, _] = simulation.roles(template);
        let mut bodies = vec![simulation.offer(leader, 1_000).unwrap()];
        simulation.power_off(lagging);
        bodies.extend([(); 3].map(|()| simulation.offer(leader, 1_000).unwrap()));
        (0..HOSTS).for_each(|host| simulation.make_old(host));
        let has_tail = |host| {
            log_tail::batches(&simulation.stopped_store(host))
                .unwrap()
                .count()
                > 0
        };
        assert!(has_tail(leader), "no acknowledged message is unapplied");
        (simulation, bodies)
    }

    fn works_with(mut self, bodies: &[BodyRef]) {
        let has_all = |it: &Self, host| {
            it.replica(host).is_some_and(|replica| {
                let has_moved = replica.bodies().store().old_bytes().is_none();
                replica.has_quorum() && replica.is_current() && has_moved
            }) && (bodies.iter()).all(|body| it.has(host, body) && it.can_read(host, body))
        };
        assert!(self.until(60_000, |it| (0..HOSTS).all(|host| has_all(it, host))));
        assert!(self.offer(0, 1_000).is_some());
        let state = |it: &Self, host| {
            let hash = StateHash::compute(&it.replica(host).unwrap().view()).unwrap();
            (hash.applied, hash.hash)
        };
        let applied = |it: &Self, host| *it.replica(host).unwrap().0.applied.borrow();
        assert!(self.until(5_000, |it| {
            (1..HOSTS).all(|host| applied(it, host) == applied(it, 0))
        }));
        for host in 0..HOSTS {
            assert_eq!(state(&self, host), state(&self, 0));
            assert_eq!(self.replica(host).unwrap().level(), level::NEWEST);
        }
        assert_eq!(self.take_exits(), []);
        self.ends_well();
    }
}

#[test]
fn a_conversion_under_crashes_keeps_all_mail_and_ends_with_equal_states() {
    let template = template();
    for seed in 1..=8 {
        let (mut simulation, bodies) = Simulation::old_cluster(&template, seed);
        (0..HOSTS).for_each(|host| simulation.power_on(host));
        let mut rolls = (1..).map(|number| mix(seed << 32 | number));
        let mut roll = |below| rolls.next().unwrap() % below;
        for _ in 0..12 {
            simulation.until(roll(700), |_| false);
            let host = usize::try_from(roll(HOSTS as u64)).unwrap();
            simulation.crash(host, roll(400), true);
        }
        simulation.works_with(&bodies);
    }
}

#[test]
fn nodes_change_nothing_until_all_members_are_there_and_keep_no_old_entry_afterwards() {
    let template = template();
    let (mut simulation, bodies) = Simulation::old_cluster(&template, 2);
    let data = |it: &Simulation, host| {
        let store = it.stopped_store(host);
        (
            store.last_write(),
            log_tail::end(&store).unwrap().0.unwrap().index,
        )
    };
    let before = [0, 1, 2].map(|host| data(&simulation, host));
    for absent in 0..HOSTS {
        let others = (0..HOSTS).filter(|host| *host != absent);
        others.clone().for_each(|host| simulation.power_on(host));
        let runs = |it: &Simulation| (0..HOSTS).any(|host| it.replica(host).is_some());
        assert!(!simulation.until(15_000, runs));
        others.for_each(|host| simulation.power_off(host));
    }
    assert_eq!([0, 1, 2].map(|host| data(&simulation, host)), before);
    for host in &simulation.hosts {
        let is_changed = has_bodies_family(&host.dir);
        assert!(!is_changed, "the earlier release would refuse to start");
    }

    (0..HOSTS).for_each(|host| simulation.power_on(host));
    assert!(simulation.until(20_000, |it| {
        (0..HOSTS).all(|host| it.replica(host).is_some())
    }));
    let last_old = before.iter().map(|(_, last)| *last).max().unwrap();
    for host in 0..HOSTS {
        let bounds = simulation
            .replica(host)
            .unwrap()
            .0
            .store
            .log_bounds()
            .unwrap();
        assert!(
            bounds.is_none_or(|(first, _)| first > last_old),
            "{bounds:?}"
        );
    }
    simulation.works_with(&bodies);
}

#[test]
fn a_node_whose_applied_entries_the_others_lack_keeps_its_data() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 2);
    let [whole, back, away] = simulation.roles(&template);
    simulation.until(1_000, |_| false);
    let image = simulation.disk_image(back);
    simulation.power_off(away);
    let bodies = [(); 10].map(|()| simulation.offer(whole, 1_000).unwrap());
    simulation.make_old(whole);
    simulation.power_off(back);
    simulation.replace_disk(back, &image);
    simulation.power_on(back);
    simulation.power_on(away);
    assert!(simulation.until(5_000, |it| it.replica(back).is_some()));
    for _ in 0..30 {
        simulation.offer(back, 1_000).unwrap();
    }
    simulation.power_on(whole);
    assert!(!simulation.until(10_000, |it| it.replica(whole).is_some()));
    simulation.power_off(whole);
    let view = simulation.stopped_store(whole).view();
    assert!(query::envelope(&view, bodies[0].id).unwrap().is_some());
    drop(view);
    simulation.end();
}

/// Its log has an acknowledged message that the running member lacks.
#[test]
fn a_node_that_missed_a_finalization_copies_a_state_and_keeps_its_later_entries() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 2);
    let [leader, current, old] = simulation.roles(&template);
    simulation.offer(leader, 1_000).unwrap();
    simulation.until(1_000, |_| false);
    // A state that has the finalization is never behind one that lacks it.
    simulation.replica(current).unwrap().0.store.write_out();
    simulation.power_off(current);
    let body = simulation.offer(leader, 1_000).unwrap();
    simulation.power_off(leader);
    simulation.make_old(old);
    let applied = |host| log_tail::applied(&simulation.stopped_store(host)).unwrap();
    let (of_old, of_current) = (applied(old), applied(current));
    simulation.power_on(old);
    simulation.power_on(current);
    let has_body = |it: &Simulation| it.replica(current).is_some() && it.has(current, &body);
    assert!(
        simulation.until(30_000, has_body),
        "{of_old:?}, {of_current:?}"
    );
    simulation.power_on(leader);
    simulation.works_with(&[body]);
}
