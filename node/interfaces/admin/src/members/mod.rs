//! Who belongs to the cluster: founding it, inviting, joining and leaving.

pub(crate) mod drain;
pub mod missing_data;
pub(crate) mod progress;
pub(crate) mod replace;
pub(crate) mod rotation;
pub(crate) mod snapshot;
pub(crate) mod transfer;
pub(crate) mod upgrade;

use std::time::Duration;

use holdfast_admin_proto as wire;
use holdfast_cluster::membership;
use holdfast_context::Cluster;
use holdfast_mail::Advised;
use holdfast_operations::domains::setup::node_addresses::{Dependents, NodeChange, Published};
pub(super) use holdfast_operations::maintenance::find_node;
use holdfast_operations::{Error, Kind};
use holdfast_reports::{hex, status};
use holdfast_system::spawn;
use tokio::sync::{mpsc, oneshot};

use super::{Call, MembershipRequest};
use progress::{Reporter, Steps};

/// How long an invitation is valid when the operator does not say.
const INVITE_TTL: Duration = Duration::from_secs(3600);

/// No invitation is valid longer: a node that joins with the token gets all mail.
const INVITE_TTL_MAX: Duration = Duration::from_secs(24 * 3600);

fn conflict(why: Advised) -> Error {
    Error::advised(Kind::Conflict, why)
}

fn stopping<E>(_: E) -> Error {
    Error::unavailable("this node is stopping")
}

pub(super) async fn init(call: &Call) -> Result<wire::InitReply, Error> {
    call.check_not_member()?;
    let (done, answer) = oneshot::channel();
    let asked = call.admin.requests.send(MembershipRequest::Init { done });
    asked.await.map_err(stopping)?;
    let cluster = answer.await.map_err(stopping)??;
    let note = "the cluster was founded".to_owned();
    call.person.notes(&cluster, note).await;
    Ok(wire::InitReply {
        cluster_id: hex(&cluster.cluster_id()),
        node_id: cluster.me().id.0,
    })
}

pub(super) async fn invite(
    call: &Call,
    request: &wire::InviteRequest,
) -> Result<wire::InviteReply, Error> {
    let cluster = call.cluster()?;
    let ttl = match request.ttl_seconds {
        0 => INVITE_TTL,
        seconds => Duration::from_secs(seconds),
    };
    if ttl > INVITE_TTL_MAX {
        return Err(Error::wrong("an invitation is valid for 24 hours at most"));
    }
    let invited = membership::invite(&cluster, ttl, |command| call.person.gives(command)).await;
    let (token, expires_at) = invited?;
    Ok(wire::InviteReply {
        token,
        expires_at_ms: expires_at.0,
        notice: address_notice(&cluster, NodeChange::Invited)
            .await?
            .unwrap_or_default(),
    })
}

/// What must change at customers' servers that allow the nodes by address, when a node joins or leaves.
async fn address_notice(
    cluster: &Cluster,
    change: NodeChange<'_>,
) -> Result<Option<String>, Error> {
    let dependents = cluster.read_long(Dependents::read).await?;
    Ok(dependents.notice(change, &Published::name_in(cluster)))
}

pub(super) async fn join(call: &Call, token: String) -> Result<Steps, Error> {
    call.may_join()?;
    let (progress, mut steps) = mpsc::channel::<Result<wire::Progress, Error>>(64);
    let (sender, out) = mpsc::channel(64);
    let joining = call.clone();
    spawn(async move {
        while let Some(step) = steps.recv().await {
            if step.as_ref().is_ok_and(|step| step.done)
                && let Ok(cluster) = joining.cluster()
            {
                let me = cluster.me();
                let note = format!("node {} ({}) joined", me.name, me.id);
                joining.person.notes(&cluster, note).await;
                // A failure to read the notice must not look like a failed join.
                if let Ok(Some(notice)) =
                    address_notice(&cluster, NodeChange::Joined(&me.smtp_name)).await
                {
                    let _gone = sender.send(Ok(progress::step(notice, false))).await;
                }
            }
            // Keep reading after the operator has disconnected, so that the join still reaches the audit.
            let _gone = sender.send(step).await;
        }
    });
    let asked = call
        .admin
        .requests
        .send(MembershipRequest::Join { token, progress });
    asked.await.map_err(stopping)?;
    Ok(out)
}

pub(super) fn leave(call: &Call, request: wire::LeaveRequest) -> Result<Steps, Error> {
    let cluster = call.cluster()?;
    let node = find_node(&cluster, &request.node)?;
    // Refuse early, before the request is written to the audit. The leader checks again.
    cluster.members_may_leave().map_err(conflict)?;
    let (reporter, steps) = Reporter::new(node);
    let call = call.clone();
    spawn(async move {
        let outcome = remove(&call, &cluster, &reporter, &request).await;
        reporter.end(outcome).await;
    });
    Ok(steps)
}

async fn remove(
    call: &Call,
    cluster: &Cluster,
    reporter: &Reporter,
    request: &wire::LeaveRequest,
) -> Result<(), Error> {
    let node = reporter.node;
    let members = cluster.members();
    let host = members.iter().find(|member| member.id == node);
    let host = host.map_or("", |member| &member.smtp_name);
    let mut others = members.iter().filter(|member| member.id != node);
    let host = if others.any(|other| other.smtp_name == host) {
        format!("the old machine of {host}")
    } else {
        host.to_owned()
    };
    let notice = address_notice(cluster, NodeChange::Left(&host)).await?;
    if request.dry_run {
        let mut would = status::preview_removal(cluster, &call.admin.surveys, node).await?;
        if let Some(notice) = notice {
            would = format!("{would}. Afterwards {notice}");
        }
        let mut step = reporter.step(format!("dry run: nothing was changed. {would}"), true);
        step.consequence = Some(would);
        reporter.send(step).await;
        return Ok(());
    }
    // The leader checks again. Without one, the request would wait, and take effect when its operator has given up.
    membership::may_go(cluster, node).await.map_err(conflict)?;
    let asked = "asked the leader, which moves leadership and leases away first".to_owned();
    reporter.report(asked, false).await;
    let note = format!("removal of node {} ({node}) asked for", request.node);
    call.person.notes(cluster, note).await;
    membership::leave(cluster, node).await?;
    if let Some(notice) = notice {
        reporter.report(notice, false).await;
    }
    reporter
        .report(status::advice_after_removal(cluster, node).await, true)
        .await;
    Ok(())
}
