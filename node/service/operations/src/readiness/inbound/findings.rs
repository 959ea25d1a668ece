//! Has each node's port 25 checked now, for `doctor --cluster`.

use std::net::IpAddr;

use futures::future::join_all;
use holdfast_cluster_proto::InboundResult;
use holdfast_cluster_proto::inbound_result::Reachability;
use holdfast_context::Cluster;
use holdfast_ledger::{Member, Primary};
use holdfast_smtp::PORT;

use super::check_port;
use crate::domains::setup::node_addresses::Published;
use crate::readiness::Subject::Inbound;
use crate::readiness::{Finding, Node, mx_hosts};

const TEST_BY_HAND: &str = "on a machine in another network, check that each MX host greets with 220: \
                            swaks --server MX-NAME --quit-after banner";

/// `server` is a mail server that the operator has named as the witness.
pub(in crate::readiness) async fn check(
    cluster: &Cluster,
    nodes: &[Node],
    server: Option<&Primary>,
) -> Vec<Finding> {
    let witness = server.filter(|it| it.port == PORT);
    let witness = witness.map_or("", |it| &it.host);
    let of_member = async |member: Member| (check_port(cluster, member.id, witness).await, member);
    let (hosts, results) = tokio::join!(
        mx_hosts::all(cluster, nodes),
        join_all(cluster.members().into_iter().map(of_member))
    );
    let own = Published::of_hosts(&hosts).addresses();
    let findings = results
        .iter()
        .map(|(result, member)| finding(member, result, &own));
    findings.collect()
}

/// `own` are the addresses of all nodes.
fn finding(member: &Member, result: &InboundResult, own: &[IpAddr]) -> Finding {
    let mut clients = result.clients.iter().filter_map(|it| it.parse().ok());
    let has_had_sender = clients.any(|client| !own.contains(&client));
    let Member {
        name, smtp_name, ..
    } = member;
    let dead = result.dead_addresses.join(" or ");
    let found = format!("no other node reaches port 25 of {smtp_name} at {dead}");
    let open =
        format!("open incoming port 25 in the firewalls of {name} and of its hosting provider");
    match result.reachability() {
        Reachability::Reachable if dead.is_empty() && has_had_sender => Inbound.good(
            name,
            format!("other nodes and senders reach port 25 of {smtp_name}"),
        ),
        // Many firewalls admit all ports between the machines of a cluster.
        Reachability::Reachable if dead.is_empty() => Inbound.advice(
            name,
            format!("only nodes have tested port 25 of {smtp_name} since {name} started"),
            TEST_BY_HAND,
        ),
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
