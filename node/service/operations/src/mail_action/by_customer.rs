//! What customers may do with their mail, in the portal and through the API.

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::customers::allowance::{Allowance, Bound};
use holdfast_ledger::{DISPOSE_MAX, Disposal, KvError, State, query};
use holdfast_mail::{Domain, MessageId};

use super::{Action, ActionError, ActionResult, Selection};
use crate::{Error, Person};

/// The words of the actions, in forms and in the API.
pub const VERBS: [&str; 9] = [
    "hold",
    "release",
    "delete",
    "undelete",
    "requeue",
    "bounce",
    "redeliver",
    "dismiss",
    "purge",
];

pub fn disposal(verb: &str) -> Option<Disposal> {
    super::named(verb).filter(|_| VERBS.contains(&verb))
}

/// Parses 1 to [`DISPOSE_MAX`] message ids, sorts them and removes duplicates.
pub fn message_ids(given: &[impl AsRef<str>]) -> Result<Vec<MessageId>, Error> {
    if !(1..=DISPOSE_MAX).contains(&given.len()) {
        let why = format!("`ids` must name 1 to {DISPOSE_MAX} messages");
        return Err(Error::wrong(why));
    }
    let ids = given.iter().map(|id| id.as_ref().parse());
    let wrong = |_| Error::wrong("`ids` has a value that is not a message id");
    let mut ids: Vec<MessageId> = ids.collect::<Result<_, _>>().map_err(wrong)?;
    ids.sort_unstable();
    ids.dedup();
    Ok(ids)
}

/// A stolen password must not be enough to destroy mail at once. So a customer may purge only while the domain's
/// finished mail is at its storage limit.
pub fn may_purge(cluster: &Cluster, domain: &Domain) -> Result<bool, KvError> {
    let view = cluster.view();
    let policy = query::policy(&view, domain)?;
    let reached = Allowance::read(&view, domain)?.reached(&policy, cluster.time());
    Ok(reached.contains(&Bound::FinishedMail))
}

impl Action {
    pub fn by_customer(person: &Person, how: Disposal, states: &[State]) -> Self {
        Self {
            how,
            states: states.to_vec(),
            by: person.who.clone(),
            dry_run: false,
        }
    }
}

/// Runs an action on the mail of `domain`.
pub fn run<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    action: &'a Action,
    domain: &'a Domain,
    selection: Selection,
) -> BoxFuture<'a, Result<ActionResult, ActionError>> {
    Box::pin(async move {
        if action.how == Disposal::Purge && !may_purge(cluster, domain)? {
            let why = "mail can be purged only while the finished mail that is kept is as large as the quota";
            return Err(Error::wrong(why).into());
        }
        super::run(cluster, person, action, Some(domain), selection).await
    })
}
