//! `holdfast cluster rotate-ca`: replaces the certificate authority of a running cluster.
//!
//! The new authority is in the ledger, and the nodes move to it by themselves (`holdfast_cluster::membership`). The
//! command begins the rotation, reports it and, at the end, drops the old authority. The rotation goes on if the
//! command is interrupted or a node fails.

use std::time::Duration;

use holdfast_admin_proto as wire;
use holdfast_context::Cluster;
use holdfast_ledger::{Command, query};
use holdfast_net::authority::Authority;
use holdfast_operations::Error;
use holdfast_reports::ResultStream;
use holdfast_reports::status::certificates::{may_finish, names, words};
use holdfast_system::spawn;
use tokio::sync::mpsc;

use super::progress;
use crate::{Call, pages};

const REPORT_EVERY: Duration = Duration::from_millis(500);

pub(crate) async fn rotate(
    call: &Call,
    request: wire::RotateCaRequest,
) -> Result<ResultStream<wire::Progress>, Error> {
    let cluster = call.cluster()?;
    let end = |text: String| Ok(pages::ready(vec![progress::step(text, true)]));
    let rotation = query::rotation(&cluster.view())?;
    match (rotation, request.finish) {
        (None, true) => return Err(holdfast_ledger::Refusal::NoRotation.into()),
        (Some(rotation), true) => {
            may_finish(&rotation)?;
            let outdated = outdated_operators(call)?;
            if request.dry_run {
                return end(format!(
                    "dry run: nothing was changed. The old authority could be dropped.{outdated}"
                ));
            }
            let authority = rotation.authority;
            call.propose(Command::RetireAuthority { authority }).await?;
            return end(format!(
                "the old authority is no longer trusted. Invitations from before the rotation are no longer valid.{outdated}"
            ));
        }
        (Some(rotation), false) if request.dry_run => {
            let text = format!("dry run: nothing was changed. {}", words(&rotation));
            return end(text);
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
            return end(format!(
                "dry run: nothing was changed. Every node would first trust a new authority, then get a certificate \
                 from it; the old one stays trusted until --finish. {waits}"
            ));
        }
        (Some(_), false) => {}
        (None, false) => begin(call, &cluster).await?,
    }
    let (progress, out) = mpsc::channel(64);
    spawn(watch(cluster, progress));
    Ok(out)
}

async fn begin(call: &Call, cluster: &Cluster) -> Result<(), Error> {
    let known = query::cluster(&cluster.view())?;
    let known = known.ok_or_else(|| Error::unavailable("this node is still catching up"))?;
    let old = Authority {
        certificate: known.ca_certificate,
        key: known.ca_key,
    };
    let (new, cross) = Authority::create_after(&old, known.id).map_err(Error::broken)?;
    let authority =
        holdfast_net::authority::fingerprint(&new.certificate).map_err(Error::broken)?;
    call.propose(Command::OfferAuthority {
        authority,
        certificate: new.certificate,
        key: new.key,
        cross,
    })
    .await?;
    Ok(())
}

/// Reports progress until every node uses the new authority, or the operator disconnects.
async fn watch(cluster: Cluster, progress: mpsc::Sender<Result<wire::Progress, Error>>) {
    let mut reports_sent = 0u32;
    let mut silent = Vec::new();
    loop {
        let all = cluster.members().len() as u64;
        let step = match query::rotation(&cluster.view()) {
            Err(error) => Err(error.into()),
            Ok(None) if reports_sent == 0 => {
                // This node has not applied the command yet.
                Ok(progress::step("the nodes are being informed".to_owned(), false))
            }
            Ok(None) => Ok(progress::step(
                "the rotation was finished meanwhile".to_owned(),
                true,
            )),
            Ok(Some(rotation)) if rotation.not_using.is_empty() => Ok(progress::step(
                "every node has a certificate from the new authority. End it with: holdfast cluster rotate-ca --finish"
                    .to_owned(),
                true,
            )),
            Ok(Some(rotation)) => {
                let (text, behind) = if rotation.not_trusting.is_empty() {
                    ("nodes with a certificate from the new authority", &rotation.not_using)
                } else {
                    ("nodes that trust both authorities", &rotation.not_trusting)
                };
                // Asking the nodes takes two seconds if one is down, so only every tenth report does it.
                if reports_sent % 10 == 9 {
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
                    ..progress::step(text.to_owned(), false)
                })
            }
        };
        let is_last = step.as_ref().map_or(true, |step| step.done);
        if progress.send(step).await.is_err() || is_last {
            return;
        }
        reports_sent = reports_sent.saturating_add(1);
        tokio::time::sleep(REPORT_EVERY).await;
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
fn outdated_operators(call: &Call) -> Result<String, Error> {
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
