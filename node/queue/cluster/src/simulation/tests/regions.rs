//! How long senders wait if the nodes are far apart, and which node leads then.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::{Instant, sleep};

use crate::Replica;
use crate::membership::hand_over;
use crate::simulation::quiet::undelivered;
use crate::simulation::template::template;
use crate::simulation::{HOSTS, Simulation};

/// The simulated network adds up to 20 ms to each way, and holds up a stream for each lost packet.
const ROUND_TRIP: Duration = Duration::from_millis(320);

/// Twelve sessions. Each pauses between its messages, or they would fall into step with the round trips.
async fn median_wait(replica: Replica) -> Duration {
    let session = || async {
        let mut waits = Vec::new();
        for _ in 0..20 {
            let [pause] = holdfast_system::random();
            sleep(ROUND_TRIP * u32::from(pause) / 256).await;
            let began = Instant::now();
            undelivered(replica.clone(), 10_000).await.expect("250");
            waits.push(began.elapsed());
        }
        waits
    };
    let mut waits = join_all((0..12).map(|_| session())).await.concat();
    waits.sort();
    waits[waits.len() / 2]
}

/// The median wait at each host, while all three get mail.
fn medians(simulation: &mut Simulation, hosts: [usize; HOSTS]) -> Vec<Duration> {
    let sending = hosts.map(|host| {
        simulation.on(host, 1_000, |replica| async move {
            Some(tokio::spawn(median_wait(replica)))
        })
    });
    let mut medians = Vec::new();
    for (host, sending) in hosts.into_iter().zip(sending) {
        let median = simulation.on(host, 90_000, |_| sending.flatten().unwrap());
        medians.push(median.unwrap().unwrap());
    }
    medians
}

#[test]
fn followers_that_cannot_reach_each_other_fetch_the_bodies_of_many_entries_at_once() {
    let template = template();
    let mut simulation = Simulation::on_three_continents(&template, 1);
    let hosts @ [_, one, other] = simulation.roles(&template);
    simulation.switch.cut(one, other);
    simulation.switch.cut(other, one);
    let medians = medians(&mut simulation, hosts);
    simulation.end();
    let is_short = |median: &Duration| *median < 10 * ROUND_TRIP;
    assert!(medians.iter().all(is_short), "{medians:?}");
}

#[test]
fn a_message_waits_for_one_round_trip_of_the_leader_and_for_the_way_there() {
    let template = template();
    let mut simulation = Simulation::on_three_continents(&template, 1);
    let hosts = simulation.roles(&template);
    let medians = medians(&mut simulation, hosts);
    simulation.end();
    let floors = [1, 2, 2].map(|round_trips| ROUND_TRIP * round_trips);
    let is_near = |(median, floor): (&Duration, Duration)| *median <= floor * 5 / 4;
    assert!(medians.iter().zip(floors).all(is_near), "{medians:?}");
}

#[test]
fn the_node_in_the_middle_becomes_the_leader_once_unless_an_operator_wants_another() {
    let template = template();
    let mut simulation = Simulation::on_three_continents(&template, 1);
    let [far, middle, other] = simulation.roles(&template);
    simulation.switch.set_distance_between(middle, other, 50);
    simulation.switch.set_distance_between(middle, far, 60);
    let node = |host: usize| template.identities[host].node_id;
    let leads = |simulation: &Simulation, host| {
        (0..HOSTS).all(|it| simulation.replica(it).unwrap().leader() == Some(node(host)))
    };
    let has_moved = simulation.until(120_000, |it| leads(it, middle));
    let moves_on = simulation.until(100_000, |it| !leads(it, middle));

    let wanted = Some(node(other));
    let handed_over = simulation.on(other, 30_000, move |replica| async move {
        hand_over(&replica, wanted).await
    });
    assert!(simulation.until(5_000, |it| leads(it, other)));
    let moves_back = simulation.until(100_000, |it| !leads(it, other));
    simulation.end();
    assert!(matches!(handed_over, Some(Ok(()))));
    assert_eq!((has_moved, moves_on, moves_back), (true, false, false));
}
