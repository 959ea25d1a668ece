//! Answers a machine that asks to join the cluster.
//!
//! Any machine can ask, so nothing is proposed for a request without a valid invitation. Another node may have made
//! the invitation a moment ago, and this node may not know it yet. A few such requests may wait at a time.

use std::time::Duration;

use holdfast_cluster_proto as wire;
use holdfast_ledger::{Command, Member, Refusal, Reply, query};
use holdfast_mail::{Advised, NodeId};
use holdfast_net::{authority, between_nodes};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use tonic::Status;

use super::codec::member_to_wire;
use super::invitation::hash;
use super::{STEP_TIME_MAX, voters};
use crate::handle::Replica;
use crate::raft::propose::ProposeError;

/// The longest request to join, bytes. It has some names and addresses, and a certificate request of a few hundred
/// bytes.
pub(crate) const JOIN_BYTES_MAX: usize = 8 << 10;

/// The longest name or address in the request, bytes. No DNS name with a port is longer (RFC 1035 section 2.3.4).
const TEXT_BYTES_MAX: usize = 255 + 6;

/// How long to wait for an invitation that another node made a moment ago.
const INVITATION_WAIT: Duration = Duration::from_secs(3);
const CHECK_EVERY: Duration = Duration::from_millis(50);

/// How many requests may wait for an unknown invitation at a time. There is a limit, because any client can invent a
/// token. A request with a known invitation does not count.
pub(crate) const WAITING_MAX: usize = 8;

/// How long a node that was admitted may wait until this node has applied the admission. This is nearly always done
/// already.
const APPLY_WAIT_MAX: Duration = Duration::from_secs(15);

/// Answers a join request: checks and consumes the token, allocates an id, and signs the certificate. Any member
/// can do this.
pub(crate) async fn admit(
    replica: &Replica,
    waiting: &Semaphore,
    request: wire::JoinRequest,
) -> Result<wire::JoinReply, Status> {
    let token_id: [u8; 16] = request.token_id[..]
        .try_into()
        .map_err(|_| Status::invalid_argument("a token id has 16 bytes"))?;
    // If this node is not ready, the new node asks another one. Its invitation is still valid.
    known(replica)?;
    let level = replica.level();
    let theirs = request.level;
    if theirs < level {
        return Err(Status::failed_precondition(format!(
            "the node's version of Holdfast supports feature levels up to {theirs}, and this cluster uses level \
             {level}: install the version that the other nodes run; the invitation is still valid"
        )));
    }
    let member = Member {
        id: NodeId(0),
        name: request.name,
        region: request.region,
        cluster_address: request.cluster_address,
        smtp_name: request.smtp_name,
        smtp_address: request.smtp_address,
    };
    let texts = [
        &member.name,
        &member.region,
        &member.cluster_address,
        &member.smtp_name,
        &member.smtp_address,
        &request.wan_profile,
    ];
    if texts.iter().any(|text| text.len() > TEXT_BYTES_MAX) {
        return Err(Status::invalid_argument(format!(
            "a name or address of the node is longer than {TEXT_BYTES_MAX} octets; the invitation is still valid"
        )));
    }
    let secret_hash = hash(&request.secret);
    if !is_invited(replica, waiting, &token_id, &secret_hash).await? {
        return Err(Status::permission_denied(Refusal::BadToken.to_string()));
    }
    // Checked before the token is used up, and only for a request with a valid token.
    authority::check_request(&request.certificate_request)
        .map_err(|e| Status::invalid_argument(format!("{e}; the invitation is still valid")))?;
    check_address(replica, &member).await?;
    check_smtp_name(replica, &member).await?;
    check_profile(replica, &member.name, &request.wan_profile)?;
    let deadline = Instant::now() + STEP_TIME_MAX;
    remove_unfinished(replica, &member, deadline).await;
    let command = Command::Redeem {
        token_id,
        secret_hash,
        member: member.clone(),
    };
    let reply = replica.propose(command, deadline).await;
    let node = match reply {
        Ok(Reply::Member(node)) => node,
        Ok(Reply::Refused(Refusal::BadToken)) => {
            return Err(Status::permission_denied(Refusal::BadToken.to_string()));
        }
        Ok(Reply::Refused(Refusal::TryAgain)) => {
            return Err(Status::unavailable(Refusal::TryAgain.to_string()));
        }
        Ok(Reply::Refused(refusal)) => {
            return Err(Status::failed_precondition(refusal.to_string()));
        }
        Ok(other) => return Err(Status::internal(format!("{other:?}"))),
        Err(ProposeError::NotProposed(why)) => return Err(Status::unavailable(why)),
        Err(ProposeError::Unknown(why)) => {
            return Err(Status::deadline_exceeded(
                unknown_outcome(&member.name, &why).text(),
            ));
        }
    };
    // The authority that was read before may have been retired since.
    let known = cluster_since(replica, node).await?;
    let certificate = authority::sign(
        &known.ca_certificate,
        &known.ca_key,
        &request.certificate_request,
        node,
        known.id,
    )
    .map_err(|e| Status::invalid_argument(e.to_string()))?;
    tracing::info!(%node, name = member.name, region = member.region, "a node joined");
    let members = replica.members().iter().map(member_to_wire).collect();
    Ok(wire::JoinReply {
        cluster_id: known.id.to_vec().into(),
        node_id: node.0,
        certificate: certificate.into(),
        ca_certificate: known.ca_certificate.into(),
        members,
    })
}

