//! Commands are obeyed, and mail does not wait while a fit node could deliver it.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_cluster::simulation::stage::Stage;
use holdfast_mail::{Domain, MessageId};

use super::people::{Instruction, NEW_PORT, Stop};
use super::servers::{ANN, Transaction};
use super::{HOSTS, World, now};

/// How long after the confirmation of a command the end of a message may still reach a server, milliseconds. The lines
/// to the servers have no delay.
pub(super) const OBEYED_AFTER: u64 = 6_000;

/// How long a domain's mail may stand still, milliseconds.
pub(super) const WAIT_MAX: u64 = 25_000;

/// The same if a blocked node may have found no other one. It asks them again after a minute.
const WAIT_FOR_PROBES_MAX: u64 = 75_000;

impl Instruction {
    fn stops(&self, id: MessageId, domain: &Domain) -> bool {
        match self.stop {
            Stop::Pause => *domain == self.domain,
            Stop::Hold | Stop::Delete => self.messages.contains(&id),
            Stop::Move => false,
        }
    }

    fn forbids(&self, arrival: &Transaction) -> bool {
        let is_in_force = self
            .confirmed_at
            .is_some_and(|at| at + OBEYED_AFTER < arrival.at)
            && self.revoked_at.is_none_or(|at| arrival.at < at);
        let is_at_former_server =
            self.stop == Stop::Move && arrival.domain == self.domain && arrival.port != NEW_PORT;
        is_in_force && (is_at_former_server || self.stops(arrival.id, &arrival.domain))
    }
}

/// The commands that were not obeyed.
pub(super) fn disobeyed(world: &World) -> Vec<String> {
    let breach = |order: &Instruction| {
        let arrival = world
            .servers
            .arrivals
            .iter()
            .rfind(|it| order.forbids(it))?;
        Some(format!(
            "commands are obeyed: host {} delivered for {} {} ms after {:?}",
            arrival.host,
            order.domain,
            arrival.at - order.confirmed_at?,
            order.stop
        ))
    };
    world.orders.iter().filter_map(breach).collect()
}

/// The domains with messages that have not arrived, although their mailbox takes them and no person has stopped them.
pub(super) fn waiting(world: &World) -> BTreeSet<&Domain> {
    let orders = || world.orders.iter().filter(|order| !order.is_over);
    let waits = world.accepted.iter().filter(|(id, (local, domain))| {
        *local == ANN
            && !world.servers.arrived.contains(id)
            && !orders().any(|order| order.stops(**id, domain))
    });
    waits.map(|(_, (_, domain))| domain).collect()
}

/// The hosts that could deliver: they are well, as a quorum is, and the servers take their mail.
pub(super) fn fit_hosts(world: &World, stage: &Stage) -> Vec<usize> {
    let well: Vec<usize> = (0..HOSTS).filter(|host| stage.is_well(*host)).collect();
    let is_possible = well.len() > HOSTS / 2 && !world.servers.are_down;
    let is_fit = |host: &usize| is_possible && world.servers.barriers[*host].is_none();
    well.into_iter().filter(is_fit).collect()
}

/// For how long the mail of each domain has stood still, while one and the same host could have delivered it.
#[derive(Default)]
pub(super) struct Waits {
    /// In this run, a blocked node may find no other one.
    pub(super) may_need_probes: bool,
    /// In this run, a round may wait so long for a host that is off.
    pub(super) turn_ms: u64,
    /// Since when each host has been fit.
    fit_since: [Option<u64>; HOSTS],
    /// Since when each domain has waited without an arrival.
    since: BTreeMap<Domain, u64>,
    /// The arrivals that were looked at.
    seen: usize,
    longest: Option<(u64, Domain)>,
}

impl Waits {
    pub(super) fn look(&mut self, world: &World, stage: &Stage) {
        let now = now();
        let fit = fit_hosts(world, stage);
        for (host, since) in self.fit_since.iter_mut().enumerate() {
            *since = since.or(Some(now)).filter(|_| fit.contains(&host));
        }
        for arrival in &world.servers.arrivals[self.seen..] {
            self.since.remove(&arrival.domain);
        }
        self.seen = world.servers.arrivals.len();
        let waiting = waiting(world);
        self.since.retain(|domain, _| waiting.contains(domain));
        let fit_since = self.fit_since.into_iter().flatten().min().unwrap_or(now);
        for domain in waiting {
            let since = *self.since.entry(domain.clone()).or_insert(now);
            let wait = (now - since.max(fit_since), domain.clone());
            self.longest = self.longest.take().max(Some(wait));
        }
    }

    pub(super) fn longest_ms(&self) -> u64 {
        self.longest.as_ref().map_or(0, |(ms, _)| *ms)
    }

    pub(super) fn broken(&self) -> Option<String> {
        let ms_max = if self.may_need_probes {
            WAIT_FOR_PROBES_MAX
        } else {
            WAIT_MAX
        };
        let ms_max = ms_max + self.turn_ms;
        let (ms, domain) = self.longest.as_ref().filter(|(ms, _)| *ms > ms_max)?;
        Some(format!(
            "mail does not wait while a fit node could deliver it: that of {domain} waited {ms} ms"
        ))
    }
}
