//! Whether a domain's primary can be reached: from one node, and as the cluster records it (`Observe`).
//!
//! A node that does not reach a primary asks the other nodes before it reports that. If another node reaches the
//! primary, that node gets the domain's lease, so that a local network fault delays no mail. The record decides whether
//! senders are passed through to the primary (`--while-up pass`). Delivery does not depend on it.

use std::net::IpAddr;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_ledger::query::Reach;
use holdfast_ledger::{Command, Observation, Policy, WhileUp, query};
use holdfast_mail::checkup::Leaves;
use holdfast_mail::{Domain, DownReason, NodeId, Timestamp, Unreached};
use holdfast_net::ping;
use holdfast_system::spawn;
use tokio::time::Instant;

use crate::primary::other_nodes;
use crate::primary::server::Server;
use crate::primary::target::{Destination, Purpose, Unreachable};
use holdfast_context::Cluster;

/// The timeout for each step of a probe, up to the reply to EHLO. Senders should not be sent to a slower primary.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// How long the cluster may take to record a result. After that the next check has a newer one.
const RECORD_TIME_MAX: Duration = Duration::from_secs(5);

/// How long a primary must have been up before senders are sent there. This keeps them from a flapping primary.
const UP_AT_LEAST: Duration = Duration::from_secs(60);

/// Whether the sessions of senders are passed through to the primary.
pub fn passes_through(policy: &Policy, reach: &Reach, now: Timestamp) -> bool {
    policy.while_up == WhileUp::Pass && is_surely_up(policy, reach, now)
}

/// Whether the primary has been up for a while, and was checked lately. The result is false if delivery is stopped, or
/// needs a `ReceiveSession` of the customer.
pub fn is_surely_up(policy: &Policy, reach: &Reach, now: Timestamp) -> bool {
    !policy.signed_in_only
        && policy.stop.is_none()
        && reach.down.is_none()
        && now.since(reach.since) >= UP_AT_LEAST
        && now.since(reach.at) < policy.probe * 2 + UP_AT_LEAST
}

/// How the domain's mail leaves the cluster, which decides whether nodes must reach the primary.
pub fn leaves(policy: &Policy) -> Leaves {
    if policy.signed_in_only && policy.at_host {
        Leaves::SignedInAtHost
    } else if policy.signed_in_only {
        Leaves::SignedIn
    } else if policy.atrn {
        Leaves::DeliveredOrFetched
    } else {
        Leaves::Delivered
    }
}

pub struct Failed {
    pub how: Unreached,
    pub why: DownReason,
    /// The host that was tried last.
    pub host: Option<IpAddr>,
}

impl From<Unreachable> for Failed {
    fn from(why: Unreachable) -> Self {
        Self {
            host: why.host(),
            how: why.how(),
            why: why.reason(),
        }
    }
}

/// A primary that answered this node's EHLO.
pub struct Reached {
    /// Why the primary refuses the XCLIENT or PROXY header that its route asks for.
    pub client_refusal: Option<String>,
}

/// Opens a session with the primary and ends it.
///
/// # Errors
/// The primary does not answer EHLO.
pub fn reached(destination: &Destination) -> BoxFuture<'_, Result<Reached, Unreachable>> {
    reached_for(destination, Purpose::own(WAIT_MAX))
}

/// Like [`reached`], for a check that all domains of the server share.
pub(super) fn server_reached(
    destination: &Destination,
) -> BoxFuture<'_, Result<Reached, Unreachable>> {
    reached_for(destination, Purpose::of_server(WAIT_MAX))
}

fn reached_for<'a>(
    destination: &'a Destination,
    purpose: Purpose<'a>,
) -> BoxFuture<'a, Result<Reached, Unreachable>> {
    Box::pin(async move {
        let connection = if destination.is_external()? {
            destination.open_external(purpose).await?
        } else {
            destination.open_for(purpose).await?
        };
        let client_refusal = connection.client_refusal().map(str::to_owned);
        let activity = destination.cluster.activity();
        activity.client_refused(&destination.domain, client_refusal.as_deref());
        let me = destination.cluster.me().id;
        activity.blocked().reached(me, destination.domain.as_str());
        connection.quit().await;
        Ok(Reached { client_refusal })
    })
}

