//! A seed chooses two hosts that become half well, what people order for their domains, and the other faults.
//!
//! The first host stays so until all mail has arrived, unless the others cannot be expected to deliver without it. With
//! half of the seeds, the nodes know no phrase of any server.

use holdfast_cluster::WanProfile;
use holdfast_cluster::simulation::stage::{Ailment, Stage};
use holdfast_ledger::mail::round::TURN_TIME;
use holdfast_ledger::query;
use holdfast_mail::answer::NoPhrases;
use holdfast_system::simulated::mix;

use super::people::{STOPS, Stop};
use super::servers::{ANN, Barrier, Step};
use super::{HOSTS, LARGE, Scene, now, rules, world};
use crate::tests::seeds;

/// For this many milliseconds messages come, and faults begin.
const BUSY_MS: u64 = 40_000;

/// The time from one message to the next.
const LETTER_EVERY: usize = 600;

/// Every fault has ended so long after it began, but a host whose disk has failed stays off.
const FAULT_MS_MAX: u64 = 13_000;

/// How long the last mail may take.
const DRAIN_MS_MAX: u64 = 180_000;

/// The seeds of every test run. They have each trouble.
const USUAL: u64 = 5;

/// The trouble of a host.
type Trouble = (Option<Ailment>, Option<Barrier>);

const WELL: Trouble = (None, None);

fn trouble(seed: u64, number: u64) -> Trouble {
    let at = [Step::Sender, Step::Recipient, Step::Content][mix(seed) as usize % 3];
    let troubles = [
        (Some(Ailment::DiskFull), None),
        (None, Some(Barrier::PortClosed)),
        (None, Some(Barrier::Refused)),
        (Some(Ailment::DiskSlow), None),
        (Some(Ailment::LineSlow), None),
        (None, Some(Barrier::Throttled)),
        (None, Some(Barrier::Words { at, seed })),
        (None, Some(Barrier::NoContent)),
        (None, Some(Barrier::Tarpit)),
    ];
    troubles[(2 * seed + number) as usize % troubles.len()]
}

#[derive(Debug)]
enum Event {
    Message {
        host: usize,
        domain: usize,
        bytes: usize,
    },
    Trouble {
        host: usize,
        trouble: Trouble,
    },
    Instruction {
        stop: Stop,
        domain: usize,
        lasts_ms: Option<u64>,
    },
    ServersAreDown(bool),
}

/// The events with their times, in order. Host `h` comes first for the domains `h` and `HOSTS + h`.
fn events(seed: u64) -> Vec<(u64, Event)> {
    let mut dice = mix(seed ^ 0x4a1f);
    let mut roll = |below: u64| {
        dice = mix(dice.wrapping_add(1));
        dice % below
    };
    let mut events = Vec::new();
    let mut message = |at, domain, bytes| {
        let host = roll(HOSTS as u64) as usize;
        events.push((
            at,
            Event::Message {
                host,
                domain,
                bytes,
            },
        ));
    };
    for (number, at) in (0..BUSY_MS).step_by(LETTER_EVERY).enumerate() {
        // A large message stops the log of a host with a slow line.
        let bytes = if number % 11 == 10 { LARGE } else { 0 };
        message(at, number % (2 * HOSTS), bytes);
    }
    let first = roll(HOSTS as u64) as usize;
    let second = (first + 1 + roll(2) as usize) % HOSTS;
    let mut stops = STOPS.into_iter().cycle().skip(roll(4) as usize);
    for (number, host) in (0..).zip([first, second]) {
        let trouble = trouble(seed, number);
        let at = 5_000 + roll(15_000);
        events.push((at, Event::Trouble { host, trouble }));
        if host == second {
            let trouble = WELL;
            events.push((at + 10_000 + roll(15_000), Event::Trouble { host, trouble }));
        }
        for (domain, stop) in [host, HOSTS + host].into_iter().zip(&mut stops) {
            let lasts_ms = (roll(2) == 0).then(|| 8_000 + roll(12_000));
            events.push((
                at + roll(10_000),
                Event::Instruction {
                    stop,
                    domain,
                    lasts_ms,
                },
            ));
        }
    }
    // An outage leaves a backlog, which a node that is behind still sees.
    if roll(3) > 0 {
        events.push((0, Event::ServersAreDown(true)));
        events.push((20_000 + roll(20_000), Event::ServersAreDown(false)));
    }
    events.sort_by_key(|(at, _)| *at);
    events
}

