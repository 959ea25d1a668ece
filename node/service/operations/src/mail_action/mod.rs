//! Actions on mail, such as hold, bounce or redeliver. The command line calls [`run`], and portal and API call it
//! through `by_customer.rs`.
//!
//! An action changes the rows that a list shows for the same selection, and no others: a message that is refused for
//! one recipient may be queued for another. `plan.rs` decides which commands that takes.
//!
//! The ledger changes all recipients of a row together. So an action that ends or repeats mail skips a row that has
//! other recipients than the named ones.

pub mod by_customer;
mod plan;
mod sample;
#[cfg(test)]
mod tests;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::{Command, Disposal, Refusal, Reply, State};
use holdfast_mail::{Domain, MessageId};

use crate::mail_search::MailFilter;
use crate::{Error, Person, is_no_rehearsal};
use plan::{Piece, Plan};
pub use sample::{MailSample, SomeNames};

#[derive(Clone, Debug)]
pub struct Action {
    pub how: Disposal,
    /// The states of the rows that the person has seen. Empty: the usual ones for `how`.
    pub states: Vec<State>,
    /// The name in the audit, and in the fate of deleted mail.
    pub by: String,
    /// Count the messages, and change nothing.
    pub dry_run: bool,
}

#[derive(Clone, Debug)]
pub enum Selection {
    /// An id that the cluster does not have changes nothing.
    Ids(Vec<MessageId>),
    /// Those of these messages that fit the filter.
    FittingIds(Vec<MessageId>, MailFilter),
    /// The search's own states are replaced by [`Action::states`].
    Search(MailFilter),
}

/// Numbers of messages. A message counts in each of its domains.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ActionResult {
    pub messages: u64,
    pub bytes: u64,
    /// Messages that were not redelivered, because their content is gone.
    pub without_content: u64,
    /// Messages that a search found and did not bounce, because their sender may be forged.
    pub forged: u64,
    /// Messages that were skipped, because they also have recipients that were not named.
    pub shared: u64,
    /// The first of these.
    pub shared_ids: Vec<MessageId>,
    /// Who the selected mail is from and for.
    pub sample: MailSample,
}

/// The action with this word, as in `holdfast mail hold`.
pub fn named(word: &str) -> Option<Disposal> {
    word.parse().ok()
}

/// Changes the selected mail of all domains, or of `only`. A domain's finished mail includes that of its hosts.
///
/// # Errors
/// Much mail is changed in several commands. Those before the error stay in force.
pub fn run<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    action: &'a Action,
    only: Option<&'a Domain>,
    mut selection: Selection,
) -> BoxFuture<'a, Result<ActionResult, Error>> {
    Box::pin(async move {
        if let Selection::Search(filter) = &mut selection {
            // New mail is left out, because it could keep the search going.
            filter.received_before = filter.received_before.or(Some(cluster.ledger_now()));
        }
        let mut plan = Plan::new(action, only, selection)?;
        let mut done = ActionResult::default();
        // A retired domain is reported at the end, so that the mail of the other domains is still redelivered.
        let mut retired = None;
        // Each page has its own view. Mail of earlier pages does not come again.
        while let Some(pieces) = plan.next(&cluster.view(), &mut done)? {
            for piece in pieces {
                done.bytes += piece.bytes;
                done.messages += if action.dry_run {
                    piece.messages.len() as u64
                } else {
                    let domain = piece.domain.clone();
                    match propose(cluster, person, action, piece).await {
                        Err(error) if error.reason == Some(Refusal::Retired) => {
                            retired = Some(domain);
                            0
                        }
                        messages => messages?,
                    }
                };
            }
            tokio::task::yield_now().await;
        }
        match retired {
            Some(domain) => Err(not_redelivered(&domain, &done)),
            None => Ok(done),
        }
    })
}

/// Starts the next attempt for a domain at an operator's request. Returns the number of its queued messages.
pub async fn deliver(cluster: &Cluster, person: &Person, domain: Domain) -> Result<u64, Error> {
    is_no_rehearsal(cluster)?;
    let via = "operator".into();
    match person
        .propose(cluster, Command::Flush { domain, via })
        .await?
    {
        Reply::Flushed { messages } => Ok(messages),
        other => Err(Error::broken(format!("an unexpected reply: {other:?}"))),
    }
}

fn not_redelivered(retired: &Domain, done: &ActionResult) -> Error {
    let mut why =
        format!("the cancellation of {retired} has ended, so its mail is kept but not redelivered");
    if done.messages > 0 {
        why += &format!(". Queued again in other domains: {}", done.messages);
    }
    let fix = format!("bring the domain back first: holdfast domain resume {retired}");
    Error::from(Refusal::Retired)
        .reworded(why)
        .operator_fix(fix)
}

/// Returns the number of changed messages.
async fn propose(
    cluster: &Cluster,
    person: &Person,
    action: &Action,
    piece: Piece,
) -> Result<u64, Error> {
    let domain = piece.domain.clone();
    let how = action.how;
    let by = &action.by;
    match person.propose(cluster, action.command(piece)).await {
        Ok(Reply::Disposed { messages, more }) => {
            tracing::info!(%domain, ?how, messages, by, "a person changed mail");
            // The command names its messages, so only the bound of finished mail ends it early.
            if more {
                return Err(Refusal::PurgeFirst.into());
            }
            Ok(messages)
        }
        Ok(_) => Err(Refusal::Malformed.into()),
        // The last mail of an external domain was delivered meanwhile.
        Err(error) if error.reason == Some(Refusal::UnknownDomain) => Ok(0),
        Err(error) => Err(error),
    }
}

impl Action {
    fn command(&self, piece: Piece) -> Command {
        Command::Dispose {
            domain: piece.domain,
            how: self.how,
            messages: piece.messages,
            queued: false,
            by: self.by.clone(),
            states: piece.states,
        }
    }
}
