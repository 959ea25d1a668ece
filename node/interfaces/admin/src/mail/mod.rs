//! What operators do with mail, and how they select it.

pub(crate) mod deliver;
pub(crate) mod dispose;
pub(crate) mod export;
pub(crate) mod listing;
pub(crate) mod message;
mod running;
pub(crate) mod selection;

use holdfast_admin_proto as wire;
use holdfast_context::Cluster;
use holdfast_ledger::query;
use holdfast_mail::MessageId;
use holdfast_operations::Error;
use holdfast_operations::mail_search::{Search, State};
use holdfast_reports::trace::message_id;

use super::pages;

pub(super) const PAGE: usize = 256;

/// Parses the ids. Fails if a message is unknown, or is finished although `may_be_finished` is false.
fn known_ids(
    cluster: &Cluster,
    ids: &[String],
    may_be_finished: bool,
) -> Result<Vec<MessageId>, Error> {
    let view = cluster.view();
    let known = |text: &String| {
        let id = message_id(text)?;
        let is_open = !Search::open_for_operator()
            .message_rows(&view, id)?
            .is_empty();
        let is_finished = !query::finished_message(&view, id)?.is_empty();
        if is_open || is_finished && may_be_finished {
            Ok(id)
        } else if is_finished {
            let why = format!("message {id} is finished");
            let fix = format!(
                "`holdfast mail show {id}` shows its outcome, and `holdfast mail redeliver {id}` queues it again"
            );
            Err(Error::not_found(why).operator_fix(fix))
        } else {
            Err(unknown_message(id))
        }
    };
    ids.iter().map(known).collect()
}

pub(super) fn unknown_message(id: MessageId) -> Error {
    let why = format!("no message {id} is queued, refused, on hold, deleted or listed as finished");
    let fix = format!("`holdfast mail trace {id}` shows what happened to it");
    Error::not_found(why).operator_fix(fix)
}

/// The command line of 0.6.0 knows two states of a reply only by these words.
fn state_to_wire(state: State) -> String {
    let word = match state {
        State::Queued => "held",
        State::OnHold => "kept back",
        state => state.word(),
    };
    word.to_owned()
}

/// A trace in pages. The last page says what may be missing.
pub(super) fn trace_in_pages(mut reply: wire::MailTraceReply) -> Vec<wire::MailTraceReply> {
    let story = pages::paginate(std::mem::take(&mut reply.story));
    let page = |story| wire::MailTraceReply {
        story,
        now_ms: reply.now_ms,
        ..wire::MailTraceReply::default()
    };
    let mut pages: Vec<_> = story.into_iter().map(page).collect();
    pages.push(reply);
    pages
}
