//! The list of a domain's mail, with the buttons for the selected messages.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_ledger::{Command, DISPOSE_MAX, Disposal, Reply, Seq, query};
use holdfast_mail::{Domain, MessageId, ReversePath, Timestamp};

use super::Portal;
use crate::audit::Person;
use crate::mail_search::{Listed, State as MailState};
use crate::portal::find::{Search, find};
use crate::portal::page::{Frame, Problem, bytes, count, count_is, render, span};
use crate::portal::request::{Posted, SignedIn};
use crate::portal::summary::until;

/// Messages on a page. For each, the node reads the beginning of the body to find the subject.
const PAGE: usize = 25;

const SEARCH_CHARACTERS_MAX: usize = 200;

#[derive(serde::Deserialize, Default)]
pub(super) struct Address {
    #[serde(default)]
    state: String,
    #[serde(default)]
    q: String,
    #[serde(default)]
    after: Option<u64>,
    /// The last action, the number of messages that it changed, and their ids.
    #[serde(default)]
    done: String,
    #[serde(default)]
    n: u64,
    #[serde(default)]
    ids: String,
}

/// A message in the list.
struct Line {
    id: MessageId,
    from: String,
    to: String,
    subject: String,
    size: String,
    age: String,
    /// When it is tried again or removed.
    next: String,
    last_reply: String,
}

#[derive(Template)]
#[template(path = "mail.html")]
struct Page {
    frame: Frame,
    tabs: Vec<Tab>,
    state: &'static str,
    search: String,
    lines: Vec<Line>,
    next_title: &'static str,
    /// The position of the next page. Empty: this is the last page.
    next: String,
    /// The result of the last action.
    notice: String,
    /// The action that undoes it. Empty: there is none.
    undo: &'static str,
    undo_ids: String,
    actions: &'static [Action],
}

struct Tab {
    state: &'static str,
    name: &'static str,
    is_open: bool,
}

/// A button below the list.
struct Action {
    verb: &'static str,
    name: &'static str,
    is_danger: bool,
}

const DELETE: Action = Action {
    verb: "delete",
    name: "Delete",
    is_danger: true,
};
const HOLD: Action = Action {
    verb: "hold",
    name: "Put on hold",
    is_danger: false,
};
const RETRY: Action = Action {
    verb: "requeue",
    name: "Try again",
    is_danger: false,
};
const BOUNCE: Action = Action {
    verb: "bounce",
    name: "Give back to sender",
    is_danger: true,
};
const RELEASE: Action = Action {
    verb: "release",
    name: "Release",
    is_danger: false,
};
const UNDELETE: Action = Action {
    verb: "undelete",
    name: "Restore",
    is_danger: false,
};

fn actions(state: MailState) -> &'static [Action] {
    match state {
        MailState::Queued => &[HOLD, DELETE],
        MailState::Refused => &[RETRY, HOLD, BOUNCE, DELETE],
        MailState::OnHold => &[RELEASE, DELETE],
        MailState::Deleted => &[UNDELETE],
        _ => &[],
    }
}

/// The state of the open tab. By default, the page shows queued mail.
fn state(word: &str) -> Result<MailState, Problem> {
    match word {
        "" => Ok(MailState::Queued),
        _ => named(word),
    }
}

/// An unknown word is refused, never guessed: the customer may delete what is in the list.
pub(super) fn named(word: &str) -> Result<MailState, Problem> {
    let words = MailState::OPEN.map(MailState::word).join(", ");
    let unknown = || Problem::BadQuery(format!("`state` must be one of {words}, not {word:?}"));
    MailState::named(word).ok_or_else(unknown)
}

pub(super) async fn list(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
    Query(address): Query<Address>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    let state = state(&address.state)?;
    let text: String = address.q.chars().take(SEARCH_CHARACTERS_MAX).collect();
    let search = Search {
        states: vec![state],
        text: text.trim().to_owned(),
        after: address.after.map(Seq),
        limit: PAGE,
    };
    let found = find(&portal, &record.name, &search).await?;
    let view = portal.cluster.view();
    // The ledger's time stands still while there are no commands.
    let now = holdfast_cluster::now();
    let next_try = match query::policy(&view, &record.name)?.signed_in_only {
        true => "when you receive it".to_owned(),
        false => until(portal.copies.next_try(&record.name, now), now),
    };
    let lines = found
        .mail
        .into_iter()
        .map(|(mail, subject)| line(&mail, subject, &next_try, now))
        .collect();
    let next = found.next.map_or_else(String::new, |seq| seq.0.to_string());
    let (notice, undo) = result(&address);
    render(&Page {
        frame: Frame::of(&who, record.name.as_str(), "mail"),
        tabs: MailState::OPEN
            .into_iter()
            .map(|tab| Tab {
                state: tab.word(),
                name: tab.title(),
                is_open: tab == state,
            })
            .collect(),
        state: state.word(),
        search: text,
        lines,
        next,
        notice,
        undo,
        undo_ids: address.ids,
        actions: actions(state),
        next_title: match state {
            MailState::Deleted => "Removed for good",
            _ => "Next try",
        },
    })
}

