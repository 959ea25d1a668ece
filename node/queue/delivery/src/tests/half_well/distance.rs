//! Backlogs for a server that is 10, 90 and 170 ms from the three hosts.

use holdfast_cluster::WanProfile;
use holdfast_mail::Domain;

use super::servers::{Barrier, Step};
use super::{HOSTS, Scene, World, world};

const NEAR: usize = 0;
const MIDDLE: usize = 1;
const FAR: usize = 2;

/// Enough for all connections to have work.
const MAILBOXES: [&str; 20] = [
    "a", "b", "c", "d", "e", "f", "g", "h", "i", "j", "k", "l", "m", "n", "o", "p", "q", "r", "s",
    "t",
];

/// Queues `messages` for each domain, for which one of `hosts` comes first. Then the server returns.
fn backlog(hosts: &[usize], messages: usize, barrier: Option<Barrier>) -> Scene {
    let mut scene = Scene::begin(1, WanProfile::Lan);
    scene.has_one_server = true;
    world(|it| {
        it.servers.are_down = true;
        it.servers.round_trips_ms = [10, 90, 170];
        it.servers.barriers[NEAR] = barrier;
    });
    let domains = scene.add_domains(hosts);
    let leader = scene.leader();
    // A mailbox gets one message at a time, so their ids have the order of the queue.
    for first in (0..messages).step_by(MAILBOXES.len()) {
        let mailboxes = &MAILBOXES[..MAILBOXES.len().min(messages - first)];
        let wanted = world(|it| it.accepted.len()) + mailboxes.len() * domains.len();
        for domain in &domains {
            (mailboxes.iter()).for_each(|local| scene.offer(leader, (local, domain.clone()), 0));
        }
        let is_accepted = |_: &_| world(|it| it.accepted.len() == wanted);
        scene.until(30_000, is_accepted).expect("it is accepted");
    }
    world(|it| it.servers.are_down = false);
    scene
}

#[track_caller]
fn drain(mut scene: Scene, within_ms: u64) -> World {
    let is_drained = |it: &mut World| it.servers.arrived.len() == it.accepted.len();
    scene.within(within_ms, "the backlog arrives", is_drained);
    let world = scene.end();
    let arrivals = &world.servers.arrivals;
    assert_eq!(arrivals.len(), world.accepted.len(), "no duplicate");
    world
}

/// The hosts that have delivered a domain's mail, one after the other.
fn holders(world: &World, domain: &Domain) -> Vec<usize> {
    let arrivals = world.servers.arrivals.iter();
    let mut hosts = Vec::from_iter(arrivals.filter(|it| it.domain == *domain).map(|it| it.host));
    hosts.dedup();
    hosts
}

fn holders_of_first(world: &World) -> Vec<usize> {
    holders(world, &world.servers.arrivals[0].domain)
}

fn delivered_by(world: &World) -> [usize; HOSTS] {
    let arrivals = &world.servers.arrivals;
    [NEAR, MIDDLE, FAR].map(|host| arrivals.iter().filter(|it| it.host == host).count())
}

#[track_caller]
fn assert_in_order(world: &World) {
    let mut arrivals = Vec::from_iter(&world.servers.arrivals);
    arrivals.sort_by_key(|it| (&it.domain, &it.local));
    assert!(arrivals.is_sorted_by_key(|it| (&it.domain, &it.local, it.id)));
}

#[test]
fn a_long_backlog_moves_to_the_nearest_node_once_and_in_order() {
    for first in [MIDDLE, FAR] {
        let world = drain(backlog(&[first], 600, None), 12_000);
        assert_eq!(holders_of_first(&world), [first, NEAR]);
        assert_in_order(&world);
        assert_eq!(world.servers.open_max, 10);
    }
}

#[test]
fn a_small_backlog_stays_and_the_server_sees_no_other_node() {
    let world = drain(backlog(&[FAR], 100, None), 15_000);
    assert!(world.servers.sessions.iter().all(|host| *host == FAR));
}

#[test]
fn the_small_backlogs_of_many_domains_of_one_server_move_together() {
    let hosts = [[FAR; 50], [MIDDLE; 50]].concat();
    let world = drain(backlog(&hosts, 10, None), 25_000);
    let [near, ..] = delivered_by(&world);
    assert!(near > 700, "{:?}", delivered_by(&world));
    assert_in_order(&world);
    for message in &world.servers.arrivals {
        assert!(holders(&world, &message.domain).len() <= 2);
    }
}

#[test]
fn a_near_node_that_the_server_turns_away_before_the_content_gets_no_backlog() {
    for barrier in [
        Barrier::Refused,
        Barrier::PortClosed,
        Barrier::Throttled,
        Barrier::Greylisted(Step::Recipient),
    ] {
        let world = drain(backlog(&[FAR], 320, Some(barrier)), 20_000);
        assert_eq!(holders_of_first(&world), [FAR], "{barrier:?}");
        assert_in_order(&world);
        let sessions = world.servers.sessions.iter().filter(|it| **it == NEAR);
        assert!(sessions.count() <= 1, "{barrier:?}");
    }
}

#[test]
fn a_near_node_that_the_server_treats_worse_hands_the_backlog_back_for_good() {
    for (barrier, holders) in [
        (Barrier::Greylisted(Step::Content), &[FAR][..]),
        (Barrier::ThrottledAfter(50), &[FAR, NEAR, FAR]),
        (Barrier::Delayed, &[FAR, NEAR, FAR]),
    ] {
        let world = drain(backlog(&[FAR], 320, Some(barrier)), 90_000);
        assert_eq!(holders_of_first(&world), holders, "{barrier:?}");
        let tries = world.servers.tries.iter().filter(|it| it.host == NEAR);
        assert!(tries.count() < 60, "{barrier:?}");
    }
}

#[test]
fn the_other_nodes_deliver_again_when_the_near_node_dies() {
    let mut scene = backlog(&[FAR; 80], 10, None);
    scene.within(20_000, "the backlog has moved", |it| {
        delivered_by(it)[NEAR] > 100
    });
    scene.stage.crash(NEAR, 600_000);
    let is_drained = |it: &mut World| it.servers.arrived.len() == it.accepted.len();
    scene.within(70_000, "the backlog arrives", is_drained);
    scene.end();
}
