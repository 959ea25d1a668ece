//! One domain: its problems, MX hosts, outages, queued mail and settings.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use holdfast_cluster::now;
use holdfast_ledger::{KvError, KvRead, Outage, query};
use holdfast_mail::Advised;
use holdfast_mail::address::to_unicode;
use holdfast_operations::domains::explain::{REFUSED_MAX, Units};
use holdfast_operations::domains::state::{self, Audience};
use holdfast_operations::domains::summary::{Stage, Summary};
use holdfast_operations::mail_search::MailFilter;
use holdfast_operations::whereabouts;
use holdfast_reports::{domain as report, plain};

use super::actions::{Action, Button};
use super::markdown::Prose;
use super::page::{Answer, Frame, Refusal, encoded, label, render};
use super::session::SignedIn;
use super::trace::{Row, with_common_cause};
use super::{Console, domain_mail};
use crate::domain_status::protection::Protection;
use crate::domain_status::settings_table::{self, SettingRow};
use crate::web::filters;

/// The limit for each of the two tables: messages and outages.
const ROWS_MAX: usize = 20;

#[derive(Template)]
#[template(path = "console/domain_page.html")]
struct Page {
    frame: Frame,
    name: String,
    domain: Summary,
    refused: u64,
    buttons: Vec<Button>,
    /// `None`: the domain is only ordered.
    protection: Option<Protection>,
    settings: Vec<SettingRow>,
    says: Vec<Prose>,
    trace: String,
    rows: Vec<Row>,
    outages: Vec<Outage>,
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
        // A domain that is only ordered has no outages.
        Err(error) if error.reason.is_some() => Vec::new(),
        list => list?,
    };
    let name = domain.name.own_name().to_string();
    let rows = match domain.open.messages {
        0 => Vec::new(),
        _ => {
            let open = MailFilter::default();
            let found = domain_mail::find(&console.cluster, &name, open, ROWS_MAX).await?;
            found.rows
        }
    };
    let cluster = console.cluster.clone();
    let page = console.cluster.read_long(move |view| {
        let (protection, settings) = match &domain.stage {
            Stage::Proven(record) => (
                Some(Protection::read(
                    &cluster,
                    view,
                    record,
                    &domain.state,
                    Audience::Operator,
                )?),
                settings_table::read(view, &record.name)?,
            ),
            Stage::Ordered(_) => (None, Vec::new()),
        };
        let actions = actions(view, &domain)?.into_iter();
        let sentences = report::sentences(view, &domain, Units::InWords)?.into_iter();
        // The details name an order, which has no mail yet.
        let sentences = sentences.filter(|_| matches!(domain.stage, Stage::Proven(_)));
        Ok(Page {
            frame: Frame::new(&who, "/domains"),
            name: to_unicode(&name).into_owned(),
            buttons: actions.map(|it| Button::new(&who, it)).collect(),
            refused: match &domain.stage {
                Stage::Proven(record) => {
                    query::refused(view, &record.name, REFUSED_MAX)?.len() as u64
                }
                Stage::Ordered(_) => 0,
            },
            protection,
            settings,
            says: sentences.map(Prose::with_commands).collect(),
            trace: format!("/trace?to={}", encoded(&format!("@{name}"))),
            rows,
            outages: outages.into_iter().take(ROWS_MAX).collect(),
            domain,
        })
    });
    render(&page.await?)
}

impl Page {
    fn summary(problem: &state::Problem) -> Prose {
        Prose::with_commands(problem.kind.summary(now()))
    }

    /// `None`: a button does what the command in the fix does.
    fn fix(&self, problem: &state::Problem) -> Option<Prose> {
        let has_button = matches!(
            problem.kind,
            state::Kind::Down { .. } | state::Kind::Paused { .. }
        );
        let fix = problem.kind.fix(&self.domain.name, Audience::Operator);
        (!self.frame.may_act || !has_button).then(|| Prose::with_commands(fix))
    }

    fn age(problem: &state::Problem) -> Option<Duration> {
        // The ledger knows when such mail came, but not when it was put on hold.
        let since = problem
            .since
            .filter(|since| since.0 > 0 && problem.kind != state::Kind::OnHold)?;
        Some(now().since(since))
    }
}

fn actions(view: &dyn KvRead, domain: &Summary) -> Result<Vec<Action>, KvError> {
    let Stage::Proven(record) = &domain.stage else {
        return Ok(Vec::new());
    };
    let name = || record.name.clone();
    let mut actions = Vec::from_iter(Action::for_queue(view, &record.name)?);
    let is_paused = matches!(actions[..], [Action::EndPause(_)]);
    actions.extend(Action::for_refused_mail(view, &record.name)?);
    actions.push(Action::Check(name()));
    actions.extend((!is_paused).then(|| Action::Pause(name())));
    Ok(actions)
}
