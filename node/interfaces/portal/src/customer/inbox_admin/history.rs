//! Merges all nodes' histories into a page: who has read a domain's mail, and who made, used or revoked inbox links.

use std::collections::BTreeSet;
use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use holdfast_cluster_proto::{TraceEvent, TraceRequest};
use holdfast_context::history::{LINK_MADE, LINK_USED, READ};
use holdfast_mail::{MessageId, Timestamp};
use holdfast_operations::inbox_links::VISITOR;
use holdfast_operations::mail_search::{Rights, Search};
use tokio::time::Instant;

use crate::Portal;
use crate::customer::session::SignedIn;
use crate::page::{Frame, Problem, count, render};
use crate::reading::HEADERS_TIME_MAX;
use crate::web::filters;

const PAGE_LINES: usize = 50;

/// The entries that the lines of one page stand for.
const ENTRIES_MAX: usize = 1_000;

/// More links than this share one line, if one person made or ended them together.
const UNFOLDED_MAX: usize = 5;

/// The longest time between two links that were made or ended together.
const TOGETHER_MS: u64 = 60_000;

#[derive(Template)]
#[template(path = "customer/inbox_admin/history.html")]
struct Page {
    frame: Frame,
    lines: Vec<Line>,
    /// A node does not answer, or has lost entries.
    has_gap: bool,
    /// Entries before this time were deleted for lack of room.
    pruned_until: Option<Timestamp>,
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
    at: Timestamp,
    by: String,
    from: String,
    what: String,
    /// The inboxes of a line that stands for many entries.
    inboxes: Vec<String>,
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
    for node in portal.cluster.trace_everywhere(&asked, &[]).await {
        has_gap |= !node.reply.as_ref().is_ok_and(|reply| reply.lost == 0);
        has_older |= node.reply.as_ref().is_ok_and(|reply| reply.more);
        cut_ms = cut_ms.max(node.reply.as_ref().map_or(0, |reply| reply.cut_ms));
        found.extend(node.reply.into_iter().flat_map(|reply| reply.found));
    }
    found.sort_by_key(|it| std::cmp::Reverse(it.at_ms));
    let (mut lines, older) = first_page(&found, has_older);
    let ids = BTreeSet::from_iter(lines.iter().filter_map(|line| line.message));
    let rights = Rights::account(&portal.cluster.view(), &record.name, &who.session.account)?;
    let search = Search::all(rights);
    let until = Instant::now() + HEADERS_TIME_MAX;
    for id in ids {
        let Some(mut row) = search
            .message_rows(&portal.cluster.view(), id)?
            .into_iter()
            .next()
        else {
            continue;
        };
        row.read_summary(&portal.cluster, until).await?;
        for line in lines.iter_mut().filter(|line| line.message == Some(id)) {
            line.subject = Some(row.summary().subject.clone());
        }
    }
    render(&Page {
        frame: Frame::new(&who, record.name.as_str(), "inboxes"),
        has_gap,
        pruned_until: (cut_ms > record.created_at.0).then_some(Timestamp(cut_ms)),
        older,
        lines,
    })
}

/// The lines for the newest of `events`, and where the next page begins.
fn first_page(events: &[TraceEvent], has_older: bool) -> (Vec<Line>, Option<u64>) {
    let runs = whole_milliseconds(events, ENTRIES_MAX).chunk_by(are_together);
    let lengths = runs.flat_map(parts).take(PAGE_LINES).map(<[_]>::len);
    let shown = whole_milliseconds(events, lengths.sum());
    let lines = shown
        .chunk_by(are_together)
        .flat_map(parts)
        .filter_map(line);
    let last = shown
        .last()
        .filter(|_| has_older || shown.len() < events.len());
    (lines.collect(), last.map(|event| event.at_ms))
}

/// The first `number` events, and the others of the last one's millisecond. The next page begins before that time.
fn whole_milliseconds(events: &[TraceEvent], number: usize) -> &[TraceEvent] {
    let last = events.iter().take(number).next_back();
    let last_ms = last.map_or(0, |event| event.at_ms);
    &events[..events.partition_point(|event| event.at_ms >= last_ms)]
}

/// The events of each line of a run that belongs together.
fn parts(run: &[TraceEvent]) -> impl Iterator<Item = &[TraceEvent]> {
    run.chunks(if run.len() > UNFOLDED_MAX {
        run.len()
    } else {
        1
    })
}

fn are_together(newer: &TraceEvent, older: &TraceEvent) -> bool {
    !matches!(newer.kind.as_str(), READ | LINK_USED)
        && (&newer.kind, &newer.by, &newer.client) == (&older.kind, &older.by, &older.client)
        && newer.at_ms.abs_diff(older.at_ms) <= TOGETHER_MS
}

fn line(events: &[TraceEvent]) -> Option<Line> {
    let event = events.first()?;
    let (links, mut inboxes) = match events.len() {
        1 => (format!("a link for {}", event.to.join(", ")), Vec::new()),
        number => (
            count(number as u64, "link"),
            Vec::from_iter(events.iter().flat_map(|it| it.to.clone())),
        ),
    };
    inboxes.sort();
    Some(Line {
        at: Timestamp(event.at_ms),
        what: match event.kind.as_str() {
            READ => format!("Read {}", event.text),
            LINK_MADE => format!("Created {links}"),
            LINK_USED => "Used a link, or signed in".to_owned(),
            _ => format!("Revoked {links}"),
        },
        inboxes,
        message: MessageId::from_bytes(&event.message),
        subject: None,
        by: match event.by.as_str() {
            VISITOR => "a visitor on the inbox sign-in page".to_owned(),
            name => name.to_owned(),
        },
        from: event.client.clone(),
    })
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    fn events(kind: &str, by: &str, times: Range<u64>) -> Vec<TraceEvent> {
        let event = |at_ms| TraceEvent {
            at_ms,
            kind: kind.to_owned(),
            by: by.to_owned(),
            to: vec![format!("p{at_ms}")],
            ..TraceEvent::default()
        };
        times.rev().map(event).collect()
    }

    #[test]
    fn a_mailing_is_one_line_that_hides_no_other_entry() {
        let all = [
            events(LINK_MADE, "ann", 101..501),
            events(LINK_MADE, "eve", 100..101),
            events(READ, "eve", 0..100),
        ];
        let (lines, older) = first_page(&all.concat(), false);
        assert_eq!(lines[0].what, "Created 400 links");
        assert_eq!(lines[0].inboxes.len(), 400);
        assert_eq!(lines[1].what, "Created a link for p100");
        assert_eq!((lines.len(), older), (PAGE_LINES, Some(52)));
        assert_eq!(first_page(&all[0], false).1, None);
    }

    #[test]
    fn a_busy_millisecond_is_on_one_page() {
        let mut all = vec![events(READ, "ann", 9..10); 2 * PAGE_LINES].concat();
        all.extend(events(READ, "ann", 1..9));
        let (lines, older) = first_page(&all, false);
        assert_eq!((lines.len(), older), (2 * PAGE_LINES, Some(9)));
    }
}
