//! `holdfast cluster rotate-ca`: another certificate authority for a running cluster.
//!
//! The new authority is in the ledger, and the nodes move to it by themselves (`node/queue/cluster/src/membership/renewal.rs`).
//! The command begins the change, reports it and, at the end, drops the old authority. The change goes on if the command
//! is interrupted or a node fails.

use std::time::Duration;

use holdfast_admin_proto as wire;
use holdfast_context::Cluster;
use holdfast_ledger::{Command, query};
use holdfast_net::authority::Authority;
use holdfast_operations::Error;
use holdfast_reports::Pieces;
use holdfast_reports::status::certificates::{may_finish, names, words};
use tokio::sync::mpsc;

use crate::Call;

/// How often progress is reported.
const REPORT_EVERY: Duration = Duration::from_millis(500);

pub(crate) async fn rotate(
    call: &Call,
    request: wire::RotateCaRequest,
) -> Result<Pieces<wire::Progress>, Error> {
    let cluster = call.cluster()?;
    let (progress, out) = mpsc::channel(64);
    let end = |text: String| Ok(report(text, true));
    let rotation = query::rotation(&cluster.view())?;
    match (rotation, request.finish) {
        (None, true) => return Err(holdfast_ledger::Refusal::NoRotation.into()),
        (Some(rotation), true) => {
            may_finish(&rotation)?;
            let outdated = outdated(call)?;
            if request.dry_run {
                let _room = progress.try_send(end(format!(
                    "dry run: nothing was changed. The old authority could be dropped.{outdated}"
                )));
                return Ok(out);
            }
            let authority = rotation.authority;
            call.propose(Command::RetireAuthority { authority }).await?;
            let _room = progress.try_send(end(format!(
                "the old authority is no longer trusted. Invitations from before the rotation are no longer valid.{outdated}"
            )));
            return Ok(out);
        }
        (Some(rotation), false) if request.dry_run => {
            let text = format!("dry run: nothing was changed. {}", words(&rotation));
            let _room = progress.try_send(end(text));
            return Ok(out);
        }
        (None, false) if request.dry_run => {
            let silent = silent(&cluster).await;
            let waits = if silent.is_empty() {
                "All nodes answer.".to_owned()
            } else {
                format!(
                    "{} not answering: it would wait for them.",
                    silent.join(", ")
                )
            };
            let _room = progress.try_send(end(format!(
                "dry run: nothing was changed. Every node would first trust a new authority, then get a certificate \
                 of it; the old one stays trusted until --finish. {waits}"
            )));
            return Ok(out);
        }
        (Some(_), false) => {}
        (None, false) => begin(call, &cluster).await?,
    }
    tokio::spawn(watch(cluster, progress));
    Ok(out)
}

async fn begin(call: &Call, cluster: &Cluster) -> Result<(), Error> {
    let known = query::cluster(&cluster.view())?;
    let known = known.ok_or_else(|| Error::unavailable("this node is still catching up"))?;
    let failed = |e: &dyn std::fmt::Display| Error::broken(e.to_string());
    let old = Authority {
        certificate: known.ca_certificate,
        key: known.ca_key,
    };
    let (new, cross) = Authority::create_after(&old, known.id).map_err(|e| failed(&e))?;
    let authority =
        holdfast_net::authority::fingerprint(&new.certificate).map_err(|e| failed(&e))?;
    call.propose(Command::OfferAuthority {
        authority,
        certificate: new.certificate,
        key: new.key,
        cross,
    })
    .await?;
    Ok(())
}

/// Reports progress until every node has moved, or the operator has gone.
async fn watch(cluster: Cluster, progress: mpsc::Sender<Result<wire::Progress, Error>>) {
    let mut waited = 0u32;
    let mut silent = Vec::new();
    loop {
        let all = cluster.members().len() as u64;
        let step = match query::rotation(&cluster.view()) {
            Err(error) => Err(error.into()),
            Ok(None) if waited == 0 => {
                // This node has not applied the command yet.
                Ok(report("the nodes are told".to_owned(), false))
            }
            Ok(None) => Ok(report(
                "the rotation was finished meanwhile".to_owned(),
                true,
            )),
            Ok(Some(rotation)) if rotation.not_using.is_empty() => Ok(report(
                "every node has a certificate of the new authority. End it with: holdfast cluster rotate-ca --finish"
                    .to_owned(),
                true,
            )),
            Ok(Some(rotation)) => {
                let (text, behind) = if rotation.not_trusting.is_empty() {
                    ("nodes with a certificate of the new authority", &rotation.not_using)
                } else {
                    ("nodes that trust both authorities", &rotation.not_trusting)
                };
                // The question takes two seconds if a node does not answer, so it is not asked each time.
                if waited % 10 == 9 {
                    silent = self::silent(&cluster).await;
                }
                let hint = if silent.is_empty() {
                    String::new()
                } else {
                    format!(
                        "; {} not answering: bring it back, or remove it with `holdfast cluster leave`",
                        silent.join(", ")
                    )
                };
                Ok(wire::Progress {
                    done_units: all - (behind.len() as u64).min(all),
                    all_units: all,
                    unit: format!("(waiting for {}{hint})", names(behind)),
                    ..report(text.to_owned(), false)
                })
            }
        };
        let over = step.as_ref().map_or(true, |step| step.done);
        if progress.send(step).await.is_err() || over {
            return;
        }
        waited = waited.saturating_add(1);
        tokio::time::sleep(REPORT_EVERY).await;
    }
}

fn report(step: String, done: bool) -> wire::Progress {
    wire::Progress {
        step,
        done,
        ..wire::Progress::default()
    }
}

async fn silent(cluster: &Cluster) -> Vec<String> {
    let reports = cluster.reports().await.into_iter();
    reports
        .filter(|report| report.status.is_err())
        .map(|report| report.member.name)
        .collect()
}

/// Names the operators whose identities end with the old authority.
fn outdated(call: &Call) -> Result<String, Error> {
    let list = crate::access::list(call)?.list.into_iter();
    let names: Vec<String> = list
        .filter(|access| access.old_authority)
        .map(|access| access.name)
        .collect();
    Ok(if names.is_empty() {
        String::new()
    } else {
        format!(
            " Identities of the old authority are no longer valid; grant access again to: {}.",
            names.join(", ")
        )
    })
}
