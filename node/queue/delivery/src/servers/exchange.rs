//! Nodes tell each other how many connections they have, and want, to each server, and whether they take its backlog.
//!
//! This does not go through the Raft log, because it decides nothing about queued mail. A node that does not answer
//! counts as one without connections: it has no leases either.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::PeerRequest;
use holdfast_cluster_proto::{ConnectionsReply, ConnectionsRequest, Envelope, ServerUse};
use holdfast_context::Cluster;
use holdfast_mail::NodeId;
use tokio::time::{Instant, timeout};

use super::share::Use;
use super::{Server, Servers};
use crate::nearest;

/// How often a node asks while it has or wants several connections to a server.
const INTERVAL: Duration = Duration::from_millis(500);

struct CompareConnections;

impl PeerRequest for CompareConnections {
    type Message = ConnectionsRequest;
    type Reply = ConnectionsReply;
    const METHOD: &'static str = "Connections";
    const TIME_MAX: Duration = Duration::from_secs(1);

    fn envelope(message: &mut Self::Message) -> &mut Option<Envelope> {
        &mut message.envelope
    }
}

/// Asks and answers the other nodes, until the task is aborted.
pub(crate) async fn compare(servers: Arc<Servers>, cluster: Cluster) {
    let answering = Arc::clone(&servers);
    cluster.answer::<CompareConnections, _>(move |cluster, from, asked| {
        let mut servers = answering.hear(from, asked.servers);
        if !nearest::can_deliver(&cluster) {
            servers.iter_mut().for_each(|it| it.takes_backlog = false);
        }
        async move { Ok(ConnectionsReply { servers }) }
    });
    loop {
        let _is_needed = timeout(INTERVAL, servers.needs_comparison.notified()).await;
        let own = servers.to_compare();
        if own.is_empty() {
            continue;
        }
        let others = cluster.members().into_iter().map(|member| member.id);
        let asks = others.filter(|id| *id != cluster.me().id).map(async |id| {
            let asked = ConnectionsRequest {
                envelope: None,
                servers: own.clone(),
            };
            match cluster.ask::<CompareConnections>(id, asked).await {
                Ok(reply) => drop(servers.hear(id, reply.servers)),
                Err(error) => {
                    tracing::debug!(%error, "a node does not say which connections it has")
                }
            }
        });
        join_all(asks).await;
        for compared in &own {
            servers.change(&compared.server, |share, now| share.compared(now));
        }
    }
}

impl Servers {
    /// This node's use of the servers for which one connection is not enough, or whose backlog it has left to another
    /// node. Forgets those that it does not use.
    fn to_compare(&self) -> Vec<ServerUse> {
        let mut all = self.all.lock();
        let now = Instant::now();
        all.retain(|_, it| !it.share.is_unused(now) || !it.placement.is_unused(now));
        let has_moved = |server: &Server| server.placement.nearer_node(now).is_some();
        let mut moved = self.moved.lock();
        moved.retain(|_, name| all.get(name).is_some_and(has_moved));
        let busy = (all.iter()).filter(|(_, it)| it.share.needs_several() || has_moved(it));
        busy.map(|(name, it)| to_wire(name.clone(), it.share.own_use(now)))
            .collect()
    }

    /// Takes another node's use of some servers, and returns this node's use of them.
    fn hear(&self, from: NodeId, heard: Vec<ServerUse>) -> Vec<ServerUse> {
        let mut all = self.all.lock();
        let now = Instant::now();
        let answer = |heard: ServerUse| {
            let Some(server) = all.get_mut(&heard.server) else {
                return to_wire(heard.server, Use::default());
            };
            let usage = Use {
                connections: heard.connections as usize,
                claims: heard.claims as usize,
            };
            server.share.hear(from, usage, now);
            server.crowded.notify_waiters();
            server.wake_next();
            if heard.takes_backlog && server.placement.confirmed(from, now) {
                server.share.waiting().for_each(|wake| wake.notify_one());
            }
            ServerUse {
                takes_backlog: server.placement.takes_backlog(now),
                ..to_wire(heard.server, server.share.own_use(now))
            }
        };
        heard.into_iter().map(answer).collect()
    }
}

fn to_wire(server: String, usage: Use) -> ServerUse {
    ServerUse {
        server,
        connections: u32::try_from(usage.connections).unwrap_or(u32::MAX),
        claims: u32::try_from(usage.claims).unwrap_or(u32::MAX),
        takes_backlog: false,
    }
}
