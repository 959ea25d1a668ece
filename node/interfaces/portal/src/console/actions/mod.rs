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
use holdfast_context::Cluster;
use holdfast_ledger::{Disposal, KvError, KvRead, Role, query};
use holdfast_mail::{Domain, MessageId};
use holdfast_operations::accounts::change::{self, Change};
use holdfast_operations::domains::names;
use holdfast_operations::mail_action::{self, LateTransfers, Selection};
use holdfast_operations::mail_search::MailFilter;
use holdfast_operations::maintenance::name_use::{NameUse, Zones};
use holdfast_operations::maintenance::{drain, find_node};
use holdfast_operations::{Error, Person};
use holdfast_reports::trace::message_id;

use super::page::{Answer, Frame, Refusal, encoded, render, sentence};
use super::session::{Posted, SignedIn};
use super::{Console, domain_page, nodes};
use crate::web::{Done, Fields, Shown};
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

pub(super) async fn run(
    State(console): State<Arc<Console>>,
    Path(verb): Path<String>,
    Posted { who, fields }: Posted,
) -> Answer {
    who.may_act()?;
    let (cluster, person) = (&console.cluster, &who.person());
    let action = Action::parse(cluster, &verb, &fields).await?;
    // A button beside a message leads back to that message.
    let page =
        Done::at(message_id(fields.get("id")).map_or_else(|_| action.page(), page_of_message));
    let done = match &action {
        Action::Check(domain) => {
            return Ok(Shown::Question.page(check::show(cluster, &who, domain).await?));
        }
        Action::Deliver(domain) => deliver(cluster, person, domain, page).await?,
        Action::Pause(domain) => {
            pause::begin(cluster, person, domain, fields.get("for")).await?;
            page.saying("Delivery was paused.")
        }
        Action::EndPause(domain) => {
            pause::end(cluster, person, domain, fields.get("since")).await?;
            page.saying("The pause was ended.")
        }
        Action::Hold(id, domain) => hold(cluster, person, *id, domain, page).await?,
        Action::Release(id, domain) => {
            let message = Selection::Ids(vec![*id]);
            dispose(cluster, person, Disposal::Release, domain, message).await?;
            page.saying("The message was released.")
        }
        Action::Retry(id, domain) => {
            let message = Selection::Ids(vec![*id]);
            dispose(cluster, person, Disposal::Requeue, domain, message).await?;
            page.saying("The message was queued again.")
        }
        Action::RetryAll(domain) => {
            let all = Selection::Search(MailFilter::default());
            dispose(cluster, person, Disposal::Requeue, domain, all).await?;
            page.saying("The refused mail of the domain was queued again.")
        }
        Action::Drain(node) => {
            drain::set(cluster, person, find_node(cluster, node)?, true).await?;
            page.saying(format!("{node} was drained."))
        }
        Action::Undrain(node) => {
            drain::set(cluster, person, find_node(cluster, node)?, false).await?;
            page.saying(format!("{node} was undrained."))
        }
        Action::Unlock(name) => {
            change::check_role(cluster, Role::Operator, name)?;
            let unlock = Change {
                name: name.clone(),
                unlock: true,
                ..Change::default()
            };
            change::set(cluster, person, &console.authenticator, unlock).await?;
            page.saying("The account was unlocked.")
        }
    };
    // The next page must show the change, also at a node that does not lead.
    cluster.read_barrier().await;
    Ok(done.into_response())
}

async fn deliver(
    cluster: &Cluster,
    person: &Person,
    domain: &Domain,
    page: Done,
) -> Result<Done, Error> {
    let waiting = mail_action::deliver(cluster, person, domain.clone()).await?;
    Ok(match waiting {
        0 => page.warning(
            "No mail of the domain was waiting for delivery. Refused mail needs Retry, and mail on hold needs Release.",
        ),
        _ => page.saying(
            "Delivery was started for all queued mail of the domain. Mail stays queued until the server accepts it. \
             Refused mail and mail on hold are not included.",
        ),
    })
}

async fn hold(
    cluster: &Cluster,
    person: &Person,
    id: MessageId,
    domain: &Domain,
    page: Done,
) -> Result<Done, Error> {
    let message = Selection::Ids(vec![id]);
    dispose(cluster, person, Disposal::Hold, domain, message.clone()).await?;
    let late = LateTransfers::find(cluster, Disposal::Hold, Some(domain), &message).await?;
    Ok(if !late.messages.is_empty() {
        page.warning(
            "The message was put on hold, but its transfer had already begun. It may still arrive.",
        )
    } else if !late.unknown_nodes.is_empty() {
        page.warning(
            "The message was put on hold. A node did not say what it is transferring, so the message may still arrive.",
        )
    } else {
        page.saying("The message was put on hold.")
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
        return Err(
            Error::conflict("the state of the mail has changed in the meantime").unchanged(),
        );
    }
    Ok(())
}

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct NameQuery {
    name: String,
    /// The message whose page has the button, if any.
    id: String,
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
    Query(NameQuery { name, id }): Query<NameQuery>,
) -> Answer {
    who.may_act()?;
    let cluster = &console.cluster;
    match verb.as_str() {
        "drain" => ask_before_drain(&console, &who, name).await,
        "end-pause" => pause::ask(cluster, &who, &name, message_id(&id).ok()).await,
        // The browser reloads the result of a check, or an error, with a GET.
        "check" if !name.is_empty() => Ok(Redirect::to(&domain_page::link(&name)).into_response()),
        _ => Ok(Redirect::to("/").into_response()),
    }
}

async fn ask_before_drain(console: &Console, who: &SignedIn, name: String) -> Answer {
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
        frame: Frame::new(who, "/"),
        back: nodes::link(&name),
        name,
        is_safe: status.is_success(),
        lines,
    })?;
    Ok((status, page).into_response())
}
