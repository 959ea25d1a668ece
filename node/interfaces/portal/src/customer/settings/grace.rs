//! After a queue lifetime is shortened, older mail is kept for one more day, the *grace*. This page ends it early.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_ledger::{Command, KvError, KvRead, query};
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::Person;
use holdfast_operations::domains::lifetime::Shortened;

use crate::Portal;
use crate::customer::question::Question;
use crate::customer::session::{Posted, SignedIn};
use crate::page::{Frame, Problem, count, render};

#[derive(Clone)]
pub(crate) struct Grace {
    /// When the lifetime became shorter. A confirmation names this time, so that it ends no later grace.
    pub(crate) since: Timestamp,
    pub(crate) until: Timestamp,
    /// The messages whose lifetime became shorter.
    pub(crate) messages: u64,
    /// The messages that would expire without the grace.
    pub(crate) in_grace: u64,
    pub(crate) text: String,
}

impl Grace {
    pub(crate) fn of(
        portal: &Portal,
        view: &dyn KvRead,
        domain: &Domain,
    ) -> Result<Option<Self>, KvError> {
        let now = holdfast_cluster::now();
        let Some(grace) = query::grace(view, domain, now)? else {
            return Ok(None);
        };
        let key = (
            domain.clone(),
            grace.since.0,
            query::policy(view, domain)?.hold,
        );
        portal.graces.get(&key, || {
            Ok(Shortened::running(view, domain, now)?.map(|mail| Self {
                since: grace.since,
                until: grace.until(),
                messages: mail.messages,
                in_grace: mail.in_grace,
                text: mail.sentences().join(" "),
            }))
        })
    }
}

pub(crate) async fn ask(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    let Some(grace) = Grace::of(&portal, &portal.cluster.view(), &record.name)? else {
        let name = record.name.own_name();
        return Ok(Redirect::to(&format!("/d/{name}/settings")).into_response());
    };
    let then = format!(
        "If you end the grace, the shorter lifetime applies at once: {} will expire now or within a day. A bounce \
         that has reached its sender cannot be taken back.",
        count(grace.in_grace, "message")
    );
    render(&Question {
        frame: Frame::of(&who, record.name.as_str(), "settings"),
        title: "End the day of grace now?".to_owned(),
        sentences: vec![grace.text, then],
        messages: Vec::new(),
        path: "grace",
        fields: vec![("id".to_owned(), grace.since.0.to_string())],
        yes: "End the grace".to_owned(),
        back: "settings".to_owned(),
    })
}

pub(crate) async fn confirm(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    posted: Posted,
) -> Result<Response, Problem> {
    let record = posted.who.domain(&portal, &name)?;
    let seen = Timestamp(posted.fields.number("id")?);
    end(&portal, &posted.who.person(), &record.name, seen).await?;
    let name = record.name.own_name();
    Ok(Redirect::to(&format!("/d/{name}/settings?done=ended")).into_response())
}

/// Ends the grace that began at `seen`, and returns it.
pub(crate) async fn end(
    portal: &Portal,
    person: &Person,
    domain: &Domain,
    seen: Timestamp,
) -> Result<Grace, Problem> {
    portal.cluster.read_barrier().await;
    let running = Grace::of(portal, &portal.cluster.view(), domain)?;
    let grace = running.filter(|grace| grace.since == seen).ok_or_else(|| {
        let why =
            "this day of grace is over, or the queue lifetime was changed again. Look at it again";
        Problem::Wrong(why.to_owned())
    })?;
    let domain = domain.clone();
    portal.change(person, Command::EndGrace { domain }).await?;
    Ok(grace)
}
