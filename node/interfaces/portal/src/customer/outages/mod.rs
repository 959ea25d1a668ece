//! The page with a domain's outages, the newest first. `report.rs` tells and draws one of them.

mod report;

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use holdfast_ledger::{OUTAGES_KEPT, query};
use holdfast_mail::Timestamp;
use holdfast_operations::domains::state::outages;

use super::session::SignedIn;
use crate::Portal;
use crate::page::{Frame, Problem, render};
use crate::web::filters;
use report::Report;

const PAGE_OUTAGES: usize = 5;

#[derive(serde::Deserialize)]
pub(crate) struct Position {
    /// The id of the last outage on the page before.
    before: Option<u64>,
}

#[derive(Template)]
#[template(path = "customer/outages.html")]
struct Page {
    frame: Frame,
    /// These three are of all outages. Messages are not added up, because one can wait in several outages.
    outages: u64,
    first_since: Option<Timestamp>,
    downtime: Duration,
    reports: Vec<Report>,
    paused_until: Option<Timestamp>,
    /// Where the next page begins.
    older: Option<u64>,
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
    Query(position): Query<Position>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    let (view, now) = (portal.cluster.view(), portal.cluster.time());
    let all = outages::listed(&view, &record)?;
    let domain = record.name;
    let end = all
        .iter()
        .position(|outage| Some(outage.id.0) == position.before);
    let end = end.unwrap_or(all.len());
    let start = end.saturating_sub(PAGE_OUTAGES);
    let mut reports = Vec::new();
    for outage in all[start..end].iter().rev() {
        let curve = query::outage_curve(&view, &domain, outage, now)?;
        reports.push(Report::new(outage, &curve, now));
    }
    render(&Page {
        frame: Frame::new(&who, domain.as_str(), "outages"),
        outages: all.len() as u64,
        first_since: all.first().map(|outage| outage.since),
        downtime: all.iter().map(|outage| outage.downtime(now)).sum(),
        reports,
        paused_until: query::policy(&view, &domain)?
            .pause()
            .map(|pause| pause.until),
        older: (start > 0).then(|| all[start].id.0),
    })
}
