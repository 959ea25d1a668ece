//! Without a fault, no message waits for a timer. The nodes record each wait for a body that a timer has ended. Other
//! timers show in the senders' waits, which are compared with the round trips. No packet is lost here.

use std::time::Duration;

use futures::future::join_all;
use holdfast_mail::{Address, Envelope, Recipient};
use holdfast_system::random;
use tokio::time::{Instant, sleep};

use crate::Replica;
use crate::acceptor::{Outcome, Sender};
use crate::simulation::Simulation;
use crate::simulation::quiet::{DOMAIN, undelivered};
use crate::simulation::template::{Template, template, template_of};

/// One way between neighbouring regions, and to another continent, milliseconds.
const NEAR_MS: u64 = 10;
const FAR_MS: u64 = 140;

/// The longest round trip: the simulated network adds up to 20 ms to each way.
const ROUND_TRIP: Duration = Duration::from_millis(2 * (FAR_MS + 20));

const SMALL: usize = 10_000;
const LARGE: usize = 1_000_000;
const MIXED: &[usize] = &[2_000, SMALL, SMALL, SMALL, 200_000, 300_000, LARGE, LARGE];

/// A message's size, and the time from its last byte to its answer.
type Wait = (usize, Duration);

#[derive(Clone, Copy)]
struct Load {
    sessions: usize,
    messages: usize,
    sizes: &'static [usize],
}

/// Sends a message in parts of these sizes, with a pause before each.
async fn send(replica: &Replica, parts: &[usize], pause: Duration) -> Wait {
    let to = Address::parse(&format!("a@{DOMAIN}"), false).unwrap();
    let mut draft = replica.acceptor().begin();
    for bytes in parts {
        sleep(pause).await;
        draft.write(vec![b'x'; *bytes].into()).unwrap();
    }
    let began = Instant::now();
    let envelope = |body| Envelope::new(body, vec![Recipient::new(to)]);
    let outcome = draft.commit(Sender::default(), envelope).await;
    assert!(matches!(outcome, Outcome::Accepted(_)));
    (parts.iter().sum(), began.elapsed())
}

async fn sessions(replica: Replica, load: Load) -> Vec<Wait> {
    let session = || async {
        let mut waits = Vec::new();
        for _ in 0..load.messages {
            let [size, pause] = random();
            let size = load.sizes[usize::from(size) % load.sizes.len()];
            // A few senders are so slow that their bodies seem to stall.
            let pause = Duration::from_millis(if pause < 8 { 2_500 } else { pause.into() });
            waits.push(send(&replica, &[size / 2; 2], pause).await);
        }
        waits
    };
    join_all((0..load.sessions).map(|_| session()))
        .await
        .concat()
}

/// A cluster between continents. The nodes are numbered from the leader, which is 0.
struct Regions {
    simulation: Simulation,
    hosts: Vec<usize>,
}

impl Regions {
    fn new(template: &Template, seed: u64) -> Self {
        let mut simulation = Simulation::on_three_continents(template, seed);
        simulation.switch.set_lossless();
        // All streams connect.
        simulation.until(4_000, |_| false);
        let mut hosts = Vec::from_iter(0..simulation.hosts.len());
        hosts.rotate_left(simulation.roles(template)[0]);
        Self { simulation, hosts }
    }

    /// These nodes are near each other, and all others are far away.
    fn set_neighbours(&self, near: &[usize]) {
        for (one, from) in self.hosts.iter().enumerate() {
            for (other, to) in self.hosts.iter().enumerate() {
                let is_near = near.contains(&one) && near.contains(&other);
                let ms = if is_near { NEAR_MS } else { FAR_MS };
                self.simulation.switch.set_distance_between(*from, *to, ms);
            }
        }
    }

    /// Sends mail to these nodes at the same time. Returns the waits, the longest last.
    fn load(&mut self, nodes: &[usize], load: Load) -> Vec<Wait> {
        let mut sending = Vec::new();
        for host in nodes.iter().map(|node| self.hosts[*node]) {
            let start = move |replica| async move { Some(tokio::spawn(sessions(replica, load))) };
            sending.push((
                host,
                self.simulation.on(host, 1_000, start).flatten().unwrap(),
            ));
        }
        let mut waits = Vec::new();
        for (host, sending) in sending {
            waits.extend(
                self.simulation
                    .on(host, 60_000, |_| sending)
                    .unwrap()
                    .unwrap(),
            );
        }
        waits.sort_by_key(|(_, wait)| *wait);
        waits
    }

    /// Lets all nodes catch up, and returns the waits that timers have ended since the last call.
    fn timeouts(&mut self) -> Vec<(usize, &'static str)> {
        let applied = |it: &Simulation, host| *it.replica(host).unwrap().0.applied.borrow();
        let last = applied(&self.simulation, self.hosts[0]);
        let have_all = |it: &Simulation| self.hosts.iter().all(|host| applied(it, *host) >= last);
        assert!(self.simulation.until(60_000, have_all));
        let mut timeouts = Vec::new();
        for (node, host) in self.hosts.iter().enumerate() {
            let own = self
                .simulation
                .replica(*host)
                .unwrap()
                .bodies()
                .take_timeouts();
            timeouts.extend(own.into_iter().map(|awaited| (node, awaited)));
        }
        timeouts
    }
}

