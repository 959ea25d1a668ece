//! One case at a time. The rules are checked in each.

use std::collections::BTreeSet;

use holdfast_cluster::WanProfile;
use holdfast_cluster::simulation::stage::{Ailment, Stage};
use holdfast_ledger::query;
use holdfast_mail::Domain;

use super::people::{NEW_PORT, STOPS};
use super::rules::{self, OBEYED_AFTER, WAIT_MAX};
use super::servers::{ANN, Barrier, FULL, GREYLISTS, HANGS_UP, Step, Transaction};
use super::{HOSTS, LARGE, Scene, World, world};
use crate::scheduler::DOMAINS_MAX;

pub(super) fn nothing_waits(world: &mut World) -> bool {
    rules::waiting(world).is_empty()
}

pub(super) fn hosts(transactions: &[Transaction]) -> Vec<usize> {
    transactions.iter().map(|it| it.host).collect()
}

/// The host that has the lease of a domain, as far as `host` knows.
fn holder(stage: &Stage, host: usize, domain: &Domain) -> Option<usize> {
    let lease = query::lease(&stage.replica(host)?.view(), domain).unwrap()?;
    stage.nodes().iter().position(|node| *node == lease.node)
}

/// The servers are down, and a follower has the leases. It falls behind, people stop its mail, and the servers return.
fn a_node_that_is_behind_obeys(ailment: Ailment) {
    let mut scene = Scene::begin(0, WanProfile::Lan);
    let leader = scene.leader();
    let behind = (scene.leader() + 1) % HOSTS;
    let domains = scene.add_domains(&[behind; STOPS.len() + 1]);
    world(|it| it.servers.are_down = true);
    scene.send(ANN, &domains, 0);
    let has_all = |stage: &Stage| {
        domains
            .iter()
            .all(|it| holder(stage, behind, it) == Some(behind))
    };
    scene.until(5_000, has_all).expect("its leases");

    scene.stage.ail(behind, Some(ailment));
    let is_low = |stage: &Stage| stage.replica(behind).is_some_and(|it| it.disk_low());
    let has_begun = |stage: &Stage| ailment != Ailment::DiskFull || is_low(stage);
    scene.until(10_000, has_begun).expect("the ailment");
    // This message stays queued, and the node's log stops before it.
    scene.send(ANN, &domains[..1], LARGE);
    for (stop, domain) in STOPS.into_iter().zip(&domains) {
        scene.order(leader, stop, domain, None);
    }
    scene.pass(OBEYED_AFTER + 500);
    let state = scene.stage.replica(behind).unwrap().view();
    let pause = query::policy(&state, &domains[0]).unwrap().pause();
    assert!(pause.is_none(), "the node is not behind");
    drop(state);

    world(|it| it.servers.are_down = false);
    scene.pass(5_000);
    scene.until(10_000, |_| world(nothing_waits));
    let world = scene.end();
    assert!(world.orders.iter().all(|it| it.confirmed_at.is_some()));
    let arrivals = world.servers.arrivals.iter();
    let arrivals: BTreeSet<_> = arrivals
        .map(|it| (&it.domain, it.port == NEW_PORT))
        .collect();
    assert_eq!(arrivals, [(&domains[3], true), (&domains[4], false)].into());
    assert!(!hosts(&world.servers.arrivals).contains(&behind));
}

#[test]
fn a_node_with_a_full_disk_obeys_commands_and_another_one_delivers() {
    a_node_that_is_behind_obeys(Ailment::DiskFull);
}

#[test]
fn a_node_on_a_slow_line_obeys_commands_and_another_one_delivers() {
    a_node_that_is_behind_obeys(Ailment::LineSlow);
}

#[test]
fn mail_does_not_wait_at_a_node_that_is_blocked_after_a_delivery() {
    let unknown_words = Barrier::Words {
        at: Step::Recipient,
        seed: 0,
    };
    for barrier in [Barrier::Refused, Barrier::PortClosed, unknown_words] {
        let mut scene = Scene::begin(0, WanProfile::Lan);
        let domains = scene.add_domains(&[0]);
        scene.send(ANN, &domains, 0);
        scene.within(5_000, "the first letter arrives", nothing_waits);
        // The node closes its connection.
        scene.pass(5_000);

        world(|it| it.servers.barriers[0] = Some(barrier));
        scene.send(ANN, &domains, 0);
        scene.until(WAIT_MAX + 1_000, |_| world(nothing_waits));
        let deliverers = hosts(&scene.end().servers.arrivals);
        assert!(matches!(deliverers[..], [0, 1 | 2]), "{deliverers:?}");
    }
}

