//! A cluster of three nodes in one thread. Every random choice comes from a seed, so a seed that fails once fails
//! again. Then the simulation removes its faults one by one, as long as it still fails. `ops/dev/simulate` runs many
//! seeds; every test run plays those of `seeds.txt`.
//!
//! **Real**: the ledger; everything in this crate; delivery with its leases, queue, connections, records and SMTP to a
//! primary (`node/src/tests/simulation.rs`); openraft, gRPC and HTTP/2; both RocksDB databases with
//! their recovery, poisoned directories and durability marks.
//!
//! **Simulated**: time (each host has its own, which moves a millisecond at a time); the network (delays, late
//! data, cuts in one or both directions, hosts that disappear); the time and the failure of a flush; random
//! numbers.
//!
//! **Faults**: power failures of one host or of all, isolated hosts, cuts in one direction, pauses, clocks that are up
//! to five minutes wrong, a failing disk, a damaged body, requests that come late, days that pass, links that are
//! refused or pass only small packets (all their states: `tests/links.rs`), disks that are set back
//! (`tests/restored.rs`). Nodes that run but are impaired have a simulation of their own (`stage.rs`,
//! `node/queue/delivery/src/tests/half_well/`).
//!
//! **Rules**: nothing acknowledged is lost or changed; nothing refused is delivered; a repeat is recognised; nothing
//! is delivered again once its delivery is in the log; only one node has the lease at an epoch; no entry is in a log
//! without its body, unless its message is completed; equal entries lead to equal state; mail moves again after all
//! faults. With the real delivery, a [`Story`] adds a second customer and its rules: the books balance, and mail
//! arrives in order (`node/src/tests/books/`). Without a fault, no message waits for a timer (`tests/timers.rs`).
//!
//! The product uses some functions of its surroundings, and the simulation replaces these: `node/queue/system` (wall
//! clock, random bytes, threads that wait for a disk), tokio's clock, `node/queue/net` (the network), and the waits
//! of the flusher in `node/queue/storage`.
//!
//! The simulation is weaker than real nodes in these points:
//!
//! - No TLS and no SMTP on port 25. Senders call the acceptor, which is below it.
//! - Half of the runs have a short loop instead of the real delivery (lease, settle). For the real delivery, the
//!   primary is always up. `node/queue/delivery/src/tests/` has misbehaving primaries, without faults of the cluster.
//!   Port 25 and primaries are also tested with real processes (`cluster-tests/`).
//! - RocksDB is in a directory in memory, and a crash is a copy of that directory. A power failure keeps flushed
//!   data, and sometimes a part of the later writes to the ledger's log. Files that RocksDB's own threads write,
//!   bodies, snapshots and durability marks survive unchanged. So a sync that RocksDB forgets is not noticed.
//! - At most one disk of three fails, because data that two disks lose together is lost.
//! - The members do not change. Only odd seeds delete logs so soon that snapshots are sent.
//! - RocksDB's own threads use the machine's clock. Nothing in the trace depends on them.

mod control;
#[cfg(test)]
mod deliver;
mod faults;
mod history;
pub(crate) mod host;
#[cfg(test)]
mod quiet;
mod seeds;
mod senders;
pub mod stage;
pub(crate) mod template;
#[cfg(test)]
mod tests;
pub mod undisturbed;

use std::sync::Arc;
use std::time::Duration;

use holdfast_ledger::query;
use holdfast_mail::{Domain, MessageId};
use holdfast_net::simulated::Switch;
use holdfast_system::simulated::{enter, mix};
use holdfast_system::spawn;
use openraft::async_runtime::watch::WatchReceiver;

use crate::raft::divergence;
use crate::{Options, Replica, StateHash, WanProfile};
use faults::{Fault, Kind};
pub use history::{History, Shared, Story};
use host::{Host, copy, listener, machine, options, scratch, step, wal};
pub use seeds::{goes_the_same_way, play};
use senders::{DOMAIN, send, send_late};
pub use senders::{MAILBOXES, mailbox};
use template::Template;

const HOSTS: usize = 3;

/// Faults happen during this many simulated milliseconds. After that, the cluster works without faults for as long.
const FAULTS_MS: u64 = 40_000;
const CALM_MS: u64 = 60_000;

