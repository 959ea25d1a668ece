//! Renews certificates and replaces the certificate authority, without an operator.
//!
//! **Renewal.** A node renews its certificate when less than a third of its life is left. It makes a new key, and
//! another member signs it with the time of its own clock. If a node with a wrong clock signed its own certificate,
//! the certificate might have expired already, and the node could not connect any more.
//!
//! **A new authority.** The ledger has the new authority beside the old one (`OfferAuthority`).
//!
//! 1. Each node trusts both authorities, and tells the ledger (`TrustAuthority`).
//! 2. Once all members have told it, each node gets a certificate of the new authority and presents it.
//! 3. Once all members present such a certificate, an operator can retire the old authority
//!    (`RetireAuthority`). Connections from before are then closed.
//!
//! `apply` decides about steps 2 and 3. The old authority cross-signs the new one, and nodes send that certificate
//! along. So a client that trusts only the old authority can still connect to every node. Such a client has an older
//! invitation or an older file for remote access.

use std::time::Duration;

use holdfast_cluster_proto as wire;
use holdfast_ledger::query::{self, Rotation};
use holdfast_ledger::{Command, Reply};
use holdfast_mail::{NodeId, Timestamp};
use holdfast_net::authority;
use holdfast_net::authority::Authority;
use holdfast_net::tls::Credentials;
use holdfast_system::random;
use tokio::time::Instant;
use tonic::Status;

use crate::handle::Replica;

/// How often a node checks whether its certificate or its authorities must change.
const CHECK_EVERY: Duration = Duration::from_secs(2);

/// The shortest and the longest delay between two attempts to renew. In between, the delay is a small part of the
/// remaining life.
const RETRY_MIN: Duration = Duration::from_secs(2);
const RETRY_MAX: Duration = Duration::from_secs(3600);

/// Signing takes milliseconds. The rest is for a slow connection.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(10);

pub(crate) async fn run(replica: Replica) {
    // A simulation has no TLS.
    #[cfg(any(test, feature = "simulation"))]
    if holdfast_net::simulated::switch().is_some() {
        return;
    }
    // Nodes that were installed together should not all renew in the same minute.
    let jitter = f64::from(u16::from_be_bytes(random())) / f64::from(u16::MAX);
    let mut next_try = Instant::now();
    // If this node's clock is far ahead, a new certificate looks old at once. It is not renewed again before this time.
    let mut is_new_until = Instant::now();
    let mut last = String::new();
    let mut every = tokio::time::interval(CHECK_EVERY);
    every.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        every.tick().await;
        match follow_rotation(&replica).await {
            Err(why) if why != last => {
                tracing::warn!(
                    "the rotation of the certificate authority waits for this node: {why}"
                );
                last = why;
            }
            Err(_) => {}
            Ok(()) => last.clear(),
        }
        if Instant::now() < next_try {
            continue;
        }
        let left = match due(&replica, jitter, Instant::now() < is_new_until) {
            Ok(Some(left)) => left,
            Ok(None) => continue,
            Err(why) => {
                tracing::error!("this node cannot check when its certificate expires: {why}");
                continue;
            }
        };
        match renew(&replica).await {
            Ok(()) => {
                if let Ok((left, true)) = age(&replica.0.credentials.now().certificate, jitter) {
                    is_new_until = Instant::now() + retry_delay(left);
                    tracing::warn!(
                        "by this node's clock, its new certificate is old already. The clock of this node or of \
                         the node that has signed is wrong: see the runbook HoldfastClockWrong"
                    );
                }
            }
            Err(why) => {
                next_try = Instant::now() + retry_delay(left);
                if left.is_zero() {
                    tracing::error!(
                        "this node's certificate in the cluster has expired, and the other nodes \
                         refuse it: {why}. Check this machine's clock. If the other nodes have a quorum, let a new \
                         node join, and type there: holdfast node replace {} --with NEW. If their certificates \
                         have expired too, no node can join: see the runbook HoldfastNoQuorum",
                        replica.me().name
                    );
                    continue;
                }
                tracing::warn!(
                    seconds_left = left.as_secs(),
                    "this node's certificate was not renewed; trying again: {why}"
                );
            }
        }
    }
}