/// The result of the last action, and the action that undoes it.
fn result(address: &Address) -> (String, &'static str) {
    let messages = count(address.n, "message");
    match address.done.as_str() {
        "hold" => (
            format!("{messages} on hold. Mail on hold is not delivered until you release it."),
            "release",
        ),
        "delete" => (
            format!("{messages} deleted. You can restore deleted mail for 24 hours."),
            "undelete",
        ),
        "release" => (format!("{messages} will be delivered."), "hold"),
        "undelete" => (format!("{messages} restored."), "delete"),
        "requeue" => (
            format!("{} being tried again.", count_is(address.n, "message")),
            "",
        ),
        "bounce" => (
            format!(
                "{} being given back to the sender.",
                count_is(address.n, "message")
            ),
            "",
        ),
        _ => (String::new(), ""),
    }
}

/// `next_try`: when queued mail is tried again.
fn line(mail: &Listed, subject: String, next_try: &str, now: Timestamp) -> Line {
    let recipients: Vec<String> = mail.recipients().collect();
    let row = &mail.row;
    let next = match (mail.state, row.discard_at.or(row.retry_at)) {
        (MailState::Queued, _) => next_try.to_owned(),
        (_, Some(at)) => format!("in {}", span(at.since(now))),
        (_, None) => "when you decide".to_owned(),
    };
    Line {
        id: row.message,
        from: match &mail.envelope.reverse_path {
            ReversePath::Null => "(no sender)".to_owned(),
            ReversePath::Mailbox(address) => address.to_unicode().into_owned(),
        },
        to: match recipients.as_slice() {
            [first, rest @ ..] if !rest.is_empty() => format!("{first} and {} more", rest.len()),
            _ => recipients.join(""),
        },
        subject,
        size: bytes(mail.envelope.body.len),
        age: span(now.since(mail.envelope.received_at)),
        next,
        last_reply: row.last_reply.clone(),
    }
}

pub(super) fn disposal(verb: &str) -> Option<Disposal> {
    Some(match verb {
        "hold" => Disposal::Hold,
        "release" => Disposal::Release,
        "delete" => Disposal::Delete,
        "undelete" => Disposal::Undelete,
        "requeue" => Disposal::Requeue,
        "bounce" => Disposal::Bounce,
        _ => return None,
    })
}

pub(super) async fn dispose(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    posted: Posted,
) -> Result<Response, Problem> {
    let record = posted.who.domain(&portal, &name)?;
    let verb = posted.fields.get("do");
    let how =
        disposal(verb).ok_or_else(|| Problem::Wrong("the form names no action".to_owned()))?;
    let given = posted.fields.all("id").flat_map(|ids| ids.split(','));
    let ids: Vec<MessageId> = given
        .filter(|id| !id.is_empty())
        .map(str::parse)
        .collect::<Result<_, _>>()
        .map_err(|_| Problem::Wrong("the form has a value that is not a message id".to_owned()))?;
    let back = state(posted.fields.get("state"))?.word();
    if ids.is_empty() {
        return Ok(Redirect::to(&format!("/d/{name}/mail?state={back}")).into_response());
    }
    let messages = ids.iter().map(ToString::to_string).collect::<Vec<_>>();
    let done = change(&portal, &posted.who.person(), &record.name, how, ids).await?;
    let ids = messages.join(",");
    let to = format!("/d/{name}/mail?state={back}&done={verb}&n={done}&ids={ids}");
    Ok(Redirect::to(&to).into_response())
}

/// Returns the number of changed messages.
pub(super) async fn change(
    portal: &Portal,
    person: &Person,
    domain: &Domain,
    how: Disposal,
    messages: Vec<MessageId>,
) -> Result<u64, Problem> {
    // An empty list would mean all mail of the domain.
    if messages.is_empty() || messages.len() > DISPOSE_MAX {
        return Err(Problem::Wrong(format!(
            "select 1 to {DISPOSE_MAX} messages"
        )));
    }
    let command = Command::Dispose {
        domain: domain.clone(),
        how,
        messages,
        queued: false,
        by: person.who.clone(),
        states: Vec::new(),
    };
    match portal.change(person, command).await? {
        Reply::Disposed { messages, .. } => {
            portal.cluster.activity().disposed(domain, how, messages);
            Ok(messages)
        }
        other => Err(Problem::Unable(format!("unexpected answer: {other:?}"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_action_is_undone_by_its_opposite() {
        for (verb, undo) in [
            ("hold", "release"),
            ("release", "hold"),
            ("delete", "undelete"),
            ("undelete", "delete"),
            ("bounce", ""),
            ("<script>", ""),
        ] {
            let address = Address {
                done: verb.to_owned(),
                ..Address::default()
            };
            assert_eq!(result(&address).1, undo);
            assert!(undo.is_empty() || disposal(undo).is_some());
        }
    }
}
