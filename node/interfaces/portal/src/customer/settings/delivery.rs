//! The page on which a customer pauses delivery, and changes the server's address.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use holdfast_ledger::customers::server_change::{self, ServerChange};
use holdfast_ledger::{Pause, Refusal, query};
use holdfast_operations::domains::explain::{BY_MX, primary_of, primary_text};
use holdfast_operations::self_service::DomainActor;

use crate::Portal;
use crate::customer::account;
use crate::customer::session::{Posted, SignedIn};
use crate::page::{Frame, Problem, count_is, render};
use crate::web::{Done, filters};

/// The lengths of a pause that the page offers, in seconds.
const TIMES: [(u64, &str); 5] = [
    (3_600, "1 hour"),
    (4 * 3_600, "4 hours"),
    (86_400, "1 day"),
    (3 * 86_400, "3 days"),
    (7 * 86_400, "7 days"),
];

#[derive(Template)]
#[template(path = "customer/settings/delivery.html")]
struct Page {
    frame: Frame,
    pause: Option<Pause>,
    times: [(u64, &'static str); 5],
    queued: String,
    server: String,
    change: Option<ServerChange>,
    /// Why the account cannot change the server's address.
    obstacle: Option<&'static str>,
    wait: Duration,
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    let view = portal.cluster.view();
    let domain = &record.name;
    let account = &who.session.account.name;
    let policy = query::policy(&view, domain)?;
    let obstacle = server_change::obstacle(&view, domain, account, portal.cluster.time())?;
    render(&Page {
        frame: Frame::new(&who, domain.as_str(), "delivery"),
        pause: policy.pause(),
        times: TIMES,
        queued: count_is(query::pending(&view, domain)?, "message"),
        server: primary_of(&view, &record)?,
        change: server_change::waiting(&view, domain)?,
        obstacle: obstacle.map(advice),
        wait: policy.server_change.unwrap_or_default(),
    })
}

fn advice(obstacle: Refusal) -> &'static str {
    match obstacle {
        Refusal::NoTrustedFactor => {
            "You can change this address once your account has had two-factor authentication for seven days. Set it \
             up on your account page. Until then, ask your provider."
        }
        Refusal::NoWitness => {
            "You can change this address once a confirmed mailbox has received your notices for seven days, and none \
             was removed in that time. Add one under Notices. Until then, ask your provider."
        }
        Refusal::LacksRight => {
            "To change this address, ask the person who has your domain's main account, or your provider."
        }
        _ => "Only your provider can change this address.",
    }
}

pub(crate) async fn change(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    posted: Posted,
) -> Result<Response, Problem> {
    let domain = posted.who.domain(&portal, &name)?.name;
    let person = posted.who.person();
    let act = DomainActor::new(&portal.cluster, &person, &domain);
    let fields = &posted.fields;
    let text = match fields.get("do") {
        "pause" => {
            act.pause(Duration::from_secs(fields.number("seconds")?))
                .await?;
            "The pause was saved."
        }
        "end" => {
            portal.cluster.read_barrier().await;
            let pause = query::policy(&portal.cluster.view(), &domain)?.pause();
            if pause.is_some_and(|it| it.until.0.to_string() != fields.get("until")) {
                let why = "the pause was changed after you opened the page";
                return Err(Problem::Wrong(why.to_owned()));
            }
            act.end_pause().await?;
            "The pause was ended."
        }
        "server" => {
            let to = act.check_server(fields.get("server")).await?;
            account::confirm(&portal, &posted).await?;
            act.request_server_change(to).await?;
            "The change of your server's address was requested."
        }
        // An old page may cancel a newer change too: that keeps the mail where it goes now.
        "cancel" => {
            act.cancel_server_change().await?;
            "The change of your server's address was cancelled."
        }
        _ => return Err(Problem::damaged_form()),
    };
    let done = Done::at(format!("/d/{}/delivery", domain.own_name()));
    Ok(done.saying(text).into_response())
}
