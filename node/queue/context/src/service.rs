//! Whether the cluster can accept mail at this moment. That depends on quorum and disks, which are not in the ledger.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use holdfast_cluster::NodeReport;
use holdfast_cluster::membership::fails_self_test;
use holdfast_ledger::customers::allowance;
use holdfast_ledger::{Member, query};
use holdfast_mail::{Domain, NodeId, Timestamp};
use holdfast_net::dns::ascii;
use parking_lot::Mutex;

use crate::Cluster;
use crate::private_addresses::PrivateAddresses;

#[derive(Clone, Debug, Default)]
pub struct Service {
    /// Why no node accepts mail. Without a quorum, that is known only of this node.
    pub obstacle: Option<Obstacle>,
    /// Set while the disks are nearly full. A domain that stores more bytes than this gets no new mail.
    pub disk_share: Option<u64>,
    /// The names of the nodes that take mail, as in MX records. `None`: they were not asked yet.
    pub live: Option<Arc<BTreeSet<String>>>,
    /// This node's cache, because the state of each domain needs it.
    pub private_addresses: Arc<PrivateAddresses>,
}

/// When each node's port 25 was last reached from outside. The time stays while the node does not answer.
#[derive(Default)]
struct PortsReached(Mutex<BTreeMap<NodeId, Timestamp>>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    NoQuorum,
    Stalled,
    NoRoom,
    /// The domain stores more than [`Service::disk_share`]. Other domains are not affected.
    LargeUser,
    Rehearsal,
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoQuorum => "this backup server reaches too few of the others",
            Self::Stalled => "our servers cannot store it",
            Self::NoRoom => "the disks of our servers are nearly full",
            Self::LargeUser => {
                "the disks are nearly full, and this domain is among those that store most"
            }
            Self::Rehearsal => "this service is a rehearsal of a restore",
        })
    }
}

impl Cluster {
    pub fn service(&self) -> Service {
        let obstacles = [
            (
                matches!(query::is_rehearsal(&self.view()), Ok(true)),
                Obstacle::Rehearsal,
            ),
            (!self.has_quorum(), Obstacle::NoQuorum),
            (self.is_stalled(), Obstacle::Stalled),
            (self.is_quorum_full(), Obstacle::NoRoom),
        ];
        Service {
            obstacle: obstacles
                .into_iter()
                .find_map(|(is, obstacle)| is.then_some(obstacle)),
            disk_share: self.disk_share(),
            live: self.live().load_full(),
            private_addresses: self.cache(),
        }
    }

    /// Whether the domain stores more than [`Service::disk_share`]. False if its mail cannot be counted.
    pub fn is_large_user(&self, domain: &Domain) -> bool {
        let is_beyond = |share| allowance::stored(&self.view(), domain).is_ok_and(|it| it > share);
        self.disk_share().is_some_and(is_beyond)
    }

    /// When each node's port 25 was last reached from outside, as far as this node has heard.
    pub fn ports_reached(&self) -> BTreeMap<NodeId, Timestamp> {
        self.cache::<PortsReached>().0.lock().clone()
    }

    /// Returns the members that answer and accept mail, and stores their names for [`Service::live`].
    pub fn note_reports(&self, reports: &[NodeReport]) -> Vec<Member> {
        let reached = reports.iter().filter_map(|report| {
            let ms = report.status.as_ref().ok()?.port_25_reached_ms;
            (ms > 0).then_some((report.member.id, Timestamp(ms)))
        });
        self.cache::<PortsReached>().0.lock().extend(reached);
        let takes_mail = |member: &Member| {
            let its = reports.iter().find(|report| report.member.id == member.id);
            let status = its.and_then(|report| report.status.as_ref().ok());
            status.is_some_and(|it| {
                let is_closed = it.closed || it.port_25_unreachable;
                !(it.drained || is_closed || it.disk_low || it.cut_off || fails_self_test(it))
            })
        };
        let live: Vec<Member> = self.members().into_iter().filter(takes_mail).collect();
        let names = live
            .iter()
            .map(|it| ascii(&it.smtp_name).to_ascii_lowercase());
        self.live().store(Some(Arc::new(names.collect())));
        live
    }
}

/// A hash of the set of the nodes' SMTP names.
pub fn members_hash(members: &[Member]) -> u64 {
    let names: BTreeSet<&str> = members.iter().map(|it| it.smtp_name.as_str()).collect();
    let hash = blake3::hash(Vec::from_iter(names).join(" ").as_bytes());
    u64::from_be_bytes(std::array::from_fn(|at| hash.as_bytes()[at]))
}
