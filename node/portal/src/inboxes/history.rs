//! Who has read a domain's mail, and what became of the links to its inboxes. Each node knows what it has served.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, State};
use axum::response::Response;
use holdfast_cluster_proto::{TraceEvent, TraceRequest};
use holdfast_mail::{MessageId, Timestamp};
use holdfast_member::history::{LINK_MADE, LINK_USED, READ};
use holdfast_net::rate_limit::RateLimit;

use crate::page::{Frame, Problem, render};
use crate::request::SignedIn;
use crate::{Portal, find};

/// The newest entries are shown.
const SHOWN_MAX: usize = 1_000;

/// For one domain in a minute. Each makes all nodes read their history.
const VIEWS_MAX: u32 = 10;

#[derive(Template)]
#[template(path = "inbox_history.html")]
struct Page {
    frame: Frame,
    lines: Vec<Line>,
    /// A node does not answer, or has lost entries.
    has_gap: bool,
    has_older: bool,
}

struct Line {
    at: String,
    by: String,
    from: String,
    what: String,
    message: Option<MessageId>,
    /// `None`: the message is in no list any more.
    subject: Option<String>,
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    if !who.session.account.may_read {
        return Err(Problem::NotFound);
    }
    if !RateLimit::within(
        &portal.histories,
        record.name.clone(),
        Duration::from_secs(60),
        VIEWS_MAX,
    ) {
        return Err(Problem::TooOften);
    }
    let asked = TraceRequest {
        readings_of: record.name.to_string(),
        // What is older is a former customer's.
        since_ms: record.created_at.0,
        ..TraceRequest::default()
    };
    let (mut found, mut has_gap, mut has_older) = (Vec::new(), false, false);
    for node in portal.cluster.trace_everywhere(&asked).await {
        has_gap |= !node.reply.as_ref().is_ok_and(|reply| reply.lost == 0);
        has_older |= node.reply.as_ref().is_ok_and(|reply| reply.more);
        found.extend(node.reply.into_iter().flat_map(|reply| reply.found));
    }
    // An older node does not know the question, and answers with all that it has.
    found.retain(|it| holdfast_member::history::is_reading(it) && it.domain == asked.readings_of);
    found.sort_by_key(|it| std::cmp::Reverse(it.at_ms));
    let has_older = has_older || found.len() > SHOWN_MAX;
    let mut lines = Vec::from_iter(found.into_iter().take(SHOWN_MAX).map(line));
    let ids = BTreeSet::from_iter(lines.iter().filter_map(|line| line.message));
    let rows = find::rows(&portal.cluster.view(), &record.name, &Vec::from_iter(ids))?;
    for (row, summary) in find::with_summaries(&portal, rows).await? {
        for line in lines
            .iter_mut()
            .filter(|line| line.message == Some(row.id()))
        {
            line.subject = Some(summary.subject.clone());
        }
    }
    render(&Page {
        frame: Frame::of(&who, record.name.as_str(), "inboxes"),
        has_gap,
        has_older,
        lines,
    })
}

fn line(it: TraceEvent) -> Line {
    let inbox = it.to.join(", ");
    Line {
        at: Timestamp(it.at_ms).minute(),
        what: match it.kind.as_str() {
            READ => format!("Read {}", it.text),
            LINK_MADE => format!("Made a link for {inbox}"),
            LINK_USED => "Used a link".to_owned(),
            _ => format!("Ended a link for {inbox}"),
        },
        message: MessageId::from_bytes(&it.message),
        subject: None,
        by: it.by,
        from: it.client,
    }
}
