//! Starts the next delivery attempt at an operator's request, for one domain or for many.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::{Command, Refusal, Reply, State, query};
use holdfast_mail::Domain;

use super::batches::COMMANDS_MAX;
use super::{ActionError, ActionProgress, OnProgress, propose_batch};
use crate::mail_search::{MailFilter, Search, Walk};
use crate::{Error, Person, is_no_rehearsal};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StartedDelivery {
    pub domains: Vec<Domain>,
    /// The queued messages of these domains.
    pub messages: u64,
    /// The number of domains that were left out, because their delivery is stopped.
    pub paused: u64,
}

/// Starts the next attempt for a domain. Returns the number of its queued messages.
pub async fn deliver(cluster: &Cluster, person: &Person, domain: Domain) -> Result<u64, Error> {
    is_no_rehearsal(cluster)?;
    match person.propose(cluster, flush(domain)).await? {
        Reply::Flushed { messages } => Ok(messages),
        other => Err(unexpected(&other)),
    }
}

/// The domains with queued mail that fits the filter.
pub fn domains_with_queued_mail<'a>(
    cluster: &'a Cluster,
    only: Option<Domain>,
    filter: MailFilter,
    on_progress: OnProgress<'a>,
) -> BoxFuture<'a, Result<BTreeSet<Domain>, Error>> {
    Box::pin(async move {
        let states = vec![State::Queued];
        let mut walk = Walk::new(Search::for_operator(MailFilter { states, ..filter }), only);
        let mut domains = BTreeSet::new();
        while let Some(page) = walk.next_in(cluster, 1).await? {
            if let Some(row) = page.into_iter().next() {
                domains.insert(row.domain);
                walk.skip_domain();
            }
            let (searched, total) = walk.progress(&cluster.view())?;
            on_progress(ActionProgress {
                changed: 0,
                searched,
                total,
            });
        }
        Ok(domains)
    })
}

/// Starts the next attempt for each of the domains whose delivery is not stopped.
pub fn deliver_all<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    domains: &'a [Domain],
    dry_run: bool,
    on_progress: OnProgress<'a>,
) -> BoxFuture<'a, Result<StartedDelivery, ActionError>> {
    Box::pin(async move {
        is_no_rehearsal(cluster)?;
        let mut started = StartedDelivery::default();
        for domains in domains.chunks(COMMANDS_MAX) {
            let added = started.add(cluster, person, domains, dry_run).await;
            let changed = if dry_run { 0 } else { started.messages };
            added.map_err(|cause| ActionError { changed, cause })?;
            on_progress(ActionProgress {
                changed,
                ..ActionProgress::default()
            });
            tokio::task::yield_now().await;
        }
        Ok(started)
    })
}

impl StartedDelivery {
    async fn add(
        &mut self,
        cluster: &Cluster,
        person: &Person,
        domains: &[Domain],
        dry_run: bool,
    ) -> Result<(), Error> {
        let mut due = Vec::new();
        for domain in domains {
            if cluster.may_leave(domain)?.stop().is_some() {
                self.paused += 1;
            } else if dry_run {
                self.messages += query::pending(&cluster.view(), domain)?;
                self.domains.push(domain.clone());
            } else {
                due.push(domain.clone());
            }
        }
        let commands = due.iter().cloned().map(flush).collect();
        let replies = propose_batch(cluster, person, commands).await?;
        for (domain, reply) in due.into_iter().zip(replies) {
            match reply {
                Reply::Flushed { messages } => {
                    self.messages += messages;
                    self.domains.push(domain);
                }
                // The last mail of an external domain was delivered meanwhile.
                Reply::Refused(Refusal::UnknownDomain) => {}
                Reply::Refused(refusal) => return Err(refusal.into()),
                other => return Err(unexpected(&other)),
            }
        }
        Ok(())
    }
}

fn flush(domain: Domain) -> Command {
    let via = "operator".into();
    Command::Flush { domain, via }
}

fn unexpected(reply: &Reply) -> Error {
    Error::broken(format!("an unexpected reply: {reply:?}"))
}
