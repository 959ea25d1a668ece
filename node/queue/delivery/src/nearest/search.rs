//! Finds a node that is much nearer to a server, and that the server accepts mail from.
//!
//! The asked node opens a session, and offers the sender and recipient of a message that the asking node has just
//! delivered. It sends no content. Most servers name a block, or greylist, only in the reply to RCPT.

use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster::PeerRequest;
use holdfast_cluster_proto::{Envelope, NearerReply, NearerRequest};
use holdfast_context::Cluster;
use holdfast_mail::{Address, Domain, NodeId, Recipient, ReversePath, mutant};
use holdfast_net::dns::Resolver;
use holdfast_smtp::client::RcptStatus;
use holdfast_transport::primary::callout::callout_envelope;
use holdfast_transport::primary::reversed::ReversedConnections;
use holdfast_transport::primary::target::Destination;
use tokio::time::timeout;

use super::placement::{NEAR, Reception, is_much_nearer};
use crate::servers::{ServerName, Servers};

/// How long each further node may take once one has offered to take the backlog.
const BETTER_OFFER_WAIT: Duration = Duration::from_secs(3);

struct AskNearer;

impl PeerRequest for AskNearer {
    type Message = NearerRequest;
    type Reply = NearerReply;
    const METHOD: &'static str = "Nearer";
    /// This allows for postscreen, which delays the greeting to a new client by six seconds.
    const TIME_MAX: Duration = Duration::from_secs(10);

    fn envelope(message: &mut Self::Message) -> &mut Option<Envelope> {
        &mut message.envelope
    }
}

/// Asks one node after the other, so that the server sees one of their connections at a time.
pub(super) async fn nearest(
    cluster: &Cluster,
    nodes: Vec<NodeId>,
    request: NearerRequest,
) -> Option<(NodeId, Duration)> {
    let mut best: Option<(NodeId, Duration)> = None;
    for node in nodes {
        let wait = best.map_or(AskNearer::TIME_MAX, |_| BETTER_OFFER_WAIT);
        let reply = timeout(wait, cluster.ask::<AskNearer>(node, request.clone())).await;
        let offered = match reply {
            Ok(Ok(reply)) => reply.round_trip_us.map(Duration::from_micros),
            Ok(Err(_)) | Err(_) => {
                tracing::debug!(%node, "a node does not say how near it is to a server");
                None
            }
        };
        let offers = best.into_iter().chain(offered.map(|it| (node, it)));
        best = offers.min_by_key(|(_, round_trip)| *round_trip);
        if best.is_some_and(|(_, round_trip)| round_trip < NEAR) {
            break;
        }
    }
    best
}

pub(crate) fn answer_searches(cluster: &Cluster, servers: Arc<Servers>, resolver: Arc<Resolver>) {
    cluster.answer::<AskNearer, _>(move |cluster, from, asked| {
        let servers = Arc::clone(&servers);
        let resolver = Arc::clone(&resolver);
        async move {
            if !super::can_deliver(&cluster) {
                return Ok(NearerReply::default());
            }
            let destination = Destination {
                cluster,
                resolver,
                domain: Domain::from_stored(&asked.domain).map_err(|error| error.to_string())?,
                reversed: ReversedConnections::default(),
                relay: None,
            };
            let offer = offer(&destination, &servers, from, &asked);
            let offered = timeout(AskNearer::TIME_MAX, offer).await;
            let round_trip = offered.map_err(|_| "the server took too long")??;
            Ok(NearerReply {
                round_trip_us: round_trip.map(super::micros),
            })
        }
    });
}

/// Returns this node's round trip if it takes the backlog.
async fn offer(
    destination: &Destination,
    servers: &Servers,
    far_node: NodeId,
    asked: &NearerRequest,
) -> Result<Option<Duration>, String> {
    let parse = |address| Address::parse(address, false).map_err(|error| error.to_string());
    let sender = match asked.sender.as_str() {
        "" => ReversePath::Null,
        sender => ReversePath::Mailbox(parse(sender)?),
    };
    let callout = callout_envelope(sender, vec![Recipient::new(parse(&asked.recipient)?)]);
    let far_round_trip = Duration::from_micros(asked.round_trip_us);
    // The DNS may name another server to this node.
    let server = ServerName::from_destination(destination).await;
    let Some(server) = server.filter(|it| it.to_string() == asked.server) else {
        return Ok(None);
    };
    if !servers.placement(&server, |it, now| it.begin_probe(far_round_trip, now)) {
        return Ok(None);
    }
    let opened = destination.open(AskNearer::TIME_MAX).await;
    let mut connection = opened.map_err(|why| why.to_string())?;
    let round_trip = connection.round_trip();
    servers.placement(&server, |it, _| it.measured(round_trip));
    if !is_much_nearer(round_trip, far_round_trip) {
        connection.quit().await;
        return Ok(None);
    }
    let replies = connection.ask(callout).await.map(|it| it.results);
    connection.quit().await;
    let is_welcome = replies.is_some_and(|it| it.iter().any(|it| it.fate == RcptStatus::Known))
        || mutant("near-node-is-not-tried");
    servers.placement(&server, |placement, now| {
        if is_welcome {
            placement.make_offer(far_node, Duration::from_micros(asked.delivery_us), now);
        } else {
            placement.attempted(Reception::ShutOut, now);
        }
        Ok(is_welcome.then_some(round_trip))
    })
}
