//! What operators change at the console, apart from drills. Each action calls the operation of the command line. No
//! action ends mail.

mod button;
mod check;
mod pause;

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Redirect};
use holdfast_config::notation;
use holdfast_context::Cluster;
use holdfast_ledger::{Disposal, KvError, KvRead, Role, query};
use holdfast_mail::{Domain, MessageId};
use holdfast_operations::accounts::change::{self, Change};
use holdfast_operations::domains::names;
use holdfast_operations::mail_action::{self, LateTransfers, Selection};
use holdfast_operations::mail_search::MailFilter;
use holdfast_operations::maintenance::name_use::{NameUse, Zones};
use holdfast_operations::maintenance::{drain, find_node};
use holdfast_operations::self_service::DomainActor;
use holdfast_operations::{Error, Person};
use holdfast_reports::trace::message_id;

use super::page::{Answer, Frame, Refusal, encoded, render, sentence};
use super::session::{Posted, SignedIn};
use super::{Console, domain_page, nodes};
use crate::web::Fields;
pub(super) use button::Button;

/// A text is the name of a node or an account. The domain of a message is that of its queue.
pub(super) enum Action {
    Deliver(Domain),
    Check(Domain),
    Pause(Domain),
    EndPause(Domain),
    Hold(MessageId, Domain),
    Release(MessageId, Domain),
    Retry(MessageId, Domain),
    RetryAll(Domain),
    Drain(String),
    Undrain(String),
    Unlock(String),
}

impl Action {
    /// Reads the form of a [`Button`].
    async fn parse(cluster: &Cluster, verb: &str, fields: &Fields) -> Result<Self, Error> {
        let name = fields.get("name");
        let queue = || names::parse(cluster, name);
        let id = || message_id(fields.get("id"));
        Ok(match verb {
            "deliver" => Self::Deliver(queue()?),
            "check" => Self::Check(queue()?),
            "pause" => Self::Pause(names::current_record(cluster, name).await?.name),
            "end-pause" => Self::EndPause(names::current_record(cluster, name).await?.name),
            "hold" => Self::Hold(id()?, queue()?),
            "release" => Self::Release(id()?, queue()?),
            "retry" => Self::Retry(id()?, queue()?),
            "retry-all" => Self::RetryAll(queue()?),
            "drain" => Self::Drain(name.to_owned()),
            "undrain" => Self::Undrain(name.to_owned()),
            "unlock" => Self::Unlock(name.to_owned()),
            _ => return Err(Error::not_found("the console has no such action")),
        })
    }

    /// The action that gets a domain's queued mail delivered. `None`: only its customer can start that.
    pub(super) fn for_queue(view: &dyn KvRead, domain: &Domain) -> Result<Option<Self>, KvError> {
        let policy = query::policy(view, domain)?;
        if policy.pause().is_some() {
            // A host is paused with its parent domain.
            let parent = query::parent_domain(view, domain)?;
            return Ok(Some(Self::EndPause(
                parent.unwrap_or_else(|| domain.clone()),
            )));
        }
        Ok((!policy.signed_in_only).then(|| Self::Deliver(domain.clone())))
    }

    /// The action that tries a domain's refused mail again. `None`: it has none.
    pub(super) fn for_refused_mail(
        view: &dyn KvRead,
        domain: &Domain,
    ) -> Result<Option<Self>, KvError> {
        let has_some = !query::refused(view, domain, 1)?.is_empty();
        Ok(has_some.then(|| Self::RetryAll(domain.clone())))
    }

    /// The page that shows the result.
    fn page(&self) -> String {
        match self {
            Self::Deliver(domain)
            | Self::RetryAll(domain)
            | Self::Check(domain)
            | Self::Pause(domain)
            | Self::EndPause(domain) => domain_page::link(domain.as_str()),
            Self::Hold(id, _) | Self::Release(id, _) | Self::Retry(id, _) => page_of_message(*id),
            Self::Drain(node) | Self::Undrain(node) => nodes::link(node),
            Self::Unlock(account) => format!("/accounts?q={}", encoded(account)),
        }
    }
}

fn page_of_message(id: MessageId) -> String {
    format!("/trace?id={id}")
}

/// What the page after an action says, by the query of its URL.
pub(super) fn confirmation(query: &str) -> Option<&'static str> {
    let verb = query.split('&').find_map(|it| it.strip_prefix("done="))?;
    Some(match verb {
        "deliver" => {
            "Delivery was started for all queued mail of the domain. Mail stays queued until the server accepts it. \
             Refused mail and mail on hold are not included."
        }
        "nothing" => {
            "No mail of the domain is waiting for delivery. Refused mail needs Retry, and mail on hold needs Release."
        }
        "pause" => "Delivery was paused.",
        "end-pause" => "The pause was ended.",
        "hold" => "The message was put on hold.",
        "hold-late" => {
            "The message was put on hold, but its transfer had already begun. It may still arrive."
        }
        "hold-unsure" => {
            "The message was put on hold. A node did not say what it is transferring, so the message may still arrive."
        }
        "release" => "The message was released.",
        "retry" => "The message was queued again.",
        "retry-all" => "The refused mail of the domain was queued again.",
        "drain" => "The node accepts no new mail.",
        "undrain" => "The node was undrained.",
        "unlock" => "The account was unlocked.",
        _ => return None,
    })
}

