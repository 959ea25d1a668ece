//! Which domains this node probes every few seconds while their primaries are down.
//!
//! Only a few domains of one server probe it. The others *follow* them: they have no lease and no task, and are
//! considered again as soon as one of the probes ends. So the outage of a server with 10,000 domains costs as much as
//! that of a server with four.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use holdfast_mail::{Domain, mutant};
use holdfast_transport::primary::server::Server;
use parking_lot::Mutex;

/// Domains that probe one server.
const SERVER_PROBES_MAX: usize = 4;

#[derive(Debug)]
pub(crate) struct Probes {
    /// The limit for all servers together.
    max: usize,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    probes: usize,
    servers: HashMap<Server, Probed>,
    /// Former followers that the scheduler has not taken yet.
    woken: BTreeSet<Domain>,
}

#[derive(Debug, Default)]
struct Probed {
    probes: usize,
    followers: BTreeSet<Domain>,
}

/// A domain may probe its primary until it drops this.
pub(crate) struct ProbeSlot {
    probes: Arc<Probes>,
    /// `None`: the domain has no record, and shares its server with no other.
    pub(crate) server: Option<Server>,
}

impl Probes {
    pub(crate) fn new(max: usize) -> Arc<Self> {
        let state = Mutex::default();
        Arc::new(Self { max, state })
    }

    fn has_room(&self, state: &State, server: Option<&Server>) -> bool {
        let probed = server.and_then(|server| state.servers.get(server));
        state.probes < self.max && probed.is_none_or(|it| it.probes < SERVER_PROBES_MAX)
    }

    pub(crate) fn is_full(&self) -> bool {
        !self.has_room(&self.state.lock(), None)
    }

    pub(crate) fn probe_slot(self: &Arc<Self>, server: Option<Server>) -> Option<ProbeSlot> {
        let mut state = self.state.lock();
        if !self.has_room(&state, server.as_ref()) {
            return None;
        }
        state.probes += 1;
        if let Some(server) = &server {
            state.servers.entry(server.clone()).or_default().probes += 1;
        }
        let probes = Arc::clone(self);
        Some(ProbeSlot { probes, server })
    }

    /// Makes the domain a follower if others probe its server and it would get no slot. Returns whether it is one.
    pub(crate) fn follow(&self, server: &Server, domain: &Domain) -> bool {
        let mut state = self.state.lock();
        if self.has_room(&state, Some(server)) {
            return false;
        }
        let Some(probed) = state.servers.get_mut(server) else {
            return false;
        };
        probed.followers.insert(domain.clone());
        true
    }

    /// The followers whose server is back, or needs another domain that probes it.
    pub(crate) fn take_woken(&self) -> BTreeSet<Domain> {
        std::mem::take(&mut self.state.lock().woken)
    }
}

impl Drop for ProbeSlot {
    fn drop(&mut self) {
        let state = &mut *self.probes.state.lock();
        state.probes -= 1;
        if let Some(server) = &self.server
            && let Some(probed) = state.servers.get_mut(server)
        {
            if !mutant("followers-are-not-woken") {
                state.woken.extend(std::mem::take(&mut probed.followers));
            }
            probed.probes -= 1;
            if probed.probes == 0 {
                state.servers.remove(server);
            }
        }
    }
}
