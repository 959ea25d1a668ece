//! Actions on mail, such as hold, bounce or redeliver. The command line calls [`run`], and portal and API call it
//! through `by_customer.rs`.
//!
//! An action changes the rows that a list shows for the same selection, and no others: a message that is refused for
//! one recipient may be queued for another. `plan.rs` decides which commands that takes,
//! and `batches.rs` which of them share a log entry.
//!
//! The ledger changes all recipients of a row together. So an action that ends or repeats mail skips a row that has
//! other recipients than the named ones.

mod batches;
pub mod by_customer;
mod deliver;
mod error;
mod plan;
mod sample;
#[cfg(test)]
mod tests;
mod transfers;

use futures::future::{BoxFuture, join};
use holdfast_context::Cluster;
use holdfast_ledger::{Command, Disposal, Refusal, Reply, State};
use holdfast_mail::{Domain, MessageId};

use crate::audit::deadline;
use crate::mail_search::MailFilter;
use crate::{Error, Person};
use batches::Batches;
pub use deliver::{StartedDelivery, deliver, deliver_all, domains_with_queued_mail};
pub use error::ActionError;
use plan::{Piece, Plan};
pub use sample::{MailSample, SomeNames};
pub use transfers::LateTransfers;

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

/// How far an action is, in messages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ActionProgress {
    pub changed: u64,
    pub searched: u64,
    /// About so many messages are searched. 0: the action does not search.
    pub total: u64,
}

pub type OnProgress<'a> = &'a (dyn Fn(ActionProgress) + Sync);

/// The action with this word, as in `holdfast mail hold`.
pub fn named(word: &str) -> Option<Disposal> {
    word.parse().ok()
}

/// Changes the selected mail of all domains, or of `only`. A domain's finished mail includes that of its hosts.
///
/// # Errors
/// Much mail is changed in several log entries. Those before the error stay in force.
pub fn run<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    action: &'a Action,
    only: Option<&'a Domain>,
    selection: Selection,
) -> BoxFuture<'a, Result<ActionResult, ActionError>> {
    run_with_progress(cluster, person, action, only, selection, &|_| {})
}

/// Like [`run`]. Calls `on_progress` after each log entry, and after each part of a search.
pub fn run_with_progress<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    action: &'a Action,
    only: Option<&'a Domain>,
    mut selection: Selection,
    on_progress: OnProgress<'a>,
) -> BoxFuture<'a, Result<ActionResult, ActionError>> {
    Box::pin(async move {
        if let Selection::Search(filter) = &mut selection {
            // New mail is left out, because it could keep the search going.
            filter.received_before = filter.received_before.or(Some(cluster.ledger_now()));
        }
        let batches = Batches::new(Plan::new(action, only, selection)?);
        let mut run = ActionRun {
            cluster,
            person,
            action,
            messages: 0,
            retired: None,
        };
        let ended = run.all(batches, on_progress).await;
        let changed = run.changed();
        if changed > 0 {
            // The person's next request to this node sees the changes.
            cluster.read_barrier().await;
        }
        ended.map_err(|cause| ActionError { changed, cause })
    })
}

struct ActionRun<'a> {
    cluster: &'a Cluster,
    person: &'a Person,
    action: &'a Action,
    /// The messages that were changed, or counted in a dry run.
    messages: u64,
    /// A retired domain is reported at the end, so that the mail of the other domains is still redelivered.
    retired: Option<Domain>,
}

impl ActionRun<'_> {
    fn changed(&self) -> u64 {
        if self.action.dry_run {
            0
        } else {
            self.messages
        }
    }

    /// Plans each batch while the one before it is committed.
    async fn all(
        &mut self,
        batches: Batches,
        on_progress: OnProgress<'_>,
    ) -> Result<ActionResult, Error> {
        let cluster = self.cluster;
        // The total is read once, because the action may remove mail.
        let counting = cluster.read_long(move |view| Ok((batches.plan.progress(view)?, batches)));
        let ((_, total), mut batches) = counting.await?;
        let mut next = Some(Vec::new());
        while let Some(batch) = next {
            // Each batch has its own view. Mail of earlier batches does not come again.
            let planning = cluster.read_long(move |view| Ok((batches.next(view)?, batches)));
            let (committed, planned) = join(self.commit(batch), planning).await;
            committed?;
            (next, batches) = planned?;
            let (searched, _) = batches.plan.progress(&cluster.view())?;
            on_progress(ActionProgress {
                changed: self.changed(),
                searched: searched.min(total),
                total,
            });
        }
        match &self.retired {
            Some(domain) => Err(not_redelivered(domain)),
            None => Ok(ActionResult {
                messages: self.messages,
                ..batches.result
            }),
        }
    }

    async fn commit(&mut self, batch: Vec<Piece>) -> Result<(), Error> {
        if self.action.dry_run {
            self.messages += batch.iter().map(|it| it.messages.len() as u64).sum::<u64>();
            return Ok(());
        }
        let domains = Vec::from_iter(batch.iter().map(|piece| piece.domain.clone()));
        let commands = batch.into_iter().map(|it| self.action.command(it));
        let replies = propose_batch(self.cluster, self.person, commands.collect()).await?;
        // The commands after a refused one were applied too, so all replies count.
        let mut refusal = None;
        for (domain, reply) in domains.into_iter().zip(replies) {
            refusal = refusal.or(self.count(domain, &reply).err());
        }
        refusal.map_or(Ok(()), |refusal| Err(refusal.into()))
    }

    fn count(&mut self, domain: Domain, reply: &Reply) -> Result<(), Refusal> {
        match *reply {
            Reply::Disposed { messages, more } => {
                let Action { how, by, .. } = self.action;
                tracing::info!(%domain, ?how, messages, by, "a person changed mail");
                self.messages += messages;
                // The command names its messages, so only the bound of finished mail ends it early.
                if more {
                    return Err(Refusal::PurgeFirst);
                }
            }
            Reply::Refused(Refusal::Retired) => self.retired = Some(domain),
            // The last mail of an external domain was delivered meanwhile.
            Reply::Refused(Refusal::UnknownDomain) => {}
            Reply::Refused(refusal) => return Err(refusal),
            _ => return Err(Refusal::Malformed),
        }
        Ok(())
    }
}

/// Proposes commands in the person's name, in one log entry. Returns a reply for each.
async fn propose_batch(
    cluster: &Cluster,
    person: &Person,
    commands: Vec<Command>,
) -> Result<Vec<Reply>, Error> {
    if commands.is_empty() {
        return Ok(Vec::new());
    }
    let commands = commands.into_iter().map(|it| person.gives(it)).collect();
    Ok(cluster.propose_together(commands, deadline()).await?)
}

fn not_redelivered(retired: &Domain) -> Error {
    let why =
        format!("the cancellation of {retired} has ended, so its mail is kept but not redelivered");
    let fix = format!("bring the domain back first: holdfast domain resume {retired}");
    Error::from(Refusal::Retired)
        .reworded(why)
        .operator_fix(fix)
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
