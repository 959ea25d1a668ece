//! The clients that may request the delivery of a domain's queued mail.

use std::net::IpAddr;

use holdfast_mail::Network;
use holdfast_proto::ledger as proto;

use crate::Undecodable;

/// Networks of one domain. Customers need only a few.
pub const NETWORKS_MAX: usize = 64;

/// Mail always goes to the configured primary, so a request discloses no mail. It only costs the primary a connection,
/// and shows how many messages wait.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum PickupAcl {
    #[default]
    Anybody,
    /// Only clients in these networks. Empty: no client.
    Networks(Vec<Network>),
}

impl PickupAcl {
    pub fn include(&self, client: IpAddr) -> bool {
        match self {
            Self::Anybody => true,
            Self::Networks(networks) => networks.iter().any(|network| network.contains(client)),
        }
    }

    /// What the audit says of a change to this.
    pub(crate) fn sentence(&self) -> String {
        match self {
            Self::Anybody => "any client may ask for delivery".to_owned(),
            Self::Networks(networks) if networks.is_empty() => {
                "no client may ask for delivery".to_owned()
            }
            Self::Networks(networks) => {
                let list: Vec<_> = networks.iter().map(ToString::to_string).collect();
                format!("asking for delivery: only [{}]", list.join(", "))
            }
        }
    }

    pub(crate) fn to_proto(&self) -> proto::PickupAcl {
        match self {
            Self::Anybody => proto::PickupAcl {
                anybody: true,
                networks: Vec::new(),
            },
            Self::Networks(networks) => proto::PickupAcl {
                anybody: false,
                networks: networks.iter().map(ToString::to_string).collect(),
            },
        }
    }

    pub(crate) fn from_proto(pickup_acl: &proto::PickupAcl) -> Result<Self, Undecodable> {
        if pickup_acl.anybody {
            return Ok(Self::Anybody);
        }
        let networks = pickup_acl.networks.iter();
        networks
            .map(|text| Network::parse(text).map_err(|_| Undecodable::field("network")))
            .collect::<Result<_, _>>()
            .map(Self::Networks)
    }
}
