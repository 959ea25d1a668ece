//! Whether senders that enforce MTA-STS or DANE accept the certificates of the nodes in a domain's MX records.

use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster::PeerRequest;
use holdfast_cluster_proto::{CertificateReply, CertificateRequest, Envelope};
use holdfast_context::Cluster;
use holdfast_mail::NodeId;
use holdfast_mail::checkup::{Evidence, Sts};
use holdfast_mail::routing::sts::Mode;
use holdfast_net::dns::{Resolver, ascii};
use holdfast_net::tls::Trust;
use holdfast_smtp::PORT;

/// Asks a node for the certificate that senders get.
struct ShowCertificate;

impl PeerRequest for ShowCertificate {
    type Message = CertificateRequest;
    type Reply = CertificateReply;
    const METHOD: &'static str = "Certificate";
    const TIME_MAX: Duration = Duration::from_secs(2);

    fn envelope(message: &mut Self::Message) -> &mut Option<Envelope> {
        &mut message.envelope
    }
}

pub(super) fn answer_others(cluster: &Cluster) {
    cluster.answer::<ShowCertificate, _>(|cluster, _: NodeId, _| async move {
        Ok(CertificateReply {
            chain: own_chain(&cluster),
        })
    });
}

fn own_chain(cluster: &Cluster) -> Vec<Bytes> {
    let own = cluster.certificate();
    own.iter()
        .flat_map(|it| it.chain())
        .map(Bytes::copy_from_slice)
        .collect()
}

/// Adds to the evidence the MX hosts whose certificates fail MTA-STS or DANE, and the nodes that show none.
pub(super) async fn check(cluster: &Cluster, resolver: &Resolver, evidence: &mut Evidence) {
    let mut found = Vec::new();
    let mut unverified = Vec::new();
    for (host, node) in evidence.named_nodes() {
        let mut rules = Vec::new();
        if matches!(&evidence.mta_sts, Sts::Policy(it) if it.mode == Mode::Enforce && it.names(host))
        {
            rules.push(("MTA-STS", Some(Trust::Roots)));
        }
        if let Some(address) = evidence.hosts.get(host).and_then(|it| it.addresses.first()) {
            match resolver
                .published_dane(host, SocketAddr::new(*address, PORT))
                .await
            {
                Ok(Some(mut dane)) if dane.is_usable() => {
                    dane.names
                        .extend([host.to_owned(), evidence.domain.to_string()]);
                    rules.push(("DANE", Some(Trust::Dane(dane))));
                }
                Ok(_) => {}
                // RFC 7672 section 2.1.2: senders must not use the host then.
                Err(_) => rules.push(("DANE, whose records cannot be read,", None)),
            }
        }
        if rules.is_empty() {
            continue;
        }
        let Some(chain) = chain_of(cluster, node).await else {
            unverified.push(node.to_owned());
            continue;
        };
        let admits =
            |trust: &Option<Trust>| trust.clone().is_some_and(|it| it.accepts(host, &chain));
        let broken = rules.iter().find(|(_, trust)| !admits(trust));
        found.extend(broken.map(|(rule, _)| (host.to_owned(), *rule)));
    }
    (evidence.untrusted, evidence.unverified) = (found, unverified);
}

/// `None`: no node with this name answers.
async fn chain_of(cluster: &Cluster, name: &str) -> Option<Vec<Bytes>> {
    for member in cluster
        .members()
        .iter()
        .filter(|it| ascii(&it.smtp_name) == name)
    {
        if let Ok(chain) = chain_of_node(cluster, member.id).await {
            return Some(chain);
        }
    }
    None
}

/// The certificates that a node has in use. Empty: it has made a self-signed one.
pub(crate) async fn chain_of_node(cluster: &Cluster, node: NodeId) -> Result<Vec<Bytes>, String> {
    if node == cluster.me().id {
        return Ok(own_chain(cluster));
    }
    let asked = cluster.ask_unless_silent::<ShowCertificate>(node, CertificateRequest::default());
    Ok(asked.await?.chain)
}
