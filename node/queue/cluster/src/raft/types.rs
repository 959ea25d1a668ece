//! The type parameters of openraft. They never leave this crate.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_ledger::{Batch, Member, Reply};
use openraft::impls::leader_id_adv;

/// A batch of commands as one log entry: the decoded batch, and its bytes in the log.
#[derive(Clone)]
pub(crate) struct Proposal {
    pub batch: Arc<Batch>,
    pub bytes: Bytes,
}

/// The ledger's replies to one batch, in order. Empty for openraft's own entries.
#[derive(Clone, Debug, Default)]
pub(crate) struct Replies(pub Vec<Reply>);

/// A member in the membership entry: its name, and the address of its cluster listener.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct RaftNode {
    pub name: String,
    pub region: String,
    /// `host:port`.
    pub cluster_address: String,
}

#[cfg(not(any(test, feature = "simulation")))]
type Runtime = openraft::impls::TokioRuntime;
#[cfg(any(test, feature = "simulation"))]
type Runtime = crate::raft::runtime::Runtime;

openraft::declare_raft_types!(
    /// Holdfast's configuration of Raft.
    pub(crate) Types:
        D = Proposal,
        R = Replies,
        NodeId = u64,
        Node = RaftNode,
        AsyncRuntime = Runtime,
);

pub(crate) type LeaderId = leader_id_adv::LeaderId<u64, u64>;
pub(crate) type LogId = openraft::LogId<LeaderId>;
pub(crate) type Vote = openraft::Vote<LeaderId>;
pub(crate) type Entry = openraft::alias::EntryOf<Types>;
pub(crate) type Payload = openraft::EntryPayload<Proposal, Membership>;
pub(crate) type Membership = openraft::Membership<u64, RaftNode>;
pub(crate) type StoredMembership = openraft::alias::StoredMembershipOf<Types>;
pub(crate) type SnapshotMeta = openraft::alias::SnapshotMetaOf<Types>;

/// The sets of voters. There are two during a joint change.
pub(crate) type VoterSets = Vec<BTreeSet<u64>>;

impl RaftNode {
    pub(crate) fn from_member(member: &Member) -> Self {
        Self {
            name: member.name.clone(),
            region: member.region.clone(),
            cluster_address: member.cluster_address.clone(),
        }
    }
}

impl PartialEq for Proposal {
    fn eq(&self, other: &Self) -> bool {
        self.bytes == other.bytes
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} commands, {} bytes",
            self.batch.commands.len(),
            self.bytes.len()
        )
    }
}

impl fmt::Display for Replies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} replies", self.0.len())
    }
}

impl fmt::Display for RaftNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} ({}) at {}",
            self.name, self.region, self.cluster_address
        )
    }
}