/// The authority that signs now. A new one comes with its cross-certificate and the old authority's certificate.
struct Signer {
    authority: Authority,
    cluster_id: [u8; 16],
    cross: Option<Vec<u8>>,
    older: Option<Vec<u8>>,
}

fn signer(replica: &Replica) -> Result<Signer, String> {
    let view = replica.view();
    let known = query::cluster(&view).map_err(|e| e.0)?;
    let known = known.ok_or("this node is still catching up")?;
    let rotation = query::rotation(&view).map_err(|e| e.0)?;
    let cluster_id = known.id;
    let old = Authority {
        certificate: known.ca_certificate,
        key: known.ca_key,
    };
    Ok(match rotation {
        Some(rotation) if rotation.not_trusting.is_empty() => Signer {
            authority: Authority {
                certificate: rotation.certificate,
                key: rotation.key,
            },
            cluster_id,
            cross: Some(rotation.cross),
            older: Some(old.certificate),
        },
        _ => Signer {
            authority: old,
            cluster_id,
            cross: None,
            older: None,
        },
    })
}

impl Signer {
    /// The chain that a node presents with a certificate from this authority.
    fn above(&self) -> Vec<Vec<u8>> {
        match (&self.cross, &self.older) {
            (Some(cross), Some(older)) => vec![cross.clone(), older.clone()],
            _ => vec![self.authority.certificate.clone()],
        }
    }
}

fn retry_delay(left: Duration) -> Duration {
    (left / 100).clamp(RETRY_MIN, RETRY_MAX)
}

/// How long a certificate is still valid, and whether it is old enough to be renewed.
fn age(certificate: &[u8], jitter: f64) -> Result<(Duration, bool), String> {
    let (begins, ends) = authority::life_of_node(certificate).map_err(|e| e.to_string())?;
    let left =
        Duration::from_secs(u64::try_from(ends - seconds(holdfast_system::now())).unwrap_or(0));
    Ok((left, left <= renew_below(begins, ends, jitter)))
}

/// How long this node's certificate is still valid. `None` if it does not need to be renewed. A certificate that
/// `is_new` is renewed only for a new authority.
fn due(replica: &Replica, jitter: f64, is_new: bool) -> Result<Option<Duration>, String> {
    let mine = replica.0.credentials.now();
    if query::cluster(&replica.view()).map_err(|e| e.0)?.is_none() {
        // This node has just joined, and has a new certificate.
        return Ok(None);
    }
    let signer = signer(replica)?;
    let (left, is_old) = age(&mine.certificate, jitter)?;
    if is_old && !is_new {
        return Ok(Some(left));
    }
    // After a crash, a node may see older ledger state. It does not return to an older authority.
    let place = |authority: &Vec<u8>| {
        let mut known = mine.authorities.iter();
        known.position(|known| known == authority)
    };
    let ours = mine
        .authorities
        .iter()
        .find(|authority| authority::is_issued_by(&mine.certificate, authority));
    let has_newer_authority = place(&signer.authority.certificate) > ours.and_then(place);
    Ok(has_newer_authority.then_some(left))
}

/// A third of the certificate's life, plus up to a tenth of that.
fn renew_below(begins: i64, ends: i64, jitter: f64) -> Duration {
    let life = Duration::from_secs(u64::try_from(ends - begins).unwrap_or(0));
    (life / 3).mul_f64(1.0 + jitter / 10.0)
}

fn seconds(at: Timestamp) -> i64 {
    i64::try_from(at.0 / 1000).unwrap_or(i64::MAX)
}

