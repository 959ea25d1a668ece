//! Founds a cluster: the first node's identity, and the first entry of the log.

use std::collections::BTreeMap;
use std::time::Duration;

use holdfast_ledger::{Command, Member, Refusal, Reply, query};
use holdfast_mail::NodeId;
use holdfast_net::authority;
use holdfast_system::random;
use tokio::time::Instant;

use crate::raft::types::RaftNode;
use crate::{Identity, Replica, StartError, level};

/// The id of the node that founds a cluster. Entry 0 is the first membership, and entry 1 the first leader's empty
/// entry. So no later entry can allocate this id.
pub(crate) const FOUNDER: NodeId = NodeId(1);

/// Creates the identity of the first node of a new cluster, and the command that begins its log.
pub fn found(member: &Member) -> Result<(Identity, Command), StartError> {
    let tls_error = |e: &dyn std::fmt::Display| StartError::Tls(e.to_string());
    let cluster_id: [u8; 16] = random();
    let ca = authority::Authority::create(cluster_id).map_err(|e| tls_error(&e))?;
    let (key, request) = authority::request().map_err(|e| tls_error(&e))?;
    let certificate = authority::sign(&ca.certificate, &ca.key, &request, FOUNDER, cluster_id)
        .map_err(|e| tls_error(&e))?;
    let identity = Identity {
        cluster_id,
        node_id: FOUNDER,
        incarnation: random(),
        certificate,
        key,
        ca_certificate: ca.certificate,
        ca_key: Some(ca.key.clone()),
    };
    let bootstrap = first_command(&identity, ca.key, member);
    Ok((identity, bootstrap))
}

/// The command that begins the log of the cluster that `identity` founds.
pub(crate) fn first_command(identity: &Identity, ca_key: Vec<u8>, member: &Member) -> Command {
    Command::Bootstrap {
        cluster_id: identity.cluster_id,
        ca_certificate: identity.ca_certificate.clone(),
        ca_key,
        first: Member {
            id: identity.node_id,
            ..member.clone()
        },
        level: level::known(),
    }
}

/// Commits the first entry, unless it was committed before.
pub(crate) async fn found_cluster(replica: &Replica, bootstrap: Command) -> Result<(), StartError> {
    let raft_error = |e: &dyn std::fmt::Display| StartError::Raft(e.to_string());
    // The node may have stopped right after the first entry was committed.
    let known = query::cluster(&replica.view()).map_err(|e| raft_error(&e))?;
    if known.is_some() {
        return Ok(());
    }
    let me = replica.me();
    let raft_node = RaftNode::from_member(me);
    let raft = &replica.0.raft;
    if !raft.is_initialized().await.map_err(|e| raft_error(&e))? {
        raft.initialize(BTreeMap::from([(me.id.0, raft_node)]))
            .await
            .map_err(|e| raft_error(&e))?;
    }
    match replica
        .propose(bootstrap, Instant::now() + Duration::from_secs(30))
        .await
    {
        // `AlreadyBootstrapped` means that the entry was in the log, and is applied now.
        Ok(Reply::Done | Reply::Refused(Refusal::AlreadyBootstrapped)) => Ok(()),
        other => Err(StartError::Raft(format!(
            "the first entry was not accepted: {other:?}"
        ))),
    }
}
