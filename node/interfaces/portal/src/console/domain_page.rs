//! One domain: its problems, its settings in sentences, its open mail and its outages.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use holdfast_cluster::{NodeReport, now};
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::address::to_unicode;
use holdfast_mail::readable::{bytes, count, grouped, span_in_words};
use holdfast_mail::{Advised, Domain, Timestamp};
use holdfast_operations::Error;
use holdfast_operations::domains::explain::REFUSED_MAX;
use holdfast_operations::domains::names;
use holdfast_operations::domains::state::{self, Audience};
use holdfast_operations::domains::summary::{Stage, Summary};
use holdfast_operations::mail_search::{Found, Walk, Wanted};
use holdfast_operations::whereabouts::{self, Reader};
use holdfast_reports::{domain as report, plain};

use super::Console;
use super::actions::{Action, Button};
use super::markdown::Prose;
use super::page::{Answer, Frame, Refusal, age, encoded, label, render};
use super::session::SignedIn;
use super::trace::{recipients, sender};
use crate::web::time;

/// The limit for each of the two tables: messages and outages.
const ROWS_MAX: usize = 20;

#[derive(Template)]
#[template(path = "console/domain_page.html")]
struct Page {
    frame: Frame,
    name: String,
    colour: &'static str,
    state: String,
    problems: Vec<Problem>,
    buttons: Vec<Button>,
    accounts: String,
    facts: Vec<(&'static str, String)>,
    says: Vec<Prose>,
    trace: String,
    mail: Vec<Mail>,
    outages: Vec<Outage>,
}

struct Problem {
    colour: &'static str,
    name: String,
    /// How long the problem has lasted. Empty: unknown.
    age: String,
    what: Prose,
    fix: Prose,
    /// A button does what the command in `fix` does.
    has_button: bool,
    reply: String,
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
    why: &'static str,
    reply: String,
}

pub(super) fn link(domain: &str) -> String {
    format!("/domains/{}", encoded(domain))
}

pub(super) async fn show(
    State(console): State<Arc<Console>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Answer {
    let domain = match report::summary(&console.cluster, &name).await {
        Ok(domain) => domain,
        Err(error) if error.kind == holdfast_operations::Kind::NotFound => {
            let text = Advised::new(
                format!("{name} is not a customer's domain"),
                "if customers send mail to it, or it is a host of a customer, look for its mail under Trace",
            );
            return Err(Refusal::new(StatusCode::NOT_FOUND, text));
        }
        Err(error) => return Err(error.into()),
    };
    let outages = match report::outages(&console.cluster, &name) {
        // A domain that is only ordered has no outages. Nor has a cluster whose upgrade is not finalized.
        Err(error) if error.reason.is_some() => Vec::new(),
        list => list?,
    };
    let name = domain.name.own_name().to_string();
    let mail = match domain.open.messages {
        0 => Vec::new(),
        _ => open_mail(&console, &name).await?,
    };
    let page = console.cluster.read_long(move |view| {
        let problems = domain.state.problems.iter();
        Ok(Page {
            frame: Frame::of(&who, "/domains"),
            name: to_unicode(&name).into_owned(),
            state: label(domain.state.word()),
            problems: problems.map(|it| problem(&domain.name, it)).collect(),
            colour: domain.state.colour().word(),
            buttons: Vec::from_iter(
                actions(view, &domain)?
                    .into_iter()
                    .map(|it| Button::new(&who, it)),
            ),
            accounts: format!("/accounts?q={}", encoded(domain.name.as_str())),
            facts: facts(view, &domain)?,
            says: report::sentences(view, &domain)?
                .iter()
                .map(|it| Prose::with_commands(it))
                .collect(),
            trace: format!("/trace?to={}", encoded(&format!("@{name}"))),
            mail,
            outages: outages.iter().take(ROWS_MAX).map(outage).collect(),
        })
    });
    render(&page.await?)
}

fn actions(view: &dyn KvRead, domain: &Summary) -> Result<Vec<Action>, KvError> {
    let Stage::Proven(record) = &domain.stage else {
        return Ok(Vec::new());
    };
    let name = || record.name.clone();
    let mut actions = Vec::from_iter(Action::for_queue(view, &record.name)?);
    let is_paused = matches!(actions[..], [Action::EndPause(_)]);
    actions.push(Action::Check(name()));
    actions.extend((!is_paused).then(|| Action::Pause(name())));
    Ok(actions)
}

async fn open_mail(console: &Console, domain: &str) -> Result<Vec<Mail>, Error> {
    let cluster = &console.cluster;
    let mut walk = Walk::new(Wanted::default(), Some(names::parse(cluster, domain)?));
    let mut rows = Vec::new();
    let reports = Arc::new(cluster.reports_with_tries().await);
    while rows.len() < ROWS_MAX
        && let Some(page) = walk.next_in(cluster, ROWS_MAX - rows.len()).await?
    {
        let (at, reports) = (cluster.time(), reports.clone());
        let read = cluster.read_long(move |view| {
            let rows = page.iter().map(|found| message(view, found, &reports, at));
            rows.collect::<Result<Vec<_>, _>>()
        });
        rows.extend(read.await?.into_iter().flatten());
    }
    rows.truncate(ROWS_MAX);
    Ok(rows)
}

fn facts(view: &dyn KvRead, domain: &Summary) -> Result<Vec<(&'static str, String)>, KvError> {
    let plan = match domain.plan.as_str() {
        "" => "None",
        plan => plan,
    };
    let refused = match &domain.stage {
        Stage::Proven(record) => query::refused(view, &record.name, REFUSED_MAX)?.len(),
        Stage::Ordered(_) => 0,
    };
    let open = count(domain.open.messages, "message");
    let mut facts = vec![
        ("Customer's server", domain.primary.clone()),
        ("Plan", plan.to_owned()),
        ("Open mail", format!("{open}, {}", bytes(domain.open.bytes))),
        ("Refused", count(refused as u64, "message")),
        ("Added", domain.created_at.minute()),
    ];
    facts.extend((!domain.reference.is_empty()).then(|| ("Order", plain(&domain.reference))));
    Ok(facts)
}

fn problem(domain: &Domain, problem: &state::Problem) -> Problem {
    let since = problem.since.filter(|since| since.0 > 0);
    Problem {
        colour: problem.kind.colour().word(),
        name: label(problem.kind.word()),
        age: since.map(|since| age(since.0)).unwrap_or_default(),
        what: Prose::with_commands(&problem.kind.summary(now())),
        has_button: matches!(
            problem.kind,
            state::Kind::Down { .. } | state::Kind::Paused { .. }
        ),
        reply: problem.kind.reply().to_owned(),
        fix: Prose::with_commands(&problem.kind.fix(domain, Audience::Operator)),
    }
}

fn message(
    view: &dyn KvRead,
    found: &Found,
    reports: &[NodeReport],
    at: Timestamp,
) -> Result<Option<Mail>, KvError> {
    let (envelope, to, state, reply) = match found {
        Found::Mail { mail, domain } => {
            let to = Vec::from_iter(mail.recipients());
            let Some(mut message) = whereabouts::of(view, mail.envelope.id, at)? else {
                return Ok(None);
            };
            message.add_attempts(reports);
            let first = message
                .recipients
                .into_iter()
                .find(|it| it.domain.as_ref() == Some(domain) && it.state == Some(mail.state));
            // The message has left this state since it was listed.
            let Some(first) = first else {
                return Ok(None);
            };
            let state = first.says(Reader::Operator, at).sentence;
            (&*mail.envelope, to, state, first.reply)
        }
        Found::Notification {
            report, envelope, ..
        } => {
            let to = envelope.recipients.iter().map(|to| to.address.to_string());
            (
                envelope,
                to.collect(),
                "A notification to a sender is queued.".to_owned(),
                report.last_reply.clone(),
            )
        }
        Found::Finished { .. } => return Ok(None),
    };
    Ok(Some(Mail {
        id: envelope.id.to_string(),
        received: time::second(envelope.received_at),
        from: sender(envelope.reverse_path.as_str()),
        to: recipients(&to),
        state,
        reply: plain(&reply),
    }))
}

fn outage(outage: &holdfast_ledger::Outage) -> Outage {
    let so_far = outage.until.map_or(" so far", |_| "");
    let [delivered, all] = [outage.delivered, outage.messages()].map(grouped);
    Outage {
        since: outage.since.minute(),
        lasted: format!("{}{so_far}", span_in_words(outage.downtime(now()))),
        mail: format!("{delivered} of {all}"),
        why: whereabouts::why_down(outage.how),
        reply: plain(&outage.why),
    }
}
