//! The hosts of a run, and what the run knows about them. Episodes are futures outside of every host, and are polled
//! between two steps.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::path::Path;
use std::pin::pin;
use std::task::{Poll, Waker};

use futures::future::{Either, select};
use holdfast_cluster::Replica;
use holdfast_cluster::simulation::{Shared, Simulation};
use holdfast_net::simulated::{SimulatedZone, ZoneRecord};

use super::books;
use super::faults::ActiveFaults;
use super::plan::{ClusterPlan, RunPlan, Target};
use super::primary::PRIMARY_NAME;
use super::process::{self, Installs, NodeInstall, NodeProcess, PRIMARY, SENDERS, mx_name};
use super::senders::{self, SharedMail};

/// Packets take up to 20 ms, so they still overtake each other.
const STEP_MS: u64 = 5;

pub(super) struct World {
    pub(super) plan: ClusterPlan,
    pub(super) machines: RefCell<Simulation>,
    pub(super) history: Shared,
    pub(super) zone: SimulatedZone,
    pub(super) mail: SharedMail,
    pub(super) installs: Installs,
    /// The hosts whose nodes are members, or are joining. Faults strike these.
    pub(super) nodes: RefCell<Vec<usize>>,
    /// The customers' domains.
    pub(super) domains: RefCell<Vec<String>>,
    pub(super) faults: RefCell<ActiveFaults>,
    /// See [`Target::Busy`].
    pub(super) busy: Cell<usize>,
    /// The hosts that the operator is removing, and those whose disk was made to fail.
    pub(super) may_end: RefCell<BTreeSet<usize>>,
    sleepers: RefCell<BTreeMap<u64, Vec<Waker>>>,
}

impl World {
    pub(super) fn new(plan: &RunPlan, folder: &Path) -> Self {
        let (installs, mail) = (Installs::default(), SharedMail::default());
        let program = process::program(plan.cluster, installs.clone(), mail.clone());
        let mut machines = Simulation::new(plan.seed, folder, STEP_MS, program);
        for host in [SENDERS, PRIMARY] {
            assert_eq!(machines.add_host(), host);
            machines.power_on(host);
        }
        machines.step();
        machines.history().lock().has_other_mail = true;
        Self {
            plan: plan.cluster,
            history: machines.history().clone(),
            zone: machines.switch().zone(),
            machines: machines.into(),
            mail,
            installs,
            nodes: RefCell::default(),
            domains: RefCell::default(),
            faults: RefCell::default(),
            busy: Cell::default(),
            may_end: RefCell::default(),
            sleepers: RefCell::default(),
        }
    }

    pub(super) fn now(&self) -> u64 {
        self.machines.borrow().now()
    }

    pub(super) fn step(&self) {
        self.machines.borrow_mut().step();
        let mut sleepers = self.sleepers.borrow_mut();
        while let Some(due) = sleepers.first_entry().filter(|it| *it.key() <= self.now()) {
            due.remove().into_iter().for_each(Waker::wake);
        }
    }

    pub(super) async fn sleep(&self, ms: u64) {
        let (due, mut is_registered) = (self.now() + ms, false);
        poll_fn(|context| {
            if self.now() >= due {
                return Poll::Ready(());
            }
            if !std::mem::replace(&mut is_registered, true) {
                let mut sleepers = self.sleepers.borrow_mut();
                sleepers
                    .entry(due)
                    .or_default()
                    .push(context.waker().clone());
            }
            Poll::Pending
        })
        .await;
    }

    pub(super) async fn until(&self, is_so: impl Fn() -> bool) {
        while !is_so() {
            self.sleep(50).await;
        }
    }

    /// `None`: the work has not ended in time, and is dropped.
    pub(super) async fn within<T>(&self, ms: u64, work: impl Future<Output = T>) -> Option<T> {
        match select(pin!(work), pin!(self.sleep(ms))).await {
            Either::Left((done, _)) => Some(done),
            Either::Right(_) => None,
        }
    }

