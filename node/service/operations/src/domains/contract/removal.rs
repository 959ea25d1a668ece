//! Removes a domain, and its finished mail with it.

use std::time::Duration;

use futures::future::try_join_all;
use holdfast_context::Cluster;
use holdfast_ledger::{
    Command, DISPOSE_MAX, Disposal, KvError, KvRead, Refusal, Reply, Seq, query,
};
use holdfast_mail::{Domain, MessageId};
use tokio::time::Instant;

use crate::audit::{deadline, done};
use crate::domains::names;
use crate::{Error, Fix, Person};

/// Commands that purge finished mail at the same time.
const COMMANDS_AT_ONCE: usize = 4;

/// How long one call purges. The command line waits 30 seconds for an answer.
const PURGE_TIME_MAX: Duration = Duration::from_secs(10);

/// Removes a domain or an order. Returns the number of finished messages that are deleted with it.
pub async fn remove(
    cluster: &Cluster,
    person: &Person,
    name: &str,
    dry_run: bool,
) -> Result<u64, Error> {
    let domain = names::parse(cluster, name)?;
    // An order has no mail. Mail that is queued for its name was sent there by other customers.
    if query::order(&cluster.view(), &domain)?.is_some() {
        if !dry_run {
            let command = Command::RemoveDomain { domain };
            person.execute(cluster, command).await?;
        }
        return Ok(0);
    }
    let counts = query::finished_counts(&cluster.view(), &domain)?;
    if dry_run {
        ensure_removable(cluster, &domain)?;
    } else {
        purge(cluster, person, &domain).await?;
        let command = Command::RemoveDomain { domain };
        person.execute(cluster, command).await?;
    }
    Ok(counts.delivered + counts.bounced + counts.dropped + counts.discarded)
}

fn ensure_removable(cluster: &Cluster, domain: &Domain) -> Result<(), Error> {
    let view = cluster.view();
    if query::domain(&view, domain)?.is_none() {
        return Err(Refusal::UnknownDomain.into());
    }
    if query::charged(&view, domain)?.messages > 0 {
        return Err(Refusal::DomainHasMail.into());
    }
    Ok(())
}

/// Fails if a call has purged for too long.
pub(crate) fn may_go_on(began: Instant) -> Result<(), Error> {
    if began.elapsed() > PURGE_TIME_MAX {
        let why = "a part of its finished mail is purged, and more is left";
        return Err(Error::unfinished(why).with(Fix::RepeatToFinish));
    }
    Ok(())
}

/// Purges cached answers and the oldest finished mail, until one command can delete the rest.
/// Stops as soon as the domain cannot be removed.
async fn purge(cluster: &Cluster, person: &Person, domain: &Domain) -> Result<(), Error> {
    let began = Instant::now();
    let mut has_many_answers = query::has_many_cached_answers(&cluster.view(), domain)?;
    while has_many_answers {
        ensure_removable(cluster, domain)?;
        let forget = Command::ForgetAnswers {
            domain: domain.clone(),
            names: Vec::new(),
        };
        let reply = done(cluster.propose(forget, deadline()).await?)?;
        has_many_answers = reply == Reply::Swept { more: true };
    }
    let mut after = None;
    loop {
        let is_first = after.is_none();
        let batches = next_batches(&cluster.view(), domain, &mut after)?;
        if batches.is_empty() {
            return Ok(());
        }
        ensure_removable(cluster, domain)?;
        if is_first {
            // An entry for each command would push all others out of the audit.
            let what = format!("finished mail of {domain} purged, to remove the domain");
            person.notes(cluster, what).await;
        } else {
            may_go_on(began)?;
        }
        let until = deadline();
        let piece = |messages: Vec<MessageId>| {
            let command = Command::Dispose {
                domain: domain.clone(),
                how: Disposal::Purge,
                messages,
                queued: false,
                by: person.who.clone(),
                states: Vec::new(),
            };
            async move { done(cluster.propose(command, until).await?) }
        };
        let pieces: Vec<_> = batches.into_iter().map(piece).collect();
        try_join_all(pieces).await?;
    }
}

/// The messages of the next commands. The last batch of the domain is left to its removal.
fn next_batches(
    view: &dyn KvRead,
    domain: &Domain,
    after: &mut Option<Seq>,
) -> Result<Vec<Vec<MessageId>>, KvError> {
    let mut batches = Vec::new();
    while batches.len() < COMMANDS_AT_ONCE {
        let batch = query::finished_batch(view, domain, *after, DISPOSE_MAX)?;
        let last = batch.last().map(|mail| mail.seq);
        if last.is_none() || query::finished(view, domain, last, 1)?.is_empty() {
            break;
        }
        *after = last;
        batches.push(batch.iter().map(|mail| mail.message).collect());
    }
    Ok(batches)
}
