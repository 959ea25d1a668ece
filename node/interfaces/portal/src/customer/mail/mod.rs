//! The tab "Mail": a list for each state and one for all states, the newest message first. `line.rs` has the words of a
//! row, and `actions.rs` the buttons. `sent.rs` lists the mail that the company has sent. `paging.rs` links the pages.

pub(crate) mod actions;
mod line;
mod paging;
pub(crate) mod sent;

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use holdfast_ledger::query::DomainRecord;
use holdfast_ledger::{KvError, KvRead, Policy, query};
use holdfast_net::rate_limit::RateLimit;
use holdfast_operations::mail_action::by_customer;
use holdfast_operations::mail_search::rejected::{self, Rejections};
use holdfast_operations::mail_search::{
    MailFilter, MailRow, Order, Rights, Search, State as MailState, Tally, all_states, parse_state,
    prepare_index, words,
};
use holdfast_operations::whereabouts::common_cause;

use super::session::SignedIn;
use crate::costs::HISTORY;
use crate::domain_status::copies::Copies;
use crate::page::{Frame, Problem, render, span_in_words};
use crate::web::{Reservation, filters};
use crate::{Portal, domain_status};
use actions::{Button, LastAction};
pub(crate) use line::{Delivery, Line, Note};
pub(crate) use paging::{ListPlace, Paging};

/// Messages on a page.
pub(crate) const PAGE: usize = 50;

/// The word for the list with all states.
const ALL: &str = "all";

const SEARCH_CHARACTERS_MAX: usize = 200;

#[derive(serde::Deserialize, Default)]
#[serde(default)]
pub(crate) struct Parameters {
    state: String,
    missed: String,
    q: String,
}

/// The list that a page shows, and that its forms lead back to.
struct List {
    /// The state of the rows that its buttons change.
    state: MailState,
    /// The list shows all states.
    is_all: bool,
    /// Only mail that expired without a DSN to its sender, and is not dismissed.
    only_missed: bool,
    search: String,
}

impl List {
    /// By default, the page shows queued mail.
    fn parse(state: &str, missed: &str, search: &str) -> Result<Self, Problem> {
        let is_all = state == ALL;
        let state = match state {
            "" | ALL => MailState::Queued,
            word => parse_state(word).map_err(Problem::BadQuery)?,
        };
        Ok(Self {
            state,
            is_all,
            only_missed: missed == "yes" && state == MailState::Dropped,
            search: search_text(search),
        })
    }

    fn word(&self) -> &'static str {
        if self.is_all { ALL } else { self.state.word() }
    }

    fn title(&self) -> String {
        format!(
            "{} mail",
            if self.is_all {
                "All"
            } else {
                self.state.title()
            }
        )
    }

    /// The list that the search field searches. From the queue it searches all mail, because the customer cannot know
    /// whether a message is still queued.
    fn searched(&self) -> &'static str {
        if self.state == MailState::Queued {
            ALL
        } else {
            self.word()
        }
    }

    fn can_select(&self, row: &MailRow) -> bool {
        row.state == self.state && (row.has_content() || row.is_missed())
    }

    /// The rows that the list's buttons change.
    fn filter(&self) -> MailFilter {
        MailFilter {
            only_missed: self.only_missed,
            ..MailFilter::in_states([self.state])
        }
    }

    /// The list's path, below `/d/DOMAIN/`.
    fn path(&self) -> String {
        let mut path = format!("mail?state={}", self.word());
        if self.only_missed {
            path.push_str("&missed=yes");
        }
        if !self.search.is_empty() {
            path.push_str("&q=");
            path.extend(self.search.bytes().map(|byte| format!("%{byte:02X}")));
        }
        path
    }
}

#[derive(Template)]
#[template(path = "customer/mail/list.html")]
struct Page {
    frame: Frame,
    tabs: Vec<Tab>,
    list: List,
    /// What the list has, and how long that is kept.
    about: String,
    rows: RowsWithNotes,
    /// Why most of the rows are in their state. They do not repeat it.
    common_cause: Option<String>,
    /// At least one row has a checkbox.
    has_choice: bool,
    place: ListPlace,
    paging: Paging,
    /// The messages that the search could not compare in full.
    unsearched: u64,
    reads_to_and_cc: bool,
    /// `None`: the page is no search of all mail.
    rejected: Option<Rejections>,
    last: Option<LastAction>,
    buttons: Vec<Button>,
}

