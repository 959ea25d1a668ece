//! Queues mail again that has expired before the primary had answered it, and whose sender could not be told.
//!
//! Only the cluster knows of such mail, so it is delivered when the primary returns. That is a redelivery, as a person
//! could ask for: the mail gets a new lifetime, regardless of the quota.

use std::collections::HashMap;
use std::time::Duration;

use holdfast_context::Cluster;
use holdfast_ledger::{
    Command, DISPOSE_MAX, Disposal, Ended, Fate, KvError, KvRead, Silence, State, query,
};
use holdfast_mail::{Domain, Timestamp, mutant};
use tokio::time::Instant;

/// The audit has this name for what the cluster does by itself.
const BY: &str = holdfast_ledger::CLUSTER;

/// Messages that one search finds. The next search finds the rest.
const FOUND_MAX: usize = 40 * DISPOSE_MAX;

const PROPOSAL_TIME_MAX: Duration = Duration::from_secs(5);

/// The leader's memory of its searches. A search reads all finished mail of a domain, so it is not repeated without a cause.
#[derive(Debug, Default)]
pub(super) struct UnansweredMail {
    /// For each domain whose last search found nothing: the primary's return, and the number of missed messages.
    searched: HashMap<Domain, (Timestamp, u64)>,
}

impl UnansweredMail {
    /// The commands that queue the domain's mail, if its primary has returned.
    pub(super) fn due(
        &mut self,
        view: &dyn KvRead,
        domain: &Domain,
        now: Timestamp,
    ) -> Result<Vec<Command>, KvError> {
        let counts = query::finished_counts(view, domain)?;
        if counts.dropped == 0 {
            self.searched.remove(domain);
            return Ok(Vec::new());
        }
        let Some(returned_at) = returned_at(view, domain, now)? else {
            return Ok(Vec::new());
        };
        let cause = (returned_at, counts.missed);
        if self.searched.get(domain) == Some(&cause) {
            return Ok(Vec::new());
        }
        let commands = commands(view, domain, returned_at)?;
        if commands.is_empty() {
            self.searched.insert(domain.clone(), cause);
        }
        Ok(commands)
    }
}

/// Queues the mail of a domain whose customer has just connected to fetch it.
pub(crate) async fn requeue(cluster: &Cluster, domain: &Domain) -> Result<(), KvError> {
    if query::finished_counts(&cluster.view(), domain)?.dropped == 0 {
        return Ok(());
    }
    let (domain, now) = (domain.clone(), cluster.ledger_now());
    let found = cluster.read_long(move |view| commands(view, &domain, now));
    for command in found.await? {
        if let Err(error) = cluster
            .propose(command, Instant::now() + PROPOSAL_TIME_MAX)
            .await
        {
            tracing::info!(%error, "expired mail waits for the customer's next connection");
            break;
        }
        cluster.read_barrier().await;
    }
    Ok(())
}

/// Since when the domain's mail can be delivered. `None`: it cannot.
fn returned_at(
    view: &dyn KvRead,
    domain: &Domain,
    now: Timestamp,
) -> Result<Option<Timestamp>, KvError> {
    if query::may_leave(view, domain, now)?.clearance().is_none() {
        return Ok(None);
    }
    if let Some(session) = query::receive_session(view, domain)?.filter(|it| now < it.until) {
        return Ok(Some(session.since));
    }
    let reach = query::reach(view, domain)?;
    Ok(reach.filter(|it| it.down.is_none()).map(|it| it.since))
}

fn commands(
    view: &dyn KvRead,
    domain: &Domain,
    returned_at: Timestamp,
) -> Result<Vec<Command>, KvError> {
    if query::policy(view, domain)?.cancelled.is_some() || mutant("unanswered-mail-stays-dropped") {
        return Ok(Vec::new());
    }
    // Mail that expires although the primary is up is not tried for ever. A bounce can fail long after the expiry.
    let is_due = |to: &Ended| {
        let has_lost_bounce = matches!(
            to.fate,
            Fate::Dropped {
                why: Silence::Unreachable,
                ..
            }
        );
        to.awaits_primary()
            && (to.at <= returned_at || has_lost_bounce)
            && is_for_primary(to, domain)
    };
    let mut messages = Vec::new();
    let mut after = None;
    while messages.len() < FOUND_MAX {
        let batch = query::finished_batch(view, domain, after, DISPOSE_MAX)?;
        let Some(last) = batch.last() else { break };
        after = Some(last.seq);
        let due = batch
            .iter()
            .filter(|it| it.has_content() && it.recipients.iter().any(is_due));
        messages.extend(due.map(|mail| mail.message));
    }
    let redeliver = |messages: &[_]| Command::Dispose {
        domain: domain.clone(),
        how: Disposal::Redeliver,
        messages: messages.to_vec(),
        queued: false,
        by: BY.to_owned(),
        states: vec![State::Dropped],
    };
    Ok(messages.chunks(DISPOSE_MAX).map(redeliver).collect())
}

/// A domain's finished mail includes that of its hosts, which does not go to the primary.
fn is_for_primary(to: &Ended, domain: &Domain) -> bool {
    let name = to.address.rsplit('@').next().unwrap_or_default();
    Domain::parse(name).is_ok_and(|name| name == domain.own_name())
}
