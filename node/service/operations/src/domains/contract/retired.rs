//! What an operator can do with a retired domain (`ledger/src/customers/cancellation/retirement.rs`).
//!
//! A retired domain is one whose cancellation has ended, and whose undelivered mail is still kept. For a billing system
//! the domain is gone. So the HTTP API calls nothing here, and its late `DELETE` or `resume` changes nothing.

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::query::{self, Retired};
use holdfast_ledger::{Command, KvError, KvRead, Refusal, Reply, State};
use holdfast_mail::Domain;
use holdfast_mail::readable::count;
use tokio::time::Instant;

use super::removal;
use crate::audit::{commit, deadline};
use crate::domains::{change, names};
use crate::{Error, Fix, Person};

pub fn find(cluster: &Cluster, name: &str) -> Result<Option<Retired>, Error> {
    let domain = names::parse(cluster, name)?;
    Ok(query::retired(&cluster.view(), &domain)?)
}

/// Says more than "no such domain", if the domain is retired.
pub fn explain(cluster: &Cluster, name: &str, error: Error) -> Error {
    match find(cluster, name) {
        Ok(Some(retired)) if error.reason == Some(Refusal::UnknownDomain) => {
            let since = retired.since.minute();
            let why = format!(
                "{name} is retired: its cancellation ended at {since}. No new mail is accepted, and its finished mail is still kept"
            );
            let fix = format!(
                "see that mail: `holdfast mail list --domain {name} --finished`. Bring the domain back: `holdfast domain \
                 resume {name}`. Purge it: `holdfast domain remove {name}`"
            );
            error.reworded(why).operator_fix(fix)
        }
        _ => error,
    }
}

/// Brings a retired domain back. For a domain or a suspended order, it ends the suspension.
pub fn revive_or_resume<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    name: &'a str,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let domain = names::parse(cluster, name)?;
        let order = query::order(&cluster.view(), &domain)?;
        let is_order_meant = order.is_some_and(|order| order.suspended.is_some());
        let Some(retired) = find(cluster, name)?.filter(|_| !is_order_meant) else {
            return change::suspend(cluster, person, name, false).await;
        };
        let revived = person
            .propose(cluster, Command::ReviveDomain { domain })
            .await;
        revived.map(drop).map_err(|error| match error.reason {
            Some(Refusal::NotProven) => {
                let why = format!("{name} was ordered again after its cancellation");
                Error::conflict(why)
                    .unchanged()
                    .with(Fix::CancelOrder(retired.name))
            }
            Some(Refusal::UnknownPlan) => {
                let plan = retired.plan;
                let why = format!("the plan {plan} of {name} was removed");
                Error::conflict(why)
                    .unchanged()
                    .operator_fix(format!("add it again: holdfast plan add {plan}"))
            }
            _ => error,
        })
    })
}

/// Purges a retired domain, or does [`removal::remove`]. If the name has an order, only the order is removed.
pub async fn purge_or_remove(
    cluster: &Cluster,
    person: &Person,
    name: &str,
    dry_run: bool,
) -> Result<u64, Error> {
    let order = query::order(&cluster.view(), &names::parse(cluster, name)?)?;
    let Some(retired) = find(cluster, name)?.filter(|_| order.is_none()) else {
        return removal::remove(cluster, person, name, dry_run).await;
    };
    let messages = retired.messages(&cluster.view(), &State::FINISHED)?;
    if !dry_run {
        purge(cluster, person, retired.name).await?;
    }
    Ok(messages)
}

/// The finished messages of the name's former customer. Adding the name would purge them.
pub fn kept_messages(view: &dyn KvRead, name: &Domain) -> Result<u64, KvError> {
    query::retired(view, name)?.map_or(Ok(0), |retired| retired.messages(view, &State::FINISHED))
}

/// Fails if a former customer's mail is kept under the name. An import can run unattended, so it brings no retired name
/// back at all.
pub(crate) fn refuse_reuse(view: &dyn KvRead, name: &Domain, is_import: bool) -> Result<(), Error> {
    let messages = kept_messages(view, name)?;
    if messages == 0 && !(is_import && query::retired(view, name)?.is_some()) {
        return Ok(());
    }
    let why = format!(
        "{name} is retired after its cancellation, and still has {} of its former customer",
        count(messages, "finished message")
    );
    let fix = format!(
        "for the same customer: `holdfast domain resume {name}`. For another one, wait until that mail has ended, or \
         delete it: `holdfast domain erase {name}`"
    );
    Err(Error::conflict(why).unchanged().operator_fix(fix))
}

/// Purges in several commands, of which only the first is in the audit.
async fn purge(cluster: &Cluster, person: &Person, domain: Domain) -> Result<(), Error> {
    let began = Instant::now();
    let part = Command::PurgeRetired { domain };
    let mut reply = person.propose(cluster, part.clone()).await?;
    while let Reply::Swept { more: true } = reply {
        removal::may_go_on(began)?;
        reply = match commit(cluster, part.clone(), deadline()).await {
            // Only delivered mail was left, and the leader has deleted it.
            Err(error) if error.reason == Some(Refusal::UnknownDomain) => break,
            reply => reply?,
        };
    }
    Ok(())
}