impl Page {
    fn link(&self, row: &MailRow) -> String {
        let path = format!("/d/{}/mail/{}", self.frame.domain, row.id);
        self.place.link(&path)
    }

    fn has_rejected(&self) -> bool {
        self.rejected
            .as_ref()
            .is_some_and(|it| !it.found.is_empty())
    }
}

struct Tab {
    title: &'static str,
    path: String,
    is_open: bool,
    /// The number beside the title. 0: the list is empty, or this is a search.
    messages: u64,
}

pub(crate) fn search_text(typed: &str) -> String {
    typed.trim().chars().take(SEARCH_CHARACTERS_MAX).collect()
}

pub(crate) async fn list(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
    memory: Reservation,
    Query(parameters): Query<Parameters>,
    Query(place): Query<ListPlace>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    let list = List::parse(&parameters.state, &parameters.missed, &parameters.q)?;
    let domain = &record.name;
    let account = &who.session.account;
    let rights = Rights::account(&portal.cluster.view(), domain, account)?;
    let viewer = sent::Viewer::new(&rights, &portal.copies, domain, account);
    let reads_to_and_cc = rights.reads_to_and_cc();
    let search = if list.is_all {
        Search::all(rights)
    } else {
        Search::new(rights, list.filter())
    };
    let search = search.with_words(&list.search);
    let before = place.before();
    let page = search
        .page(&portal.cluster, domain, Order::NewestFirst, before, PAGE)
        .await?;
    let view = portal.cluster.view();
    let policy = query::policy(&view, domain)?;
    let tally = domain_status::tally(&portal, &view, domain)?;
    prepare_index(
        &portal.cluster,
        domain,
        all_states().map(|state| tally.in_state(state)).sum(),
    );
    let (rows, copies) = (page.rows, portal.copies.clone());
    // A message can have recipients in a thousand domains.
    let read = portal
        .cluster
        .read_long(move |view| explain(view, &copies, &viewer, rows));
    let (rows, common_cause) = read.await?;
    let rejected = if list.is_all && before.is_none() {
        search_rejected(&portal, memory.customer(), &record, &list.search).await
    } else {
        None
    };
    render(&Page {
        frame: Frame::new(&who, domain.as_str(), "mail"),
        tabs: tabs(&list, &tally),
        about: about(&list, &policy, portal.cluster.level()),
        buttons: actions::buttons(
            list.state,
            rows.iter().any(|(row, _)| row.is_missed()),
            by_customer::may_purge(&portal.cluster, domain)?,
        ),
        has_choice: rows.iter().any(|(row, _)| list.can_select(row)),
        paging: place.paging(&format!("/d/{domain}/mail"), page.next, rows.is_empty()),
        rows,
        // The list of missed mail names its cause in `about`.
        common_cause: common_cause.filter(|_| !list.only_missed),
        place,
        unsearched: page.unsearched.len() as u64,
        reads_to_and_cc,
        rejected,
        last: LastAction::current(),
        list,
    })
}

type RowsWithNotes = Vec<(MailRow, Vec<Note>)>;

/// Adds the sentences to each row, and finds the cause that stands above them.
fn explain(
    view: &dyn KvRead,
    copies: &Copies,
    viewer: &sent::Viewer,
    rows: Vec<MailRow>,
) -> Result<(RowsWithNotes, Option<String>), KvError> {
    // The ledger's time stands still while there are no commands.
    let now = holdfast_cluster::now();
    let deliveries = rows
        .iter()
        .map(|row| Delivery::read(view, copies, row, now));
    let deliveries: Vec<_> = deliveries.collect::<Result<_, _>>()?;
    let firsts = deliveries.iter().filter_map(|of_row| of_row.first());
    let cause = common_cause(firsts.map(|it| it.says.cause.as_str()));
    let mut explained = Vec::new();
    for (row, deliveries) in rows.into_iter().zip(&deliveries) {
        let mut notes = line::notes(&row, deliveries, cause);
        notes.extend(viewer.at(view, row.seq, now)?.map(|sent| sent.note()));
        explained.push((row, notes));
    }
    Ok((explained, cause.map(str::to_owned)))
}

