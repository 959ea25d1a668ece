//! Has each node's port 25 checked now, for `doctor --cluster`.

use futures::future::join_all;
use holdfast_cluster_proto::InboundResult;
use holdfast_cluster_proto::inbound_result::Reachability;
use holdfast_context::Cluster;
use holdfast_ledger::{Member, Primary};
use holdfast_smtp::PORT;

use super::check_port;
use crate::readiness::Finding;
use crate::readiness::Subject::Inbound;

const TEST_BY_HAND: &str = "on a machine in another network, check that each MX host greets with 220: \
                            swaks --server MX-NAME --quit-after banner";

/// `server` is a mail server that the operator has named as the witness.
pub(in crate::readiness) async fn check(
    cluster: &Cluster,
    server: Option<&Primary>,
) -> Vec<Finding> {
    let witness = server.filter(|it| it.port == PORT);
    let witness = witness.map_or("", |it| &it.host);
    let of_member =
        async |member: Member| finding(&member, &check_port(cluster, member.id, witness).await);
    join_all(cluster.members().into_iter().map(of_member)).await
}

fn finding(member: &Member, result: &InboundResult) -> Finding {
    let Member {
        name, smtp_name, ..
    } = member;
    let dead = result.dead_addresses.join(" or ");
    let found = format!("no other node reaches port 25 of {smtp_name} at {dead}");
    let open =
        format!("open incoming port 25 in the firewalls of {name} and of its hosting provider");
    match result.reachability() {
        Reachability::Reachable if dead.is_empty() => {
            Inbound.good(name, format!("another node reaches port 25 of {smtp_name}"))
        }
        Reachability::Reachable => Inbound.advice(
            name,
            format!("{found}; another address of that name works"),
            format!("{open} for that address too, or remove it from the DNS"),
        ),
        Reachability::Unreachable => Inbound.fault(
            name,
            format!("{found}, so senders probably do not either"),
            format!("{open}, and check that the name has the right addresses"),
        ),
        Reachability::Untested => {
            let why = format!("port 25 of {smtp_name} is untested: {}", result.why);
            Inbound.not_tried(name, why).to_try(TEST_BY_HAND)
        }
    }
}