/// Plays mail of mixed sizes for each pair of neighbours and of nodes that get the mail.
fn play(template: &Template, seed: u64, scenes: &[(&[usize], &[usize])]) {
    let mut regions = Regions::new(template, seed);
    let mut broken = Vec::new();
    for (near, nodes) in scenes {
        regions.set_neighbours(near);
        let load = Load {
            sessions: 12 / nodes.len(),
            messages: 4,
            sizes: MIXED,
        };
        let waits = regions.load(nodes, load);
        let timeouts = regions.timeouts();
        let longest = |bytes| waits.iter().rfind(|(size, _)| *size <= bytes).unwrap().1;
        let (small, any) = (longest(SMALL), longest(LARGE));
        let scene = format!(
            "seed {seed}, neighbours {near:?}, mail at {nodes:?}: small {small:?}, any {any:?}, timers {timeouts:?}"
        );
        println!("{scene}");
        // One round trip to the leader, and one from there. A large body needs one for each window of HTTP/2 before it.
        if !timeouts.is_empty() || small > ROUND_TRIP * 3 || any > ROUND_TRIP * 6 {
            broken.push(scene);
        }
    }
    regions.simulation.ends_well();
    assert_eq!(broken, [""; 0]);
}

#[test]
fn no_seed_waits_for_a_timer() {
    const ALL: &[usize] = &[0, 1, 2];
    let template = template();
    let seed = std::env::var("HOLDFAST_SEEDS").map_or(0, |seed| seed.parse().expect("one seed"));
    flood_one_follower(&template, seed);
    play(
        &template,
        seed,
        &[
            (&[1, 2], ALL),
            (&[1, 2], &[1]),
            (&[0, 1], ALL),
            (&[0, 1], &[1]),
        ],
    );
}

#[test]
fn five_nodes_wait_for_no_timer() {
    play(
        &template_of(5),
        0,
        &[(&[1, 2, 3], &[0, 1, 2, 3, 4]), (&[1, 2, 3], &[1])],
    );
}

/// The links are the bottleneck, and that to the leader is a little slower.
fn flood_one_follower(template: &Template, seed: u64) {
    let mut regions = Regions::new(template, seed);
    regions.set_neighbours(&[0, 1, 2]);
    let switch = &regions.simulation.switch;
    switch.set_distance_between(regions.hosts[0], regions.hosts[1], 2 * NEAR_MS);
    let waits = regions.load(
        &[1],
        Load {
            sessions: 32,
            messages: 4,
            sizes: &[LARGE],
        },
    );
    let timeouts = regions.timeouts();
    regions.simulation.ends_well();
    let (median, longest) = (waits[waits.len() / 2].1, waits[waits.len() - 1].1);
    println!("seed {seed}, large messages at one follower: median {median:?}, longest {longest:?}");
    assert_eq!(timeouts, []);
    assert!(longest <= 2 * median);
}

#[test]
fn no_small_message_shares_a_batch_with_a_body_that_the_leader_lacks() {
    let mut regions = Regions::new(&template(), 0);
    regions.set_neighbours(&[1, 2]);
    let longest = regions
        .simulation
        .on(regions.hosts[1], 60_000, |replica| async move {
            let large = tokio::spawn(undelivered(replica.clone(), 25 * LARGE));
            let small = |number: u64| send(&replica, &[100], Duration::from_millis(4 * number));
            let waits = join_all((0..200).map(small)).await;
            large.await.unwrap().expect("250");
            waits.into_iter().map(|(_, wait)| wait).max().unwrap()
        });
    assert_eq!(regions.timeouts(), []);
    regions.simulation.ends_well();
    assert!(longest.unwrap() <= ROUND_TRIP * 9 / 4, "{longest:?}");
}

/// The far node has the beginning of the first body when a huge one fills its lane. It gets nothing of the last one.
#[test]
fn a_far_follower_learns_which_bodies_are_withdrawn() {
    let mut regions = Regions::new(&template(), 0);
    regions.set_neighbours(&[0, 1]);
    let sent = regions
        .simulation
        .on(regions.hosts[0], 60_000, |replica| async move {
            let ms = Duration::from_millis;
            futures::join!(
                send(&replica, &[LARGE, 8 * LARGE], ms(1_000)),
                send(&replica, &[40 * LARGE], ms(1_300)),
                send(&replica, &[9 * LARGE], ms(2_000)),
            )
        });
    assert!(sent.is_some());
    assert_eq!(regions.timeouts(), []);
    regions.simulation.ends_well();
}

#[test]
fn a_silent_stream_costs_one_time_out() {
    let mut regions = Regions::new(&template(), 0);
    regions
        .simulation
        .switch
        .cut(regions.hosts[1], regions.hosts[2]);
    for expected in [&[(2, "a marker")][..], &[]] {
        regions.simulation.offer(regions.hosts[1], SMALL).unwrap();
        assert_eq!(regions.timeouts(), expected);
    }
    regions.simulation.ends_well();
}

#[test]
fn a_large_message_outlasts_the_leader_that_it_waits_for() {
    let mut regions = Regions::new(&template(), 0);
    regions.simulation.crash(regions.hosts[0], 100_000, false);
    let accepted = regions
        .simulation
        .on(regions.hosts[1], 10_000, |it| undelivered(it, LARGE));
    regions.simulation.ends_well();
    assert!(accepted.flatten().is_some());
}