/// The time on the wall clock when a run begins.
const BEGIN: u64 = 1_800_000_000_000;

/// For odd seeds: so often that returning hosts cannot catch up from the log.
const SNAPSHOT_EVERY: u64 = 50;

fn snapshot_every(seed: u64) -> u64 {
    match seed % 2 {
        0 => crate::SNAPSHOT_EVERY,
        _ => SNAPSHOT_EVERY,
    }
}

/// Starts the delivery on a host. It runs until the host crashes.
pub(crate) type Deliverer = fn(Replica, Shared);

/// The result of a run.
struct Run {
    trace: String,
    simulated: Duration,
    accepted: usize,
    delivered: usize,
    /// The number of installed snapshots.
    installed: u64,
    broken: Vec<String>,
}

struct Simulation {
    seed: u64,
    now: u64,
    /// The milliseconds that have passed while all hosts were off, beyond the simulated ones.
    skipped: u64,
    dir: tempfile::TempDir,
    switch: Switch,
    hosts: Vec<Host>,
    history: Shared,
    deliverer: Deliverer,
    /// The time-outs of hosts that start from now on.
    profile: WanProfile,
}

fn run(template: &Template, seed: u64, faults: &[Fault], deliverer: Deliverer) -> Run {
    let mut simulation = Simulation::begin(template, seed, deliverer);
    let mut healing = 0;
    let mut next = faults.iter().peekable();
    while simulation.now < FAULTS_MS + CALM_MS {
        while let Some(fault) = next.next_if(|fault| fault.at <= simulation.now) {
            healing = healing.max(simulation.strike(fault.kind));
        }
        if simulation.now == healing.min(FAULTS_MS) {
            simulation.switch.heal();
        }
        if simulation.now == FAULTS_MS + CALM_MS / 2 {
            simulation.history.lock().calm = true;
        }
        simulation.step();
        if !simulation.history.lock().broken.is_empty() {
            break;
        }
    }
    simulation.end()
}

impl Simulation {
    /// The hosts before their start.
    fn begin(template: &Template, seed: u64, deliverer: Deliverer) -> Self {
        let dir = scratch();
        copy(template.dir.path(), dir.path());
        let switch = Switch::install(seed);
        let hosts = template
            .identities
            .iter()
            .enumerate()
            .map(|(host, identity)| {
                switch.host(host, (identity.node_id, identity.cluster_id));
                Host {
                    dir: dir.path().join(host.to_string()),
                    life: 0,
                    running: None,
                    replica: Arc::default(),
                    fatal: Arc::default(),
                    up_at: 0,
                    paused_until: 0,
                    spoiled: 0,
                    stepped: 0,
                    lost: false,
                }
            });
        let hosts = hosts.collect();
        Self {
            seed,
            now: 0,
            skipped: 0,
            dir,
            switch,
            hosts,
            history: Arc::default(),
            deliverer,
            profile: WanProfile::Lan,
        }
    }

    fn step(&mut self) {
        self.now += 1;
        self.switch.tick();
        for host in 0..self.hosts.len() {
            let at = &self.hosts[host];
            let failed = at.fatal.lock().take();
            if let Some(why) = failed {
                tracing::info!(host, "{why}");
                let has_diverged = divergence::mark(&at.dir).unwrap().is_some();
                self.history
                    .lock()
                    .holds(!has_diverged, || format!("host {host}: {why}"));
                self.crash(host, 500, false);
            }
            let at = &self.hosts[host];
            if at.running.is_none() && !at.lost && at.up_at <= self.now {
                self.start(host);
            }
            let at = &mut self.hosts[host];
            if let Some(running) = &at.running
                && at.paused_until <= self.now
            {
                step(running, self.now - at.stepped - 1);
                at.stepped = self.now;
            }
        }
        if self.now.is_multiple_of(50) {
            self.check_rules();
        }
    }

