//! The overview of a domain, and the list of an account's domains.
//!
//! | part of the page | file |
//! |---|---|
//! | the alarm, the headline, and the sentences about server and queue | `domain_status/headline.rs` |
//! | the boxes about other problems | `domain_status/other_problems.rs` |
//! | the checklist of a new domain | `first_steps.rs` |
//! | the MX hosts, and the outages | `domain_status/protection/` |
//! | the table of the main settings | `domain_status/settings_table.rs` |
//! | updates while the page is open | `live.rs` |

pub(crate) mod first_steps;
pub(crate) mod live;

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_mail::{Domain, Sentence};
use holdfast_operations::domains::explain::{self, Units};
use holdfast_operations::domains::state::Audience;
use holdfast_operations::mail_search::State as MailState;

use super::session::SignedIn;
use crate::Portal;
use crate::domain_status::DomainStatus;
use crate::domain_status::headline::Summary;
use crate::domain_status::lookup::names_after;
use crate::domain_status::protection::Protection;
use crate::domain_status::settings_table::{self, SettingRow};
use crate::page::{Frame, Problem, render};
use crate::web::filters;
use first_steps::FirstSteps;

#[derive(Template)]
#[template(path = "customer/overview/overview.html")]
struct Page {
    frame: Frame,
    summary: Summary,
    cards: OverviewCards,
    /// Current settings.
    rules: Vec<Sentence>,
}

/// The upper part of the page, which is updated while the page is open.
#[derive(Template)]
#[template(path = "customer/overview/live_part.html")]
struct SummaryPart<'a> {
    frame: &'a Frame,
    summary: &'a Summary,
    cards: OverviewCards,
}

/// What the page shows below the headline and its boxes.
struct OverviewCards {
    first: FirstSteps,
    protection: Protection,
    /// The states that have mail, and how many messages each.
    counters: Vec<(MailState, u64)>,
    settings: Vec<SettingRow>,
}

impl OverviewCards {
    fn read(
        portal: &Portal,
        account: &str,
        record: &DomainRecord,
        status: &DomainStatus,
    ) -> Result<Self, Problem> {
        let (cluster, view) = (&portal.cluster, &portal.cluster.view());
        let counters = MailState::OPEN.map(|state| (state, status.tally.in_state(state)));
        Ok(Self {
            first: first_steps::read(portal, account, &record.name, status)?,
            protection: Protection::read(cluster, view, record, &status.state, Audience::Customer)?,
            counters: counters.into_iter().filter(|it| it.1 > 0).collect(),
            settings: settings_table::read(view, &record.name)?,
        })
    }
}

/// The list of rules, which is updated too.
#[derive(Template)]
#[template(path = "customer/overview/rules.html")]
struct RulesPart {
    rules: Vec<Sentence>,
}

/// Renders both parts for an update. `live.js` splits them at the HTML comment.
pub(crate) fn parts(
    portal: &Portal,
    frame: &Frame,
    record: &DomainRecord,
) -> Result<String, Problem> {
    let summary = Summary::read(portal, record)?;
    let rules = rules(portal, record)?;
    let summary = SummaryPart {
        frame,
        summary: &summary,
        cards: OverviewCards::read(portal, &frame.who, record, &summary.status)?,
    };
    let summary = crate::web::html(&summary)?;
    let rules = crate::web::html(&RulesPart { rules })?;
    Ok(format!("{summary}<!-- says -->{rules}"))
}

fn rules(portal: &Portal, record: &DomainRecord) -> Result<Vec<Sentence>, Problem> {
    let view = portal.cluster.view();
    Ok(explain::sentences(
        &view,
        record,
        Audience::Customer,
        Units::InWords,
    )?)
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    let summary = Summary::read(&portal, &record)?;
    render(&Page {
        frame: Frame::new(&who, record.name.as_str(), "overview"),
        cards: OverviewCards::read(&portal, &who.session.account.name, &record, &summary.status)?,
        rules: rules(&portal, &record)?,
        summary,
    })
}

#[derive(Template)]
#[template(path = "customer/overview/domains.html")]
struct List {
    frame: Frame,
    /// The ordered domains whose ownership is not proven yet.
    ordered: Vec<Domain>,
    summaries: Vec<Summary>,
    /// The last domain on this page. Empty: there are no more.
    next: String,
}

/// Domains on one page.
const DOMAINS_SHOWN: usize = 200;

#[derive(serde::Deserialize)]
pub(crate) struct Position {
    after: Option<String>,
}

/// The list of the account's domains, or the domain if there is only one.
pub(crate) async fn domains(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Query(position): Query<Position>,
) -> Result<Response, Problem> {
    let domains = &who.session.account.domains;
    let ordered = &who.session.account.ordered;
    match (&domains[..], &ordered[..]) {
        ([only], []) => return Ok(Redirect::to(&format!("/d/{only}")).into_response()),
        ([], [only]) => return Ok(Redirect::to(&format!("/orders/{only}")).into_response()),
        _ => {}
    }
    let shown = names_after(domains, position.after.as_deref(), DOMAINS_SHOWN);
    let last = shown.last().filter(|last| domains.last() != Some(last));
    let mut summaries = Vec::new();
    for domain in shown {
        if let Some(record) = query::domain(&portal.cluster.view(), domain)? {
            summaries.push(Summary::read(&portal, &record)?);
        }
    }
    render(&List {
        frame: Frame::new(&who, "", ""),
        ordered: if position.after.is_none() {
            ordered.clone()
        } else {
            Vec::new()
        },
        summaries,
        next: last.map_or_else(String::new, Domain::to_string),
    })
}
