//! Removes a domain, and its finished mail with it.

use std::time::Duration;

use futures::future::try_join_all;
use holdfast_ledger::{Command, DISPOSE_MAX, Disposal, Finished, Refusal, query};
use holdfast_mail::Domain;
use holdfast_proto::admin as wire;
use tokio::time::Instant;
use tonic::Status;

use super::{Admin, COMMAND_TIME_MAX, broken, caller, domains, done, refused};
use crate::cluster::Cluster;

/// Finished messages that are purged at once, in several commands. No more than these are left to `RemoveDomain`, which
/// deletes them in one entry.
const ROUND: usize = 4 * DISPOSE_MAX;

/// How long one call purges. The command line waits 30 seconds for an answer.
const PURGE_TIME_MAX: Duration = Duration::from_secs(10);

pub(super) async fn remove(
    admin: &Admin,
    request: wire::DomainName,
) -> Result<wire::DomainRemoveReply, Status> {
    let cluster = admin.cluster()?;
    let domain = domains::parse(&cluster, &request.name)?;
    // Mail to the name of an order is that of other customers.
    if !request.dry_run
        && query::order(&cluster.view(), &domain)
            .map_err(broken)?
            .is_some()
    {
        admin.propose(Command::RemoveDomain { domain }).await?;
        return Ok(wire::DomainRemoveReply::default());
    }
    let counts = query::finished_counts(&cluster.view(), &domain).map_err(broken)?;
    let finished_messages = counts.delivered + counts.bounced + counts.dropped + counts.discarded;
    if request.dry_run {
        is_removable(&cluster, &domain)?;
    } else {
        purge(&cluster, &domain).await?;
        admin.propose(Command::RemoveDomain { domain }).await?;
    }
    Ok(wire::DomainRemoveReply { finished_messages })
}

fn is_removable(cluster: &Cluster, domain: &Domain) -> Result<(), Status> {
    let view = cluster.view();
    if query::order(&view, domain).map_err(broken)?.is_some() {
        return Ok(());
    }
    if query::domain(&view, domain).map_err(broken)?.is_none() {
        return Err(refused(&Refusal::UnknownDomain));
    }
    if query::charged(&view, domain).map_err(broken)?.messages > 0 {
        return Err(refused(&Refusal::DomainHasMail));
    }
    Ok(())
}

/// Purges the oldest finished mail until little is left. Stops as soon as the domain cannot be removed.
async fn purge(cluster: &Cluster, domain: &Domain) -> Result<(), Status> {
    let began = Instant::now();
    let mut after = None;
    loop {
        let oldest = query::finished(&cluster.view(), domain, after, ROUND + 1).map_err(broken)?;
        if oldest.len() <= ROUND {
            return Ok(());
        }
        is_removable(cluster, domain)?;
        if after.is_none() {
            // An entry for each command would push all others out of the audit.
            let what = format!("finished mail of {domain} purged, to remove the domain");
            caller().notes(cluster, what).await;
        } else if began.elapsed() > PURGE_TIME_MAX {
            return Err(Status::aborted(
                "a part of its finished mail is purged, and more is left\nfix: type the same command again",
            ));
        }
        let oldest = &oldest[..ROUND];
        let until = Instant::now() + COMMAND_TIME_MAX;
        let piece = |mail: &[Finished]| {
            let command = Command::Dispose {
                domain: domain.clone(),
                how: Disposal::Purge,
                messages: mail.iter().map(|mail| mail.message).collect(),
                queued: false,
                by: caller().who,
                states: Vec::new(),
            };
            async move { done(cluster.propose(command, until).await) }
        };
        let pieces: Vec<_> = oldest.chunks(DISPOSE_MAX).map(piece).collect();
        try_join_all(pieces).await?;
        after = oldest.last().map(|mail| mail.seq);
    }
}
