//! Tells the cluster that this node's names or addresses have changed in its configuration.
//!
//! The other nodes still use this node's old address, and customers still see its old name. So the node first announces
//! its new names and addresses to each member, which keeps them in memory. A member passes a new address on, because
//! the node might not find another one that has moved too. Then the node changes the ledger (`ChangeMember`), and the
//! leader changes the address in the Raft membership. The node repeats this until both are done.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_cluster_proto as wire;
use holdfast_ledger::{Command, Member, Reply};
use holdfast_mail::{Advised, mutant};
use holdfast_system::spawn;
use openraft::ChangeMembers;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, sleep, sleep_until};

use super::codec::member_to_wire;
use crate::handle::Replica;
use crate::links::probe;
use crate::raft::types::RaftNode;
use crate::rpc::peers::Purpose;
use crate::status::reports::ANSWER_TIME_MAX;

/// How often the announcement is repeated. A moved node is reachable again once one arrives.
const RETRY_EVERY: Duration = Duration::from_secs(3);

/// How often a node looks for a quorum. The operator may move the next node as soon as this one takes part.
const QUORUM_POLL: Duration = Duration::from_millis(50);

/// How long a node that has just started waits for a quorum before it reports that there is none.
const QUORUM_WAIT_MAX: Duration = Duration::from_secs(30);

/// Works until the ledger and the Raft membership match this node's configuration, and again whenever another node
/// looks for this one in the wrong place.
pub(crate) async fn run(replica: Replica) {
    let me = replica.me();
    let mut members = replica.0.members.clone();
    let is_member = members.wait_for(|raft_nodes| raft_nodes.contains_key(&me.id.0));
    if is_member.await.is_err() {
        // Consensus has stopped.
        return;
    }
    learn_addresses(&replica);
    let begun = Instant::now();
    let mut last_warning = String::new();
    loop {
        // Announce even without a change, because an earlier run may have announced something else.
        announce(&replica, me).await;
        let next = Instant::now() + RETRY_EVERY;
        while !replica.has_quorum() && Instant::now() < next {
            sleep(QUORUM_POLL).await;
        }
        let known = replica
            .recorded_members()
            .into_iter()
            .find(|it| it.id == me.id);
        match known.map(|known| changes(&known, me)) {
            // This node has not applied its own admission yet.
            None => {}
            Some(changes) if changes.is_empty() && is_current_in_raft(&replica, me) => {
                while !is_missed(&replica) {
                    replica.0.check_timer.tick_every(RETRY_EVERY).await;
                }
            }
            Some(changes) if changes.is_empty() => {}
            Some(_) if !replica.has_quorum() && begun.elapsed() < QUORUM_WAIT_MAX => {}
            Some(changes) => match change_ledger(&replica, me).await.map_err(|why| why.text()) {
                Ok(()) => tracing::info!("the cluster has this node's new {}", changes.join(", ")),
                Err(why) if last_warning == why => {}
                Err(why) => {
                    tracing::warn!(
                        "the cluster does not have this change yet: {}: {why}",
                        changes.join(", ")
                    );
                    last_warning = why;
                }
            },
        }
        sleep_until(next).await;
    }
}

/// Whether another node cannot reach this one, or refuses it. That node may have taken the address of a clone.
fn is_missed(replica: &Replica) -> bool {
    let (me, table) = (replica.me().id.0, replica.link_table());
    let is_unreached = table.rows().any(|row| !table.calls(row.node, me));
    is_unreached && !mutant("address-is-announced-once")
        || replica.0.peers.refusals.first().is_some()
}

/// Prefers the ledger's addresses to Raft's, which follow them some seconds later.
fn learn_addresses(replica: &Replica) {
    let addresses = &replica.0.peers.addresses;
    for (node, raft_node) in replica.0.members.borrow().iter() {
        addresses.learn_from_raft(*node, &raft_node.cluster_address);
    }
    let metrics = replica.0.raft.server_metrics();
    let membership = *metrics.borrow_watched().membership_config.log_id();
    if membership > *replica.0.applied.borrow() {
        // The ledger on this node is older than the membership.
        return;
    }
    for member in replica.members() {
        addresses.learn(member.id.0, &member.cluster_address);
    }
}