/// Removes the member that an earlier request of the same node has left, if the node did not get the answer. That
/// member never started, and its name would be taken.
async fn remove_unfinished(replica: &Replica, member: &Member, deadline: Instant) {
    let is_in_raft =
        |id: u64| voters(replica).contains(&id) || replica.0.raft.learner_ids().any(|it| it == id);
    let unfinished = replica.members().into_iter().find(|other| {
        other.name == member.name
            && other.cluster_address == member.cluster_address
            && !is_in_raft(other.id.0)
    });
    let Some(unfinished) = unfinished else { return };
    let node = unfinished.id;
    // A removal is permanent. A node that is behind the leader may not know yet that the member is in Raft.
    if !replica.read_barrier().await || is_in_raft(node.0) {
        return;
    }
    // If this fails, the ledger refuses the name, and the node asks again.
    match replica
        .propose(Command::RemoveMember { node }, deadline)
        .await
    {
        Ok(reply) => tracing::info!(
            %node,
            name = member.name,
            ?reply,
            "the node asks to join again; its first admission is removed"
        ),
        Err(why) => tracing::warn!(%node, "the first admission of a node is not removed: {why}"),
    }
}

/// Checks that the node can be reached at its `cluster.address`. Otherwise the others would call it there for ever.
async fn check_address(replica: &Replica, member: &Member) -> Result<(), Status> {
    let name = &member.name;
    let address = &member.cluster_address;
    let me = &replica.me().name;
    let refused = |why: String| {
        refusal(Advised::new(
            format!("{why}. The invitation is still valid"),
            format!(
                "set cluster.address in the configuration file of {name} to where the other nodes reach it, restart \
                 it, and join again"
            ),
        ))
    };
    let finder = &replica.0.peers.finder;
    let endpoints = finder.find(address).await;
    let endpoints = endpoints.map_err(|why| {
        refused(format!(
            "{me} does not find {address}, the cluster.address of {name}: {why}"
        ))
    })?;
    // The ledger refuses a second member with the same name.
    let others = replica.members().into_iter();
    for other in others.filter(|other| other.name != *name) {
        let same = other.cluster_address.eq_ignore_ascii_case(address)
            || finder
                .find(&other.cluster_address)
                .await
                .is_ok_and(|found| found.iter().any(|endpoint| endpoints.contains(endpoint)));
        // A node that has lost its disk comes back as another member, at the same address.
        if same && answers(replica, &other).await {
            return Err(refused(format!(
                "the cluster.address of {name} is {address}, where {} answers: its configuration file may have been \
                 copied from there",
                other.name
            )));
        }
    }
    let Err(error) = between_nodes::connect(&endpoints).await else {
        return Ok(());
    };
    let why = format!("{me} cannot connect to {address}, the cluster.address of {name}: {error}");
    if !error.suggests_a_firewall() {
        return Err(refused(why));
    }
    Err(refusal(Advised::new(
        format!("{why}. The invitation is still valid"),
        format!(
            "open that port in the firewall of {name} for all other nodes, and join again. If {address} is not \
             this machine, correct cluster.address and restart the node"
        ),
    )))
}

