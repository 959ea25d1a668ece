//! One domain: its problems, its settings in sentences, its open mail and its outages.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use holdfast_admin::domains;
use holdfast_admin::mail::listing;
use holdfast_admin::reports::plain;
use holdfast_admin_proto::{self as wire, MailListRequest};
use holdfast_mail::address::to_unicode;
use holdfast_mail::readable::{bytes, count, grouped};
use holdfast_operations::Error;
use holdfast_operations::domains::state::{Colour, Kind};

use super::Console;
use super::markdown::Prose;
use super::page::{Answer, Frame, Refusal, age, encoded, label, lasting, moment, render};
use super::session::SignedIn;

/// Messages, and outages, that are listed.
const ROWS_MAX: usize = 20;

#[derive(Template)]
#[template(path = "console/domain_page.html")]
struct Page {
    frame: Frame,
    name: String,
    colour: String,
    state: String,
    problems: Vec<Problem>,
    facts: Vec<(&'static str, String)>,
    says: Vec<Prose>,
    trace: String,
    mail: Vec<Mail>,
    outages: Vec<Outage>,
}

struct Problem {
    colour: &'static str,
    name: String,
    /// Empty: it is not known.
    age: String,
    what: Prose,
    fix: Prose,
}

struct Mail {
    id: String,
    received: String,
    from: String,
    to: String,
    state: String,
    reply: String,
}

struct Outage {
    since: String,
    lasted: String,
    mail: String,
    why: String,
}

pub(super) fn link(domain: &str) -> String {
    format!("/domains/{}", encoded(domain))
}

pub(super) async fn show(
    State(console): State<Arc<Console>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Answer {
    let domain = match domains::get(&console.cluster, &name).await {
        Ok(domain) => domain,
        Err(error) if error.kind == holdfast_operations::Kind::NotFound => {
            let text = format!(
                "{name} is not a customer's domain\nfix: if customers send mail to it, or it is a host of a customer, \
                 look for its mail under Trace"
            );
            return Err(Refusal::new(StatusCode::NOT_FOUND, &text));
        }
        Err(error) => return Err(error.into()),
    };
    let outages = match domains::outages(&console.cluster, &name) {
        // A domain that is only ordered has no outages. Nor has a cluster whose upgrade is not finalized.
        Err(error) if error.reason.is_some() => Vec::new(),
        list => list?.outages,
    };
    let mail = match domain.held_messages {
        0 => Vec::new(),
        _ => open_mail(&console, &domain.name).await?,
    };
    let state = domain.state.clone().unwrap_or_default();
    render(&Page {
        frame: Frame::of(&who, "/domains"),
        name: to_unicode(&domain.name).into_owned(),
        state: label(&state.word),
        problems: state.problems.iter().map(problem).collect(),
        colour: state.colour,
        facts: facts(&domain),
        says: domain
            .says
            .iter()
            .map(|it| Prose::with_commands(it))
            .collect(),
        trace: format!("/trace?to={}", encoded(&format!("@{}", domain.name))),
        mail: mail.into_iter().map(message).collect(),
        outages: outages.iter().take(ROWS_MAX).map(outage).collect(),
    })
}

async fn open_mail(console: &Console, domain: &str) -> Result<Vec<wire::Mail>, Error> {
    let request = MailListRequest {
        domain: domain.to_owned(),
        limit: ROWS_MAX as u64,
        ..MailListRequest::default()
    };
    let mut rows = listing::list(console.cluster.clone(), &request).await?;
    let mut all = Vec::new();
    while let Some(row) = rows.recv().await {
        all.push(row?);
    }
    Ok(all)
}

fn facts(domain: &wire::Domain) -> Vec<(&'static str, String)> {
    let plan = if domain.plan.is_empty() {
        "None"
    } else {
        &domain.plan
    };
    let open = count(domain.held_messages, "message");
    let mut facts = vec![
        ("Primary", domain.primary.clone()),
        ("Plan", plan.to_owned()),
        ("Open mail", format!("{open}, {}", bytes(domain.held_bytes))),
        ("Refused", count(domain.refused_messages, "message")),
        ("Added", format!("{} UTC", moment(domain.created_at_ms))),
    ];
    facts.extend((!domain.reference.is_empty()).then(|| ("Order", plain(&domain.reference))));
    facts
}

fn problem(problem: &wire::Problem) -> Problem {
    let known = Kind::WORDS
        .into_iter()
        .find(|(word, _)| *word == problem.word);
    Problem {
        colour: known.map_or(Colour::Grey, |(_, colour)| colour).word(),
        name: label(&problem.word),
        age: if problem.since_ms > 0 {
            age(problem.since_ms)
        } else {
            String::new()
        },
        what: Prose::with_commands(&problem.what),
        fix: Prose::with_commands(&problem.fix),
    }
}

fn message(mail: wire::Mail) -> Mail {
    Mail {
        received: moment(mail.received_at_ms),
        from: super::trace::sender(&mail.reverse_path),
        to: super::trace::recipients(&mail.recipients),
        state: match mail.state.as_str() {
            "held" => "Queued".to_owned(),
            "kept back" => "On hold".to_owned(),
            state => label(state),
        },
        reply: plain(&mail.last_reply),
        id: mail.id,
    }
}

fn outage(outage: &wire::Outage) -> Outage {
    let so_far = if outage.until_ms == 0 { " so far" } else { "" };
    Outage {
        since: moment(outage.since_ms),
        lasted: format!("{}{so_far}", lasting(outage.down_ms)),
        mail: format!(
            "{} of {}",
            grouped(outage.delivered),
            grouped(outage.messages)
        ),
        why: plain(&outage.why),
    }
}