    /// Checks the rules that must always hold.
    fn check_rules(&mut self) {
        let mut history = self.history.lock();
        history.elapsed = Duration::from_millis(self.now);
        for (number, host) in self.hosts.iter().enumerate() {
            let Some(replica) = host.replica.lock().clone() else {
                continue;
            };
            let installed = replica.measure().snapshots_installed;
            history.installed.insert((number, host.life), installed);
            let (term, leads, applied) = {
                let metrics = replica.0.raft.metrics();
                let metrics = metrics.borrow_watched();
                let applied = metrics.last_applied.map_or(0, |id| id.index);
                (metrics.current_term, metrics.state.is_leader(), applied)
            };
            history.sees(number, host.life, &replica.view());
            let me = replica.me().id.0;
            self.switch.note(&[1, me, term, u64::from(leads), applied]);
            if self.now.is_multiple_of(1000) {
                let missing = self.missing_bodies(&replica, &history);
                history.holds(missing <= host.spoiled, || {
                    format!("node {me} has entries and not the {missing} bodies that they need")
                });
                let hash = StateHash::compute(&replica.view()).unwrap();
                let first = *history.hashes.entry(hash.applied).or_insert(hash.hash);
                history.holds(first == hash.hash, || {
                    format!(
                        "node {me} has another state than others after entry {}",
                        hash.applied
                    )
                });
            }
        }
    }

    /// How many bodies a host lacks. A host that catches up does not fetch those of messages that were delivered, and
    /// that another host has completed.
    fn missing_bodies(&self, replica: &Replica, history: &History) -> u64 {
        let is_completed = |id: MessageId| {
            let mut hosts = self
                .hosts
                .iter()
                .filter_map(|host| host.replica.lock().clone());
            let is_marked = hosts.any(|host| query::marked_at(&host.view(), id).unwrap().is_some());
            history.delivered.contains_key(&id) && (is_marked || history.settled.contains(&id))
        };
        let queued = query::bodies(&replica.view(), None, usize::MAX).unwrap();
        let lacking = queued
            .iter()
            .filter(|body| !replica.bodies().present(body.id).unwrap());
        lacking.filter(|body| !is_completed(body.id)).count() as u64
    }

    fn start(&mut self, host: usize) {
        let at = &mut self.hosts[host];
        at.life += 1;
        let seed = mix(self.seed ^ (host as u64) << 32 ^ at.life << 48);
        let (runtime, machine) = machine(host, BEGIN + self.now + self.skipped, seed);
        let options = Options {
            profile: self.profile,
            ..options(host, &at.dir, snapshot_every(self.seed), &at.fatal)
        };
        let slot = at.replica.clone();
        let fatal = at.fatal.clone();
        let history = self.history.clone();
        let deliverer = self.deliverer;
        self.switch.up(host);
        self.switch.note(&[2, host as u64]);
        enter(Some(machine.clone()));
        let stores = {
            let _inside = runtime.enter();
            crate::reopen(&options)
        };
        match stores {
            Ok(Some(stores)) => {
                runtime.spawn(async move {
                    match crate::start(options, stores, listener(), None).await {
                        Ok(replica) => {
                            *slot.lock() = Some(replica.clone());
                            spawn(send(replica.clone(), history.clone()));
                            deliverer(replica, history);
                        }
                        Err(error) => {
                            fatal.lock().get_or_insert(error.to_string());
                        }
                    }
                });
                at.running = Some((runtime, machine));
                at.stepped = self.now - 1;
                at.paused_until = 0;
            }
            Ok(None) => panic!("an identity is gone"),
            Err(error) => {
                let failed = at.dir.join("ledger/POISONED").exists()
                    || at.dir.join("bodies/POISONED").exists();
                self.history.lock().holds(failed, || {
                    format!("host {host} does not start again: {error}")
                });
                at.lost = true;
            }
        }
        enter(None);
    }

    fn crash(&mut self, host: usize, ms: u64, tear: bool) {
        let at = &mut self.hosts[host];
        let Some((runtime, machine)) = at.running.take() else {
            return;
        };
        let next = self.dir.path().join(format!("{host}-{}", at.life));
        let flushed = wal(&at.dir);
        let replica = at.replica.lock().take();
        if let Some(replica) = replica.filter(|_| tear) {
            replica.0.store.write_out();
        }
        copy(&at.dir, &next);
        if let (Some((_, before)), Some((path, after))) = (flushed, wal(&next)) {
            let torn = before + machine.roll() % (after.saturating_sub(before) + 1);
            if after > before {
                let file = std::fs::File::options().write(true).open(path).unwrap();
                file.set_len(torn).unwrap();
            }
        }
        drop(runtime);
        let _left = std::fs::remove_dir_all(&at.dir);
        at.dir = next;
        at.up_at = self.now + ms;
        self.switch.down(host);
        self.switch.note(&[3, host as u64]);
    }