/// Like [`reached`], for a check that a person asks for. If the primary answers and the cluster does not know that, it
/// is recorded at once. One failure is no outage, so that is left to the periodic checks.
///
/// # Errors
/// The primary does not answer EHLO.
pub fn check_now(destination: &Destination) -> BoxFuture<'_, Result<Reached, Unreachable>> {
    Box::pin(async move {
        let Destination {
            cluster, domain, ..
        } = destination;
        let began = cluster.time();
        let server = Server::of_domain(cluster, domain);
        let reached = reached(destination).await?;
        let is_news = query::reach(&cluster.view(), domain)?.is_none_or(|it| it.down.is_some());
        // No periodic check would ever correct the record of such a domain.
        let needs_sign_in = query::policy(&cluster.view(), domain)?.signed_in_only;
        // The barrier shows whether the domain has got another server meanwhile, also on a node that was behind.
        if is_news
            && !needs_sign_in
            && cluster.read_barrier().await
            && Server::of_domain(cluster, domain) == server
        {
            let seen = Observation {
                domain: domain.clone(),
                down: None,
                how: None,
                began: Some(began),
            };
            note(cluster, vec![seen]).await;
        }
        Ok(reached)
    })
}

/// Whether other nodes reach a server that this node has not reached.
pub enum PeerComparison {
    Down,
    /// The server is up again for this node too.
    Up,
    /// That node reaches it, and this one still does not.
    UpFor(NodeId),
}

/// Asks the other nodes whether they reach the server. If only this node fails, its status reports that.
pub fn compare(destination: &Destination) -> BoxFuture<'_, PeerComparison> {
    Box::pin(async move {
        let cluster = &destination.cluster;
        let domain = &destination.domain;
        let me = cluster.me().id;
        let members = cluster.members().into_iter().map(|member| member.id);
        let others: Vec<NodeId> = members.filter(|node| *node != me).collect();
        let Some(other) = other_nodes::first_that_reaches(cluster, domain, &others).await else {
            return PeerComparison::Down;
        };
        let Err(why) = reached(destination).await else {
            return PeerComparison::Up;
        };
        if !why.is_rate_limit() {
            let blocked = cluster.activity().blocked();
            blocked.note(
                me,
                domain.as_str(),
                &why.reason().cause,
                why.refuses_cluster(),
            );
        }
        PeerComparison::UpFor(other)
    })
}

/// What the cluster should record about a primary that this node does not reach, and the node that can deliver instead.
pub fn judged(
    destination: &Destination,
    failed: Failed,
) -> BoxFuture<'_, (Observation, Option<NodeId>)> {
    Box::pin(async move {
        let cluster = &destination.cluster;
        let domain = destination.domain.clone();
        let other = match compare(destination).await {
            PeerComparison::Up => None,
            PeerComparison::UpFor(node) => cluster.on_duty().contains(&node).then_some(node),
            PeerComparison::Down => {
                let policy = query::policy(&cluster.view(), &domain);
                let mut why = failed.why;
                if let Some(host) = failed.host.filter(|_| policy.is_ok_and(|it| it.ping)) {
                    why = DownReason::kept(format!("{}; {}", why.cause, ping_hint(host).await));
                }
                return (
                    Observation::failed(domain, failed.how, why.to_string()),
                    None,
                );
            }
        };
        (Observation::current(domain, None), other)
    })
}

/// What a ping says about a host without an SMTP session. This is only a hint: firewalls answer for other hosts, or
/// drop pings.
async fn ping_hint(host: IpAddr) -> String {
    match ping::answers(host).await {
        Ok(true) => {
            format!("{host} answers ping, so its mail server may be down, and not its network")
        }
        Ok(false) => {
            format!("{host} does not answer ping either: its machine or its network may be down")
        }
        Err(error) => format!(
            "{host} could not be pinged: {error}; the sysctl net.ipv4.ping_group_range allows it"
        ),
    }
}

