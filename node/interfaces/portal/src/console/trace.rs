//! Finds messages by their envelopes or by words, and shows where each one is. A single message also has its events.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Redirect};
use holdfast_context::Cluster;
use holdfast_ledger::{BATCH_BYTES, Content, Disposal, KvError, KvRead, Metered, query};
use holdfast_mail::address::to_unicode;
use holdfast_mail::readable::bytes;
use holdfast_mail::typed::{self, AddressPattern};
use holdfast_mail::{MessageId, Timestamp};
use holdfast_operations::Error;
use holdfast_operations::mail_search::{
    self, MailDescription, MailFilter, Rights, Search, all_states, list_owner,
};
use holdfast_operations::whereabouts::{self, Reader, Reason, Recipient, Says, common_cause};
use holdfast_reports::trace::{self, Case};
use holdfast_reports::{MailTraceReply, MailTraceRequest, Traced, plain};

use super::Console;
use super::actions::Button;
use super::download::DownloadButton;
use super::page::{Answer, Frame, Refusal, capital, encoded, render};
use super::session::SignedIn;
use crate::web::filters;

const ROWS_MAX: usize = 200;

/// A search reads no more of the ledger for its rows.
const READ_BYTES_MAX: usize = 8 * BATCH_BYTES;

/// How far back a search goes: the value in the form, its name, and hours. 0: as far as the history goes.
const PERIODS: [(&str, &str, u64); 4] = [
    ("1d", "Last day", 24),
    ("1h", "Last hour", 1),
    ("7d", "Last 7 days", 7 * 24),
    ("all", "All that is kept", 0),
];

#[derive(Clone, Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct TraceQuery {
    id: String,
    from: String,
    to: String,
    words: String,
    period: String,
}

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
    /// With its author. Empty: the reader may not see it, or the ledger does not have it.
    pub(super) subject: String,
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

/// The messages that match, and the trace that they are from.
///
/// A Message-ID looks like an address. So a text moves to the field in which it finds mail. An id and words are not
/// combined, because words cannot find all mail that an id finds. `notes` says which of the two was used.
async fn find(
    cluster: &Cluster,
    query: &mut TraceQuery,
    finds_subjects: bool,
    notes: &mut Vec<String>,
) -> Result<(Vec<Case>, MailTraceReply), Error> {
    let has_words = !query.words.is_empty();
    if !has_words || !query.id.is_empty() {
        let reply = trace::trace(cluster.clone(), &query.request()).await?;
        let is_found = !reply.story.is_empty() || query.names_listed_mail(&cluster.view())?;
        if !has_words && !is_found {
            let others = query.with_id_as_address();
            let moved = first_with_mail(cluster, query, others).await?;
            return Ok(with_cases(moved.unwrap_or(reply)));
        }
        if is_found {
            notes.extend(
                has_words.then(|| "The ID has found mail, so the words were not used.".to_owned()),
            );
            return Ok(with_cases(reply));
        }
        let id = plain(&std::mem::take(&mut query.id));
        notes.push(format!(
            "The ID {id} has found no mail, so only the other fields were used."
        ));
    }
    let others = Vec::from_iter(query.with_words_as_id());
    match first_with_mail(cluster, query, others).await? {
        Some(reply) => Ok(with_cases(reply)),
        None => find_words(cluster, query, finds_subjects).await,
    }
}

/// Replaces the query by the first of `others` that finds mail, and returns its trace.
async fn first_with_mail(
    cluster: &Cluster,
    query: &mut TraceQuery,
    others: Vec<TraceQuery>,
) -> Result<Option<MailTraceReply>, Error> {
    for other in others {
        let reply = trace::trace(cluster.clone(), &other.request()).await?;
        if !reply.story.is_empty() {
            *query = other;
            return Ok(Some(reply));
        }
    }
    Ok(None)
}

fn with_cases(reply: MailTraceReply) -> (Vec<Case>, MailTraceReply) {
    (trace::cases(&reply.story), reply)
}

