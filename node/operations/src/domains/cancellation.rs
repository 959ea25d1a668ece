//! A customer leaves (`ledger/src/apply/cancellation.rs`). The leader removes the domain when its mail has ended.

use std::time::Duration;

use holdfast_ledger::{CANCELLATION_TIME, Command, Disposal, State, query};
use holdfast_mail::Domain;
use holdfast_member::Cluster;
use holdfast_system::rounds::Rounds;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use super::{names, removal};
use crate::audit::{commit, deadline};
use crate::{Error, Person};

/// Who ends a cancellation, in the audit. No account has such a name.
const ENDER: &str = "end of cancellation";

const ROUND_DELAY: Duration = Duration::from_secs(5);

/// Hosts below a domain have queues of their own. So many are looked for among the domains with mail.
const SEARCHED_MAX: usize = 100_000;

pub async fn begin(cluster: &Cluster, person: &Person, name: &str) -> Result<(), Error> {
    let domain = names::parse(cluster, name)?;
    person
        .propose(cluster, Command::CancelDomain { domain })
        .await
        .map(drop)
}

/// Returns when `stop` is cancelled.
pub async fn run(cluster: Cluster, stop: CancellationToken) {
    let ending = async {
        let mut rounds = Rounds::of("cancellations");
        loop {
            rounds.after(sleep(ROUND_DELAY)).await;
            if !cluster.is_acting_leader() {
                continue;
            }
            let all = query::cancelled(&cluster.view());
            let all = all.inspect_err(
                |error| tracing::error!(%error, "the cancelled domains cannot be read"),
            );
            for domain in all.unwrap_or_default() {
                if let Err(error) = end(&cluster, &domain).await {
                    tracing::warn!(%error, %domain, "a cancelled domain is not removed yet");
                }
            }
        }
    };
    stop.run_until_cancelled(ending).await;
}

/// Takes the next step, if one is due.
async fn end(cluster: &Cluster, domain: &Domain) -> Result<(), Error> {
    let cancelled = query::policy(&cluster.view(), domain)?.cancelled;
    if cancelled.is_none_or(|at| cluster.time() < at.plus(CANCELLATION_TIME)) {
        return Ok(());
    }
    if query::charged(&cluster.view(), domain)?.messages > 0 {
        return bounce_mail_on_hold(cluster, domain).await;
    }
    let person = Person::service(ENDER, cluster);
    removal::purge(cluster, &person, domain).await?;
    person
        .propose(
            cluster,
            Command::EndCancellation {
                domain: domain.clone(),
            },
        )
        .await
        .map(drop)
}

/// All other mail ends by itself.
async fn bounce_mail_on_hold(cluster: &Cluster, owner: &Domain) -> Result<(), Error> {
    let owner = owner.clone();
    let with_mail_on_hold = cluster.read_long(move |view| {
        let mut all = vec![owner.clone()];
        if query::charged(view, &owner)?.messages > query::counts(view, &owner)?.messages {
            all = query::domains_with_mail(view, None, SEARCHED_MAX)?;
        }
        let mut found = Vec::new();
        for domain in all {
            let is_theirs =
                query::accepting_domain(view, &domain)?.is_some_and(|it| it.name == owner);
            if is_theirs
                && query::on_hold(view, &domain, None, usize::MAX)?
                    .iter()
                    .any(|it| it.discard_at.is_none())
            {
                found.push(domain);
            }
        }
        Ok(found)
    });
    for domain in with_mail_on_hold.await? {
        let (how, states, by) = (Disposal::Bounce, vec![State::OnHold], ENDER.to_owned());
        commit(
            cluster,
            Command::Dispose {
                domain,
                how,
                messages: Vec::new(),
                queued: true,
                by,
                states,
            },
            deadline(),
        )
        .await?;
    }
    Ok(())
}
