//! Neither state nor log nor disk grow with the age of a cluster.

use std::time::Duration;

use futures::future::join_all;
use holdfast_ledger::{Command, SWEEP_ANSWERS_MAX, query};
use holdfast_mail::{Domain, MessageId};

use super::catch_up::deliver;
use crate::Replica;
use crate::simulation::disk::allocated;
use crate::simulation::faults::Kind;
use crate::simulation::quiet::{DOMAIN, undelivered};
use crate::simulation::senders::propose;
use crate::simulation::template::{Template, template};
use crate::simulation::{HOSTS, SNAPSHOT_EVERY, Simulation};

/// Runs with an odd seed keep a short log.
const SEED: u64 = 1;

const HOUR_MS: u64 = 3_600_000;

/// The mail of a day, and the size of each message.
const MESSAGES: usize = 20;
const MESSAGE_BYTES: usize = 50_000;

/// The disk space of a self-test's body.
const SELF_TEST_BYTES: u64 = 4096;

/// What a host keeps.
#[derive(Debug)]
struct Kept {
    rows: usize,
    entries: u64,
    bodies: usize,
    with_self_tests: usize,
    body_bytes: u64,
    snapshot_bytes: u64,
}

#[test]
fn after_a_month_of_mail_state_and_disk_are_as_small_as_before() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, SEED);
    // Some rows come with the first message, and stay.
    simulation.day_of_mail(&template, 1);
    simulation.rest(3);
    let before = simulation.kept(0);
    for day in 4..34 {
        simulation.day_of_mail(&template, day);
    }
    let busy = simulation.kept(0);
    // More than one step of a sweep checks.
    let cached = simulation.on(0, 90_000, |replica| async move {
        let answers =
            (0..3 * SWEEP_ANSWERS_MAX).map(|number| propose(&replica, unknown(&replica, number)));
        join_all(answers).await.iter().all(Result::is_ok)
    });
    assert_eq!(cached, Some(true));
    simulation.rest(36);
    simulation.an_hour_passes();
    let after: Vec<Kept> = (0..HOSTS).map(|host| simulation.kept(host)).collect();
    simulation.end();

    // The bodies of the last minute are still there.
    let days = (10 * MESSAGES * MESSAGE_BYTES) as u64;
    assert!(busy.body_bytes > days, "{busy:?}");
    for after in after {
        let both = format!("{before:?} before, {after:?} after");
        // Fingerprints have a table of fixed size, and usage and the verify cache a row for the domain.
        assert!(after.rows <= before.rows + 30 * MESSAGES + 2, "{both}");
        assert!(after.entries <= 2 * SNAPSHOT_EVERY, "{both}");
        assert_eq!((after.bodies, after.snapshot_bytes), (0, 0), "{both}");
        assert!(after.with_self_tests <= 3 * HOSTS, "{both}");
        let self_tests = after.with_self_tests as u64 * SELF_TEST_BYTES;
        assert!(after.body_bytes <= self_tests, "{both}");
    }
}

#[test]
fn a_quiet_node_deletes_a_body_whose_message_was_never_proposed() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, SEED);
    simulation.on(0, 5_000, |replica| async move {
        let mut body = replica.bodies().begin(MessageId::new(crate::now(), 7));
        body.write("abandoned".into()).unwrap();
        body.finish().await.unwrap()
    });
    simulation.set_day(2);
    let bodies = |it: &Simulation| [0, 1, 2].map(|host| it.kept(host).bodies);
    assert_eq!(bodies(&simulation), [1; HOSTS]);
    simulation.an_hour_passes();
    assert_eq!(bodies(&simulation), [0; HOSTS]);
    simulation.end();
}

/// Otherwise clients that break off large messages would fill the disks.
#[test]
fn the_space_of_a_body_that_breaks_off_returns_on_all_nodes() {
    const MIB: u64 = 1 << 20;
    let template = template();
    let mut simulation = Simulation::quiet(&template, SEED);
    simulation.on(0, 0, |replica| async move {
        let mut body = replica.bodies().begin(MessageId::new(crate::now(), 7));
        body.write(vec![b'x'; 4 << 20].into()).unwrap();
        tokio::time::sleep(Duration::from_secs(5)).await;
    });
    let used = |it: &Simulation, host: usize| allocated(&it.hosts[host].dir.join("bodies"));
    assert!(simulation.until(5_000, |it| (0..HOSTS).all(|host| used(it, host) > MIB)));
    assert!(simulation.until(15_000, |it| {
        (0..HOSTS).all(|host| used(it, host) < MIB / 10)
    }));
    simulation.ends_well();
}

#[test]
fn a_node_that_restarts_often_shortens_its_log_and_writes_no_snapshot() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, SEED);
    for _ in 0..8 {
        for _ in 0..SNAPSHOT_EVERY / 2 {
            simulation.on(0, 30_000, |replica| async move {
                propose(&replica, Command::Note).await
            });
        }
        simulation.strike(Kind::Blackout { ms: 100 });
        simulation = simulation.settle();
    }
    let kept = simulation.kept(0);
    simulation.end();
    assert!(
        kept.entries <= SNAPSHOT_EVERY && kept.snapshot_bytes == 0,
        "{kept:?}"
    );
}

/// The primary does not know a name.
fn unknown(replica: &Replica, number: usize) -> Command {
    Command::CacheAnswer {
        domain: Domain::parse(DOMAIN).unwrap(),
        name: format!("guess{number}"),
        node: replica.me().id,
        takes: false,
        reply: "550 5.1.1 unknown".into(),
    }
}

impl Simulation {
    /// Sets all clocks to this day after the start, and gives the leader time to notice.
    fn set_day(&mut self, day: u64) {
        let ms = (day * 24 * HOUR_MS).try_into().unwrap();
        for host in 0..HOSTS {
            self.strike(Kind::Skew { host, ms });
        }
        self.until(3_000, |_| false);
    }

    fn day_of_mail(&mut self, template: &Template, day: u64) {
        self.set_day(day);
        let [leader, ..] = self.roles(template);
        let delivered = self.on(leader, 90_000, |replica| async move {
            let bodies =
                join_all((0..MESSAGES).map(|_| undelivered(replica.clone(), MESSAGE_BYTES))).await;
            let messages: Vec<MessageId> = bodies.iter().flatten().map(|body| body.id).collect();
            deliver(&replica, &messages).await;
            (
                messages.len(),
                query::total(&replica.view()).unwrap().messages,
            )
        });
        assert_eq!(delivered, Some((MESSAGES, 0)));
    }

    /// No mail comes until this day. Bodies are deleted a minute after their message.
    fn rest(&mut self, day: u64) {
        self.set_day(day);
        self.until(65_000, |_| false);
    }

    /// All hosts stand still for an hour, and then do the work that is due.
    fn an_hour_passes(&mut self) {
        self.now += HOUR_MS;
        self.until(20_000, |_| false);
    }

    fn kept(&self, host: usize) -> Kept {
        let replica = self.replica(host).unwrap();
        let dir = &self.hosts[host].dir;
        let log = replica.0.store.log_bounds().unwrap();
        Kept {
            rows: replica.view().rows().count(),
            entries: log.map_or(0, |(first, last)| last + 1 - first),
            bodies: replica.bodies().ids_of_mail().len(),
            with_self_tests: replica
                .bodies()
                .store()
                .ids(None, usize::MAX)
                .unwrap()
                .len(),
            body_bytes: allocated(&dir.join("bodies")),
            snapshot_bytes: allocated(&dir.join("snapshots")),
        }
    }
}
