//! Which other nodes can deliver a domain's mail: they answer, are current, and get a session with its server.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use holdfast_cluster::PeerRequest;
use holdfast_cluster_proto::{Envelope, ReachReply, ReachRequest};
use holdfast_mail::{Domain, NodeId};
use holdfast_net::dns::Resolver;

use super::health;
use super::relay::Relay;
use super::reversed::ReversedConnections;
use super::target::Destination;
use holdfast_context::Cluster;

/// Asks another node whether it reaches a domain's server.
struct TryPrimary;

impl PeerRequest for TryPrimary {
    type Message = ReachRequest;
    type Reply = ReachReply;
    const METHOD: &'static str = "Reach";
    /// Most of this time allows for name servers that do not answer.
    const TIME_MAX: Duration = Duration::from_secs(40);

    fn envelope(message: &mut Self::Message) -> &mut Option<Envelope> {
        &mut message.envelope
    }
}

/// Answers other nodes that ask whether this node reaches a server. `relay` is for external domains.
pub fn answer_others(cluster: &Cluster, resolver: &Resolver, relay: Option<Arc<Relay>>) {
    let resolver = Arc::new(resolver.clone());
    cluster.answer::<TryPrimary, _>(move |cluster, _: NodeId, asked| {
        let resolver = resolver.clone();
        let relay = relay.clone();
        async move {
            // A node with old state might try a former primary, and could not deliver anyway.
            if !cluster.is_current() {
                return Err("this node is behind the log".to_owned());
            }
            let destination = Destination {
                cluster,
                resolver,
                domain: Domain::from_stored(&asked.domain).map_err(|error| error.to_string())?,
                reversed: ReversedConnections::default(),
                relay,
            };
            let reached = tokio::time::timeout(TryPrimary::TIME_MAX, health::reached(&destination));
            Ok(ReachReply {
                error: match reached.await {
                    Ok(Ok(_)) => String::new(),
                    Ok(Err(why)) => why.to_string(),
                    Err(_) => "it took too long".to_owned(),
                },
            })
        }
    });
}

/// Asks all of `nodes` at once, and returns the first one that reaches the domain's server. A node on duty is preferred
/// to one in maintenance.
pub fn first_that_reaches<'a>(
    cluster: &'a Cluster,
    domain: &'a Domain,
    nodes: &'a [NodeId],
) -> BoxFuture<'a, Option<NodeId>> {
    Box::pin(async move {
        let ask = async |node: NodeId| {
            let asked = ReachRequest {
                envelope: None,
                domain: domain.to_string(),
            };
            let reply = cluster.ask::<TryPrimary>(node, asked).await;
            reply.is_ok_and(|it| it.error.is_empty()).then_some(node)
        };
        let mut asks = FuturesUnordered::new();
        for node in nodes {
            asks.push(ask(*node));
        }
        let on_duty = cluster.on_duty();
        let mut drained = None;
        while let Some(answer) = asks.next().await {
            match answer {
                Some(node) if on_duty.contains(&node) => return Some(node),
                _ => drained = drained.or(answer),
            }
        }
        drained
    })
}
