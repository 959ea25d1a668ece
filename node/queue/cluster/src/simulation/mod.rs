//! Hosts in one thread, with simulated time, network and disks. Every random choice comes from a seed, so a run that
//! fails once fails again.
//!
//! This module has the machines, their faults, and the rules that must always hold. Three kinds of test use it:
//!
//! | tests | a host runs |
//! |---|---|
//! | the search, `node/src/tests/simulation/` | a whole node; a seed chooses the cluster, its faults and its operator's work |
//! | the scenarios in `tests/` | consensus and the acceptor |
//! | `stage.rs` and `undisturbed.rs`, for `node/queue/delivery/src/tests/` | these, and the delivery |
//!
//! **Real**: openraft, gRPC and HTTP/2; the segment files; RocksDB with its recovery, poisoned directories and
//! the durability mark.
//!
//! **Simulated**: the wall clock, random bytes and threads that wait for a disk (`node/queue/system`); tokio's clock,
//! of which each host has its own; sockets and the DNS (`node/queue/net`); the time and the failure of a flush
//! (`node/queue/storage`).
//!
//! **Rules** (`history.rs`, `check_rules`): nothing acknowledged is lost or changed; nothing refused is delivered; a
//! repeat is recognised; nothing is delivered again once its delivery is in the log; only one node has the lease at an
//! epoch; no entry is in a log without its body, unless its message is completed; equal entries lead to equal state.
//!
//! The simulation is weaker than real nodes in these points:
//!
//! - No TLS, and no reaction of TCP to loss: a lost packet only comes late.
//! - The stores are in a directory in memory, and a crash is a copy of that directory (`disk.rs`). A power failure keeps
//!   flushed data, and sometimes a part of the later writes to the ledger's log and to the segments. So a body may lose
//!   its chunks, or only its row. Files that RocksDB's own threads write, holes, snapshots and the durability mark
//!   survive unchanged. So a write that reaches the kernel and is never synced is not noticed.
//! - RocksDB's own threads use the machine's clock. Nothing in the trace depends on them.

mod control;
#[cfg(test)]
mod deliver;
pub(crate) mod disk;
mod faults;
mod history;
mod host;
#[cfg(test)]
mod quiet;
mod senders;
pub mod stage;
pub(crate) mod template;
#[cfg(test)]
mod tests;
pub mod undisturbed;

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use holdfast_ledger::query;
use holdfast_mail::{Domain, MessageId};
use holdfast_net::simulated::Switch;
use holdfast_system::simulated::{enter, mix};
use openraft::async_runtime::watch::WatchReceiver;

use crate::raft::divergence;
use crate::{Replica, StateHash, WanProfile};
use disk::{copy, copy_torn};
use faults::Kind;
pub use faults::Kind as HostFault;
pub use history::{History, Shared, Story};
pub use host::{Boot, Program, scratch};
use host::{Host, bare_replica, machine, step};
pub use senders::{DOMAIN, MAILBOXES, mailbox};
use senders::{send, send_late};
use template::Template;

const HOSTS: usize = 3;

/// A process that has ended is started again after this time, as by systemd.
const RESTART_MS: u64 = 500;

/// The rules are checked so often, on each state that has changed. Those that read much are checked less often.
const CHECK_EVERY_MS: u64 = 50;
const BODIES_EVERY_MS: u64 = 1_000;
const HASH_EVERY_MS: u64 = 5_000;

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
pub struct Run {
    /// A hash of all packets, starts, crashes and log positions with their times.
    pub trace: String,
    pub simulated: Duration,
    pub accepted: usize,
    pub delivered: usize,
    /// The number of installed snapshots.
    pub installed: u64,
    pub broken: Vec<String>,
}

pub struct Simulation {
    seed: u64,
    now: u64,
    /// Packets arrive between two steps, so longer steps are faster and coarser. This divides [`CHECK_EVERY_MS`].
    step_ms: u64,
    /// The milliseconds that have passed while all hosts were off, beyond the simulated ones.
    skipped: u64,
    dir: tempfile::TempDir,
    switch: Switch,
    hosts: Vec<Host>,
    history: Shared,
    program: Program,
    /// The time-outs of hosts that start from now on.
    profile: WanProfile,
    /// The hosts whose process has ended by itself, with its reason.
    exits: Vec<(usize, String)>,
}

impl Simulation {
    /// A simulation without hosts. Their disks are folders below `folder`.
    pub fn new(seed: u64, folder: &Path, step_ms: u64, program: Program) -> Self {
        assert!(CHECK_EVERY_MS.is_multiple_of(step_ms));
        Self {
            seed,
            now: 0,
            step_ms,
            skipped: 0,
            dir: tempfile::tempdir_in(folder).unwrap(),
            switch: Switch::install(seed),
            hosts: Vec::new(),
            history: Arc::default(),
            program,
            profile: WanProfile::Lan,
            exits: Vec::new(),
        }
    }

