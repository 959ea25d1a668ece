//! Two name servers with the same records. The first one can fail for some nodes.

use std::net::IpAddr;
use std::time::Duration;

use super::{DNS, FIRST_DNS};
use crate::harness::world::have_address;
use crate::story::Zone;

/// Short, so that nodes go on asking.
const TTL: Duration = Duration::from_secs(1);

/// What a bad name server does with each question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DnsFailure {
    ServFail,
    Refused,
    Silence,
}

impl DnsFailure {
    pub const ALL: [Self; 3] = [Self::ServFail, Self::Refused, Self::Silence];
}

pub(crate) struct NameServers {
    first: Zone,
    /// The second server, which always works.
    pub(crate) zone: Zone,
}

impl NameServers {
    pub(crate) fn start() -> Self {
        have_address(FIRST_DNS.ip());
        let zone = Zone::at(DNS, TTL);
        let first = zone.mirror_at(FIRST_DNS);
        Self { first, zone }
    }

    /// How the first server treats this client from now on. `None`: it works.
    pub(crate) fn fail(&self, client: IpAddr, failure: Option<DnsFailure>) {
        self.first.fail(client, failure);
    }
}
