//! `holdfast mail hold`, `delete`, `bounce`, `redeliver` and the like.

use holdfast_admin_proto as wire;
use holdfast_cluster::now;
use holdfast_context::Cluster;
use holdfast_ledger::Disposal;
use holdfast_mail::{Domain, MessageId};
use holdfast_operations::mail_action::{
    self, Action, ActionError, LateTransfers, OnProgress, Selection, SomeNames,
};
use holdfast_operations::mail_search::State;
use holdfast_operations::{Error, Person};
use holdfast_reports::ResultStream;

use super::selection::{MailSelection, require_condition, select};
use super::{known_ids, running};
use crate::Call;

/// A request that has passed its checks.
struct CheckedAction {
    cluster: Cluster,
    person: Person,
    action: Action,
    only: Option<Domain>,
    selection: Selection,
}

/// Sends the progress of the action, and then its result.
pub(crate) async fn in_steps(
    call: &Call,
    request: wire::MailDisposeRequest,
) -> Result<ResultStream<wire::MailDisposeReply>, Error> {
    let checked = CheckedAction::new(call, request).await?;
    let step = |progress| wire::MailDisposeReply {
        progress: Some(progress),
        ..wire::MailDisposeReply::default()
    };
    Ok(running::stream(step, |on_progress| {
        Box::pin(async move { Ok(vec![checked.run(on_progress).await?]) })
    }))
}

/// Answers when the action has ended.
pub(crate) async fn at_once(
    call: &Call,
    request: wire::MailDisposeRequest,
) -> Result<wire::MailDisposeReply, Error> {
    let checked = CheckedAction::new(call, request).await?;
    Ok(checked.run(&|_| {}).await?)
}

impl CheckedAction {
    async fn new(call: &Call, request: wire::MailDisposeRequest) -> Result<Self, Error> {
        let cluster = call.cluster()?;
        let how = mail_action::named(&request.how).ok_or_else(|| {
            Error::wrong(format!(
                "{:?} is not one of requeue, discard, bounce, hold, release, delete, undelete, redeliver, dismiss, purge",
                request.how
            ))
        })?;
        let which = request.which.unwrap_or_default();
        let ids = known_ids(&cluster, &request.ids, how.is_for_finished_mail())?;
        if ids.is_empty() {
            require_condition(&which)?;
        }
        let MailSelection { filter, only } = select(call, &which).await?;
        let states = match (request.also_queued, how) {
            (false, _) => filter.states.clone(),
            (true, Disposal::Discard) => State::OPEN.to_vec(),
            // Deleted mail is mostly spam with forged senders.
            (true, Disposal::Bounce) => vec![State::Queued, State::Refused, State::OnHold],
            (true, _) => {
                let text = format!("`held` has no meaning with {}", request.how);
                return Err(Error::wrong(text));
            }
        };
        // A script may name the person that it acts for. The caller is named too.
        let person = call.person.clone();
        let by = match &request.by[..] {
            "" => person.who.clone(),
            by => format!("{by} ({})", person.who),
        };
        let action = Action {
            how,
            states,
            by: format!("{by}, at {}", cluster.me().name),
            dry_run: request.dry_run,
        };
        let selection = if ids.is_empty() {
            Selection::Search(filter)
        } else {
            Selection::FittingIds(ids, filter)
        };
        Ok(Self {
            cluster,
            person,
            action,
            only,
            selection,
        })
    }

    async fn run(self, on_progress: OnProgress<'_>) -> Result<wire::MailDisposeReply, ActionError> {
        let (cluster, person, action) = (&self.cluster, &self.person, &self.action);
        let (only, selection) = (self.only.as_ref(), self.selection.clone());
        let now_ms = now().0;
        let done =
            mail_action::run_with_progress(cluster, person, action, only, selection, on_progress)
                .await?;
        let mut late = LateTransfers::default();
        if done.messages > 0 && !action.dry_run {
            let found = LateTransfers::find(cluster, action.how, only, &self.selection).await;
            late = found.map_err(|error| ActionError {
                changed: done.messages,
                cause: error.into(),
            })?;
        }
        Ok(wire::MailDisposeReply {
            messages: done.messages,
            bytes: done.bytes,
            now_ms,
            without_content: done.without_content,
            forged: done.forged,
            shared: done.shared,
            shared_ids: done.shared_ids.iter().map(MessageId::to_string).collect(),
            domains: Some(some_names(done.sample.domains)),
            senders: Some(some_names(done.sample.senders)),
            recipients: Some(some_names(done.sample.recipients)),
            progress: None,
            in_transfer: late.messages.iter().map(MessageId::to_string).collect(),
            unknown_nodes: late.unknown_nodes,
        })
    }
}

fn some_names(names: SomeNames) -> wire::SomeNames {
    wire::SomeNames {
        first: names.first.into_iter().collect(),
        has_more: names.has_more,
    }
}