    /// Causes a fault. Returns when it ends.
    fn strike(&mut self, kind: Kind) -> u64 {
        let now = self.now;
        match kind {
            Kind::Crash { host, ms, tear } => self.crash(host, ms, tear),
            Kind::Blackout { ms } => {
                for host in 0..self.hosts.len() {
                    self.crash(host, ms, false);
                }
            }
            Kind::DaysPass { ms, hours } => {
                self.strike(Kind::Blackout { ms });
                self.skipped += hours * 3_600_000;
                self.history.lock().a_day_has_passed();
            }
            Kind::Isolate { host, ms } => {
                for other in (0..self.hosts.len()).filter(|other| *other != host) {
                    self.switch.cut(host, other);
                    self.switch.cut(other, host);
                }
                return now + ms;
            }
            Kind::OneWay { from, to, ms } => {
                self.switch.cut(from, to);
                return now + ms;
            }
            Kind::Refused { from, to, ms } => {
                self.switch.refuse(from, to);
                return now + ms;
            }
            Kind::OnlySmall { from, to, ms } => {
                self.switch.pass_only_small(from, to);
                return now + ms;
            }
            Kind::Pause { host, ms } => self.hosts[host].paused_until = now + ms,
            Kind::Skew { host, ms } => {
                if let Some((_, machine)) = &self.hosts[host].running {
                    machine.set_skew(ms);
                }
            }
            Kind::DiskFails { host } => {
                if let Some((_, machine)) = &self.hosts[host].running {
                    machine.fail_disk();
                }
            }
            Kind::LateRequests { host } => {
                let at = &self.hosts[host];
                let replica = at.replica.lock().clone();
                if let (Some((runtime, _)), Some(replica)) = (&at.running, replica) {
                    runtime.spawn(send_late(replica, self.history.clone()));
                }
            }
            Kind::Rot { host } => {
                let replica = self.hosts[host].replica.lock().clone();
                if let Some(replica) = replica {
                    let domain = Domain::parse(DOMAIN).unwrap();
                    let queued = query::queued(&replica.view(), &domain, None, 1).unwrap();
                    for queued in queued {
                        replica.bodies().spoil(queued.message);
                        self.hosts[host].spoiled += 1;
                    }
                }
            }
        }
        0
    }

    /// Checks the rules that must hold after a time without faults.
    fn end(mut self) -> Run {
        let mut history = std::mem::take(&mut *self.history.lock());
        let whole = history.broken.is_empty();
        let lost: Vec<MessageId> = history
            .accepted
            .keys()
            .filter(|id| !history.delivered.contains_key(id))
            .copied()
            .collect();
        history.holds(!whole || lost.is_empty(), || {
            format!(
                "{} messages were acknowledged and never delivered: {lost:?}",
                lost.len()
            )
        });
        let after_refusal: Vec<MessageId> = history
            .refused
            .iter()
            .filter(|id| history.delivered.contains_key(id))
            .copied()
            .collect();
        history.holds(after_refusal.is_empty(), || {
            format!("delivered although the sender was told 451: {after_refusal:?}")
        });
        let accepted = history.accepted.len();
        history.holds(!whole || accepted > 0, || {
            "nothing was accepted in all the time".into()
        });
        let mut running = self.hosts.iter().filter_map(|it| it.replica.lock().clone());
        if let (Some(story), Some(replica)) = (&mut history.story, running.next()) {
            let broken = story.broken_rules(whole.then_some(&replica));
            history.broken.extend(broken);
        }
        for host in &mut self.hosts {
            host.replica.lock().take();
            host.running = None;
        }
        let trace = self.switch.trace();
        Switch::uninstall();
        Run {
            trace,
            simulated: Duration::from_millis(self.now),
            accepted,
            delivered: history.delivered.len(),
            installed: history.installed.values().sum(),
            broken: history.broken,
        }
    }
}