pub fn note(cluster: &Cluster, seen: Vec<Observation>) -> BoxFuture<'_, ()> {
    Box::pin(async move {
        let command = Command::Observe {
            node: cluster.me().id,
            seen,
        };
        let noted = cluster.propose(command, Instant::now() + RECORD_TIME_MAX);
        if let Err(error) = noted.await {
            tracing::debug!(%error, "the state of primaries was not recorded");
        }
    })
}

/// Records an outage although this node will not probe for its end. The record restarts the primary's probation, in
/// which its refusals bounce no mail. Other nodes try the mail next, and correct the record if they reach the primary.
pub async fn mark_down(cluster: &Cluster, domain: &Domain, how: Unreached, why: &str) {
    if !is_recorded_down(cluster, domain) {
        note(
            cluster,
            vec![Observation::failed(domain.clone(), how, why.to_owned())],
        )
        .await;
    }
}

pub fn is_recorded_down(cluster: &Cluster, domain: &Domain) -> bool {
    recorded_reason(cluster, domain).is_some()
}

/// Why the primary is down, by the cluster's record. The record has only the beginning of a long reason.
pub fn recorded_reason(cluster: &Cluster, domain: &Domain) -> Option<String> {
    query::reach(&cluster.view(), domain).ok()??.down
}

/// For how long mail has waited without a delivery, and without a record of an outage. A node that takes the lease
/// over counts this time, so an outage is recorded also while leases keep moving.
pub fn unrecorded_for(cluster: &Cluster, domain: &Domain) -> Duration {
    let view = cluster.view();
    let oldest = query::queued(&view, domain, None, 1)
        .ok()
        .and_then(|mut it| it.pop());
    match (oldest, query::health(&view, domain)) {
        (Some(oldest), Ok(health)) if !is_recorded_down(cluster, domain) => {
            cluster.time().since(oldest.message.at().max(health.last))
        }
        _ => Duration::ZERO,
    }
}

/// The primary has accepted a session. If the cluster's record says that it is down, the record is corrected.
pub fn mark_up(cluster: &Cluster, domain: &Domain) {
    if !is_recorded_down(cluster, domain) {
        return;
    }
    let seen = Observation::current(domain.clone(), None);
    let cluster = cluster.clone();
    spawn(async move { note(&cluster, vec![seen]).await });
}

/// The primary accepts sessions again. Even a short outage is recorded: a server may come back without its users, so
/// mail that it accepted before proves nothing.
pub fn record_recovery(cluster: &Cluster, domain: &Domain) {
    let of = |down: Option<&str>| Observation::current(domain.clone(), down.map(str::to_owned));
    let mut seen = vec![of(None)];
    if !is_recorded_down(cluster, domain) {
        seen.insert(0, of(Some("it was down for a moment")));
    }
    let cluster = cluster.clone();
    spawn(async move { note(&cluster, seen).await });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_primary_is_surely_up_if_it_has_been_up_and_was_seen_lately() {
        let minute = |minutes: u64| Timestamp(minutes * 60_000);
        let policy = Policy {
            while_up: WhileUp::Defer,
            probe: Duration::from_secs(300),
            ..Policy::default()
        };
        let reach = Reach {
            down: None,
            how: Unreached::Other,
            since: minute(100),
            at: minute(110),
            node: NodeId(1),
        };
        let down = Reach {
            down: Some("refused".to_owned()),
            ..reach.clone()
        };
        let signed_in_only = Policy {
            signed_in_only: true,
            ..policy
        };
        for (policy, reach, now, is_asked) in [
            (&policy, &reach, minute(112), true),
            (&policy, &reach, minute(121), false),
            (&policy, &down, minute(112), false),
            (&signed_in_only, &reach, minute(112), false),
        ] {
            assert_eq!(is_surely_up(policy, reach, now), is_asked, "{now:?}");
        }
        let fresh = Reach {
            at: minute(100),
            ..reach
        };
        assert!(!is_surely_up(&policy, &fresh, Timestamp(minute(101).0 - 1)));
        assert!(is_surely_up(&policy, &fresh, minute(101)));
        let pass = Policy {
            while_up: WhileUp::Pass,
            ..policy
        };
        assert!(passes_through(&pass, &fresh, minute(101)));
        assert!(!passes_through(&pass, &down, minute(112)));
        assert!(!passes_through(&policy, &fresh, minute(101)));
    }
}
