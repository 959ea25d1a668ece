//! The page that ends the day of grace of a shortened queue lifetime early.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_mail::Timestamp;

use crate::Portal;
use crate::customer::question::Question;
use crate::customer::session::{Posted, SignedIn};
use crate::domain_status::grace::{Grace, end};
use crate::page::{Frame, Problem, count};
use crate::web::Done;

pub(crate) async fn ask(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    let Some(grace) = Grace::read(&portal, &portal.cluster.view(), &record.name)? else {
        let name = record.name.own_name();
        return Ok(Redirect::to(&format!("/d/{name}/settings")).into_response());
    };
    let then = format!(
        "If you end the grace period, the shorter lifetime applies at once: {} will expire now or within a day. \
         A bounce that has reached its sender cannot be taken back.",
        count(grace.in_grace, "message")
    );
    Question {
        frame: Frame::new(&who, record.name.as_str(), "settings"),
        title: "End the grace period now?".to_owned(),
        sentences: vec![grace.text, then.into()],
        messages: Vec::new(),
        path: "grace",
        fields: vec![("id".to_owned(), grace.since.0.to_string())],
        yes: "End the grace period".to_owned(),
        back: "settings".to_owned(),
    }
    .show()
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
    let text = "The grace period has ended. The shorter lifetime applies to all queued mail.";
    Ok(Done::at(format!("/d/{name}/settings"))
        .saying(text)
        .into_response())
}
