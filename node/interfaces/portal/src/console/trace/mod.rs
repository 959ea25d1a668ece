//! Finds messages by their envelopes or by words, and shows where each one is. A single message also has its events.

mod row;
mod search;
mod step;

use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Redirect};
use holdfast_ledger::{BATCH_BYTES, Disposal, KvError, KvRead, Metered};
use holdfast_mail::MessageId;
use holdfast_mail::address::to_unicode;
use holdfast_operations::mail_search::{MailFilter, Rights, Search, all_states};
use holdfast_operations::whereabouts;
use holdfast_reports::plain;
use holdfast_reports::trace::{self, Case};

use super::Console;
use super::actions::Button;
use super::download::DownloadButton;
use super::page::{Answer, Frame, Refusal, encoded, render};
use super::session::SignedIn;
use crate::web::filters;
pub(super) use row::{Row, with_common_cause};
use search::{PERIODS, TraceQuery, case_of, find};
use step::{Step, step};

const ROWS_MAX: usize = 200;

/// A search reads no more of the ledger for its rows.
const READ_BYTES_MAX: usize = 8 * BATCH_BYTES;

#[derive(Template)]
#[template(path = "console/trace.html")]
struct Page {
    frame: Frame,
    parameters: TraceQuery,
    is_asked: bool,
    finds_subjects: bool,
    /// Why the search failed, or what may be missing.
    notes: Vec<String>,
    /// The events of one message, the oldest first.
    steps: Vec<Step>,
    /// Open mail first, and then the newest first.
    rows: Vec<Row>,
    /// The page is about one message, and not the result of a search.
    is_one: bool,
    buttons: Vec<Button>,
    download: Option<DownloadButton>,
}

pub(super) async fn show(
    State(console): State<Arc<Console>>,
    who: SignedIn,
    Query(parameters): Query<TraceQuery>,
) -> Answer {
    let parameters = parameters.cleaned();
    let mut page = Page {
        frame: Frame::new(&who, "/trace"),
        is_one: false,
        is_asked: !parameters.is_empty(),
        finds_subjects: (who.session.account.role).is_some_and(Rights::shows_subjects_to),
        parameters,
        notes: Vec::new(),
        steps: Vec::new(),
        rows: Vec::new(),
        buttons: Vec::new(),
        download: None,
    };
    if !page.is_asked {
        return render(&page);
    }
    let cluster = &console.cluster;
    let found = find(
        cluster,
        &mut page.parameters,
        page.finds_subjects,
        &mut page.notes,
    );
    let (found, reports) = tokio::join!(found, cluster.reports_with_tries());
    let (mut cases, mut reply) = match found {
        Ok(found) => found,
        Err(error) => {
            let refusal = Refusal::from(error);
            page.notes = refusal.lines;
            page.is_asked = false;
            return Ok((refusal.status, render(&page)?).into_response());
        }
    };
    // A list has fewer rows than a trace has complete messages.
    reply.abridged = 0;
    page.notes.extend(trace::gaps(
        &reply,
        "choose a shorter time, or a full address",
    ));
    if let Some(id) = page.parameters.own_id() {
        page.parameters.id = id.to_string();
        page.is_one = true;
        cases.retain(|case| case.id == Some(id));
        // The ledger can have a message that no history has.
        cases.resize_with(1, || case_of(id));
        let left_out = reply.story.len().saturating_sub(ROWS_MAX);
        if left_out > 0 {
            page.notes
                .push(format!("Only the newest {ROWS_MAX} events are shown."));
        }
        page.steps = reply.story[left_out..].iter().map(step).collect();
        page.buttons = Button::for_mail(&who, &cluster.view(), id)?;
        page.download = DownloadButton::for_mail(&who, &cluster.view(), id)?;
    } else if !page.parameters.id.is_empty()
        && let [Case { id: Some(id), .. }] = cases[..]
    {
        let mut url = format!("/trace?id={id}");
        if !page.parameters.words.is_empty() {
            url += &format!("&words={}", encoded(&page.parameters.words));
        }
        return Ok(Redirect::to(&url).into_response());
    }
    let wanted = if page.is_one {
        String::new()
    } else {
        page.parameters.to.clone()
    };
    let (now, finds_subjects) = (cluster.time(), page.finds_subjects);
    let read = cluster.read_long(move |view| {
        let mut cases = with_open_mail_last(view, cases)?;
        let view = Metered::new(view);
        let mut rows = Vec::new();
        while rows.len() < ROWS_MAX
            && view.bytes() < READ_BYTES_MAX
            && let Some(mut case) = cases.pop()
        {
            if let Some(id) = case.id
                && let Some(mut message) = whereabouts::locate(&view, &Rights::operator(), id, now)?
            {
                message.add_attempts(&reports);
                case.add_state(message);
            }
            let subject = match case.id {
                Some(id) if finds_subjects => subject(&view, id)?,
                _ => String::new(),
            };
            for row in Row::all_of(&view, &case, &wanted, now)? {
                let subject = subject.clone();
                rows.push(Row { subject, ..row });
            }
        }
        Ok((rows, !cases.is_empty()))
    });
    let (rows, has_more) = read.await?;
    page.rows = rows;
    for row in page.rows.iter_mut().filter(|row| row.is_on_hold) {
        let hold = reply.story.iter().rfind(|event| {
            event.kind == Disposal::Hold.word()
                && event.id.parse().ok() == row.id
                && event.domain == row.domain
        });
        row.held_by = hold.map(|event| plain(&event.by)).unwrap_or_default();
    }
    if has_more {
        let note =
            "More mail matches than is shown. Enter a full address, or both sender and recipient.";
        page.notes.push(note.to_owned());
    }
    render(&page)
}

fn subject(view: &dyn KvRead, id: MessageId) -> Result<String, KvError> {
    let search = Search::for_operator(MailFilter {
        with_subject: true,
        ..MailFilter::in_states(all_states())
    });
    let rows = search.message_rows(view, id)?;
    Ok(rows
        .first()
        .map(super::domain_mail::author_and_subject)
        .unwrap_or_default())
}

fn with_open_mail_last(view: &dyn KvRead, cases: Vec<Case>) -> Result<Vec<Case>, KvError> {
    let search = Search::open_for_operator();
    let (mut others, mut open) = (Vec::new(), Vec::new());
    for case in cases {
        match case.id {
            Some(id) if !search.message_rows(view, id)?.is_empty() => open.push(case),
            _ => others.push(case),
        }
    }
    others.append(&mut open);
    Ok(others)
}