    /// The replicas of a template, before their start.
    fn begin(template: &Template, seed: u64, deliverer: Deliverer) -> Self {
        let program = bare_replica(snapshot_every(seed), deliverer);
        let mut simulation = Self::new(seed, &host::scratch_root(), 1, program);
        copy(template.dir.path(), simulation.dir.path());
        for _ in &template.identities {
            let host = simulation.add_host();
            simulation.power_on(host);
        }
        simulation
    }

    pub fn step(&mut self) {
        self.now += self.step_ms;
        self.switch.advance(self.step_ms);
        for host in 0..self.hosts.len() {
            let exit = self.hosts[host].exit.lock().take();
            if let Some(why) = exit {
                self.end_process(host, why);
            }
            let at = &self.hosts[host];
            if at.running.is_none() && !at.stays_off && at.up_at <= self.now {
                self.start(host);
            }
            let at = &mut self.hosts[host];
            if let Some(running) = &at.running
                && at.paused_until <= self.now
            {
                step(running, self.now - at.stepped - self.step_ms, self.step_ms);
                at.stepped = self.now;
            }
        }
        if self.now.is_multiple_of(CHECK_EVERY_MS) {
            self.check_rules();
        }
    }

    fn end_process(&mut self, host: usize, why: String) {
        tracing::info!(host, "{why}");
        self.crash(host, RESTART_MS, false);
        let at = &mut self.hosts[host];
        let has_diverged = divergence::mark(&at.dir).unwrap().is_some();
        self.history
            .lock()
            .holds(!has_diverged, || format!("host {host}: {why}"));
        let is_poisoned = |part| at.dir.join(part).join("POISONED").exists();
        at.stays_off |= is_poisoned("ledger") || is_poisoned("bodies");
        self.exits.push((host, why));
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
            let state = (host.life, applied, history.delivered.len());
            if host.last_seen.replace(state) != state {
                history.sees(number, host.life, &replica.view());
            }
            let me = replica.me().id.0;
            self.switch.note(&[1, me, term, u64::from(leads), applied]);
            if self.now.is_multiple_of(BODIES_EVERY_MS) {
                let missing = self.missing_bodies(&replica, &history);
                history.holds(missing <= host.spoiled, || {
                    format!("node {me} has entries and not the {missing} bodies that they need")
                });
            }
            if self.now.is_multiple_of(HASH_EVERY_MS) {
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
            .filter(|body| !history.has_other_mail || history.accepted.contains_key(&body.id))
            .filter(|body| !replica.bodies().present(body.id).unwrap());
        lacking.filter(|body| !is_completed(body.id)).count() as u64
    }

    fn start(&mut self, host: usize) {
        let at = &mut self.hosts[host];
        at.life += 1;
        let seed = mix(self.seed ^ (host as u64) << 32 ^ at.life << 48);
        let (runtime, machine) = machine(host, BEGIN + self.now + self.skipped, seed);
        self.switch.up(host);
        self.switch.note(&[2, host as u64]);
        enter(Some(machine.clone()));
        let inside = runtime.enter();
        (self.program)(Boot {
            host,
            dir: at.dir.clone(),
            history: self.history.clone(),
            profile: self.profile,
            replica: at.replica.clone(),
            exit: at.exit.clone(),
        });
        drop(inside);
        enter(None);
        at.running = Some((runtime, machine));
        at.stepped = self.now - self.step_ms;
        at.paused_until = 0;
    }

    fn crash(&mut self, host: usize, ms: u64, tear: bool) {
        let at = &mut self.hosts[host];
        let Some((runtime, machine)) = at.running.take() else {
            return;
        };
        let next = self.dir.path().join(format!("{host}-{}", at.life));
        match at.replica.lock().take().filter(|_| tear) {
            Some(replica) => copy_torn(&replica, &machine, &at.dir, &next),
            None => copy(&at.dir, &next),
        }
        drop(runtime);
        at.exit.lock().take();
        let _left = std::fs::remove_dir_all(&at.dir);
        at.dir = next;
        at.up_at = self.now + ms;
        self.switch.down(host);
        self.switch.note(&[3, host as u64]);
    }

    /// Causes a fault. Returns when it ends.
    pub fn strike(&mut self, kind: Kind) -> u64 {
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
                self.skip_hours(hours);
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
    pub fn end(mut self) -> Run {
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