/// Adopts a member's announced names and addresses, unless another process still answers at its known address.
/// `own_process` is the member's process number, or `None` if another node has passed the announcement on.
pub(crate) fn receive(replica: &Replica, now: Member, own_process: Option<u32>) {
    let take = move |replica: &Replica, now: Member| match own_process {
        Some(_) => record(replica, now),
        None => replica.learn_address(now.id.0, &now.cluster_address),
    };
    let is_renamed = own_process.is_some() && !replica.members().contains(&now);
    let known = replica.0.peers.addresses.for_node(now.id.0);
    if known.is_none_or(|address| address == now.cluster_address && !is_renamed) {
        return take(replica, now);
    }
    let replica = replica.clone();
    spawn(async move {
        match probe::send(&replica, now.id.0, Purpose::Pulse, ANSWER_TIME_MAX).await {
            Ok(process) if Some(process) != own_process => {
                tracing::debug!(node = %now.id, "an announcement is ignored: the node answers at its address");
            }
            _ => take(&replica, now),
        }
    });
}

/// Records what a member has announced about itself, and tells the others if it has moved.
fn record(replica: &Replica, now: Member) {
    let addresses = &replica.0.peers.addresses;
    // A node that moves back has the ledger's address again.
    let is_new_address =
        (addresses.for_node(now.id.0)).is_some_and(|known| known != now.cluster_address);
    addresses.learn(now.id.0, &now.cluster_address);
    let mut recorded = replica.recorded_members().into_iter();
    let Some(before) = recorded.find(|it| it.id == now.id) else {
        return;
    };
    let has_moved = is_new_address || before.cluster_address != now.cluster_address;
    replica.0.announced.record(before, now.clone());
    if has_moved {
        let replica = replica.clone();
        spawn(async move { announce(&replica, &now).await });
    }
}

fn is_current_in_raft(replica: &Replica, member: &Member) -> bool {
    let raft_nodes = replica.0.members.borrow();
    let raft_node = raft_nodes.get(&member.id.0);
    raft_node.is_none_or(|raft_node| *raft_node == RaftNode::from_member(member))
}

/// Each difference, with its key in the configuration.
fn changes(known: &Member, now: &Member) -> Vec<String> {
    let all = [
        ("name", &known.name, &now.name),
        ("region", &known.region, &now.region),
        (
            "cluster.address",
            &known.cluster_address,
            &now.cluster_address,
        ),
        ("smtp.name", &known.smtp_name, &now.smtp_name),
        (
            "smtp.public_address",
            &known.smtp_address,
            &now.smtp_address,
        ),
    ];
    let changed = all.iter().filter(|(_, known, now)| known != now);
    changed
        .map(|(key, known, now)| format!("{key} {now} (was {known})"))
        .collect()
}

/// Announces `member` to the other nodes. They use only the address if another node has sent it.
async fn announce(replica: &Replica, member: &Member) {
    let others: Vec<u64> = replica.0.members.borrow().keys().copied().collect();
    let notify = |node| async move {
        let request = wire::MemberStatusRequest {
            members: vec![member_to_wire(member)],
            ..wire::MemberStatusRequest::default()
        };
        if let Err(why) = replica.request_status_with(node, request).await {
            tracing::debug!(node, of = %member.id, "cannot announce an address to it: {why}");
        }
    };
    let knows = [replica.me().id.0, member.id.0];
    let others = others.into_iter().filter(|node| !knows.contains(node));
    futures::future::join_all(others.map(notify)).await;
}

/// Changes the ledger. An error says what prevents this, and what to do.
async fn change_ledger(replica: &Replica, me: &Member) -> Result<(), Advised> {
    if !replica.has_quorum() {
        return Err(Advised::new(
            "this node cannot reach a quorum",
            "bring the others back; where several nodes have moved, start them with their old addresses, and then \
             move one node at a time",
        ));
    }
    // Checked here too, because a refused command also takes space in the log.
    let is_taken = |other: &Member| other.id != me.id && other.name == me.name;
    if replica.recorded_members().iter().any(is_taken) {
        return Err(Advised::new(
            format!("another node is called {}", me.name),
            "choose another `name` in this node's configuration, and restart it",
        ));
    }
    let member = me.clone();
    let changed = replica.propose(
        Command::ChangeMember { member },
        Instant::now() + RETRY_EVERY,
    );
    match changed.await {
        Ok(Reply::Refused(refusal)) => Err(refusal.to_string().into()),
        Ok(_) => Ok(()),
        Err(why) => Err(format!("{why}; it is tried again").into()),
    }
}

