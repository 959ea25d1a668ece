//! Runs a domain's check on every node.

use std::time::Duration;

use holdfast_cluster::PeerRequest;
use holdfast_cluster_proto::{self as wire, CheckReply, CheckRequest};
use holdfast_context::Cluster;
use holdfast_mail::checkup::{About, Finding, Weight};
use holdfast_mail::{Domain, NodeId};
use tokio::time::timeout;

use super::findings;

/// How long a node's check may take. DNS servers that do not answer need most of this time.
const CHECK_TIME_MAX: Duration = Duration::from_secs(40);

/// Asks another node for its findings about a domain.
pub(super) struct Check;

impl PeerRequest for Check {
    type Message = CheckRequest;
    type Reply = CheckReply;
    const METHOD: &'static str = "Check";
    const TIME_MAX: Duration = CHECK_TIME_MAX;

    fn envelope(message: &mut Self::Message) -> &mut Option<wire::Envelope> {
        &mut message.envelope
    }
}

pub(super) fn answer_others(cluster: &Cluster) {
    cluster.answer::<Check, _>(|cluster, _: NodeId, asked| async move {
        let domain = Domain::from_stored(&asked.domain).map_err(|error| error.to_string())?;
        Ok(to_wire(check_here(&cluster, &domain).await))
    });
}

async fn check_here(cluster: &Cluster, domain: &Domain) -> Result<Vec<Finding>, String> {
    let looked = timeout(
        CHECK_TIME_MAX,
        findings(cluster, cluster.resolver(), domain),
    )
    .await;
    looked.unwrap_or_else(|_| Err("it took too long".to_owned()))
}

/// The findings of every member, with the member's name.
pub(super) async fn check_everywhere(
    cluster: &Cluster,
    domain: &Domain,
) -> Vec<(String, Result<Vec<Finding>, String>)> {
    let asks = cluster.members().into_iter().map(|member| async move {
        let found = if member.id == cluster.me().id {
            check_here(cluster, domain).await
        } else {
            let asked = CheckRequest {
                envelope: None,
                domain: domain.to_string(),
            };
            cluster
                .ask_unless_silent::<Check>(member.id, asked)
                .await
                .and_then(from_wire)
        };
        (member.name, found)
    });
    futures::future::join_all(asks).await
}

fn to_wire(found: Result<Vec<Finding>, String>) -> CheckReply {
    let finding = |finding: Finding| wire::Finding {
        about: Some(match finding.about {
            About::Zone => 0,
            About::Primary => 1,
            About::Node => 2,
        }),
        weight: match finding.weight {
            Weight::Fault => 0,
            Weight::Warning => 1,
            Weight::Good => 2,
        },
        what: finding.what,
        fix: finding.fix,
    };
    match found {
        Ok(found) => CheckReply {
            findings: found.into_iter().map(finding).collect(),
            error: String::new(),
        },
        Err(error) => CheckReply {
            findings: Vec::new(),
            error,
        },
    }
}

fn from_wire(reply: CheckReply) -> Result<Vec<Finding>, String> {
    if !reply.error.is_empty() {
        return Err(reply.error);
    }
    let finding = |finding: wire::Finding| Finding {
        about: match finding.about {
            Some(1) => About::Primary,
            Some(2) => About::Node,
            _ => About::Zone,
        },
        weight: match finding.weight {
            0 => Weight::Fault,
            1 => Weight::Warning,
            _ => Weight::Good,
        },
        what: finding.what,
        fix: finding.fix,
    };
    Ok(reply.findings.into_iter().map(finding).collect())
}
