//! Who belongs to the cluster: founding it, inviting, joining and leaving.

use std::time::Duration;

use holdfast_cluster::membership;
use holdfast_mail::NodeId;
use holdfast_proto::admin as wire;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

use super::callers::caller;
use super::progress::{Reporter, Steps};
use super::{Admin, MembershipRequest, broken, callers, hex, status};
use crate::cluster::Cluster;
use crate::domains::node_addresses::{Dependents, NodeChange, Published};

/// How long an invitation is valid when the operator does not say.
const INVITE_TTL: Duration = Duration::from_secs(3600);

/// No invitation is valid longer: a token is a key to all mail.
const INVITE_TTL_MAX: Duration = Duration::from_secs(24 * 3600);

fn stopping<E>(_: E) -> Status {
    Status::unavailable("this node is stopping")
}

pub(super) async fn init(admin: &Admin) -> Result<wire::InitReply, Status> {
    admin.must_be_free()?;
    let (done, answer) = oneshot::channel();
    let asked = admin.requests.send(MembershipRequest::Init { done });
    asked.await.map_err(stopping)?;
    let cluster = answer.await.map_err(stopping)??;
    let note = "the cluster was founded".to_owned();
    caller().notes(&cluster, note).await;
    Ok(wire::InitReply {
        cluster_id: hex(&cluster.cluster_id()),
        node_id: cluster.me().id.0,
    })
}

pub(super) async fn invite(
    admin: &Admin,
    request: &wire::InviteRequest,
) -> Result<wire::InviteReply, Status> {
    let cluster = admin.cluster()?;
    let ttl = match request.ttl_seconds {
        0 => INVITE_TTL,
        seconds => Duration::from_secs(seconds),
    };
    if ttl > INVITE_TTL_MAX {
        return Err(Status::invalid_argument(
            "an invitation is valid for 24 hours at most",
        ));
    }
    let invited = membership::invite(&cluster, ttl, |command| caller().gives(command)).await;
    let (token, expires_at) = invited.map_err(membership_status)?;
    Ok(wire::InviteReply {
        token,
        expires_at_ms: expires_at.0,
        notice: notice(&cluster, NodeChange::Invited)
            .await?
            .unwrap_or_default(),
    })
}

/// What customers' servers have to know of a node that comes or goes.
async fn notice(cluster: &Cluster, change: NodeChange<'_>) -> Result<Option<String>, Status> {
    let dependents = cluster.read_long(Dependents::of).await.map_err(broken)?;
    Ok(dependents.notice(change, &Published::name_in(cluster)))
}

pub(super) async fn join(admin: &Admin, token: String) -> Result<Steps, Status> {
    admin.may_join()?;
    let (progress, mut steps) = mpsc::channel::<Result<wire::Progress, Status>>(64);
    let (sender, out) = mpsc::channel(64);
    let joining = admin.clone();
    callers::spawn(async move {
        while let Some(step) = steps.recv().await {
            if step.as_ref().is_ok_and(|step| step.done)
                && let Ok(cluster) = joining.cluster()
            {
                let me = cluster.me();
                let note = format!("node {} ({}) joined", me.name, me.id);
                caller().notes(&cluster, note).await;
                // The node has joined, whether or not this can be read.
                if let Ok(Some(notice)) = notice(&cluster, NodeChange::Joined(&me.smtp_name)).await
                {
                    let step = wire::Progress {
                        step: notice,
                        ..wire::Progress::default()
                    };
                    let _gone = sender.send(Ok(step)).await;
                }
            }
            // The operator may have gone. What was done is in the audit all the same.
            let _gone = sender.send(step).await;
        }
    });
    let asked = admin
        .requests
        .send(MembershipRequest::Join { token, progress });
    asked.await.map_err(stopping)?;
    Ok(out)
}

pub(super) fn leave(admin: &Admin, request: wire::LeaveRequest) -> Result<Steps, Status> {
    let cluster = admin.cluster()?;
    let node = find_node(&cluster, &request.node)?;
    // Before anything is in the audit. The leader checks it again.
    cluster
        .members_may_leave()
        .map_err(Status::failed_precondition)?;
    let (reporter, steps) = Reporter::new(node);
    callers::spawn(async move {
        let outcome = remove(&cluster, &reporter, &request).await;
        reporter.end(outcome).await;
    });
    Ok(steps)
}

async fn remove(
    cluster: &Cluster,
    reporter: &Reporter,
    request: &wire::LeaveRequest,
) -> Result<(), Status> {
    let node = reporter.node;
    let members = cluster.members();
    let host = members.iter().find(|member| member.id == node);
    let host = host.map_or("", |member| &member.smtp_name);
    let host = if members
        .iter()
        .any(|it| it.id != node && it.smtp_name == host)
    {
        format!("the old machine of {host}")
    } else {
        host.to_owned()
    };
    let notice = notice(cluster, NodeChange::Left(&host)).await?;
    if request.dry_run {
        let mut would = status::without(cluster, node).await?;
        if let Some(notice) = notice {
            would = format!("{would}. Afterwards {notice}");
        }
        reporter.report(would, true).await;
        return Ok(());
    }
    let asked = "asked the leader, which moves leadership and leases away first".to_owned();
    reporter.report(asked, false).await;
    let note = format!("removal of node {} ({node}) asked for", request.node);
    caller().notes(cluster, note).await;
    membership::leave(cluster, node)
        .await
        .map_err(membership_status)?;
    if let Some(notice) = notice {
        reporter.report(notice, false).await;
    }
    reporter
        .report(status::left(cluster, node).await, true)
        .await;
    Ok(())
}

/// A node by name or id.
pub(super) fn find_node(cluster: &Cluster, text: &str) -> Result<NodeId, Status> {
    let members = cluster.members();
    members
        .iter()
        .find(|member| member.name == text || member.id.to_string() == text)
        .map(|member| member.id)
        .ok_or_else(|| {
            let names: Vec<&str> = members.iter().map(|m| m.name.as_str()).collect();
            Status::not_found(format!(
                "no node {text}; the members are {}",
                names.join(", ")
            ))
        })
}

/// The name of a member. A node that was removed has only its id.
pub(super) fn name_of(cluster: &Cluster, node: NodeId) -> String {
    let mut members = cluster.members().into_iter();
    let found = members.find(|member| member.id == node);
    found.map_or_else(|| node.to_string(), |member| member.name)
}

pub(crate) fn membership_status(error: membership::MembershipError) -> Status {
    use membership::MembershipError as E;
    match error {
        E::Refused(_) => Status::failed_precondition(error.to_string()),
        E::NotAToken | E::TornToken => Status::invalid_argument(error.to_string()),
        E::Unreachable { .. } => Status::unavailable(error.to_string()),
        E::InDoubt(_) => Status::deadline_exceeded(error.to_string()),
        E::Certificate(_) => Status::internal(error.to_string()),
    }
}
