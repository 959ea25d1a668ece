//! The nodes of the cluster.

pub(crate) mod access;
pub mod acme;
pub mod alarm;
pub(crate) mod apply;
pub(crate) mod authority;
pub mod drill;
pub(crate) mod duty;
pub(crate) mod queries;
pub mod readiness;
pub mod restore_cluster;
pub mod shared_settings;

use holdfast_mail::NodeId;
use holdfast_proto::ledger as proto;

/// The region of a node whose file names none. Such a node may be in the region of any other node.
pub const UNKNOWN_REGION: &str = "unknown";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub id: NodeId,
    pub name: String,
    pub region: String,
    /// `host:port` of its cluster listener.
    pub cluster_address: String,
    /// The name in its banner and in customers' MX records.
    pub smtp_name: String,
    /// `host:port` of its SMTP listener.
    pub smtp_address: String,
}

impl Member {
    pub(crate) fn to_proto(&self) -> proto::Member {
        proto::Member {
            id: self.id.0,
            name: self.name.clone(),
            region: self.region.clone(),
            cluster_address: self.cluster_address.clone(),
            smtp_name: self.smtp_name.clone(),
            smtp_address: self.smtp_address.clone(),
        }
    }

    pub(crate) fn from_proto(member: proto::Member) -> Self {
        Self {
            id: NodeId(member.id),
            name: member.name,
            region: member.region,
            cluster_address: member.cluster_address,
            smtp_name: member.smtp_name,
            smtp_address: member.smtp_address,
        }
    }
}
