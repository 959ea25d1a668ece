//! The routes that list a domain's mail, and that hold, release, delete or redeliver it.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use holdfast_cluster::now;
use holdfast_ledger::query::QueueEntry;
use holdfast_ledger::{Cause, Content, Disposal, Ended, Fate, Policy, Seq, query};
use holdfast_mail::Timestamp;
use holdfast_message::shown;
use holdfast_operations::mail_action::{Action, Selection, by_customer};
use holdfast_operations::mail_search::{
    MailFilter, MailRow, Order, Rights, Search, State as MailState, parse_state,
};
use schemars::JsonSchema;
use serde::Serialize;

use super::failure::Failure;
use super::{Bearer, JsonBody, MAIL, READ, Time, time};
use crate::Portal;
use crate::page::{Problem, moment};

/// The largest `limit` of a list, and its default.
const PAGE_MAX: usize = 500;

#[derive(serde::Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Filters {
    /// Empty: all open mail.
    #[serde(default)]
    state: String,
    /// Words of From, To, Subject or the envelope, in any order.
    #[serde(default)]
    q: String,
    since: Option<String>,
    #[serde(default)]
    missed: bool,
    after: Option<u64>,
    limit: Option<usize>,
}

impl Filters {
    fn filter(&self) -> Result<MailFilter, Problem> {
        let state = Some(self.state.as_str()).filter(|word| !word.is_empty());
        let state = state
            .map(parse_state)
            .transpose()
            .map_err(Problem::BadQuery)?;
        let wrong = |why: &str| Err(Problem::BadQuery(why.to_owned()));
        if self.since.is_some() && !state.is_some_and(MailState::is_finished) {
            return wrong("`since` needs a `state` of finished mail");
        }
        if self.missed && state != Some(MailState::Dropped) {
            return wrong("`missed` needs `state=dropped`");
        }
        let since = self.since.as_deref().map(moment).transpose();
        Ok(MailFilter {
            states: state.into_iter().collect(),
            ended_after: since.map_err(|why| Problem::BadQuery(format!("`since`: {why}")))?,
            only_missed: self.missed,
            ..MailFilter::default()
        })
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct MailList {
    mail: Vec<Message>,
    /// For the next page. A page may be short or empty although more follow.
    after: Option<u64>,
    /// The ids of messages that may match `q` too, because the rest of their long headers cannot be read now.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    unsearched: Vec<String>,
}

/// The recipients of a message that are in one state.
#[derive(Serialize, JsonSchema)]
struct Message {
    id: String,
    /// `queued`, `refused`, `on_hold`, `deleted`, `delivered`, `bounced`, `dropped` or `discarded`.
    status: &'static str,
    /// The envelope's sender.
    from: String,
    to: Vec<String>,
    /// The name and the address in the From field.
    author_name: String,
    author_address: String,
    subject: String,
    has_attachments: bool,
    bytes: u64,
    received_at: Time,
    #[serde(flatten)]
    open: Option<Open>,
    #[serde(flatten)]
    finished: Option<Kept>,
}

#[derive(Serialize, JsonSchema)]
struct Open {
    attempts: u32,
    last_reply: String,
    next_try_at: Option<Time>,
    retry_at: Option<Time>,
    discard_at: Option<Time>,
    /// `null`: never, or not in this state.
    expires_at: Option<Time>,
    /// The recipients whose failure the sender will not hear of.
    not_notified: Vec<NotNotified>,
}

#[derive(Serialize, JsonSchema)]
struct NotNotified {
    to: String,
    why: &'static str,
}

#[derive(Serialize, JsonSchema)]
struct Kept {
    /// Of finished mail.
    recipients: Vec<RecipientFate>,
    can_redeliver: bool,
    /// `kept`, `removed` or `gave_way` (to new mail).
    content: &'static str,
    kept_until: Option<Time>,
}

#[derive(Serialize, JsonSchema)]
struct RecipientFate {
    to: String,
    fate: &'static str,
    /// `refused`, `expired` or `by_hand`.
    cause: Option<&'static str>,
    /// Why the sender was not told: `forged`, `spam`, `unreachable`, `null_sender`, `not_wanted` or `delivered_before`.
    why: Option<&'static str>,
    notified: bool,
    by: Option<String>,
    missed: bool,
    ended_at: Time,
    last_reply: String,
    says: String,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct MailChanged {
    messages: u64,
    /// The messages that `redeliver` left, because their content is gone.
    without_content: u64,
}

pub(super) async fn list(
    State(portal): State<Arc<Portal>>,
    bearer: Bearer<Filters>,
    Path(name): Path<String>,
) -> Result<Json<MailList>, Failure> {
    let (account, record) = bearer.domain(&portal, READ, &name)?;
    let filters = bearer.query;
    let domain = &record.name;
    let rights = Rights::account(&portal.cluster.view(), domain, &account)?;
    let search = Search::new(rights, filters.filter()?).with_words(&filters.q);
    let limit = filters.limit.unwrap_or(PAGE_MAX).clamp(1, PAGE_MAX);
    let after = filters.after.map(Seq);
    let page = search
        .page(&portal.cluster, domain, Order::OldestFirst, after, limit)
        .await?;
    let policy = query::policy(&portal.cluster.view(), domain)?;
    let next_try = portal.copies.next_try(domain, now());
    let message = |row: &MailRow| Message {
        id: row.id.to_string(),
        status: row.state.word(),
        from: row.sender.clone(),
        to: row.addresses().map(str::to_owned).collect(),
        author_name: row.summary().from_name.clone(),
        author_address: row.summary().from_address.clone(),
        subject: row.summary().subject.clone(),
        has_attachments: row.summary().has_attachments,
        bytes: row.bytes,
        received_at: row.received_at.into(),
        open: row.queue_entry().map(|it| open(row, it, &policy, next_try)),
        finished: row.content().map(|content| kept(row, content)),
    };
    Ok(Json(MailList {
        mail: page.rows.iter().map(message).collect(),
        after: page.next.map(|seq| seq.0),
        unsearched: page.unsearched.iter().map(ToString::to_string).collect(),
    }))
}

fn open(row: &MailRow, entry: &QueueEntry, policy: &Policy, next_try: Option<Timestamp>) -> Open {
    let unnotified = row.unnotified().map(|(to, why)| NotNotified {
        to: to.to_owned(),
        why: why.word(),
    });
    Open {
        attempts: entry.attempts,
        last_reply: entry.last_reply.clone(),
        next_try_at: time(match row.state {
            MailState::Queued => next_try,
            _ => entry.retry_at,
        }),
        retry_at: time(entry.retry_at),
        discard_at: time(entry.discard_at),
        expires_at: time(row.expires_at(policy)),
        not_notified: unnotified.collect(),
    }
}

fn kept(row: &MailRow, content: Content) -> Kept {
    let (content, kept_until) = match content {
        Content::Kept { until } => ("kept", Some(until)),
        Content::Removed => ("removed", None),
        Content::Evicted => ("gave_way", None),
    };
    Kept {
        recipients: row.fates().map(fate).collect(),
        can_redeliver: row.has_content(),
        content,
        kept_until: time(kept_until),
    }
}

fn fate(to: &Ended) -> RecipientFate {
    let (cause, why, by) = match &to.fate {
        Fate::Delivered => (None, None, None),
        Fate::Bounced { cause, .. } => (Some(cause.word()), None, None),
        Fate::Dropped { cause, why } => (Some(cause.word()), Some(why.word()), None),
        Fate::Discarded { by } => (None, None, Some(by)),
    };
    RecipientFate {
        to: to.address.clone(),
        fate: to.fate.state().word(),
        cause,
        why,
        notified: matches!(
            to.fate,
            Fate::Bounced {
                is_notified: true,
                ..
            }
        ),
        by: by.cloned(),
        missed: to.is_missed(),
        ended_at: to.at.into(),
        last_reply: to.reply.clone(),
        says: fate_text(to),
    }
}

/// What became of a recipient's mail, and when.
fn fate_text(to: &Ended) -> String {
    let at = to.at.minute();
    let failed = |cause: &Cause| match cause {
        Cause::Refused => format!("Refused by your server, permanently on {at}."),
        Cause::Expired => format!("Expired on {at}."),
        Cause::ByHand => format!("Bounced manually on {at}."),
    };
    match &to.fate {
        Fate::Delivered => format!("Delivered on {at}."),
        Fate::Bounced { cause, is_notified } => {
            let is = if *is_notified { "was" } else { "is being" };
            format!("{} The sender {is} notified.", failed(cause))
        }
        Fate::Dropped { cause, why } => {
            format!("{} The sender was not notified: {why}.", failed(cause))
        }
        Fate::Discarded { by } if by.is_empty() => format!("Deleted, permanently on {at}."),
        Fate::Discarded { by } => format!("Deleted by {}, permanently on {at}.", shown(by)),
    }
}

/// What to do with which mail.
#[derive(serde::Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = serde_json::json!({"how": "redeliver", "state": "dropped", "since": "2027-01-15T08:00:00Z"}))]
pub(super) struct MailAction {
    /// `hold`, `release`, `delete`, `undelete`, `requeue`, `bounce`, `redeliver` or `dismiss`. `purge` removes finished
    /// mail for good, and only while the domain keeps as much of it as its quota.
    how: String,
    ids: Option<Vec<String>>,
    /// Only the recipients in this state.
    state: Option<String>,
    /// In place of `ids`: all mail that got this state at this time or later.
    since: Option<String>,
}

impl MailAction {
    fn read(&self) -> Result<(Disposal, Option<MailState>, Selection), Problem> {
        let how = by_customer::disposal(&self.how).ok_or_else(|| {
            Problem::Wrong(format!(
                "`how` must be one of {}",
                by_customer::VERBS.join(", ")
            ))
        })?;
        let state = self
            .state
            .as_deref()
            .map(parse_state)
            .transpose()
            .map_err(Problem::BadQuery)?;
        let selection = match (&self.ids, &self.since) {
            (ids, None) => {
                let ids = ids.as_deref().unwrap_or_default();
                Selection::Ids(by_customer::message_ids(ids)?)
            }
            (None, Some(since)) if how.is_for_finished_mail() && state.is_some() => {
                let since =
                    moment(since).map_err(|why| Problem::Wrong(format!("`since`: {why}")))?;
                Selection::Search(MailFilter {
                    ended_after: Some(since),
                    ..MailFilter::default()
                })
            }
            (_, Some(_)) => {
                let why =
                    "`since` is for redeliver, dismiss and purge, with a `state` and without `ids`";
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
    JsonBody(asked): JsonBody<MailAction>,
) -> Result<Json<MailChanged>, Failure> {
    let (account, record) = bearer.domain(&portal, MAIL, &name)?;
    let (how, state, selection) = asked.read()?;
    let person = bearer.person(account);
    let action = Action::by_customer(&person, how, state.as_slice());
    let done = by_customer::run(&portal.cluster, &person, &action, &record.name, selection).await;
    portal.tallies.forget(&record.name);
    let done = done.map_err(Problem::from)?;
    Ok(Json(MailChanged {
        messages: done.messages,
        without_content: done.without_content,
    }))
}

#[cfg(test)]
mod tests {
    use holdfast_mail::MessageId;
    use serde_json::{Value, json};

    use super::*;

    fn is_read(asked: Value) -> bool {
        serde_json::from_value::<MailAction>(asked).is_ok_and(|asked| asked.read().is_ok())
    }

    #[test]
    fn an_order_never_means_more_mail_than_it_names() {
        let id = MessageId(7).to_string();
        let since = "2027-01-15T08:00:00Z";
        assert!(is_read(json!({"how": "delete", "ids": [id]})));
        assert!(is_read(
            json!({"how": "redeliver", "state": "delivered", "since": since})
        ));
        for asked in [
            json!({"how": "delete"}),
            json!({"how": "delete", "ids": []}),
            json!({"how": "delete", "ids": [id], "dry_run": true}),
            json!({"how": "delete", "ids": [id], "state": ""}),
            json!({"how": "delete", "state": "queued", "since": since}),
            json!({"how": "discard", "ids": [id]}),
            json!({"how": "redeliver", "state": "delivered"}),
            json!({"how": "redeliver", "since": since}),
            json!({"how": "redeliver", "state": "delivered", "since": "yesterday"}),
            json!({"how": "redeliver", "state": "delivered", "since": since, "ids": []}),
        ] {
            assert!(!is_read(asked.clone()), "{asked}");
        }
    }
}
