//! The nodes as other mail servers see them: the addresses of their MX names, and those that their mail leaves from.
//!
//! Debian and cloud-init put a machine's own name into `/etc/hosts` as 127.0.1.1, and a local resolver such as
//! systemd-resolved answers from that file. Then a node asks another node for the addresses of its own name.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster::PeerRequest;
use holdfast_cluster_proto::{Envelope, MxAddressReply, MxAddressRequest};
use holdfast_context::Cluster;
use holdfast_mail::NodeId;
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_net::dns::{Addresses, Resolver, ascii};
use parking_lot::Mutex;
use tokio::time::timeout;

use super::Node;

pub(crate) const DNS_TIME_MAX: Duration = Duration::from_secs(5);

const ONLY_LOOPBACK: &str =
    "this machine's resolver answers with a loopback address, probably from /etc/hosts";

pub(crate) struct MxHost {
    pub(crate) name: String,
    /// The addresses of the name. None of them is a loopback address.
    pub(crate) in_dns: Addresses,
    /// The public addresses that its connections come from. Behind NAT, a node knows none. `None`: it has not answered.
    pub(crate) sources: Option<Vec<IpAddr>>,
}

/// The sources that each node has last reported. A list must not lose an address while its node is down.
#[derive(Default)]
struct LastSources(Mutex<BTreeMap<NodeId, Vec<IpAddr>>>);

impl MxHost {
    /// `found` is what the DNS says about the node's name.
    pub(super) fn new(node: &Node, found: Addresses) -> Self {
        let sources = node.setup.as_ref().ok().map(|setup| {
            let sources = setup
                .source_addresses
                .iter()
                .filter_map(|it| it.parse().ok());
            sources.filter(|it| is_public(*it)).collect()
        });
        Self {
            name: plain(&node.member.smtp_name),
            in_dns: without_loopback(found),
            sources,
        }
    }
}

/// One for each of `nodes`.
pub(crate) async fn all(cluster: &Cluster, nodes: &[Node]) -> Vec<MxHost> {
    let of_node = async |node: &Node| {
        let name = plain(&node.member.smtp_name);
        let found = addresses_of(cluster.resolver(), &name).await;
        let mut host = MxHost::new(node, as_senders_see(cluster, &name, found).await);
        let last = cluster.cache::<LastSources>();
        let mut last = last.0.lock();
        last.extend(host.sources.clone().map(|it| (node.member.id, it)));
        host.sources = last.get(&node.member.id).cloned();
        host
    };
    join_all(nodes.iter().map(of_node)).await
}

/// Corrects what this machine's resolver has `found` for `name`, if that is this node's name at a loopback address.
/// Without an answer of another node, the loopback address stays.
pub(crate) async fn as_senders_see(cluster: &Cluster, name: &str, found: Addresses) -> Addresses {
    let me = cluster.me();
    if !is_only_loopback(&found.known) || plain(name) != plain(&me.smtp_name) {
        return found;
    }
    let others = cluster.members().into_iter().filter(|it| it.id != me.id);
    let ask = |id| cluster.ask_unless_silent::<LookUpMx>(id, MxAddressRequest::default());
    let replies = join_all(others.map(|it| ask(it.id))).await;
    let reply = replies.into_iter().flatten().next();
    reply.map_or(found, |reply| Addresses {
        known: reply
            .addresses
            .iter()
            .filter_map(|it| it.parse().ok())
            .collect(),
        missing: None,
    })
}

struct LookUpMx;

impl PeerRequest for LookUpMx {
    type Message = MxAddressRequest;
    type Reply = MxAddressReply;
    const METHOD: &'static str = "MxAddress";
    const TIME_MAX: Duration = DNS_TIME_MAX.saturating_add(Duration::from_secs(1));

    fn envelope(message: &mut Self::Message) -> &mut Option<Envelope> {
        &mut message.envelope
    }
}

pub(super) fn answer_others(cluster: &Cluster) {
    cluster.answer::<LookUpMx, _>(|cluster, from: NodeId, _| async move {
        let asking = cluster.members().into_iter().find(|it| it.id == from);
        let name = plain(&asking.ok_or("it does not know the node yet")?.smtp_name);
        let found = without_loopback(addresses_of(cluster.resolver(), &name).await);
        let addresses = found.known.iter().map(ToString::to_string).collect();
        found.missing.map_or(Ok(MxAddressReply { addresses }), Err)
    });
}

pub(super) fn plain(name: &str) -> String {
    ascii(name.trim_end_matches('.')).to_ascii_lowercase()
}

/// The addresses of `host`, within the time of a check.
pub(crate) async fn addresses_of(resolver: &Resolver, host: &str) -> Addresses {
    let found = timeout(DNS_TIME_MAX, resolver.look_up(host)).await;
    found.unwrap_or_else(|_| Addresses::unknown(&"the DNS does not answer"))
}

fn is_only_loopback(addresses: &[IpAddr]) -> bool {
    !addresses.is_empty() && addresses.iter().all(IpAddr::is_loopback)
}

pub(super) fn without_loopback(mut found: Addresses) -> Addresses {
    if is_only_loopback(&found.known) {
        return Addresses::unknown(&ONLY_LOOPBACK);
    }
    found.known.retain(|ip| !ip.is_loopback());
    found
}