/// Customers' MX records name the nodes by their `smtp.name`. A node may take over the name of a member that is gone.
async fn check_smtp_name(replica: &Replica, member: &Member) -> Result<(), Status> {
    let Member {
        name, smtp_name, ..
    } = member;
    for other in replica.members() {
        let is_same = other.name != *name && other.smtp_name.eq_ignore_ascii_case(smtp_name);
        if is_same && answers(replica, &other).await {
            return Err(refusal(Advised::new(
                format!(
                    "{name} has the smtp.name of {other}, {smtp_name}: its configuration file may have been copied \
                     from there. The invitation is still valid",
                    other = other.name
                ),
                format!(
                    "set another smtp.name in the configuration file of {name}, restart it, and join again. To take \
                     over the name, stop {other} first, or set the name after {other} has left",
                    other = other.name
                ),
            )));
        }
    }
    Ok(())
}

/// A node with shorter timers than its leader's begins elections while the leader is healthy.
fn check_profile(replica: &Replica, name: &str, theirs: &str) -> Result<(), Status> {
    let ours = replica.0.profile.word();
    if theirs == ours {
        return Ok(());
    }
    Err(refusal(Advised::new(
        format!(
            "{name} has the wan_profile {theirs}, and {} has {ours}: all nodes need the same. The invitation is still \
             valid",
            replica.me().name
        ),
        format!(
            "set wan_profile = \"{ours}\" in the configuration file of {name}, restart it, and join again"
        ),
    )))
}

async fn answers(replica: &Replica, member: &Member) -> bool {
    member.id == replica.me().id || replica.request_status(member.id.0).await.is_ok()
}

fn refusal(why: Advised) -> Status {
    Status::failed_precondition(why.text())
}

fn unknown_outcome(name: &str, why: &str) -> Advised {
    Advised::new(
        format!("{why}; the cluster may have let {name} in, and the invitation may be used up"),
        format!(
            "where `holdfast cluster status` shows {name} as joining, remove it with `holdfast cluster leave {name}`; \
             then join with a new token"
        ),
    )
}

fn known(replica: &Replica) -> Result<query::ClusterRecord, Status> {
    let known = query::cluster(&replica.view()).map_err(|e| Status::internal(e.0))?;
    known.ok_or_else(|| Status::unavailable("this node is still catching up"))
}

/// The cluster's state at the admission of the node or later. The node's id is the index of the entry that admitted
/// it. From that entry on, no authority is retired before the node has a certificate of the next one.
async fn cluster_since(replica: &Replica, node: NodeId) -> Result<query::ClusterRecord, Status> {
    let applied = &replica.0.applied;
    let seen = applied.wait_for(|id| id.is_some_and(|id| id.index >= node.0));
    let is_seen = timeout(APPLY_WAIT_MAX, seen).await.is_ok();
    if is_seen {
        return known(replica);
    }
    let why = Advised::new(
        format!(
            "the cluster admitted it as node {node}, but this node has not applied that yet and cannot give it a \
             certificate"
        ),
        format!(
            "remove it (holdfast cluster leave {node}), and join with a new token, at another node"
        ),
    );
    Err(Status::deadline_exceeded(why.text()))
}

/// Whether the cluster made that invitation, as far as this node knows or learns soon.
async fn is_invited(
    replica: &Replica,
    waiting: &Semaphore,
    token_id: &[u8; 16],
    secret_hash: &[u8; 32],
) -> Result<bool, Status> {
    if let Some(invited) = invited(replica, token_id, secret_hash)? {
        return Ok(invited);
    }
    let Ok(_slot) = waiting.try_acquire() else {
        return Err(Status::resource_exhausted(
            "too many nodes are asking to join at this node now; the invitation is still valid, try \
             again in a minute",
        ));
    };
    let until = Instant::now() + INVITATION_WAIT;
    while Instant::now() < until {
        sleep(CHECK_EVERY).await;
        if let Some(invited) = invited(replica, token_id, secret_hash)? {
            return Ok(invited);
        }
    }
    Ok(false)
}