    /// Runs work on a host. `None`: the host is down, or has crashed meanwhile.
    pub(super) async fn on<T: Send + 'static>(
        &self,
        host: usize,
        work: impl Future<Output = T> + Send + 'static,
    ) -> Option<T> {
        let task = self.machines.borrow().spawn_on(host, work)?;
        tokio_util::task::AbortOnDropHandle::new(task).await.ok()
    }

    pub(super) fn expect(&self, holds: bool, what: impl FnOnce() -> String) {
        self.history.lock().holds(holds, what);
    }

    /// Installs a node on a new host, which has no power yet. Senders try it from now on.
    pub(super) fn install(&self, name: &str, level: u32) -> usize {
        let mut machines = self.machines.borrow_mut();
        let host = machines.add_host();
        let install = NodeInstall {
            name: name.to_owned(),
            level,
            process: None,
        };
        self.installs.borrow_mut().insert(host, install);
        let sending = senders::send(
            host,
            self.plan.sizes,
            self.history.clone(),
            self.mail.clone(),
        );
        machines.spawn_on(SENDERS, sending);
        if self.plan.has_books {
            machines.spawn_on(SENDERS, books::send(host, self.history.clone()));
        }
        host
    }

    /// Points the node's name at this host.
    pub(super) fn publish(&self, host: usize) {
        let name = mx_name(&self.name(host));
        self.zone.set(&name, [ZoneRecord::Host(host)]);
    }

    pub(super) fn publish_mx_records(&self) {
        let backup = |host| ZoneRecord::Mx(20, mx_name(&self.name(host)));
        let primary = ZoneRecord::Mx(10, PRIMARY_NAME.into());
        let records = Vec::from_iter(self.nodes().into_iter().map(backup).chain([primary]));
        for domain in self.domains.borrow().iter() {
            self.zone.set(domain, records.clone());
        }
    }

    /// Turns a host off for good.
    pub(super) fn scrap(&self, host: usize) {
        self.machines.borrow_mut().power_off(host);
        self.nodes.borrow_mut().retain(|node| *node != host);
        self.mail.lock().scrapped.insert(host);
    }

    pub(super) fn name(&self, host: usize) -> String {
        self.installs.borrow()[&host].name.clone()
    }

    pub(super) fn nodes(&self) -> Vec<usize> {
        self.nodes.borrow().clone()
    }

    pub(super) fn is_running(&self, host: usize) -> bool {
        self.machines.borrow().machine_of(host).is_some()
    }

    pub(super) fn process(&self, host: usize) -> Option<NodeProcess> {
        let process = self.installs.borrow()[&host].process.clone();
        process.filter(|_| self.is_running(host))
    }

    /// `None`: the host is down, or its node is no member.
    pub(super) fn replica(&self, host: usize) -> Option<Replica> {
        self.machines.borrow().replica(host)
    }

    pub(super) fn leader(&self) -> Option<usize> {
        let leads = |it: Replica| it.leader() == Some(it.me().id) && it.has_quorum();
        let mut nodes = self.nodes().into_iter();
        nodes.find(|host| self.replica(*host).is_some_and(leads))
    }

    pub(super) fn host_of(&self, target: Target) -> usize {
        let nodes = self.prefer_running(self.nodes());
        let chosen = match target {
            Target::Leader => self.leader(),
            Target::Busy => Some(self.busy.get()).filter(|host| nodes.contains(host)),
            Target::Nth(number) => Some(nodes[number % nodes.len()]),
        };
        chosen.unwrap_or(nodes[0])
    }

    /// A fault of a host that is off would change nothing.
    pub(super) fn prefer_running(&self, hosts: Vec<usize>) -> Vec<usize> {
        let running = Vec::from_iter(hosts.iter().copied().filter(|it| self.is_running(*it)));
        if running.is_empty() { hosts } else { running }
    }

    pub(super) fn others(&self, host: usize) -> Vec<usize> {
        Vec::from_iter(self.nodes().into_iter().filter(|other| *other != host))
    }
}
