//! Lists of mail, and actions on it.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use holdfast_cluster::now;
use holdfast_ledger::{Content, Disposal, Ended, Fate, Finished, Policy, Seq, query};
use holdfast_mail::Timestamp;
use serde_json::{Value, json};

use super::{Bearer, JsonBody, MAIL, READ, time};
use crate::mail_action::{Action, Selection};
use crate::mail_search::{Listed, State as MailState, Wanted};
use crate::portal::Portal;
use crate::portal::failure::Failure;
use crate::portal::find::{Row, Search, find};
use crate::portal::mail::{actions, fate_text, named};
use crate::portal::page::{Problem, moment};

/// Messages in one answer.
const PAGE_MAX: usize = 500;

#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Filters {
    /// Empty: all open mail.
    #[serde(default)]
    state: String,
    #[serde(default)]
    q: String,
    since: Option<String>,
    #[serde(default)]
    missed: bool,
    after: Option<u64>,
    limit: Option<usize>,
}

impl Filters {
    fn wanted(&self) -> Result<Wanted, Problem> {
        let state = Some(self.state.as_str()).filter(|word| !word.is_empty());
        let state = state.map(named).transpose()?;
        let wrong = |why: &str| Err(Problem::BadQuery(why.to_owned()));
        if self.since.is_some() && !state.is_some_and(MailState::is_finished) {
            return wrong("`since` needs a `state` of finished mail");
        }
        if self.missed && state != Some(MailState::Dropped) {
            return wrong("`missed` needs `state=dropped`");
        }
        let since = self.since.as_deref().map(moment).transpose();
        Ok(Wanted {
            states: state.into_iter().collect(),
            ended_after: since.map_err(|why| Problem::BadQuery(format!("`since`: {why}")))?,
            only_missed: self.missed,
            ..Wanted::default()
        })
    }
}

pub(super) async fn list(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer<Filters>,
    Path(name): Path<String>,
) -> Result<Json<Value>, Failure> {
    let (_, record) = bearer.domain(&portal, READ, &name)?;
    let filters = bearer.query;
    let search = Search {
        wanted: filters.wanted()?,
        text: filters.q,
        after: filters.after.map(Seq),
        limit: filters.limit.unwrap_or(PAGE_MAX).clamp(1, PAGE_MAX),
    };
    let found = find(&portal, &record.name, &search).await?;
    let policy = query::policy(&portal.cluster.view(), &record.name)?;
    let next_try = portal.copies.next_try(&record.name, now());
    let row_json = |(row, subject): &(Row, String)| {
        let mut json = match row {
            Row::Open(mail) => open_json(mail, &policy, next_try),
            Row::Finished(it) => finished_json(&it.mail),
        };
        json["id"] = row.id().to_string().into();
        json["status"] = row.state().word().into();
        // The name and the values of the first release.
        json["state"] = row.state().as_str().into();
        json["from"] = row.sender().into();
        json["to"] = row.recipients().into();
        json["subject"] = subject.as_str().into();
        json["bytes"] = row.bytes().into();
        json["received_at"] = row.received_at().rfc3339().into();
        json
    };
    let list: Vec<Value> = found.mail.iter().map(row_json).collect();
    let after = found.next.map(|seq| seq.0);
    Ok(Json(json!({"mail": list, "after": after})))
}

fn open_json(mail: &Listed, policy: &Policy, next_try: Option<Timestamp>) -> Value {
    let row = &mail.row;
    let untold = mail.untold.iter();
    let untold = untold.map(|(to, why)| json!({"to": to, "why": why.word()}));
    json!({
        "attempts": row.attempts,
        "last_reply": row.last_reply,
        "next_try_at": time(if mail.state == MailState::Queued { next_try } else { row.retry_at }),
        "retry_at": time(row.retry_at),
        "discard_at": time(row.discard_at),
        "expires_at": time(mail.expires_at(policy)),
        "not_told": untold.collect::<Vec<_>>(),
    })
}

fn finished_json(mail: &Finished) -> Value {
    let (content, kept_until) = match mail.content {
        Content::Kept { until } => ("kept", Some(until)),
        Content::Removed => ("removed", None),
        Content::GaveWay => ("gave_way", None),
    };
    json!({
        "recipients": mail.recipients.iter().map(ended_json).collect::<Vec<_>>(),
        "can_redeliver": mail.has_content(),
        "content": content,
        "kept_until": time(kept_until),
    })
}

