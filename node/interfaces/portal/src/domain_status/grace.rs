//! After a queue lifetime is shortened, older mail is kept for one more day, the *grace*.

use holdfast_ledger::{Command, KvError, KvRead, query};
use holdfast_mail::{Domain, Sentence, Timestamp};
use holdfast_operations::Person;
use holdfast_operations::domains::lifetime::Shortened;

use crate::Portal;
use crate::web::Problem;

#[derive(Clone)]
pub(crate) struct Grace {
    /// When the lifetime became shorter. A confirmation names this time, so that it ends no later grace.
    pub(crate) since: Timestamp,
    pub(crate) until: Timestamp,
    /// The messages whose lifetime became shorter.
    pub(crate) messages: u64,
    /// The messages that would expire without the grace.
    pub(crate) in_grace: u64,
    pub(crate) text: Sentence,
}

impl Grace {
    pub(crate) fn read(
        portal: &Portal,
        view: &dyn KvRead,
        domain: &Domain,
    ) -> Result<Option<Self>, KvError> {
        let now = holdfast_cluster::now();
        let Some(grace) = query::grace(view, domain, now)? else {
            return Ok(None);
        };
        let key = (
            domain.clone(),
            grace.since.0,
            query::policy(view, domain)?.lifetime,
        );
        portal.graces.get(&key, || {
            Ok(Shortened::running(view, domain, now)?.map(|mail| Self {
                since: grace.since,
                until: grace.until(),
                messages: mail.messages,
                in_grace: mail.in_grace,
                text: Sentence::paragraph(mail.sentences()),
            }))
        })
    }
}

/// Ends the grace that began at `seen`, and returns it.
pub(crate) async fn end(
    portal: &Portal,
    person: &Person,
    domain: &Domain,
    seen: Timestamp,
) -> Result<Grace, Problem> {
    portal.cluster.read_barrier().await;
    let running = Grace::read(portal, &portal.cluster.view(), domain)?;
    let grace = running.filter(|grace| grace.since == seen).ok_or_else(|| {
        let why =
            "this grace period is over, or the queue lifetime was changed again. Look at it again";
        Problem::Wrong(why.to_owned())
    })?;
    let domain = domain.clone();
    portal.change(person, Command::EndGrace { domain }).await?;
    Ok(grace)
}