/// Changes the addresses in the Raft membership to those of the ledger. Only the leader can do this.
pub(crate) async fn update_raft_nodes(replica: &Replica) {
    let members = replica.recorded_members().into_iter();
    let moved = members.filter(|member| !is_current_in_raft(replica, member));
    let raft_nodes: BTreeMap<u64, RaftNode> = moved
        .map(|it| (it.id.0, RaftNode::from_member(&it)))
        .collect();
    if raft_nodes.is_empty() {
        return;
    }
    let nodes = format!("{:?}", raft_nodes.keys());
    // A wrong address is safe: certificates name the node, so no other node can answer in its place.
    let change = ChangeMembers::SetNodes(raft_nodes);
    // openraft refuses this during another membership change. The next pass tries again.
    match replica.0.raft.change_membership(change, false).await {
        Ok(_) => tracing::info!(nodes, "members have new names or addresses"),
        Err(error) => tracing::debug!(nodes, "members keep their old addresses: {error}"),
    }
}

#[cfg(test)]
mod tests {
    use holdfast_net::listen::Listener;
    use tokio::runtime::Runtime;
    use tokio::task::block_in_place;

    use super::super::{invite, promote, redeem};
    use super::*;
    use crate::membership::pending_addresses::tests::member;
    use crate::tests::Alone;
    use crate::{create, reopen, start};

    const WAIT_MAX: Duration = Duration::from_secs(60);

    async fn until(is_so: impl Fn() -> bool) {
        let begun = Instant::now();
        while !is_so() {
            assert!(begun.elapsed() < WAIT_MAX);
            sleep(Duration::from_millis(50)).await;
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_that_starts_elsewhere_under_another_name_is_found_and_called_so() {
        let alone = Alone::start().await;
        let first = &alone.replica;
        let (token, _) = invite(first, WAIT_MAX, |it| it).await.unwrap();
        let dir = tempfile::tempdir().unwrap();
        let options = |name: &str, listener: &Listener| {
            let mut options = Alone::options(dir.path(), listener);
            options.member.name = name.to_owned();
            options.member.smtp_name = format!("{name}.example");
            options
        };

        // Dropping the runtime ends all tasks of the node.
        let runtime = Runtime::new().unwrap();
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let before = options("before", &listener);
        let joining = runtime.spawn(async move {
            let (identity, members) =
                redeem(&token, &before.member, before.profile, &before.finder)
                    .await
                    .unwrap();
            let stores = create(&before, identity).await.unwrap();
            let second = start(before, stores, listener, None).await.unwrap();
            promote(&second, &members).await.unwrap();
            second.stop().await;
        });
        joining.await.unwrap();
        block_in_place(|| runtime.shutdown_timeout(WAIT_MAX));

        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let now = options("now", &listener);
        let address = now.member.cluster_address.clone();
        let stores = reopen(&now).unwrap().unwrap();
        let second = start(now, stores, listener, None).await.unwrap();
        let me = second.me();
        until(|| first.recorded_members().contains(me) && is_current_in_raft(first, me)).await;
        let raft_nodes = first.0.members.borrow().clone();
        assert_eq!(raft_nodes[&me.id.0].cluster_address, address);
        assert!(
            first
                .members()
                .iter()
                .any(|it| it.smtp_name == "now.example")
        );
    }

    #[test]
    fn each_setting_that_has_changed_is_named() {
        let moved = Member {
            cluster_address: "10.0.0.9:7400".to_owned(),
            ..member(2, "a")
        };
        let expected = "cluster.address 10.0.0.9:7400 (was a.example:7400)";
        assert_eq!(changes(&member(2, "a"), &moved), [expected]);
        assert_eq!(changes(&moved, &moved), Vec::<String>::new());
        assert_eq!(changes(&member(2, "a"), &member(2, "b")).len(), 4);
    }
}
