//! The tab "Mail": a list for each state and one for all states, the newest message first. `line.rs` has the words of a
//! row, and `actions.rs` the buttons. `sent.rs` lists the mail that the company has sent.

pub(crate) mod actions;
mod line;
pub(crate) mod sent;

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use holdfast_ledger::query::DomainRecord;
use holdfast_ledger::{Policy, Seq, level, query};
use holdfast_mail::Domain;
use holdfast_net::rate_limit::RateLimit;
use holdfast_operations::mail_search::rejected::{self, Rejections};
use holdfast_operations::mail_search::{State as MailState, Tally, Wanted};

use super::session::SignedIn;
use crate::costs::HISTORY;
use crate::page::{Frame, Problem, grouped, render, span_in_words};
use crate::search::blind_copies::BlindCopies;
use crate::search::newest::{self, Search};
use crate::search::words::{self, Words};
use crate::web::{Reservation, filters};
use crate::{Portal, domain_status};
use actions::{Button, LastAction};
pub(crate) use line::{Delivery, Line, fate_text};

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
    before: Option<u64>,
    /// The last action, the number of messages that it changed, and their ids if it can be undone.
    done: String,
    n: u64,
    ids: String,
    /// The messages that the last action skipped, because their content is gone.
    gone: u64,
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
    fn of(state: &str, missed: &str, search: &str) -> Result<Self, Problem> {
        let is_all = state == ALL;
        let state = match state {
            "" | ALL => MailState::Queued,
            word => named(word)?,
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

    fn search<'a>(
        &self,
        domain: &'a Domain,
        states: &'a [MailState],
        blind_copies: BlindCopies,
    ) -> Search<'a> {
        Search {
            domain,
            states,
            only_missed: self.only_missed,
            words: Words::of(&self.search),
            inbox: None,
            blind_copies,
        }
    }

    fn can_select(&self, line: &Line) -> bool {
        line.state == self.state && (line.has_content || line.is_missed)
    }

    fn wanted(&self) -> Wanted {
        Wanted {
            states: vec![self.state],
            only_missed: self.only_missed,
            ..Wanted::default()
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
            path.extend(self.search.bytes().map(|octet| format!("%{octet:02X}")));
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
    lines: Vec<Line>,
    /// At least one line has a checkbox.
    has_choice: bool,
    /// The position of the next page.
    next: Option<u64>,
    /// `None`: the page is no search of all mail.
    rejected: Option<Rejections>,
    last: Option<LastAction>,
    buttons: Vec<Button>,
}

impl Page {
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
    /// The number beside the title. Empty: the list is empty, or this is a search.
    messages: String,
}

pub(crate) fn search_text(typed: &str) -> String {
    typed.trim().chars().take(SEARCH_CHARACTERS_MAX).collect()
}

/// All states, in the order of their lists.
pub(crate) fn states() -> impl Iterator<Item = MailState> {
    MailState::OPEN.into_iter().chain(MailState::FINISHED)
}

/// Parses a state. An unknown word is an error: with a default, the customer could delete mail from the wrong list.
pub(crate) fn named(word: &str) -> Result<MailState, Problem> {
    MailState::named(word).ok_or_else(|| {
        let words = states().map(MailState::word).collect::<Vec<_>>().join(", ");
        Problem::BadQuery(format!("`state` must be one of {words}, not {word:?}"))
    })
}

pub(crate) async fn list(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
    memory: Reservation,
    Query(parameters): Query<Parameters>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    let list = List::of(&parameters.state, &parameters.missed, &parameters.q)?;
    let domain = &record.name;
    let shown = Vec::from_iter(states().filter(|state| list.is_all || *state == list.state));
    let blind_copies = BlindCopies::of(&portal.cluster.view(), domain, &who.session.account)?;
    let found = list
        .search(domain, &shown, blind_copies)
        .page(&portal, parameters.before.map(Seq), PAGE)
        .await?;
    let view = portal.cluster.view();
    let policy = query::policy(&view, domain)?;
    let tally = domain_status::tally(&portal, &view, domain)?;
    newest::prepare(&portal, domain, states().map(|state| tally.of(state)).sum());
    // The ledger's time stands still while there are no commands.
    let now = holdfast_cluster::now();
    let viewer = sent::Viewer::of(&view, &portal.copies, domain, &who.session.account)?;
    let (mail, copies) = (found.mail, portal.copies.clone());
    // A message can have recipients in a thousand domains.
    let read = portal.cluster.read_long(move |view| {
        let mut lines = Vec::new();
        for (row, summary) in &mail {
            let mut line = Line::of(row, summary);
            line.notes = line::notes(row, &Delivery::of(view, &copies, row, now)?);
            line.notes
                .extend(viewer.at(view, row.seq(), now)?.map(|it| it.note()));
            lines.push(line);
        }
        Ok(lines)
    });
    let lines: Vec<Line> = read.await?;
    let rejected = if list.is_all && parameters.before.is_none() {
        search_rejected(&portal, memory.customer(), &record, &list.search).await
    } else {
        None
    };
    let has_fates = portal.cluster.level() >= level::FATES;
    render(&Page {
        frame: Frame::of(&who, domain.as_str(), "mail"),
        tabs: tabs(&list, &tally),
        about: about(&list, &policy, has_fates),
        buttons: actions::buttons(
            list.state,
            lines.iter().any(|line| line.is_missed),
            actions::may_purge(&portal, domain)?,
        ),
        has_choice: lines.iter().any(|line| list.can_select(line)),
        lines,
        next: found.next.map(|seq| seq.0),
        rejected,
        last: LastAction::of(&parameters),
        list,
    })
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
        messages: if messages > 0 && list.search.is_empty() {
            grouped(messages)
        } else {
            String::new()
        },
    };
    let offered =
        states().filter(|it| [MailState::Queued, list.state].contains(it) || tally.of(*it) > 0);
    let offered = offered.map(|state| tab(state.title(), state, false, tally.of(state)));
    offered
        .chain([tab("All", MailState::Queued, true, 0)])
        .collect()
}

