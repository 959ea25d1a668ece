//! Finds messages by their envelopes, and shows where each one is. A single message also has its events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Redirect};
use holdfast_context::Cluster;
use holdfast_ledger::{BATCH_BYTES, Content, Disposal, KvError, KvRead, Metered, query};
use holdfast_mail::address::has_part;
use holdfast_mail::readable::bytes;
use holdfast_mail::{MessageId, Timestamp};
use holdfast_operations::mail_search::{self, MailFilter, Rights, Search, Walk, list_owner};
use holdfast_operations::whereabouts::{self, Reader, Reason, Recipient, Says, common_cause};
use holdfast_reports::trace::{self, Case};
use holdfast_reports::{MailTraceRequest, Traced, plain};
use tokio::time::Instant;

use super::Console;
use super::actions::Button;
use super::page::{Answer, Frame, Refusal, capital, encoded, render};
use super::session::SignedIn;
use crate::web::filters;

const ROWS_MAX: usize = 200;

/// A search reads no more of the ledger for its rows.
const READ_BYTES_MAX: usize = 8 * BATCH_BYTES;

const QUEUE_SEARCH_TIME_MAX: Duration = Duration::from_secs(2);

/// How far back a search goes: the value in the form, its name, and hours. 0: as far as the history goes.
const PERIODS: [(&str, &str, u64); 4] = [
    ("1d", "Last day", 24),
    ("1h", "Last hour", 1),
    ("7d", "Last 7 days", 7 * 24),
    ("all", "All that is kept", 0),
];

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct TraceQuery {
    id: String,
    from: String,
    to: String,
    period: String,
}

#[derive(Template)]
#[template(path = "console/trace.html")]
struct Page {
    frame: Frame,
    parameters: TraceQuery,
    is_asked: bool,
    /// Why the search failed, or what may be missing.
    notes: Vec<String>,
    /// The events of one message, the oldest first.
    steps: Vec<Step>,
    /// Open mail first, and then the newest first.
    rows: Vec<Row>,
    /// The page is about one message, and not the result of a search.
    is_one: bool,
    buttons: Vec<Button>,
}

struct Step {
    at: Timestamp,
    /// Empty: the event belongs to the whole cluster.
    node: String,
    colour: &'static str,
    text: String,
    reply: String,
}

/// Those recipients of a message of which the same is said.
pub(super) struct Row {
    /// `None`: the node did not accept the mail.
    pub(super) id: Option<MessageId>,
    pub(super) at: Timestamp,
    pub(super) from: String,
    to: Vec<String>,
    pub(super) colour: &'static str,
    pub(super) says: Says,
    pub(super) reply: String,
    /// The customer's domain in whose queue the recipients are. Empty: there is none.
    domain: String,
    is_on_hold: bool,
    /// Empty: the audit does not say it.
    held_by: String,
    /// The command that delivers finished mail again. May be empty.
    redelivery: &'static str,
}

/// The first of several rows that have the same cause. It stands above the table, and they do not repeat it.
pub(super) fn with_common_cause(rows: &[Row]) -> Option<&Row> {
    let cause = common_cause(rows.iter().map(|row| row.says.cause.as_str()))?;
    rows.iter().find(|row| row.says.cause == cause)
}

