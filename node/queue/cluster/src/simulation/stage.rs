//! Three nodes for the scenarios of the crates above this one. A scenario advances the time, and decides how a host is
//! impaired.

use holdfast_mail::NodeId;

use super::faults::{Fault, Kind, faults};
use super::template::template;
use super::{Deliverer, HOSTS, Simulation};
use crate::{Replica, WanProfile};

/// The speed of a slow line, bytes per millisecond.
const SLOW_LINE: u64 = 10;

/// A host with a slow disk stands still for so many milliseconds, and then runs for so many.
const STALL_MS: u64 = 3_000;
const BETWEEN_STALLS_MS: u64 = 500;

/// How much longer data takes between continents, milliseconds.
const CONTINENTS_MS: u64 = 140;

/// What impairs a host, although it runs and answers. It outlasts a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ailment {
    DiskFull,
    /// Flushes keep their speed. Instead the whole host stands still for most of the time.
    DiskSlow,
    /// The links to and from the other hosts are slow.
    LineSlow,
}

pub struct Stage {
    simulation: Simulation,
    nodes: Vec<NodeId>,
    /// The faults that are to come, the next one last.
    faults: Vec<Fault>,
    /// The hosts at the ends of cut links, and when all links are mended.
    is_cut: [bool; HOSTS],
    mended_at: u64,
    ailments: [Option<Ailment>; HOSTS],
}

impl Stage {
    pub const HOSTS: usize = HOSTS;

    /// Three healthy nodes without senders. With [`WanProfile::Global`] they are on three continents.
    pub fn begin(seed: u64, profile: WanProfile, deliverer: Deliverer) -> Self {
        let template = template();
        let mut simulation = Simulation::begin(&template, seed, deliverer);
        simulation.profile = profile;
        simulation.history.lock().calm = true;
        if profile == WanProfile::Global {
            simulation.switch.set_distance(CONTINENTS_MS);
        }
        let is_steady = |it: Replica| it.steady_since().is_some();
        let are_steady =
            |it: &Simulation| (0..HOSTS).all(|host| it.replica(host).is_some_and(is_steady));
        assert!(
            simulation.until(30_000, are_steady),
            "the nodes found no leader"
        );
        Self {
            simulation,
            nodes: template.identities.iter().map(|it| it.node_id).collect(),
            faults: Vec::new(),
            is_cut: [false; HOSTS],
            mended_at: 0,
            ailments: [None; HOSTS],
        }
    }

    /// Milliseconds since the hosts started.
    pub fn now(&self) -> u64 {
        self.simulation.now
    }

    /// The node of each host.
    pub fn nodes(&self) -> &[NodeId] {
        &self.nodes
    }

    /// `None` while the host is down.
    pub fn replica(&self, host: usize) -> Option<Replica> {
        self.simulation.replica(host)
    }

    /// The host that leads, as far as `host` knows.
    pub fn leader(&self, host: usize) -> Option<usize> {
        let leader = self.replica(host)?.leader()?;
        self.nodes.iter().position(|node| *node == leader)
    }

    /// Begins work on a host, if that is up. The work ends when the host crashes.
    pub fn spawn<F: Future<Output = ()> + Send + 'static>(
        &mut self,
        host: usize,
        work: impl FnOnce(Replica) -> F + Send + 'static,
    ) {
        if self.replica(host).is_some() {
            self.simulation.on(host, 0, work);
        }
    }

    /// The faults of the seed happen from now on. No days pass, because they would end every pause.
    pub fn strike_by_seed(&mut self) {
        let all = faults(self.simulation.seed).into_iter().rev();
        let kept = all.filter(|fault| !matches!(fault.kind, Kind::DaysPass { .. }));
        let now = self.now();
        let from_now = |fault: Fault| Fault {
            at: now + fault.at,
            ..fault
        };
        self.faults = kept.map(from_now).collect();
    }

    /// The host loses its power for this time.
    pub fn crash(&mut self, host: usize, ms: u64) {
        self.simulation.crash(host, ms, false);
    }

    /// `None` makes the host well again.
    pub fn ail(&mut self, host: usize, ailment: Option<Ailment>) {
        self.ailments[host] = ailment;
        for other in (0..HOSTS).filter(|other| *other != host) {
            let ends = [host, other].map(|end| self.ailments[end]);
            let is_slow = ends.contains(&Some(Ailment::LineSlow));
            let speed = if is_slow { SLOW_LINE } else { u64::MAX };
            self.simulation.switch.slow(host, other, speed);
            self.simulation.switch.slow(other, host, speed);
        }
    }

    /// Whether no fault and no ailment hinders the host. The node's own opinion does not count.
    pub fn is_well(&self, host: usize) -> bool {
        self.replica(host).is_some()
            && self.simulation.hosts[host].paused_until <= self.now()
            && !self.is_cut[host]
            && self.ailments[host].is_none()
    }

    /// Lets a millisecond pass.
    pub fn step(&mut self) {
        let now = self.now();
        while let Some(fault) = self.faults.pop_if(|fault| fault.at <= now) {
            println!("{fault}");
            match fault.kind {
                Kind::Isolate { host, .. } => self.is_cut[host] = true,
                Kind::OneWay { from, to, .. }
                | Kind::Refused { from, to, .. }
                | Kind::OnlySmall { from, to, .. } => {
                    (self.is_cut[from], self.is_cut[to]) = (true, true)
                }
                _ => {}
            }
            self.mended_at = self.mended_at.max(self.simulation.strike(fault.kind));
        }
        if now == self.mended_at {
            self.simulation.switch.heal();
            self.is_cut = [false; HOSTS];
        }
        for (host, ailment) in self.simulation.hosts.iter_mut().zip(self.ailments) {
            if let Some(replica) = &*host.replica.lock() {
                let is_full = ailment == Some(Ailment::DiskFull);
                replica.set_disk_free_min(if is_full { u64::MAX } else { 0 });
            }
            if ailment == Some(Ailment::DiskSlow) && host.paused_until + BETWEEN_STALLS_MS <= now {
                host.paused_until = now + STALL_MS;
            }
        }
        self.simulation.step();
    }

    /// Stops the hosts. Returns which of the rules that must always hold were broken.
    pub fn end(self) -> Vec<String> {
        let history = std::mem::take(&mut *self.simulation.history.lock());
        self.simulation.end();
        history.broken
    }
}