/// Gets a certificate for a new key from another member, and uses it from then on.
async fn renew(replica: &Replica) -> Result<(), String> {
    let (key, request) = authority::request().map_err(|e| e.to_string())?;
    let certificate = request_certificate(replica, request).await?;
    let me = (replica.me().id, replica.cluster_id());
    if authority::named_node(&certificate) != Some(me) {
        return Err("the signed certificate belongs to another node".into());
    }
    let mine = replica.0.credentials.now();
    let issuer = mine
        .authorities
        .iter()
        .find(|authority| authority::is_issued_by(&certificate, authority))
        .ok_or("an authority that this node does not know signed the certificate")?
        .clone();
    let signer = signer(replica)?;
    let above = if signer.authority.certificate == issuer {
        signer.above()
    } else {
        vec![issuer]
    };
    let (_, ends) = authority::life(&certificate).map_err(|e| e.to_string())?;
    let renewed = Credentials {
        certificate,
        key,
        above,
        authorities: mine.authorities.clone(),
    };
    let stored = replica
        .0
        .credentials
        .change(renewed, &replica.0.peers)
        .await;
    stored.map_err(|error| format!("the new certificate could not be stored: {error}"))?;
    tracing::info!(ends, "this node has a new certificate in the cluster");
    Ok(())
}

/// Asks one member after another, the leader first. Only a sole member signs its own certificate.
async fn request_certificate(replica: &Replica, request: Vec<u8>) -> Result<Vec<u8>, String> {
    let me = replica.me().id;
    let leader = replica.leader();
    let mut others: Vec<NodeId> = replica.members().iter().map(|it| it.id).collect();
    others.retain(|id| *id != me);
    others.sort_by_key(|id| (leader != Some(*id), *id));
    if others.is_empty() {
        return sign_for(replica, me, &request).map_err(|status| status.message().to_owned());
    }
    let mut why = String::new();
    for other in others {
        let Some(mut client) = replica.0.peers.members(other.0) else {
            why = format!("the address of node {other} is not known");
            continue;
        };
        let asked = wire::RenewRequest {
            envelope: replica.0.peers.envelope(other.0),
            certificate_request: request.clone().into(),
        };
        match tokio::time::timeout(ANSWER_TIME_MAX, client.renew(asked)).await {
            Ok(Ok(reply)) => return Ok(reply.into_inner().certificate.to_vec()),
            Ok(Err(status)) => why = format!("node {other}: {}", status.message()),
            Err(_) => why = format!("node {other} did not answer in time"),
        }
    }
    Err(why)
}

pub(crate) fn sign_for(replica: &Replica, node: NodeId, request: &[u8]) -> Result<Vec<u8>, Status> {
    if replica.members().iter().all(|member| member.id != node) {
        return Err(Status::permission_denied(format!(
            "node {node} is not a member of this cluster"
        )));
    }
    let signer = signer(replica).map_err(Status::unavailable)?;
    signer
        .authority
        .sign_node(request, node, signer.cluster_id)
        .map_err(|e| Status::invalid_argument(e.to_string()))
}

/// Trusts the authorities that the ledger names, and reports this to the ledger.
async fn follow_rotation(replica: &Replica) -> Result<(), String> {
    let view = replica.view();
    let Some(known) = query::cluster(&view).map_err(|e| e.0)? else {
        return Ok(());
    };
    let rotation = query::rotation(&view).map_err(|e| e.0)?;
    drop(view);
    let mine = replica.0.credentials.now();
    let authorities = trusted(&mine.authorities, known.ca_certificate, rotation.as_ref());
    if authorities != mine.authorities {
        let retired = authorities.len() < mine.authorities.len();
        let changed = Credentials {
            above: if retired {
                authorities.clone()
            } else {
                mine.above.clone()
            },
            authorities,
            ..(*mine).clone()
        };
        let stored = replica
            .0
            .credentials
            .change(changed, &replica.0.peers)
            .await;
        stored.map_err(|error| format!("the new authority could not be stored: {error}"))?;
        if retired {
            tracing::info!("the old certificate authority is no longer trusted");
        } else {
            tracing::info!("a new certificate authority is now trusted too");
        }
    }
    match rotation {
        Some(rotation) => report_progress(replica, &rotation).await,
        None => Ok(()),
    }
}