impl Scene {
    fn trouble(&mut self, host: usize, (ailment, barrier): Trouble) {
        self.stage.ail(host, ailment);
        world(|it| it.servers.barriers[host] = barrier);
    }

    /// Prints the lease and the queue of each domain whose mail has not arrived.
    fn print_waiting_mail(&self) {
        let replica = self.stage.replica(self.leader()).unwrap();
        let view = replica.view();
        println!("the hosts are {:?}", self.stage.nodes());
        for domain in world(|it| Vec::from_iter(rules::waiting(it).into_iter().cloned())) {
            println!("{domain}: {:?}", query::lease(&view, &domain).unwrap());
            for entry in query::queued(&view, &domain, None, 10).unwrap() {
                println!("  {entry:?}");
            }
        }
    }

    fn happen(&mut self, event: Event) {
        if !matches!(event, Event::Message { .. }) {
            println!("     {:>6} ms {event:?}", now());
        }
        match event {
            Event::Message {
                host,
                domain,
                bytes,
            } => {
                self.offer(host, (ANN, self.domains[domain].clone()), bytes);
            }
            Event::Trouble { host, trouble } => self.trouble(host, trouble),
            Event::Instruction {
                stop,
                domain,
                lasts_ms,
            } => {
                let host = (0..HOSTS).find(|host| self.stage.is_well(*host));
                self.order(
                    host.unwrap_or(0),
                    stop,
                    &self.domains[domain].clone(),
                    lasts_ms,
                );
            }
            Event::ServersAreDown(are_down) => world(|it| it.servers.are_down = are_down),
        }
    }
}

/// Returns the rules that were broken.
fn play(seed: u64) -> Vec<String> {
    let _empty = (seed % 4 >= 2).then(NoPhrases::in_this_thread);
    let mut scene = Scene::begin(seed, WanProfile::Lan);
    scene.waits.may_need_probes = true;
    scene.add_domains(&[0, 1, 2, 0, 1, 2]);
    world(|it| it.servers.answer_ms = [50, 2_000][(seed % 2) as usize]);
    scene.stage.strike_by_seed();
    let begun = now();
    let mut was_barred = [false; HOSTS];
    for (at, event) in events(seed) {
        if let Event::Trouble { host, trouble } = event {
            was_barred[host] |= trouble.1.is_some();
        }
        scene.pass((begun + at).saturating_sub(now()));
        scene.happen(event);
    }
    scene.pass((begun + BUSY_MS + FAULT_MS_MAX).saturating_sub(now()));
    // A message with which all running hosts have failed waits for the turn of the one that is off.
    let mut running = (0..HOSTS).filter(|host| scene.stage.replica(*host).is_some());
    let awaits_turn = running.all(|host| was_barred[host]);
    if awaits_turn {
        scene.waits.turn_ms = TURN_TIME.as_millis() as u64;
    }
    if awaits_turn || world(|it| rules::fit_hosts(it, &scene.stage).is_empty()) {
        (0..HOSTS).for_each(|host| scene.trouble(host, WELL));
    }
    let has_arrived = |_: &Stage| world(|it| rules::waiting(it).is_empty());
    let drain_ms = DRAIN_MS_MAX + scene.waits.turn_ms;
    let is_drained = scene.until(drain_ms, has_arrived).is_some();
    if !is_drained {
        scene.print_waiting_mail();
    }
    let arrived = world(|world| {
        let confirmed = world.orders.iter().filter_map(|order| order.confirmed_at);
        println!(
            "seed {seed}: {} s, {} letters, {} arrived, {} commands confirmed, the longest wait {} ms",
            now() / 1000,
            world.accepted.len(),
            world.servers.arrived.len(),
            confirmed.count(),
            scene.waits.longest_ms()
        );
        world.servers.arrived.len()
    });
    let mut broken = scene.broken_rules();
    broken.extend((!is_drained || arrived == 0).then(|| "mail has not arrived".to_owned()));
    broken
}

#[test]
fn commands_are_obeyed_and_no_mail_waits_while_a_fit_node_could_deliver_it() {
    let failure = |seed: u64| {
        let broken = play(seed);
        let again = format!(
            "again: HOLDFAST_HALF_WELL_SEEDS={seed}..{} ops/test half_well::seeds",
            seed + 1
        );
        (!broken.is_empty()).then(|| format!("seed {seed}: {}\n{again}", broken.join("; ")))
    };
    let failures: Vec<String> = seeds("HOLDFAST_HALF_WELL_SEEDS", USUAL)
        .filter_map(failure)
        .collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
