//! Slow links and large bodies. The speed is that of each connection.

use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use holdfast_ledger::query;
use holdfast_mail::MessageId;
use tokio::time::{Instant, sleep};

use crate::Replica;
use crate::simulation::Simulation;
use crate::simulation::faults::Kind;
use crate::simulation::quiet::undelivered;
use crate::simulation::template::template;

/// The size of the body, bytes.
const LARGE: usize = 40 << 20;

/// The speed of the link, bytes per millisecond: eight megabits a second.
const LINE: u64 = 1_000;

/// Time for three transfers of the body, milliseconds.
const WAIT_MAX_MS: u64 = 130_000;

#[test]
fn a_node_gets_a_large_body_over_a_slow_line() {
    const AWAY: usize = 2;
    let template = template();
    let mut simulation = Simulation::quiet(&template, 1);
    simulation.strike(Kind::Isolate { host: AWAY, ms: 0 });
    // Another node is leader, if it was the one that is away.
    let away = template.identities[AWAY].node_id;
    let led = |simulation: &Simulation| {
        let led = |it: Replica| it.has_quorum() && it.leader() != Some(away);
        (0..AWAY).all(|host| simulation.replica(host).is_some_and(led))
    };
    assert!(simulation.until(30_000, led));
    let body = simulation.offer(0, LARGE).unwrap();
    for other in 0..AWAY {
        simulation.switch.slow(other, AWAY, LINE);
    }
    simulation.switch.heal();
    let came = simulation.until(WAIT_MAX_MS, |it| it.has(AWAY, &body));
    simulation.end();
    assert!(came);
}

/// Bytes per millisecond.
const fn megabits(a_second: u64) -> u64 {
    a_second * 125
}

/// Sends messages in parallel sessions. Returns the time of each message, sorted.
async fn send(replica: Replica, sessions: usize, messages: usize, bytes: usize) -> Vec<Duration> {
    let session = || async {
        let mut times = Vec::new();
        for _ in 0..messages {
            let began = Instant::now();
            undelivered(replica.clone(), bytes).await.expect("250");
            times.push(began.elapsed());
        }
        times
    };
    let mut times = join_all((0..sessions).map(|_| session())).await.concat();
    times.sort();
    times
}

#[test]
fn a_slow_third_node_sets_no_pace_and_catches_up_by_itself() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 1);
    let [leader, other, third] = simulation.roles(&template);
    let mean = |simulation: &mut Simulation| {
        let times = simulation.on(leader, 60_000, |it| send(it, 12, 25, 200_000));
        times.unwrap().iter().sum::<Duration>() / 300
    };
    // Two nodes alone are the measure: with three, the quicker of two answers counts.
    simulation.strike(Kind::Isolate { host: third, ms: 0 });
    let alone = mean(&mut simulation);
    simulation.switch.heal();
    let has_all = |simulation: &Simulation| {
        let total = |host| query::total(&simulation.replica(host).unwrap().view()).unwrap();
        total(third) == total(leader)
    };
    assert!(simulation.until(60_000, has_all));

    simulation.switch.slow(leader, third, megabits(16));
    simulation.switch.slow(other, third, megabits(16));
    let beside_it = mean(&mut simulation);
    let came = simulation.until(90_000, has_all);
    simulation.end();
    assert!(beside_it <= alone * 10 / 9, "{beside_it:?}, {alone:?}");
    assert!(came);
}

#[test]
fn an_entry_in_a_stream_waits_for_its_body() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 1);
    let [leader, other, away] = simulation.roles(&template);
    simulation.strike(Kind::Isolate { host: away, ms: 0 });
    simulation.switch.slow(leader, other, megabits(4));
    let is_there = [1_000, 1_000, 200_000].map(|bytes| {
        let body = simulation.offer(leader, bytes).unwrap();
        let other = simulation.replica(other).unwrap();
        other.bodies().present(body.id).unwrap()
    });
    simulation.end();
    assert_eq!(is_there, [true; 3]);
}

#[test]
fn small_messages_overtake_a_large_one() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 1);
    let [leader, followers @ ..] = simulation.roles(&template);
    for to in followers {
        simulation.switch.slow(leader, to, megabits(40));
    }
    let times = simulation.on(leader, 60_000, |replica| async move {
        let large = tokio::spawn(undelivered(replica.clone(), 25_000_000));
        sleep(Duration::from_millis(500)).await;
        let times = send(replica, 1, 20, 10_000).await;
        (times, large.is_finished(), large.await.unwrap())
    });
    simulation.end();
    let (times, was_finished, large) = times.unwrap();
    assert!(!was_finished && large.is_some());
    // A lost packet takes a quarter of a second, and the large body's window more than three.
    assert!(times[19] < Duration::from_millis(600), "{times:?}");
    assert!(times[10] < Duration::from_millis(100), "{times:?}");
}

#[test]
fn many_large_messages_wait_for_their_turn_on_a_slow_link_for_longer_than_a_minute() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 1);
    let [leader, other, away] = simulation.roles(&template);
    simulation.strike(Kind::Isolate { host: away, ms: 0 });
    simulation.switch.slow(leader, other, megabits(12));
    let times = simulation.on(leader, 200_000, |it| send(it, 40, 1, 3_000_000));
    simulation.end();
    let times = times.expect("all get 250");
    assert!(times[39] > Duration::from_secs(60), "{times:?}");
}

#[test]
fn all_senders_finish_who_are_in_the_middle_of_a_large_message_at_once() {
    const SENDERS: usize = 300;
    let template = template();
    let mut simulation = Simulation::quiet(&template, 1);
    let stored = simulation.on(0, 30_000, |replica| async move {
        let content = Bytes::from(vec![b'x'; holdfast_storage::CHUNK_BYTES]);
        let begin = |_| {
            let id = MessageId::new(crate::now(), crate::random_id());
            let mut writer = replica.bodies().begin(id);
            writer.write(content.clone()).unwrap();
            writer
        };
        let writers = Vec::from_iter((0..SENDERS).map(begin));
        // The peers get all beginnings before any end.
        sleep(Duration::from_secs(10)).await;
        let ends = join_all(writers.into_iter().map(|writer| writer.finish())).await;
        ends.iter().flatten().count()
    });
    simulation.end();
    assert_eq!(stored, Some(SENDERS));
}

#[test]
fn a_large_body_is_sent_again_when_its_only_peer_comes_back() {
    let template = template();
    let mut simulation = Simulation::quiet(&template, 1);
    let [leader, other, away] = simulation.roles(&template);
    simulation.strike(Kind::Isolate { host: away, ms: 0 });
    simulation.switch.slow(leader, other, megabits(8));
    let sending = simulation.on(leader, 1_000, |replica| async move {
        Some(tokio::spawn(undelivered(replica, 3_000_000)))
    });
    simulation.until(1_000, |_| false);
    simulation.crash(other, 500, false);
    let accepted = simulation.on(leader, 90_000, |_| sending.flatten().unwrap());
    simulation.end();
    assert!(accepted.unwrap().unwrap().is_some());
}
