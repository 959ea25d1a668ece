//! A leader's machine disappears: its packets are lost, and no connection breaks. The nodes are on three continents.

use crate::WanProfile;
use crate::simulation::deliver::in_a_loop;
use crate::simulation::faults::Kind;
use crate::simulation::template::{Template, template};
use crate::simulation::{HOSTS, Simulation};

/// How much longer data takes between the nodes, milliseconds. A round trip takes about 300.
const DISTANCE_MS: u64 = 140;

/// How long no node may accept mail, milliseconds.
const FAILOVER_MS_MAX: u64 = 10_000;

const SEEDS: u64 = 3;

impl Simulation {
    pub(crate) fn on_three_continents(template: &Template, seed: u64) -> Self {
        let mut simulation = Self::begin(template, seed, in_a_loop);
        simulation.profile = WanProfile::Global;
        simulation.switch.set_distance(DISTANCE_MS);
        simulation.settle()
    }

    /// The leader and the two others.
    pub(crate) fn roles(&self, template: &Template) -> [usize; HOSTS] {
        let leader = self.replica(0).unwrap().leader().unwrap();
        let mut nodes = template.identities.iter().map(|it| it.node_id);
        let leader = nodes.position(|node| node == leader).unwrap();
        [leader, (leader + 1) % HOSTS, (leader + 2) % HOSTS]
    }

    /// The leader disappears. Returns how long it takes until a message that comes to `host` then is accepted.
    fn lose(&mut self, leader: usize, host: usize) -> u64 {
        self.strike(Kind::Isolate {
            host: leader,
            ms: 0,
        });
        let begun = self.now;
        assert!(self.offer(host, 1_000).is_some());
        self.now - begun
    }

    fn terms(&self) -> [u64; HOSTS] {
        std::array::from_fn(|host| self.replica(host).unwrap().measure().term)
    }
}

#[test]
fn mail_is_accepted_again_ten_seconds_after_the_leader_has_disappeared() {
    let template = template();
    for seed in 0..SEEDS {
        let mut simulation = Simulation::on_three_continents(&template, seed);
        let [leader, other, _] = simulation.roles(&template);
        let took = simulation.lose(leader, other);
        simulation.end();
        assert!(took <= FAILOVER_MS_MAX, "seed {seed}: {took} ms");
    }
}

/// Both others have the entry of the last message, and only one of them has its body.
#[test]
fn a_body_that_the_leader_did_not_send_to_all_delays_no_new_leader() {
    const BYTES: usize = 900_000;
    /// Bytes per millisecond.
    const LINE: u64 = 100;
    // The last entries count as a sign of life when their bodies are there.
    let pause_max = WanProfile::Global.heartbeat_gap_max();
    let failover_ms_max = FAILOVER_MS_MAX + u64::try_from(pause_max.as_millis()).unwrap();
    let template = template();
    for seed in 0..SEEDS {
        let mut simulation = Simulation::on_three_continents(&template, seed);
        let [leader, near, far] = simulation.roles(&template);
        simulation.switch.slow(leader, far, LINE);
        let body = simulation.offer(leader, BYTES).unwrap();
        assert!(!simulation.has(far, &body));
        let took = simulation.lose(leader, far);
        let both_have = |it: &Simulation| [near, far].iter().all(|host| it.has(*host, &body));
        assert!(simulation.until(5_000, both_have));
        simulation.end();
        assert!(took <= failover_ms_max, "seed {seed}: {took} ms");
    }
}

#[test]
fn distant_nodes_elect_no_new_leader_while_theirs_is_well() {
    let template = template();
    let mut simulation = Simulation::on_three_continents(&template, 1);
    let terms = simulation.terms();
    for turn in 0..20 {
        assert!(simulation.offer(turn % HOSTS, 100_000).is_some());
        simulation.until(3_000, |_| false);
    }
    let now = simulation.terms();
    simulation.end();
    assert_eq!(now, terms);
}

#[test]
fn a_leader_whose_disk_hangs_hands_over_unless_the_other_disks_hang_too() {
    let template = template();
    for slow in [1, HOSTS] {
        let mut simulation = Simulation::on_three_continents(&template, 2);
        let hosts @ [leader, other, _] = simulation.roles(&template);
        let terms = simulation.terms();
        for host in &hosts[..slow] {
            let (_, machine) = simulation.hosts[*host].running.as_ref().unwrap();
            machine.delay_flushes(60_000);
        }
        let accepted = simulation.on(other, 30_000, |it| {
            crate::simulation::quiet::undelivered(it, 1_000)
        });
        assert_eq!(accepted.flatten().is_some(), slow == 1);
        assert_eq!(simulation.terms() == terms, slow == HOSTS);
        simulation.until(10_000, |_| false);
        assert_eq!(
            simulation.on(leader, 10, |it| async move { it.commits() }),
            Some(false)
        );
        simulation.ends_well();
    }
}
