//! Faults that end by themselves. Any number of them may overlap, because none loses flushed data.

use std::collections::BTreeMap;

use holdfast_cluster::simulation::HostFault;

use super::plan::{Dice, FaultKind, LinkFault};
use super::process::PRIMARY;
use super::world::World;

/// All days that pass stay within the lifetime of queued mail.
const SKIPPED_HOURS_MAX: u64 = 96;

/// To the primary, by default.
const CONNECTIONS_MAX: usize = 10;

/// A link from one host to another, and its fault.
pub(super) type FaultyLink = (usize, usize, LinkFault);

#[derive(Default)]
pub(super) struct ActiveFaults {
    /// How many faults have begun.
    pub(super) begun: usize,
    /// The faults that last, by their place in that count.
    lasting: BTreeMap<usize, Extent>,
    /// How many messages can have been in transit when the primary died.
    pub(super) in_doubt_max: usize,
    skipped_hours: u64,
    /// While a copy runs: its original, and a node that stays in contact with the original and so refuses the copy. The
    /// manual names the loss of that contact as an open case, so a fault that would cause it does not happen.
    pub(super) witnessed: Option<(usize, usize)>,
}

#[derive(Default)]
struct Extent {
    hosts: Vec<usize>,
    links: Vec<FaultyLink>,
}

impl Extent {
    fn separates(&self, one: usize, other: usize) -> bool {
        let is_between =
            |(from, to, _): &FaultyLink| [(one, other), (other, one)].contains(&(*from, *to));
        self.hosts.contains(&one)
            || self.hosts.contains(&other)
            || self.links.iter().any(is_between)
    }
}

impl ActiveFaults {
    /// Whether a fault hinders one of the two hosts, or a link between them.
    pub(super) fn separate(&self, one: usize, other: usize) -> bool {
        self.lasting.values().any(|it| it.separates(one, other))
    }
}

/// All links between the two groups, in both directions.
pub(super) fn cut_between(these: &[usize], those: &[usize]) -> Vec<FaultyLink> {
    let pairs = these
        .iter()
        .flat_map(|one| those.iter().map(|other| (*one, *other)));
    let both = pairs.flat_map(|(one, other)| [(one, other), (other, one)]);
    both.map(|(from, to)| (from, to, LinkFault::Cut)).collect()
}

impl World {
    pub(super) async fn strike(&self, kind: FaultKind, host: usize, ms: u64, dice: &mut Dice) {
        let others = self.others(host);
        let (mut hosts, mut links) = (Vec::new(), Vec::new());
        match kind {
            FaultKind::Blackout | FaultKind::DaysPass => hosts = self.nodes(),
            FaultKind::Isolation => links = cut_between(&[host], &others),
            FaultKind::Split => {
                let (near, far): (Vec<_>, Vec<_>) =
                    self.nodes().iter().partition(|_| dice.one_in(2));
                links = cut_between(&near, &far);
            }
            FaultKind::Link(fault) => {
                links.push((host, dice.pick(&self.prefer_running(others)), fault))
            }
            FaultKind::PrimaryDown => {
                self.faults.borrow_mut().in_doubt_max += CONNECTIONS_MAX;
                hosts.push(PRIMARY);
            }
            _ => hosts.push(host),
        }
        let extent = Extent {
            hosts: hosts.clone(),
            links,
        };
        let contact = self.faults.borrow().witnessed;
        if contact.is_some_and(|(original, witness)| extent.separates(original, witness)) {
            return;
        }
        tracing::info!(host, ms, "fault: {kind:?}");
        let fault = self.begin_fault(extent);
        for host in hosts {
            self.strike_host(kind, host, ms, dice);
        }
        if kind == FaultKind::DaysPass {
            self.let_days_pass(13 + dice.below(36));
        }
        self.sleep(ms).await;
        if let Some(machine) = self.machines.borrow().machine_of(host) {
            match kind {
                FaultKind::WrongClock => machine.set_skew(0),
                FaultKind::HangingDisk => machine.delay_flushes(0),
                _ => {}
            }
        }
        self.end_fault(fault);
    }

    fn strike_host(&self, kind: FaultKind, host: usize, ms: u64, dice: &mut Dice) {
        if !self.is_running(host) {
            return;
        }
        if kind == FaultKind::Restart {
            return self.process(host).unwrap().stop.cancel();
        }
        let mut machines = self.machines.borrow_mut();
        let machine = machines.machine_of(host).unwrap();
        let fault = match kind {
            FaultKind::HangingDisk => return machine.delay_flushes(u32::MAX.into()),
            FaultKind::WrongClock => return machine.set_skew(dice.below(600_000) as i64 - 300_000),
            FaultKind::LateRequests => HostFault::LateRequests { host },
            FaultKind::Pause => {
                let until = machines.now() + ms;
                self.mail.lock().frozen_until.insert(host, until);
                HostFault::Pause { host, ms }
            }
            _ => HostFault::Crash {
                host,
                ms,
                tear: dice.one_in(2),
            },
        };
        machines.strike(fault);
    }

    fn let_days_pass(&self, hours: u64) {
        let skipped = &mut self.faults.borrow_mut().skipped_hours;
        if *skipped + hours <= SKIPPED_HOURS_MAX {
            *skipped += hours;
            self.machines.borrow_mut().skip_hours(hours);
        }
    }

    /// The links have their faults while `work` runs.
    pub(super) async fn with_links<T>(
        &self,
        links: Vec<FaultyLink>,
        work: impl Future<Output = T>,
    ) -> T {
        let hosts = Vec::new();
        let fault = self.begin_fault(Extent { hosts, links });
        let done = work.await;
        self.end_fault(fault);
        done
    }

    fn begin_fault(&self, extent: Extent) -> usize {
        let mut faults = self.faults.borrow_mut();
        faults.begun += 1;
        let number = faults.begun;
        faults.lasting.insert(number, extent);
        drop(faults);
        self.apply_links();
        number
    }

    fn end_fault(&self, number: usize) {
        self.faults.borrow_mut().lasting.remove(&number);
        self.mail.lock().last_repair_at = self.now();
        self.apply_links();
    }

    fn apply_links(&self) {
        let (machines, faults) = (self.machines.borrow(), self.faults.borrow());
        let switch = machines.switch();
        switch.heal();
        for &(from, to, fault) in faults.lasting.values().flat_map(|it| &it.links) {
            match fault {
                LinkFault::Cut => switch.cut(from, to),
                LinkFault::Refused => switch.refuse(from, to),
                LinkFault::OnlySmallPackets => switch.pass_only_small(from, to),
                LinkFault::OnlyOpenConnections => switch.pass_only_open(from, to),
            }
        }
    }
}