/// Each search makes all nodes read their histories, so it has the rate of such pages.
async fn search_rejected(
    portal: &Portal,
    customer: &str,
    record: &DomainRecord,
    typed: &str,
) -> Option<Rejections> {
    let words = Vec::from_iter(words::split(typed).map(str::to_owned));
    if words.is_empty() {
        return None;
    }
    let key = format!("rejections for {customer}");
    if !RateLimit::within(
        &portal.uses,
        key,
        Duration::from_secs(60),
        HISTORY.rate.customer,
    ) {
        return Some(Rejections::default());
    }
    Some(rejected::search(&portal.cluster, record, words).await)
}

/// A tab for each list that has mail. Each link keeps the search words.
fn tabs(list: &List, tally: &Tally) -> Vec<Tab> {
    let tab = |title, state, is_all, messages| Tab {
        title,
        path: List {
            state,
            is_all,
            only_missed: false,
            search: list.search.clone(),
        }
        .path(),
        is_open: (state, is_all) == (list.state, list.is_all),
        messages: if list.search.is_empty() { messages } else { 0 },
    };
    let offered = all_states()
        .filter(|it| [MailState::Queued, list.state].contains(it) || tally.in_state(*it) > 0);
    let offered = offered.map(|state| tab(state.title(), state, false, tally.in_state(state)));
    offered
        .chain([tab("All", MailState::Queued, true, 0)])
        .collect()
}

fn about(list: &List, policy: &Policy, feature_level: u32) -> String {
    let kept = kept_undelivered(policy, feature_level);
    match list.state {
        MailState::Queued | MailState::Refused | MailState::OnHold | MailState::Deleted => {
            String::new()
        }
        MailState::Delivered if policy.delivered_kept_for().is_zero() => {
            "This mail was queued here, and is on your server now. It stays in this list for 3 days.".to_owned()
        }
        MailState::Delivered => kept_delivered(policy),
        MailState::Bounced => format!("This mail was not delivered, and its senders are notified. {kept}"),
        MailState::Dropped if list.only_missed => {
            format!("This mail expired, and its senders were not notified. {kept}")
        }
        MailState::Dropped => {
            format!("This mail was not delivered, and its senders were not notified. {kept}")
        }
        MailState::Discarded => {
            "Someone deleted this mail, and its senders were not notified. Its content is kept for 24 hours after that."
                .to_owned()
        }
    }
}

/// How long mail that ends undelivered is kept.
pub(crate) fn kept_undelivered(policy: &Policy, feature_level: u32) -> String {
    if policy.keep_finished.is_zero() {
        return "The content of bounced and dropped mail is not kept.".to_owned();
    }
    let time = span_in_words(policy.keep_finished);
    let unanswered = span_in_words(policy.unanswered_kept_for(feature_level));
    format!(
        "Bounced and dropped mail is kept for {time}, so that you can have it delivered again. Mail that has expired in \
         an outage without a bounce is delivered if your server is back within {unanswered}."
    )
}

/// How long delivered mail is kept.
pub(crate) fn kept_delivered(policy: &Policy) -> String {
    if policy.delivered_kept_for().is_zero() {
        return "Delivered mail is not kept.".to_owned();
    }
    let time = span_in_words(policy.delivered_kept_for());
    format!("A copy of the mail that this service delivers is kept for {time}.")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_form_leads_back_to_the_same_search() {
        let list = List::parse("dropped", "yes", " a&\u{fc}\n").unwrap();
        assert_eq!(list.path(), "mail?state=dropped&missed=yes&q=%61%26%C3%BC");
        assert_eq!(
            List::parse("", "yes", "").unwrap().path(),
            "mail?state=queued"
        );
        assert!(List::parse("gone", "", "").is_err());
    }
}
