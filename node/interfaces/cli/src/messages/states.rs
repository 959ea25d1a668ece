//! The options that select mail by its state, and what is shown of a fate.

use clap::Args;
use holdfast_admin_proto::{MailFate, MailKept, MailListRequest, MailUnnotified};
use holdfast_operations::mail_search::State;
use serde_json::{Value, json};

use crate::cli::values::{self, Past};
use crate::client::Client;
use crate::failure::Failure;
use crate::output::{self, Now};
use crate::status;

#[derive(Args, Debug, Default)]
pub(super) struct OpenStates {
    /// Only queued mail, which waits for delivery; you can combine states
    #[arg(long)]
    pub(super) queued: bool,
    #[command(flatten)]
    pub(super) others: NotQueued,
}

#[derive(Args, Debug, Default)]
pub(super) struct NotQueued {
    /// Only mail that the primary refused (5xx)
    #[arg(long)]
    pub(super) refused: bool,
    /// Only mail that is on hold until an operator or the customer releases it
    #[arg(long)]
    pub(super) on_hold: bool,
    /// Only deleted mail, which can be restored
    #[arg(long)]
    pub(super) deleted: bool,
}

#[derive(Args, Debug, Default)]
pub(super) struct FinishedStates {
    /// Finished mail with any outcome
    #[arg(long)]
    pub(super) finished: bool,
    /// Finished mail that was delivered, if its domain keeps such mail
    #[arg(long)]
    pub(super) delivered: bool,
    /// Finished mail whose sender is notified of its failure
    #[arg(long)]
    pub(super) bounced: bool,
    /// Finished mail whose sender is not notified of its failure
    #[arg(long)]
    pub(super) dropped: bool,
    /// Finished mail that a person discarded or deleted
    #[arg(long)]
    pub(super) discarded: bool,
    /// Only dropped mail that expired and raises the alert
    #[arg(long, conflicts_with_all = ["finished", "delivered", "bounced", "discarded"])]
    pub(super) missed: bool,
    /// Only mail that finished since: 3d (ago), 05:00, 2026-12-18 14:30, … (UTC)
    #[arg(long, value_name = "TIME", value_parser = values::past)]
    pub(super) since: Option<Past>,
}

impl NotQueued {
    pub(super) fn states(&self, queued: bool) -> Vec<State> {
        chosen([
            (queued, State::Queued),
            (self.refused, State::Refused),
            (self.on_hold, State::OnHold),
            (self.deleted, State::Deleted),
        ])
    }
}

impl FinishedStates {
    pub(super) fn states(&self) -> Vec<State> {
        if self.finished {
            return State::FINISHED.to_vec();
        }
        chosen([
            (self.delivered, State::Delivered),
            (self.bounced, State::Bounced),
            (self.dropped || self.missed, State::Dropped),
            (self.discarded, State::Discarded),
        ])
    }

    /// Adds `--missed` and `--since` to a request. The time is sent as an absolute one, so that the selection stays the
    /// same while the operator confirms.
    pub(super) async fn narrow(
        &self,
        client: &mut Client,
        request: &mut MailListRequest,
    ) -> Result<(), Failure> {
        request.missed = self.missed;
        if let Some(since) = self.since {
            let now_ms = status::ask(client).await?.now_ms;
            let at = match since {
                Past::At(at) => at,
                since => now_ms.saturating_sub(since.ago_ms(now_ms)),
            };
            request.ended_since_ms = at.max(1);
        }
        Ok(())
    }
}

fn chosen(options: [(bool, State); 4]) -> Vec<State> {
    let given = options.into_iter().filter(|(is_given, _)| *is_given);
    given.map(|(_, state)| state).collect()
}

/// The names of states in a request.
pub(super) fn words(states: &[State]) -> Vec<String> {
    states.iter().map(|state| state.word().to_owned()).collect()
}

/// Whether, and for how long, finished mail can be redelivered.
pub(super) fn kept_in_words(kept: &MailKept, now: Now) -> String {
    match kept.content.as_str() {
        "kept" => format!(
            "can be redelivered for {}",
            now.until(kept.content_until_ms)
        ),
        "gave_way" => "its content was removed to make room for new mail".to_owned(),
        _ => "its content is removed".to_owned(),
    }
}

pub(super) fn fate_as_json(fate: &MailFate) -> Value {
    json!({
        "to": fate.address,
        "fate": fate.fate,
        "cause": output::non_empty(&fate.cause),
        "silence": output::non_empty(&fate.silence),
        "by": output::non_empty(&fate.by),
        "notified": fate.is_notified,
        "missed": fate.missed,
        "at": output::rfc3339(fate.at_ms),
        "reply": output::non_empty(&fate.reply),
        "says": fate.says,
    })
}

pub(super) fn unnotified_as_json(unnotified: &MailUnnotified) -> Value {
    json!({"to": unnotified.address, "silence": unnotified.silence, "says": unnotified.says})
}

/// Adds how long a finished message and its content are kept. Open mail gets the same keys, with empty values.
pub(super) fn with_kept(mut object: Value, kept: Option<&MailKept>) -> Value {
    let until = kept.map(|it| it.content_until_ms).filter(|ms| *ms != 0);
    object["content"] = json!(kept.map(|it| &it.content));
    object["can_redeliver"] = json!(until.is_some());
    object["content_until"] = json!(until.map(output::rfc3339));
    object["listed_until"] = json!(kept.map(|it| output::rfc3339(it.listed_until_ms)));
    object
}
