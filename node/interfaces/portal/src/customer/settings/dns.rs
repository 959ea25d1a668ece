//! The DNS records that a domain needs, and a check of the present ones.

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, State};
use axum::response::Response;
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_mail::checkup::{About, Finding, Weight};
use holdfast_mail::own_sentences::{finding_for_customers, fix_on_dns_page, without_error_numbers};
use holdfast_net::rate_limit::RateLimit;
use holdfast_operations::domains::check::zone::{Advice, ZoneFindings};
use holdfast_operations::domains::setup::restored;

use super::signing::badge;
use crate::Portal;
use crate::customer::session::{Posted, SignedIn};
use crate::page::{Frame, Problem, render};
use crate::web::Shown;

/// The shortest time between two checks of a domain, because all nodes ask the DNS and the primary.
pub(crate) const CHECK_PERIOD: Duration = Duration::from_secs(10);

struct Check {
    /// The class in `style.css`: `good`, `waiting` or `bad`.
    kind: &'static str,
    weight: Weight,
    word: &'static str,
    what: String,
    fix: String,
    /// The finding is about a node, so only the operator can fix it.
    is_ours: bool,
    /// The nodes that found it. Empty: all nodes.
    nodes: String,
}

#[derive(Template)]
#[template(path = "customer/settings/dns.html")]
struct Page {
    frame: Frame,
    /// `None`: the records should stay as they are.
    zone: Option<Advice>,
    /// The MX records name the customer's server already.
    by_mx: bool,
    is_checked: bool,
    verdict: &'static str,
    checks: Vec<Check>,
    /// The nodes that did not answer.
    silent: Vec<String>,
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    page(&portal, &who, &record, None).await
}

pub(crate) async fn check(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    posted: Posted,
) -> Result<Response, Problem> {
    let record = posted.who.domain(&portal, &name)?;
    if !RateLimit::within(&portal.checks, record.name.clone(), CHECK_PERIOD, 1) {
        return Err(Problem::Wrong(
            "the domain was checked a moment ago. Wait ten seconds".to_owned(),
        ));
    }
    let found = restored::check(&portal.cluster, &record).await?;
    let page = page(&portal, &posted.who, &record, Some(found)).await?;
    Ok(Shown::Question.page(page))
}

async fn page(
    portal: &Portal,
    who: &SignedIn,
    record: &DomainRecord,
    found: Option<ZoneFindings>,
) -> Result<Response, Problem> {
    let zone = restored::advice(&portal.cluster, record, 0).await?;
    let is_checked = found.is_some();
    let (checks, silent) = found.map_or_else(Default::default, checks_of);
    let worst = checks.iter().find(|check| !check.is_ours);
    let verdict = match worst.map(|check| check.weight) {
        Some(Weight::Fault) => "There is a fault: mail may be lost, or go to the wrong server.",
        _ if zone.is_none() => "Your records are not being checked at the moment.",
        Some(Weight::Warning) => "Your records work. Read the warnings.",
        Some(Weight::Good) => "Your records are correct.",
        None => "None of our servers could check the records.",
    };
    render(&Page {
        frame: Frame::new(who, record.name.as_str(), "dns"),
        by_mx: query::route(&portal.cluster.view(), &record.name)?.by_mx,
        zone,
        is_checked,
        verdict,
        checks,
        silent,
    })
}

fn checks_of(found: ZoneFindings) -> (Vec<Check>, Vec<String>) {
    let most = found.findings.values().map(Vec::len).max().unwrap_or(0);
    let check = |(finding, nodes): (Finding, Vec<String>)| {
        let (kind, word) = badge(&finding);
        let is_ours = finding.is_ours();
        Check {
            kind,
            weight: finding.weight,
            word,
            what: match finding.about {
                // This can quote the customer's server.
                About::Primary => without_error_numbers(&finding.what),
                About::Zone | About::Node => finding_for_customers(&finding.what),
            },
            fix: if is_ours {
                "nothing. Your provider has to fix it".to_owned()
            } else {
                fix_on_dns_page(&finding.fix)
            },
            is_ours,
            nodes: match nodes.len() {
                len if len == most => String::new(),
                _ => nodes.join(", "),
            },
        }
    };
    (
        found.findings.into_iter().map(check).collect(),
        found.silent.into_iter().map(|(node, _)| node).collect(),
    )
}