#[test]
fn mail_goes_by_the_one_node_that_the_server_takes_it_from() {
    use Barrier::{PortClosed, Refused};

    let mut scene = Scene::begin(0, WanProfile::Lan);
    // A server without a session may only be restarting, so the other nodes are asked after ten seconds.
    for (barriers, ms) in [
        ([Some(Refused), Some(Refused), None], 5_000),
        ([Some(PortClosed), None, Some(Refused)], 15_000),
    ] {
        world(|it| it.servers.barriers = barriers);
        let before = world(|it| it.servers.arrivals.len());
        let domains = scene.add_domains(&[0, 1, 2]);
        scene.send(ANN, &domains, 0);
        scene.within(ms, "all letters arrive", nothing_waits);
        let fit = barriers.iter().position(Option::is_none).unwrap();
        assert_eq!(world(|it| hosts(&it.servers.arrivals[before..])), [fit; 3]);
        for host in (0..HOSTS).filter(|host| *host != fit) {
            let blocks = scene.blocks(host);
            let block = blocks
                .iter()
                .find(|it| it.destination == domains[host].as_str());
            let is_refused = barriers[host] == Some(Refused);
            assert_eq!(
                block.map(|it| it.is_refused),
                Some(is_refused),
                "{blocks:?}"
            );
        }
    }
    scene.end();
}

/// A proxy in front of a server that is down closes connections at once, and so does a firewall in front of one node.
#[test]
fn connections_that_end_before_the_greeting_are_tried_as_often_after_minutes() {
    let mut scene = Scene::begin(0, WanProfile::Lan);
    scene.waits.may_need_probes = true;
    let domains = scene.add_domains(&[0, 1]);
    world(|it| (it.servers.are_down, it.servers.barriers[1]) = (true, Some(Barrier::PortClosed)));
    scene.send(ANN, &domains, 0);
    scene.pass(180_000);

    world(|it| it.servers.are_down = false);
    scene.within(5_000, "the node that gets through delivers", |world| {
        !rules::waiting(world).contains(&domains[0])
    });
    scene.within(65_000, "the other one gives its domain away", nothing_waits);
    scene.end();
}

#[test]
fn an_election_costs_the_survivors_nothing_and_the_domains_of_the_dead_node_seconds() {
    the_leader_dies(7_000, |scene, domain| {
        let lease = |stage: &Stage, host| {
            query::lease(&stage.replica(host).unwrap().view(), domain).unwrap()
        };
        let leader = scene.leader();
        let first = lease(&scene.stage, leader);
        let is_renewed = |stage: &Stage| {
            let now = lease(stage, leader);
            now != first && (0..HOSTS).all(|host| lease(stage, host) == now)
        };
        scene.until(3_000, is_renewed).expect("a renewal");
    });
}

/// The survivors may apply the dead node's last renewal only after the election. Its six seconds count from then.
#[test]
fn a_renewal_that_is_under_way_delays_the_takeover_by_one_lease_at_most() {
    the_leader_dies(8_000, |_, _| {});
}

/// `takeover_ms` counts from the election. `before_death` gets one of the leader's domains.
fn the_leader_dies(takeover_ms: u64, before_death: impl FnOnce(&mut Scene, &Domain)) {
    let mut scene = Scene::begin(0, WanProfile::Global);
    let dead = scene.leader();
    let survivor = (scene.leader() + 1) % HOSTS;
    let domains = scene.add_domains(&[0, 1, 2, 0, 1, 2]);
    world(|it| it.servers.answer_ms = 12_000);
    scene.send(ANN, &domains, 0);
    scene.within(5_000, "all letters wait for their answers", nothing_waits);
    let first = world(|it| it.servers.arrivals.clone());
    let (orphans, others): (Vec<_>, Vec<_>) = first.iter().partition(|it| it.host == dead);
    assert_eq!((orphans.len(), others.len()), (2, 4));

    before_death(&mut scene, &domains[dead]);
    scene.stage.crash(dead, 3_600_000);
    let is_led = |stage: &Stage| stage.leader(survivor).is_some_and(|host| host != dead);
    scene.until(10_000, is_led).expect("an election");
    scene.within(
        takeover_ms,
        "the dead node's letters are sent again",
        |world| {
            let again = &world.servers.arrivals[first.len()..];
            orphans
                .iter()
                .all(|orphan| again.iter().any(|it| it.id == orphan.id))
        },
    );
    let is_empty = |stage: &Stage| {
        let view = stage.replica(survivor).unwrap().view();
        query::total(&view).unwrap().messages == 0
    };
    scene.until(20_000, is_empty).expect("an empty queue");
    let servers = scene.end().servers;
    for message in others {
        let copies = servers.arrivals.iter().filter(|it| it.id == message.id);
        assert_eq!(copies.count(), 1, "a survivor's letter was repeated");
        assert!(
            servers.answered.contains(&message.id),
            "a survivor was cut off"
        );
    }
}