fn ended_json(to: &Ended) -> Value {
    let (cause, why, by) = match &to.fate {
        Fate::Delivered => (None, None, None),
        Fate::Bounced { cause, .. } => (Some(cause.word()), None, None),
        Fate::Dropped { cause, why } => (Some(cause.word()), Some(why.word()), None),
        Fate::Discarded { by } => (None, None, Some(by)),
    };
    json!({
        "to": to.address,
        "fate": to.fate.state().word(),
        "cause": cause,
        "why": why,
        "told": matches!(to.fate, Fate::Bounced { is_told: true, .. }),
        "by": by,
        "missed": to.is_missed(),
        "ended_at": to.at.rfc3339(),
        "last_reply": to.reply,
        "says": fate_text(to),
    })
}

/// What to do with which mail.
#[derive(serde::Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Order {
    how: String,
    ids: Option<Vec<String>>,
    /// Only the recipients in this state.
    state: Option<String>,
    /// In place of `ids`: all mail that got this state at this time or later.
    since: Option<String>,
}

impl Order {
    fn read(&self) -> Result<(Disposal, Option<MailState>, Selection), Problem> {
        let how = actions::disposal(&self.how).ok_or_else(|| {
            Problem::Wrong(format!(
                "`how` must be one of {}",
                actions::VERBS.join(", ")
            ))
        })?;
        let state = self.state.as_deref().map(named).transpose()?;
        let selection = match (&self.ids, &self.since) {
            (ids, None) => {
                let ids = ids.as_deref().unwrap_or_default();
                Selection::Ids(actions::message_ids(ids.iter().map(String::as_str))?)
            }
            (None, Some(since)) if how.is_for_finished_mail() && state.is_some() => {
                let since =
                    moment(since).map_err(|why| Problem::Wrong(format!("`since`: {why}")))?;
                Selection::Search(Wanted {
                    ended_after: Some(since),
                    ..Wanted::default()
                })
            }
            (_, Some(_)) => {
                let why = "`since` is for redeliver and dismiss, with a `state` and without `ids`";
                return Err(Problem::Wrong(why.to_owned()));
            }
        };
        Ok((how, state, selection))
    }
}

pub(super) async fn change(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer,
    Path(name): Path<String>,
    JsonBody(order): JsonBody<Order>,
) -> Result<Json<Value>, Failure> {
    let (account, record) = bearer.domain(&portal, MAIL, &name)?;
    let (how, state, selection) = order.read()?;
    let person = bearer.person(&portal, account)?;
    let action = Action {
        how,
        states: state.into_iter().collect(),
        by: person.who.clone(),
        dry_run: false,
    };
    let done = actions::run(&portal, &person, &record.name, action, selection).await?;
    Ok(Json(
        json!({"messages": done.messages, "without_content": done.without_content}),
    ))
}

#[cfg(test)]
mod tests {
    use holdfast_mail::MessageId;

    use super::*;

    fn is_read(order: Value) -> bool {
        serde_json::from_value::<Order>(order).is_ok_and(|order| order.read().is_ok())
    }

    #[test]
    fn an_order_never_means_more_mail_than_it_names() {
        let (id, since) = (MessageId(7).to_string(), "2027-01-15T08:00:00Z");
        assert!(is_read(json!({"how": "delete", "ids": [id]})));
        assert!(is_read(
            json!({"how": "redeliver", "state": "delivered", "since": since})
        ));
        for order in [
            json!({"how": "delete"}),
            json!({"how": "delete", "ids": []}),
            json!({"how": "delete", "ids": [id], "dry_run": true}),
            json!({"how": "delete", "ids": [id], "state": ""}),
            json!({"how": "delete", "state": "queued", "since": since}),
            json!({"how": "purge", "ids": [id]}),
            json!({"how": "redeliver", "state": "delivered"}),
            json!({"how": "redeliver", "since": since}),
            json!({"how": "redeliver", "state": "delivered", "since": "yesterday"}),
            json!({"how": "redeliver", "state": "delivered", "since": since, "ids": []}),
        ] {
            assert!(!is_read(order.clone()), "{order}");
        }
    }
}
