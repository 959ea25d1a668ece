//! The button "Deliver now", and the words for its outcome.

use std::sync::Arc;

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use holdfast_operations::pickup::request::NotStarted;
use holdfast_operations::self_service::deliver_now::{self, Outcome};

use super::session::Posted;
use crate::Portal;
use crate::domain_status::DomainStatus;
use crate::domain_status::headline::Summary;
use crate::page::{Problem, count, count_is};
use crate::web::{Done, Refused};

fn outcome_text(outcome: Outcome, status: &DomainStatus) -> String {
    let queued = count_is(status.tally.queued, "message");
    let safe = format!("{queued} safe here, and delivery is tried again automatically.");
    match outcome {
        Outcome::Delivered => "No mail is queued any more.".to_owned(),
        Outcome::Delivering => format!("Your server accepts mail. {queued} still queued."),
        Outcome::Refused if status.tally.refused == 0 => {
            "Your server refused mail permanently. It is listed under Mail, with your server's reply."
                .to_owned()
        }
        Outcome::Refused => format!(
            "Your server refused {}. Refused mail is kept under Mail, with your server's reply.",
            count(status.tally.refused, "message")
        ),
        Outcome::Down => format!("We tried your server, and it does not answer. {safe}"),
        Outcome::Waiting => format!("We tried your server, and it has accepted no mail yet. {safe}"),
    }
}

pub(crate) async fn post(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    posted: Posted,
) -> Result<Response, Problem> {
    let record = posted.who.domain(&portal, &name)?;
    let who = &posted.who;
    let asked = portal.cluster.time();
    let (person, client) = (who.person(), who.client.0);
    let started = deliver_now::start(
        &portal.cluster,
        &portal.release,
        &person,
        client,
        &record.name,
    )
    .await;
    portal.tallies.forget(&record.name);
    match started {
        Ok(_) => {}
        Err(NotStarted::TooOften) => {
            let text = "You asked for delivery too often. Wait a minute and try again.";
            return Ok(Refused::new(StatusCode::TOO_MANY_REQUESTS, text).into_response());
        }
        Err(why @ (NotStarted::Paused | NotStarted::Moved)) => {
            return Err(Problem::Wrong(why.to_string()));
        }
        Err(why) => return Err(Problem::unavailable(why)),
    }
    let outcome = Outcome::since(&portal.cluster.view(), &record.name, asked)?;
    let text = outcome_text(outcome, &Summary::read(&portal, &record)?.status);
    let done = Done::at(format!("/d/{}", record.name.own_name()));
    let done = if outcome.is_good() {
        done.saying(text)
    } else {
        done.warning(text)
    };
    Ok(done.into_response())
}