fn about(list: &List, policy: &Policy, has_fates: bool) -> String {
    if list.state.is_finished() && !has_fates {
        return "This list begins when your provider has finished the upgrade of this service."
            .to_owned();
    }
    let kept = kept_undelivered(policy);
    match list.state {
        MailState::Queued | MailState::Refused | MailState::OnHold | MailState::Deleted => {
            String::new()
        }
        MailState::Delivered if policy.delivered_kept_for().is_zero() => {
            "This mail has waited here, and is on your server now. It stays in this list for 3 days.".to_owned()
        }
        MailState::Delivered => kept_delivered(policy),
        MailState::Bounced => format!("This mail was not delivered, and its senders are told. {kept}"),
        MailState::Dropped if list.only_missed => {
            format!("This mail expired, and its senders were not told. {kept}")
        }
        MailState::Dropped => {
            format!("This mail was not delivered, and its senders were not told. {kept}")
        }
        MailState::Discarded => {
            "A person deleted this mail, and its senders were not told. Its content is kept for 24 hours after that."
                .to_owned()
        }
    }
}

/// How long mail that ends undelivered is kept.
pub(crate) fn kept_undelivered(policy: &Policy) -> String {
    if policy.keep_finished.is_zero() {
        return "The content of bounced and dropped mail is not kept.".to_owned();
    }
    let time = span_in_words(policy.keep_finished);
    format!("Bounced and dropped mail is kept for {time}, so that you can have it delivered again.")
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
        let list = List::of("dropped", "yes", " a&\u{fc}\n").unwrap();
        assert_eq!(list.path(), "mail?state=dropped&missed=yes&q=%61%26%C3%BC");
        assert_eq!(List::of("", "yes", "").unwrap().path(), "mail?state=queued");
        assert!(List::of("gone", "", "").is_err());
    }
}
