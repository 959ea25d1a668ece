//! Begins the erasure of a customer, and reports its progress.

use std::time::Duration;

use holdfast_context::Cluster;
use holdfast_ledger::query::{self, Counts};
use holdfast_ledger::{Command, KvError, KvRead, Refusal, State};
use holdfast_mail::{Domain, Timestamp};
use tokio::time::{Instant, sleep};

use crate::domains::names;
use crate::{Error, Person};

/// How long a call waits until the state has nothing of the domain. The erasure goes on without the caller.
const WAIT_TIME_MAX: Duration = Duration::from_secs(5);
const WAIT_POLL: Duration = Duration::from_millis(100);

/// What an erasure deletes, and how far it is.
#[derive(Default)]
pub struct Erasure {
    pub is_order: bool,
    pub is_protected: bool,
    pub accounts: Vec<String>,
    pub open: Counts,
    pub finished_messages: u64,
    pub began_at: Option<Timestamp>,
    /// Since this time, the ledger has nothing of the domain.
    pub ended_at: Option<Timestamp>,
    /// The name of each node, and whether it has wiped its disk.
    pub nodes: Vec<(String, bool)>,
    pub is_complete: bool,
}

pub async fn erase(
    cluster: &Cluster,
    person: &Person,
    name: &str,
    dry_run: bool,
) -> Result<Erasure, Error> {
    let domain = names::parse(cluster, name)?;
    cluster.read_barrier().await;
    let name = domain.clone();
    let found = cluster.read_long(move |kv| inventory(kv, &name)).await?;
    if dry_run && found.is_none() {
        return Err(Refusal::UnknownDomain.into());
    }
    if !dry_run {
        let command = Command::EraseDomain {
            domain: domain.clone(),
        };
        person.propose(cluster, command).await?;
        let until = Instant::now() + WAIT_TIME_MAX;
        while Instant::now() < until && query::is_erasing(&cluster.view(), &domain)? {
            sleep(WAIT_POLL).await;
        }
    }
    let found = found.unwrap_or_default();
    Ok(with_progress(&cluster.view(), &domain, found)?)
}

/// `None`: the cluster has no trace of the domain.
fn inventory(kv: &dyn KvRead, domain: &Domain) -> Result<Option<Erasure>, KvError> {
    let Some(traces) = query::traces(kv, domain)? else {
        return Ok(None);
    };
    let mut found = Erasure {
        is_order: query::order(kv, domain)?.is_some(),
        ..Erasure::default()
    };
    for name in traces.accounts {
        let account = query::account(kv, &name)?;
        found.accounts.extend(account.map(|_| name));
    }
    // Without a record, the mail under this name is what other customers send there.
    if query::domain(kv, domain)?.is_some() {
        let ended = query::finished_counts(kv, domain)?;
        found.is_protected = true;
        found.open = query::charged(kv, domain)?;
        found.finished_messages = ended.delivered + ended.bounced + ended.dropped + ended.discarded;
    } else if let Some(retired) = query::retired(kv, domain)?.filter(|_| !found.is_order) {
        found.finished_messages = retired.messages(kv, &State::FINISHED)?;
    }
    Ok(Some(found))
}

fn with_progress(kv: &dyn KvRead, domain: &Domain, mut found: Erasure) -> Result<Erasure, KvError> {
    // If the name has had a new owner since the erasure ended, that erasure says nothing about the new owner.
    let has_owner = query::domain(kv, domain)?.is_some()
        || query::order(kv, domain)?.is_some()
        || query::former_owner(kv, domain)?.is_some_and(|it| !it.is_erased);
    let erasure = query::erasure(kv, domain)?;
    let Some(erasure) = erasure.filter(|it| it.ended.is_none() || !has_owner) else {
        return Ok(found);
    };
    found.began_at = Some(erasure.began_at);
    found.ended_at = erasure.ended.map(|end| end.at);
    for member in query::members(kv)? {
        let wiped = query::wiped(kv, member.id)?.zip(erasure.ended);
        let is_wiped = wiped.is_some_and(|(wiped, end)| wiped.index >= end.index);
        found.nodes.push((member.name, is_wiped));
    }
    found.is_complete = found.nodes.iter().all(|(_, is_wiped)| *is_wiped);
    Ok(found)
}
