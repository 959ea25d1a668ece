//! The lists of a domain's mail, one for each state. `line.rs` has the words of a row, `actions.rs` the buttons.

pub(super) mod actions;
mod line;

use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, Query, State};
use axum::response::Response;
use holdfast_ledger::{Policy, Seq, level, query};
use holdfast_node::mail_search::{State as MailState, Wanted};

use super::{Portal, status};
use crate::find::{Search, find};
use crate::page::{Frame, Problem, duration, grouped, render};
use crate::request::SignedIn;
use crate::summary::until;
use actions::{Button, LastAction};
pub(super) use line::{Line, fate_text};

/// Messages on a page. For each, the node reads the beginning of the body to find the subject.
const PAGE: usize = 25;

const SEARCH_CHARACTERS_MAX: usize = 200;

#[derive(serde::Deserialize, Default)]
pub(super) struct Address {
    #[serde(default)]
    state: String,
    #[serde(default)]
    missed: String,
    #[serde(default)]
    q: String,
    #[serde(default)]
    after: Option<u64>,
    /// The last action, the number of messages that it changed, and their ids if it can be undone.
    #[serde(default)]
    done: String,
    #[serde(default)]
    n: u64,
    #[serde(default)]
    ids: String,
    /// The messages that it left, because their content is gone.
    #[serde(default)]
    gone: u64,
}

/// The list that a page shows, and that its forms lead back to.
struct List {
    state: MailState,
    /// Only mail that expired without a notice, and is not dismissed.
    only_missed: bool,
    search: String,
}

impl List {
    /// By default, the page shows queued mail.
    fn of(state: &str, missed: &str, search: &str) -> Result<Self, Problem> {
        let state = match state {
            "" => MailState::Queued,
            word => named(word)?,
        };
        Ok(Self {
            state,
            only_missed: missed == "yes" && state == MailState::Dropped,
            search: search.trim().chars().take(SEARCH_CHARACTERS_MAX).collect(),
        })
    }

    fn wanted(&self) -> Wanted {
        Wanted {
            states: vec![self.state],
            only_missed: self.only_missed,
            ..Wanted::default()
        }
    }

    /// Its address, below the domain's.
    fn path(&self) -> String {
        let mut path = format!("mail?state={}", self.state.word());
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
#[template(path = "mail.html")]
struct Page {
    frame: Frame,
    tabs: Vec<Tab>,
    list: List,
    /// What the list has, and how long that is kept.
    about: String,
    lines: Vec<Line>,
    next_title: &'static str,
    /// The position of the next page. Empty: this is the last page.
    next: String,
    last: Option<LastAction>,
    buttons: Vec<Button>,
}

struct Tab {
    state: MailState,
    /// Empty: the list is empty.
    messages: String,
}

/// All states, in the order of their lists.
pub(super) fn states() -> impl Iterator<Item = MailState> {
    MailState::OPEN.into_iter().chain(MailState::FINISHED)
}

/// An unknown word is refused, never guessed: the customer may delete what is in the list.
pub(super) fn named(word: &str) -> Result<MailState, Problem> {
    MailState::named(word).ok_or_else(|| {
        let words = states().map(MailState::word).collect::<Vec<_>>().join(", ");
        Problem::BadQuery(format!("`state` must be one of {words}, not {word:?}"))
    })
}

pub(super) async fn list(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
    Query(address): Query<Address>,
) -> Result<Response, Problem> {
    let record = who.domain(&portal, &name)?;
    let list = List::of(&address.state, &address.missed, &address.q)?;
    let search = Search {
        wanted: list.wanted(),
        text: list.search.clone(),
        after: address.after.map(Seq),
        limit: PAGE,
    };
    let found = find(&portal, &record.name, &search).await?;
    let view = portal.cluster.view();
    let policy = query::policy(&view, &record.name)?;
    let tally = status::tally(&portal, &view, &record.name)?;
    // The ledger's time stands still while there are no commands.
    let now = holdfast_cluster::now();
    let next_try = if policy.signed_in_only {
        "when you receive it".to_owned()
    } else {
        until(portal.copies.next_try(&record.name, now), now)
    };
    let lines: Vec<Line> = (found.mail.into_iter())
        .map(|(row, subject)| Line::of(&row, subject, &next_try, now))
        .collect();
    let has_fates = portal.cluster.level() >= level::FATES;
    let is_offered = |state: &MailState| match state {
        _ if *state == list.state || tally.of(*state) > 0 => true,
        MailState::Delivered => has_fates && !policy.keep_delivered.is_zero(),
        _ => has_fates || !state.is_finished(),
    };
    let tab = |state| Tab {
        state,
        messages: match tally.of(state) {
            0 => String::new(),
            messages => grouped(messages),
        },
    };
    render(&Page {
        frame: Frame::of(&who, record.name.as_str(), "mail"),
        tabs: states().filter(is_offered).map(tab).collect(),
        about: about(&list, &policy, has_fates),
        buttons: actions::buttons(list.state, lines.iter().any(|line| line.is_missed)),
        lines,
        next: found.next.map_or_else(String::new, |seq| seq.0.to_string()),
        last: LastAction::of(&address),
        next_title: match list.state {
            state if state.is_finished() => "Can be delivered",
            MailState::Deleted => "Removed for good",
            _ => "Next try",
        },
        list,
    })
}

fn about(list: &List, policy: &Policy, has_fates: bool) -> String {
    if list.state.is_finished() && !has_fates {
        return "This list begins when your operator has finished the upgrade of this service."
            .to_owned();
    }
    let kept = kept_undelivered(policy);
    match list.state {
        MailState::Queued | MailState::Refused | MailState::OnHold | MailState::Deleted => {
            String::new()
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
pub(super) fn kept_undelivered(policy: &Policy) -> String {
    if policy.keep_finished.is_zero() {
        return "The content of bounced and dropped mail is not kept.".to_owned();
    }
    let time = duration(policy.keep_finished);
    format!("Bounced and dropped mail is kept for {time}, so that you can have it delivered again.")
}

/// How long delivered mail is kept.
pub(super) fn kept_delivered(policy: &Policy) -> String {
    if policy.keep_delivered.is_zero() {
        return "Delivered mail is not kept.".to_owned();
    }
    let time = duration(policy.keep_delivered);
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