/// The history has no header, so words find only queued and finished mail.
async fn find_words(
    cluster: &Cluster,
    query: &TraceQuery,
    with_subject: bool,
) -> Result<(Vec<Case>, MailTraceReply), Error> {
    let filter = MailFilter {
        from: AddressPattern::new(&query.from),
        to: AddressPattern::new(&query.to),
        description: MailDescription::of_operator(&query.words, with_subject, BTreeSet::new())?,
        with_subject,
        ..MailFilter::in_states(all_states())
    };
    let listed = trace::listed_mail(cluster, filter, "", &BTreeSet::new()).await?;
    let reply = MailTraceReply {
        is_queue_cut: listed.is_cut,
        ..MailTraceReply::default()
    };
    Ok((listed.ids.into_iter().map(case_of).collect(), reply))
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

fn case_of(id: MessageId) -> Case {
    Case {
        id: Some(id),
        at: id.at(),
        ..Case::default()
    }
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

impl TraceQuery {
    fn cleaned(mut self) -> Self {
        for field in [&mut self.id, &mut self.from, &mut self.to, &mut self.words] {
            *field = field.trim().to_owned();
        }
        if self.id.is_empty() && typed::message_id_line(&self.words).is_some() {
            self.id = std::mem::take(&mut self.words);
        }
        self
    }

    fn is_empty(&self) -> bool {
        [&self.id, &self.from, &self.to, &self.words]
            .iter()
            .all(|it| it.is_empty())
    }

    fn words_hint(&self) -> Option<&'static str> {
        MailDescription::display_name_hint(&self.words)
    }

    /// The id that a node has given to the message.
    fn own_id(&self) -> Option<MessageId> {
        typed::bare(&self.id)
            .parse()
            .ok()
            .filter(|_| !self.has_message_id())
    }

    /// Whether the id is that of queued or finished mail. Its history may be gone.
    fn names_listed_mail(&self, view: &dyn KvRead) -> Result<bool, KvError> {
        let Some(id) = self.own_id() else {
            return Ok(false);
        };
        Ok(!Search::all(Rights::operator())
            .message_rows(view, id)?
            .is_empty())
    }

    /// The search that is meant if the words are a Message-ID, as `<id@host>` may be.
    fn with_words_as_id(&self) -> Option<Self> {
        MailDescription::message_id(&self.words).filter(|id| id.contains('@'))?;
        Some(Self {
            id: self.words.clone(),
            words: String::new(),
            ..self.clone()
        })
    }

    fn has_message_id(&self) -> bool {
        self.id.contains('@') || typed::message_id_line(&self.id).is_some()
    }

    /// The searches that are meant if the first field has a recipient or a sender.
    fn with_id_as_address(&self) -> Vec<Self> {
        if !self.id.contains('@') || typed::message_id_line(&self.id).is_some() {
            return Vec::new();
        }
        let empty = Self {
            period: self.period.clone(),
            ..Self::default()
        };
        let (to, from) = (self.id.clone(), self.id.clone());
        vec![
            Self {
                to,
                ..empty.clone()
            },
            Self { from, ..empty },
        ]
    }

    /// With a node's id, the other fields are ignored. A Message-ID is searched in all that is kept.
    fn request(&self) -> MailTraceRequest {
        if !self.id.is_empty() && !self.has_message_id() {
            return MailTraceRequest {
                ids: vec![self.id.clone()],
                ..MailTraceRequest::default()
            };
        }
        let period = PERIODS.into_iter().find(|(word, ..)| *word == self.period);
        let (_, _, hours) = period.unwrap_or(PERIODS[0]);
        MailTraceRequest {
            header_id: self.id.clone(),
            from: self.from.clone(),
            to: self.to.clone(),
            since_ms: if self.id.is_empty() {
                hours * 3_600_000
            } else {
                0
            },
            ..MailTraceRequest::default()
        }
    }
}

impl Row {
    /// The rows of the recipients whose address matches `wanted`. A notification about such mail has none of them, and
    /// is shown with its own recipient.
    pub(super) fn all_of(
        view: &dyn KvRead,
        case: &Case,
        wanted: &str,
        now: Timestamp,
    ) -> Result<Vec<Self>, KvError> {
        let wanted = AddressPattern::new(wanted);
        let is_wanted = |to: &Recipient| wanted.matches(&to.address);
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
                address => plain(&to_unicode(address)),
            };
            rows.push(Self {
                id: case.id,
                at: case.at,
                from: (case.sender.as_deref()).map_or_else(|| "(not recorded)".to_owned(), sender),
                subject: String::new(),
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
    let names = event
        .to
        .iter_mut()
        .chain(&mut event.from)
        .chain([&mut event.domain]);
    names.for_each(|name| *name = to_unicode(name).into_owned());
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
            "queued" | "deferred" | "away" | "kept" | "delayed" | "in_doubt" => "yellow",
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
        address => plain(&to_unicode(address)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_names_domains_as_people_write_them() {
        let event = Traced {
            kind: "kept".to_owned(),
            to: vec!["joe@xn--mller-kva.test".to_owned()],
            ..Traced::default()
        };
        assert_eq!(step(&event).text, "Kept for joe@müller.test");
    }
}