pub(super) async fn show(
    State(console): State<Arc<Console>>,
    who: SignedIn,
    Query(parameters): Query<TraceQuery>,
) -> Answer {
    let request = parameters.request();
    let mut page = Page {
        frame: Frame::new(&who, "/trace"),
        is_one: request.as_ref().is_some_and(|it| !it.ids.is_empty()),
        parameters,
        is_asked: request.is_some(),
        notes: Vec::new(),
        steps: Vec::new(),
        rows: Vec::new(),
        buttons: Vec::new(),
    };
    let Some(request) = request else {
        return render(&page);
    };
    let cluster = &console.cluster;
    let traced = trace::trace(cluster.clone(), &request);
    let (traced, reports) = tokio::join!(traced, cluster.reports_with_tries());
    let reply = match traced {
        Ok(reply) => reply,
        Err(error) => {
            let refusal = Refusal::from(error);
            page.notes = refusal.lines;
            page.is_asked = false;
            return Ok((refusal.status, render(&page)?).into_response());
        }
    };
    page.notes = trace::gaps(&reply, "choose a shorter time, or a full address");
    let mut cases = trace::cases(&reply.story);
    if let Some(id) = request.ids.first() {
        let id = trace::message_id(id)?;
        cases.retain(|case| case.id == Some(id));
        // The ledger can have a message that no history has.
        cases.resize_with(1, || Case {
            id: Some(id),
            ..Case::default()
        });
        let left_out = reply.story.len().saturating_sub(ROWS_MAX);
        if left_out > 0 {
            page.notes
                .push(format!("Only the newest {ROWS_MAX} events are shown."));
        }
        page.steps = reply.story[left_out..].iter().map(step).collect();
        page.buttons = Button::for_mail(&who, &cluster.view(), id)?;
    } else if !request.header_id.is_empty() {
        if let [Case { id: Some(id), .. }] = cases[..] {
            return Ok(Redirect::to(&format!("/trace?id={id}")).into_response());
        }
    } else if !add_open_mail(cluster, &request, &mut cases).await? {
        let note = "The queues are too long to search here, so queued mail from before the chosen time may be missing.";
        page.notes.push(note.to_owned());
    }
    let now = cluster.time();
    let read = cluster.read_long(move |view| {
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
            rows.extend(Row::all_of(&view, &case, &request.to, now)?);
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

/// Searches the queues too. The history lacks mail that came before the period, or at a node that is down.
/// Open mail moves to the end of `cases`. Returns `false` if the time was too short.
async fn add_open_mail(
    cluster: &Cluster,
    request: &MailTraceRequest,
    cases: &mut Vec<Case>,
) -> Result<bool, KvError> {
    let filter = MailFilter {
        from: request.from.clone(),
        to: request.to.clone(),
        ..MailFilter::default()
    };
    let mut walk = Walk::new(Search::new(Rights::operator(), filter), None);
    let mut open = BTreeSet::new();
    let known = BTreeSet::from_iter(cases.iter().filter_map(|case| case.id));
    let until = Instant::now() + QUEUE_SEARCH_TIME_MAX;
    while open.len() <= ROWS_MAX
        && Instant::now() < until
        && let Some(page) = walk.next_in(cluster, ROWS_MAX).await?
    {
        for row in page.iter().filter(|row| row.queue_entry().is_some()) {
            if open.insert(row.id) && !known.contains(&row.id) {
                cases.push(Case {
                    id: Some(row.id),
                    at: row.received_at,
                    ..Case::default()
                });
            }
        }
    }
    cases.sort_by_key(|case| (case.id.is_some_and(|id| open.contains(&id)), case.at));
    Ok(Instant::now() < until)
}

impl TraceQuery {
    /// If the form has an id, its other fields are ignored. `None`: the form is empty.
    fn request(&self) -> Option<MailTraceRequest> {
        let [id, from, to] = [&self.id, &self.from, &self.to].map(|it| it.trim().to_owned());
        // A sender can quote only the Message-ID.
        if id.contains('@') {
            return Some(MailTraceRequest {
                header_id: id,
                ..MailTraceRequest::default()
            });
        }
        if !id.is_empty() {
            let ids = vec![id];
            return Some(MailTraceRequest {
                ids,
                ..MailTraceRequest::default()
            });
        }
        let period = PERIODS.into_iter().find(|(word, ..)| *word == self.period);
        let (_, _, hours) = period.unwrap_or(PERIODS[0]);
        (!from.is_empty() || !to.is_empty()).then(|| MailTraceRequest {
            from,
            to,
            since_ms: hours * 3_600_000,
            ..MailTraceRequest::default()
        })
    }
}

impl Row {
    /// The rows of the recipients whose address has `wanted`. A notification about such mail has none of them, and
    /// is shown with its own recipient.
    pub(super) fn all_of(
        view: &dyn KvRead,
        case: &Case,
        wanted: &str,
        now: Timestamp,
    ) -> Result<Vec<Self>, KvError> {
        let is_wanted = |to: &Recipient| !wanted.is_empty() && has_part(&to.address, wanted);
        let shows_all = !case.recipients.values().any(is_wanted);
        let mut groups = BTreeMap::<_, Vec<&Recipient>>::new();
        for to in case
            .recipients
            .values()
            .filter(|to| shows_all || is_wanted(to))
        {
            let is_delivered = to.state == Some(mail_search::State::Delivered);
            let says = to.says(Reader::Operator, now);
            groups
                .entry((is_delivered, says, &to.domain, &to.reply))
                .or_default()
                .push(to);
        }
        let mut rows = Vec::new();
        for ((_, says, domain, reply), group) in groups {
            let domain = match domain {
                Some(it) if !query::is_external(view, it)? => list_owner(view, it)?.to_string(),
                _ => String::new(),
            };
            let address = |to: &&Recipient| match to.address.as_str() {
                "" => "(none named)".to_owned(),
                address => plain(address),
            };
            rows.push(Self {
                id: case.id,
                at: case.at,
                from: (case.sender.as_deref()).map_or_else(|| "(not recorded)".to_owned(), sender),
                to: group.iter().map(address).collect(),
                colour: colour(group[0]),
                says,
                reply: reply.clone(),
                domain,
                is_on_hold: group[0].reason == Reason::OnHold,
                held_by: String::new(),
                redelivery: match (group[0].content, group[0].reason) {
                    (Some(Content::Kept { .. }), Reason::Delivered) => {
                        "holdfast mail redeliver --delivered"
                    }
                    (Some(Content::Kept { .. }), _) => "holdfast mail redeliver",
                    _ => "",
                },
            });
        }
        Ok(rows)
    }

    pub(super) fn first_recipient(&self) -> String {
        match &self.to[..] {
            [first, _, ..] => format!("{first} and {} more", self.to.len() - 1),
            one => one.concat(),
        }
    }

    pub(super) fn has_cause_of(&self, common: &Option<&Self>) -> bool {
        common.is_some_and(|it| it.says.cause == self.says.cause)
    }

    fn domain_link(&self) -> String {
        format!("/domains/{}", encoded(&self.domain))
    }
}

fn colour(to: &Recipient) -> &'static str {
    match to.reason {
        Reason::Delivered | Reason::Passed => "green",
        Reason::Failed(..)
        | Reason::Undelivered
        | Reason::Damaged
        | Reason::Rejected { is_final: true } => "red",
        Reason::Discarded | Reason::Deleted { .. } | Reason::Unlisted => "grey",
        _ => "yellow",
    }
}

/// The event as a sentence, and the technical text that belongs to it.
fn words(event: &Traced) -> (String, String) {
    if let Some(sentence) = own_sentence(event) {
        return (sentence, plain(&event.text));
    }
    let mut event = event.clone();
    let meaning = match event.kind.as_str() {
        _ if !event.fate.is_empty() => None,
        "away" => Some(format!(
            "it {}",
            whereabouts::why_down(holdfast_mail::Unreached::from_text(&event.text))
        )),
        "deferred" | "rejected" => Some(format!(
            "the server {}",
            whereabouts::what_reply_means(&event.text)
        )),
        "accepted" | "delivered" | "passed" | "in_doubt" => Some(String::new()),
        _ => None,
    };
    let reply = meaning.map(|meaning| std::mem::replace(&mut event.text, meaning));
    let sentence = capital(&plain(&trace::words(&event, &bytes(event.bytes))));
    (sentence, plain(&reply.unwrap_or_default()))
}

/// For the events that `mail trace` shows as a keyword.
fn own_sentence(event: &Traced) -> Option<String> {
    let done = match event.kind.as_str() {
        _ if !event.fate.is_empty() => return None,
        "checked" => return Some("The message was checked on arrival".to_owned()),
        "completed" => return Some("No recipient is pending any more".to_owned()),
        _ if event.by.is_empty() => return None,
        "hold" => "Put on hold",
        "release" => "Released",
        "delete" => "Deleted",
        "undelete" => "Restored",
        "requeue" | "redeliver" => "Queued again",
        "bounce" => "Bounced to the sender",
        "discard" => "Discarded",
        "dismiss" => "Its alert was dismissed",
        "purge" => "Permanently removed",
        _ => return None,
    };
    Some(format!("{done} by {}", plain(&event.by)))
}

fn step(event: &Traced) -> Step {
    let kind = if event.fate.is_empty() {
        &event.kind
    } else {
        &event.fate
    };
    let (text, reply) = words(event);
    Step {
        at: Timestamp(event.at_ms),
        node: event.node.clone(),
        colour: match kind.as_str() {
            "accepted" | "delivered" | "passed" | "back" | "completed" => "green",
            "deferred" | "away" | "kept" | "delayed" | "in_doubt" => "yellow",
            "refused" | "rejected" | "given_up" | "expired" | "bounced" | "dropped" => "red",
            _ => "grey",
        },
        text,
        reply,
    }
}

fn sender(reverse_path: &str) -> String {
    match reverse_path {
        "" => "<>".to_owned(),
        address => plain(address),
    }
}