/// The authorities to trust, the oldest first. An authority is removed only if a later one has replaced it. After a
/// crash a node may see older ledger state, and must not forget a newer authority.
fn trusted(mine: &[Vec<u8>], current: Vec<u8>, rotation: Option<&Rotation>) -> Vec<Vec<u8>> {
    let mut list = match mine.iter().position(|authority| *authority == current) {
        Some(place) => mine[place..].to_vec(),
        // This node was away for longer than a rotation. It can only return with a new token.
        None => mine.to_vec(),
    };
    if let Some(rotation) = rotation
        && !list.contains(&rotation.certificate)
    {
        list.push(rotation.certificate.clone());
    }
    list
}

async fn report_progress(replica: &Replica, rotation: &Rotation) -> Result<(), String> {
    let me = replica.me().id;
    let is_me = |members: &[holdfast_ledger::Member]| members.iter().any(|m| m.id == me);
    let mine = replica.0.credentials.now();
    let used = authority::is_issued_by(&mine.certificate, &rotation.certificate);
    let is_recorded = if used {
        !is_me(&rotation.not_using)
    } else {
        !is_me(&rotation.not_trusting)
    };
    // A joining node is not a member before it has applied its own admission.
    if is_recorded || replica.members().iter().all(|member| member.id != me) {
        return Ok(());
    }
    let command = Command::TrustAuthority {
        node: me,
        authority: rotation.authority,
        // The ledger refuses this until all members trust the new authority.
        used: used && rotation.not_trusting.is_empty(),
    };
    let deadline = Instant::now() + ANSWER_TIME_MAX;
    match replica.propose(command, deadline).await {
        Ok(Reply::Refused(refusal)) => Err(refusal.to_string()),
        Ok(_) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::Alone;

    #[test]
    fn a_certificate_is_renewed_when_a_third_of_its_life_is_left_and_not_everywhere_at_once() {
        assert_eq!(renew_below(1000, 1090, 0.0), Duration::from_secs(30));
        assert_eq!(renew_below(1000, 1090, 1.0), Duration::from_secs(33));
        assert_eq!(renew_below(10, 5, 1.0), Duration::ZERO, "it makes no sense");
    }

    fn rotation(to: u8) -> Rotation {
        Rotation {
            authority: [to; 32],
            certificate: vec![to],
            key: vec![],
            cross: vec![],
            since: Timestamp(0),
            not_trusting: vec![],
            not_using: vec![],
        }
    }

    #[test]
    fn both_authorities_are_trusted_until_the_old_one_is_retired() {
        let (old, new) = (vec![1], vec![2]);
        let both = vec![old.clone(), new.clone()];
        let begun = trusted(std::slice::from_ref(&old), old.clone(), Some(&rotation(2)));
        assert_eq!(begun, both);
        assert_eq!(trusted(&both, old.clone(), Some(&rotation(2))), both);
        assert_eq!(trusted(&both, new.clone(), None), [new]);
    }

    /// Otherwise the node could not connect to nodes that present certificates of the new authority, and would
    /// never learn of it.
    #[test]
    fn a_node_that_sees_the_ledger_as_it_was_does_not_forget_the_new_authority() {
        let both = vec![vec![1], vec![2]];
        assert_eq!(trusted(&both, vec![1], None), both);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_new_certificate_that_looks_old_is_not_renewed_for_an_hour() {
        let alone = Alone::start().await;
        // With this jitter every certificate is old, as by a clock that is far ahead.
        let left = due(&alone.replica, 30.0, false).unwrap().unwrap();
        assert_eq!(retry_delay(left), Duration::from_secs(3600));
        assert_eq!(due(&alone.replica, 30.0, true), Ok(None));
    }
}
