//! Connections to the other members. Each purpose has its own TCP connection, so that a body of 50 MB never delays
//! a heartbeat.

use std::collections::HashMap;
use std::sync::Arc;

use holdfast_cluster_proto as wire;
use holdfast_cluster_proto::bodies_client::BodiesClient;
use holdfast_cluster_proto::members_client::MembersClient;
use holdfast_cluster_proto::raft_client::RaftClient;
use holdfast_net::between_nodes::Statistics;
use holdfast_net::grpc::{self, counted_channel};
use holdfast_net::node_finder::NodeFinder;
use holdfast_net::tls::ClusterClient;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tonic::transport::Channel;

use super::addresses::Addresses;
use super::clones::OwnRefusals;
use crate::membership::identity::Identity;
use crate::raft::clock::Clock;

/// The largest message from a peer, bytes: an append request of `REPLICATE_BYTES_MAX` and one more entry, or a
/// piece of a body.
pub(crate) const MESSAGE_BYTES_MAX: usize = 16 << 20;

/// The metadata key in the refusal to a removed node.
pub(crate) const REMOVED: &str = "holdfast-removed";

/// The metadata key in the refusal to a second process with a node's identity.
pub(crate) const CLONE: &str = "holdfast-clone";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) enum Purpose {
    /// Heartbeats and votes.
    Pulse,
    /// Log entries and proposals.
    Log,
    /// New bodies of one piece.
    Mail,
    /// Other bodies, and snapshots.
    Bulk,
    /// Only probes, so that they wait behind nothing.
    Probe,
}

struct Connection {
    address: String,
    channel: Channel,
    statistics: Statistics,
}

pub(crate) struct Peers {
    identity: Arc<Identity>,
    client: ClusterClient,
    channels: Mutex<HashMap<(u64, Purpose), Connection>>,
    /// The runtime of consensus. The connections run there, whichever task uses one first.
    runtime: Handle,
    /// A random number that distinguishes this process from others with the same identity. It is never 0.
    pub process: u32,
    pub refusals: OwnRefusals,
    pub addresses: Addresses,
    pub finder: NodeFinder,
    pub clock: Arc<Clock>,
}

impl Peers {
    pub(crate) fn new(identity: Arc<Identity>, client: ClusterClient, finder: NodeFinder) -> Self {
        Self {
            identity,
            client,
            process: u32::from_be_bytes(holdfast_system::random()).max(1),
            refusals: OwnRefusals::default(),
            addresses: Addresses::default(),
            channels: Mutex::default(),
            runtime: Handle::current(),
            finder,
            clock: Arc::default(),
        }
    }

    /// The connection to `node`. It opens when it is first used. `None` if the address is unknown.
    pub(crate) fn channel(&self, node: u64, purpose: Purpose) -> Option<Channel> {
        let address = self.addresses.for_node(node)?;
        let mut channels = self.channels.lock();
        if let Some(known) = channels.get(&(node, purpose))
            && known.address == address
        {
            return Some(known.channel.clone());
        }
        let name = self.name_in_certificate(node);
        let _entered = self.runtime.enter();
        let statistics = Statistics::default();
        let channel = counted_channel(
            &address,
            &name,
            &self.client,
            &self.finder,
            statistics.clone(),
        );
        let connection = Connection {
            address,
            channel: channel.clone(),
            statistics,
        };
        channels.insert((node, purpose), connection);
        Some(channel)
    }

    /// A client whose connection opens as after a restart, and closes when the client is dropped.
    pub(crate) fn members_over_new_connection(&self, node: u64) -> Option<MembersClient<Channel>> {
        let address = self.addresses.for_node(node)?;
        let name = self.name_in_certificate(node);
        let client = self.client.without_resumption();
        let _entered = self.runtime.enter();
        let channel = grpc::channel(&address, &name, &client, &self.finder);
        Some(MembersClient::new(channel))
    }

    fn name_in_certificate(&self, node: u64) -> String {
        holdfast_net::authority::node_name(holdfast_mail::NodeId(node), self.identity.cluster_id)
    }

    pub(crate) fn statistics(&self, node: u64, purpose: Purpose) -> Statistics {
        let channels = self.channels.lock();
        let connection = channels.get(&(node, purpose));
        connection
            .map(|it| it.statistics.clone())
            .unwrap_or_default()
    }

    /// Of a million packets to `node`, how many were lately lost. Only the connections without mail
    /// count, because a large transfer loses packets on any line when it finds the line's speed.
    pub(crate) fn lost_per_million(&self, node: u64) -> Option<u32> {
        let segments = |purpose| self.statistics(node, purpose).segments();
        (segments(Purpose::Pulse) + segments(Purpose::Probe)).lost_per_million()
    }

    /// Makes new connections from now on, because this node's credentials have changed. Requests on the old
    /// connections continue.
    pub(crate) fn reconnect(&self) {
        self.channels.lock().clear();
    }

    pub(crate) fn raft(&self, node: u64, purpose: Purpose) -> Option<RaftClient<Channel>> {
        let client = RaftClient::new(self.channel(node, purpose)?);
        Some(
            client
                .max_decoding_message_size(MESSAGE_BYTES_MAX)
                .max_encoding_message_size(usize::MAX),
        )
    }

    pub(crate) fn bodies(&self, node: u64, purpose: Purpose) -> Option<BodiesClient<Channel>> {
        let client = BodiesClient::new(self.channel(node, purpose)?);
        Some(client.max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    pub(crate) fn members(&self, node: u64) -> Option<MembersClient<Channel>> {
        self.members_over(node, Purpose::Log)
    }

    pub(crate) fn members_over(
        &self,
        node: u64,
        purpose: Purpose,
    ) -> Option<MembersClient<Channel>> {
        let client = MembersClient::new(self.channel(node, purpose)?);
        Some(client.max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// The envelope that every request to `node` needs.
    pub(crate) fn envelope(&self, node: u64) -> Option<wire::Envelope> {
        Some(wire::Envelope {
            cluster_id: self.identity.cluster_id.to_vec().into(),
            group_id: 0,
            from: self.identity.node_id.0,
            to: node,
            process: self.process,
        })
    }
}
