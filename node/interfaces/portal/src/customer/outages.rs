//! The list of a domain's outages.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use axum::response::Response;
use holdfast_ledger::{OUTAGES_KEPT, Outage, query};
use holdfast_mail::Timestamp;

use super::session::SignedIn;
use crate::Portal;
use crate::page::{Frame, Problem, count, grouped, render, span_in_words};

struct Line {
    /// The class in `style.css`.
    tone: &'static str,
    length: String,
    when: String,
    mail: String,
    why: String,
}

#[derive(Template)]
#[template(path = "customer/outages.html")]
struct Page {
    frame: Frame,
    lines: Vec<Line>,
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    let now = holdfast_cluster::now();
    let outages = query::outages(&portal.cluster.view(), &record.name)?;
    render(&Page {
        frame: Frame::of(&who, record.name.as_str(), "outages"),
        lines: outages.into_iter().rev().map(|it| line(it, now)).collect(),
    })
}

fn line(outage: Outage, now: Timestamp) -> Line {
    let from = outage.since.minute();
    let mut when = match outage.until {
        Some(until) => format!("From {from} to {}", until.minute()),
        None => format!("Since {from}"),
    };
    let between = u64::from(outage.returns).saturating_sub(outage.until.is_some().into());
    if between > 0 {
        when += &format!(", with {} in between", count(between, "return"));
    }
    let fates = [
        (outage.delivered, "delivered"),
        (outage.waiting, "still here"),
        (outage.bounced, "bounced"),
        (outage.dropped, "dropped or deleted"),
    ];
    let fates = fates.iter().filter(|(number, _)| *number > 0);
    let fates: Vec<String> = fates
        .map(|(number, fate)| format!("{} {fate}", grouped(*number)))
        .collect();
    Line {
        tone: match outage {
            Outage { until: None, .. } | Outage { waiting: 1.., .. } => "waiting",
            Outage {
                bounced: 0,
                dropped: 0,
                ..
            } => "good",
            _ => "plain",
        },
        length: span_in_words(outage.downtime(now)),
        when,
        mail: match outage.messages() {
            0 => "No mail came.".to_owned(),
            all => format!("{}: {}.", count(all, "message"), fates.join(", ")),
        },
        why: outage.why,
    }
}