/// Whether an invitation matches the known one with its id. `None`: there is no such id.
fn invited(
    replica: &Replica,
    token_id: &[u8; 16],
    secret_hash: &[u8; 32],
) -> Result<Option<bool>, Status> {
    let found = query::invitation(&replica.view(), token_id);
    let found = found.map_err(|e| Status::internal(e.0))?;
    Ok(found.map(|kept| kept[..] == secret_hash[..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::clock;
    use crate::tests::Alone;

    fn request(token_id: [u8; 16], address: &str) -> wire::JoinRequest {
        let (_, certificate_request) = authority::request().unwrap();
        wire::JoinRequest {
            token_id: token_id.to_vec().into(),
            secret: b"secret".to_vec().into(),
            name: "new".into(),
            region: "there".into(),
            cluster_address: address.into(),
            smtp_name: "mx2.example".into(),
            smtp_address: "127.0.0.1:25".into(),
            certificate_request: certificate_request.into(),
            level: u32::MAX,
            wan_profile: "lan".into(),
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_client_that_has_no_invitation_waits_in_few_slots_and_an_invited_one_needs_none() {
        let alone = Alone::start().await;
        let replica = &alone.replica;
        let waiting = Semaphore::new(WAITING_MAX);
        let taken = u32::try_from(WAITING_MAX).unwrap();
        let others = waiting.acquire_many(taken).await.unwrap();
        let its_own = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let there = its_own.local_addr().unwrap().to_string();
        let refused = admit(replica, &waiting, request([1; 16], &there))
            .await
            .unwrap_err();
        assert_eq!(refused.code(), tonic::Code::ResourceExhausted);

        let invite = Command::Invite {
            token_id: [2; 16],
            secret_hash: hash(b"secret"),
            expires_at: clock::now().plus(Duration::from_secs(60)),
        };
        let invited = replica.propose(invite, Instant::now() + STEP_TIME_MAX);
        assert!(matches!(invited.await, Ok(Reply::Done)));
        // Until its file is right, the invitation stays good.
        let at = |address: &str| request([2; 16], address);
        let copied_name = wire::JoinRequest {
            smtp_name: replica.me().smtp_name.to_uppercase(),
            ..at(&there)
        };
        let other_profile = wire::JoinRequest {
            wan_profile: "global".into(),
            ..at(&there)
        };
        for (request, expected) in [
            (
                at(&replica.me().cluster_address),
                "answers: its configuration file may have been copied",
            ),
            (at("127.0.0.1:1"), "cannot connect to 127.0.0.1:1"),
            (
                at("nowhere.invalid:7400"),
                "does not find nowhere.invalid:7400",
            ),
            (copied_name, "new has the smtp.name of alone"),
            (other_profile, "set wan_profile = \"lan\""),
        ] {
            let refused = admit(replica, &waiting, request).await;
            let refused = refused.unwrap_err();
            assert!(refused.message().contains(expected), "{refused}");
            assert!(refused.message().contains("still valid"), "{refused}");
        }
        let joined = admit(replica, &waiting, request([2; 16], &there));
        let joined = joined.await.unwrap();
        let named = authority::named_node(&joined.certificate);
        assert_eq!(named, Some((NodeId(joined.node_id), replica.cluster_id())));

        drop(others);
        let refused = admit(replica, &waiting, request([1; 16], &there))
            .await
            .unwrap_err();
        assert_eq!(refused.code(), tonic::Code::PermissionDenied);
        alone.close().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_node_that_missed_the_answer_joins_with_another_invitation() {
        let alone = Alone::start().await;
        let replica = &alone.replica;
        let waiting = Semaphore::new(WAITING_MAX);
        let its_own = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let there = its_own.local_addr().unwrap().to_string();
        let mut ids = Vec::new();
        for token_id in [[1; 16], [2; 16]] {
            let invite = Command::Invite {
                token_id,
                secret_hash: hash(b"secret"),
                expires_at: clock::now().plus(Duration::from_secs(60)),
            };
            let invited = replica.propose(invite, Instant::now() + STEP_TIME_MAX);
            assert!(matches!(invited.await, Ok(Reply::Done)));
            let joined = admit(replica, &waiting, request(token_id, &there)).await;
            ids.push(joined.unwrap().node_id);
        }
        let members = query::members(&replica.view()).unwrap();
        let new: Vec<u64> = members
            .iter()
            .filter(|member| member.name == "new")
            .map(|member| member.id.0)
            .collect();
        assert_eq!(new, ids[1..]);
        alone.close().await;
    }
}
