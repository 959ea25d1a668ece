//! Merges all nodes' histories into a page: who has read a domain's mail, and who made, used or revoked inbox links.

use std::collections::BTreeSet;
use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use holdfast_cluster_proto::{TraceEvent, TraceRequest};
use holdfast_context::history::{LINK_MADE, LINK_USED, READ};
use holdfast_mail::{MessageId, Timestamp};

use crate::customer::session::SignedIn;
use crate::page::{Frame, Problem, render};
use crate::{Portal, search};

const SHOWN_MAX: usize = 1_000;

#[derive(Template)]
#[template(path = "customer/inbox_admin/history.html")]
struct Page {
    frame: Frame,
    lines: Vec<Line>,
    /// A node does not answer, or has lost entries.
    has_gap: bool,
    /// Entries before this time were deleted for lack of room.
    pruned_until: Option<String>,
    /// Where the next page begins.
    older: Option<u64>,
}

#[derive(serde::Deserialize)]
pub(super) struct Position {
    /// In milliseconds. 0: now.
    #[serde(default)]
    before: u64,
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
    Query(position): Query<Position>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    if !who.session.account.may_read {
        return Err(Problem::NotFound);
    }
    let asked = TraceRequest {
        readings_of: record.name.to_string(),
        // Older entries belong to a former owner of the domain.
        since_ms: record.created_at.0,
        until_ms: position.before,
        ..TraceRequest::default()
    };
    let mut found = Vec::new();
    let mut has_gap = false;
    let mut has_older = false;
    let mut cut_ms = 0;
    for node in portal.cluster.trace_everywhere(&asked).await {
        has_gap |= !node.reply.as_ref().is_ok_and(|reply| reply.lost == 0);
        has_older |= node.reply.as_ref().is_ok_and(|reply| reply.more);
        cut_ms = cut_ms.max(node.reply.as_ref().map_or(0, |reply| reply.cut_ms));
        found.extend(node.reply.into_iter().flat_map(|reply| reply.found));
    }
    // An older node ignores `readings_of`, and returns all its entries.
    found.retain(|it| holdfast_context::history::is_reading(it) && it.domain == asked.readings_of);
    found.sort_by_key(|it| std::cmp::Reverse(it.at_ms));
    let has_older = has_older || found.len() > SHOWN_MAX;
    // The next page has the last millisecond of this one again, so that no entry falls between them.
    let last = found.iter().take(SHOWN_MAX).next_back();
    let older = last.filter(|_| has_older).map(|it| it.at_ms + 1);
    let mut lines = Vec::from_iter(found.into_iter().take(SHOWN_MAX).map(line));
    let ids = BTreeSet::from_iter(lines.iter().filter_map(|line| line.message));
    let rows = search::rows::rows(&portal.cluster.view(), &record.name, &Vec::from_iter(ids))?;
    for (row, summary) in search::rows::with_summaries(&portal, rows).await? {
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
        pruned_until: (cut_ms > record.created_at.0).then(|| Timestamp(cut_ms).minute()),
        older,
        lines,
    })
}

fn line(event: TraceEvent) -> Line {
    let inbox = event.to.join(", ");
    Line {
        at: Timestamp(event.at_ms).minute(),
        what: match event.kind.as_str() {
            READ => format!("Read {}", event.text),
            LINK_MADE => format!("Made a link for {inbox}"),
            LINK_USED => "Used a link".to_owned(),
            _ => format!("Ended a link for {inbox}"),
        },
        message: MessageId::from_bytes(&event.message),
        subject: None,
        by: event.by,
        from: event.client,
    }
}