#[test]
fn a_server_that_greylists_sees_the_same_node_again() {
    let mut scene = Scene::begin(0, WanProfile::Lan);
    let domains = scene.add_domains(&[0, 0]);
    scene.send(GREYLISTS, &domains[..1], 0);
    scene.within(75_000, "the message arrives", |world| {
        world.servers.arrived.len() == 1
    });
    let sessions = world(|it| it.servers.sessions.clone());
    assert!(sessions.iter().all(|host| *host == 0), "{sessions:?}");

    // Also the node that has the message from a refused one.
    world(|it| (it.servers.barriers[0], it.servers.tries) = (Some(Barrier::Refused), Vec::new()));
    scene.send(GREYLISTS, &domains[1..], 0);
    scene.within(75_000, "the message arrives", |world| {
        world.servers.arrived.len() == 2
    });
    let mut tries = hosts(&scene.end().servers.tries);
    assert!(tries.len() > 2, "{tries:?}");
    tries.dedup();
    assert!(matches!(tries[..], [0, 1 | 2]), "{tries:?}");
}

/// A node alone would try after one minute, and again two minutes later.
#[test]
fn a_server_that_refuses_all_nodes_is_asked_once_by_each_and_then_no_faster_than_by_one() {
    let mut scene = Scene::begin(0, WanProfile::Lan);
    let domains = scene.add_domains(&[0]);
    world(|it| it.servers.barriers = [Some(Barrier::Refused); HOSTS]);
    scene.send(ANN, &domains, 0);
    scene.within(5_000, "each node tries", |world| {
        world.servers.tries.len() == HOSTS
    });
    let sessions = world(|it| it.servers.sessions.len());
    // Before each move, the nodes that are left open a session.
    assert_eq!(sessions, HOSTS + 2 + 1);
    scene.pass(70_000);
    let view = scene.stage.replica(0).unwrap().view();
    assert_eq!(query::pending(&view, &domains[0]).unwrap(), 1);
    drop(view);
    let servers = scene.end().servers;
    assert_eq!(BTreeSet::from_iter(hosts(&servers.tries)).len(), HOSTS);
    assert_eq!(
        (servers.tries.len(), servers.sessions.len()),
        (HOSTS, sessions)
    );
}

#[test]
fn a_message_in_doubt_waits_although_its_domain_moves_to_another_node() {
    let mut scene = Scene::begin(0, WanProfile::Lan);
    let domains = scene.add_domains(&[0]);
    scene.send(HANGS_UP, &domains, 0);
    scene.within(5_000, "the message arrives", |world| {
        world.servers.arrived.len() == 1
    });
    scene.pass(5_000);
    // The silence may be the node's fault, so another one has the next try.
    let next = holder(&scene.stage, 0, &domains[0]).expect("a holder");
    assert_ne!(next, 0);

    world(|it| it.servers.barriers[next] = Some(Barrier::Refused));
    scene.send(ANN, &domains, 0);
    scene.within(5_000, "the next letter arrives", nothing_waits);
    scene.pass(10_000);
    let tries = scene.end().servers.tries;
    let in_doubt = tries.iter().filter(|it| it.local == HANGS_UP);
    assert_eq!(in_doubt.count(), 1, "{tries:?}");
}

#[test]
fn a_healthy_domain_is_served_while_more_domains_defer_than_a_node_has_slots() {
    const DEFERRING: usize = DOMAINS_MAX + 4;
    let mut scene = Scene::begin(0, WanProfile::Lan);
    let leader = scene.leader();
    let domains = scene.add_domains(&[leader; DEFERRING + 1]);
    let (healthy, deferring) = domains.split_at(1);
    // The other nodes would take the domains that find no delivery slot.
    for other in (0..HOSTS).filter(|host| *host != leader) {
        world(|it| it.servers.stops[other].cancel());
    }
    scene.send(FULL, deferring, 0);
    scene.within(60_000, "each domain is tried", |world| {
        BTreeSet::from_iter(world.servers.tries.iter().map(|it| it.id)).len() == DEFERRING
    });
    scene.send(ANN, healthy, 0);
    scene.within(10_000, "the healthy domain's letter arrives", nothing_waits);
    let tries = hosts(&scene.end().servers.tries);
    assert!(tries.iter().all(|host| *host == leader));
}