pub(super) async fn run(
    State(console): State<Arc<Console>>,
    Path(verb): Path<String>,
    Posted { who, fields }: Posted,
) -> Answer {
    who.may_act()?;
    let (cluster, person) = (&console.cluster, &who.person());
    let action = Action::parse(cluster, &verb, &fields).await?;
    let mut done = verb.as_str();
    match &action {
        Action::Check(domain) => return check::show(cluster, &who, domain).await,
        Action::Deliver(domain) => {
            if mail_action::deliver(cluster, person, domain.clone()).await? == 0 {
                done = "nothing";
            }
        }
        Action::Pause(domain) => {
            let time = notation::span(fields.get("for")).map_err(|why| {
                Error::wrong(why.or("the length of the pause is not a time such as 1h"))
            })?;
            DomainActor::new(cluster, person, domain)
                .pause(time)
                .await?;
        }
        Action::EndPause(domain) => {
            DomainActor::new(cluster, person, domain)
                .end_pause()
                .await?
        }
        Action::Hold(id, domain) => done = hold(cluster, person, *id, domain).await?,
        Action::Release(id, domain) => {
            let message = Selection::Ids(vec![*id]);
            dispose(cluster, person, Disposal::Release, domain, message).await?
        }
        Action::Retry(id, domain) => {
            let message = Selection::Ids(vec![*id]);
            dispose(cluster, person, Disposal::Requeue, domain, message).await?
        }
        Action::RetryAll(domain) => {
            let all = Selection::Search(MailFilter::default());
            dispose(cluster, person, Disposal::Requeue, domain, all).await?
        }
        Action::Drain(node) => drain::set(cluster, person, find_node(cluster, node)?, true).await?,
        Action::Undrain(node) => {
            drain::set(cluster, person, find_node(cluster, node)?, false).await?
        }
        Action::Unlock(name) => {
            change::check_role(cluster, Role::Operator, name)?;
            let unlock = Change {
                name: name.clone(),
                unlock: true,
                ..Change::default()
            };
            change::set(cluster, person, &console.authenticator, unlock).await?;
        }
    }
    // The next page must show the change, also at a node that does not lead.
    cluster.read_barrier().await;
    // A button beside a message leads back to that message.
    let page = message_id(fields.get("id")).map_or_else(|_| action.page(), page_of_message);
    let separator = if page.contains('?') { '&' } else { '?' };
    Ok(Redirect::to(&format!("{page}{separator}done={done}")).into_response())
}

/// Returns the word for the [`confirmation`].
async fn hold(
    cluster: &Cluster,
    person: &Person,
    id: MessageId,
    domain: &Domain,
) -> Result<&'static str, Error> {
    let message = Selection::Ids(vec![id]);
    dispose(cluster, person, Disposal::Hold, domain, message.clone()).await?;
    let late = LateTransfers::find(cluster, Disposal::Hold, Some(domain), &message).await?;
    Ok(if !late.messages.is_empty() {
        "hold-late"
    } else if !late.unknown_nodes.is_empty() {
        "hold-unsure"
    } else {
        "hold"
    })
}

async fn dispose(
    cluster: &Cluster,
    person: &Person,
    how: Disposal,
    domain: &Domain,
    selection: Selection,
) -> Result<(), Error> {
    let action = mail_action::Action {
        how,
        states: Vec::new(),
        by: format!("{}, at {}", person.who, cluster.me().name),
        dry_run: false,
    };
    cluster.read_barrier().await;
    let done = mail_action::run(cluster, person, &action, Some(domain), selection).await?;
    if done.messages == 0 {
        let error =
            Error::conflict("the state of the mail has changed in the meantime").unchanged();
        return Err(error.operator_fix("go back, and reload its page"));
    }
    Ok(())
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct NameQuery {
    name: String,
}

#[derive(Template)]
#[template(path = "console/actions/drain.html")]
struct DrainQuestion {
    frame: Frame,
    name: String,
    is_safe: bool,
    /// What the drain would do, or why it is not safe.
    lines: Vec<String>,
    back: String,
}

/// Asks for confirmation. For a drain it shows the dry run, and the drain itself checks again.
pub(super) async fn ask(
    State(console): State<Arc<Console>>,
    who: SignedIn,
    Path(verb): Path<String>,
    Query(NameQuery { name }): Query<NameQuery>,
) -> Answer {
    who.may_act()?;
    if verb == "end-pause" {
        return pause::ask(&console.cluster, &who, &name).await;
    }
    if verb != "drain" {
        let text = "this address works only through its button";
        return Err(Refusal::new(StatusCode::METHOD_NOT_ALLOWED, text));
    }
    let node = find_node(&console.cluster, &name)?;
    let plan = drain::dry_run(&console.cluster, node, true).await;
    let (status, lines) = match plan.map_err(Refusal::from) {
        Ok(plan) => {
            let name_use = NameUse::find(&console.cluster, node, Zones::LookedUp).await?;
            let lines = name_use.lines().into_iter().map(|it| sentence(&it));
            (
                StatusCode::OK,
                [format!("{plan}.")].into_iter().chain(lines).collect(),
            )
        }
        Err(refusal) => (refusal.status, refusal.lines),
    };
    let page = render(&DrainQuestion {
        frame: Frame::new(&who, "/"),
        back: nodes::link(&name),
        name,
        is_safe: status.is_success(),
        lines,
    })?;
    Ok((status, page).into_response())
}
