//! The accounts that are locked after failed sign-ins, and a search for the others.

use std::sync::Arc;

use askama::Template;
use axum::extract::{Query, State};
use holdfast_ledger::customers::account::Account;
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::Timestamp;

use super::Console;
use super::actions::{Action, Button};
use super::page::{Answer, Frame, render};
use super::session::SignedIn;
use crate::web::filters;

const ROWS_MAX: usize = 50;
const READ_AT_ONCE: usize = 256;

/// The domains that a row names.
const DOMAINS_MAX: usize = 3;

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct AccountSearch {
    /// A part of an account's name, or one of its domains. Empty: the locked accounts.
    q: String,
}

#[derive(Template)]
#[template(path = "console/accounts.html")]
struct Page {
    frame: Frame,
    q: String,
    rows: Vec<Row>,
    has_more: bool,
}

struct Row {
    account: Account,
    /// For which networks the account is locked, and until when.
    locks: Vec<(String, Timestamp)>,
    unlock: Button,
}

pub(super) async fn list(
    State(console): State<Arc<Console>>,
    who: SignedIn,
    Query(asked): Query<AccountSearch>,
) -> Answer {
    let now = console.cluster.time();
    let q = asked.q.trim().to_lowercase();
    let page = console.cluster.read_long(move |view| {
        let found = search(view, &q, now)?;
        let has_more = found.len() > ROWS_MAX;
        let rows = found.into_iter().take(ROWS_MAX).map(|account| Row {
            locks: locks(&account, now),
            unlock: Button::new(&who, Action::Unlock(account.name.clone())),
            account,
        });
        Ok(Page {
            frame: Frame::new(&who, "/accounts"),
            q,
            rows: rows.collect(),
            has_more,
        })
    });
    render(&page.await?)
}

/// Stops when it has more accounts than the page shows.
fn search(view: &dyn KvRead, text: &str, now: Timestamp) -> Result<Vec<Account>, KvError> {
    let is_wanted = |account: &Account| {
        if text.is_empty() {
            return !locks(account, now).is_empty();
        }
        let mut domains = account.domains.iter();
        account.name.contains(text)
            || domains.any(|it| it.as_str() == text || it.to_unicode() == text)
    };
    let mut found = Vec::new();
    let mut after: Option<String> = None;
    loop {
        let part = query::accounts(view, after.as_deref(), READ_AT_ONCE)?;
        after = part.last().map(|account| account.name.clone());
        found.extend(part.into_iter().filter(is_wanted));
        if after.is_none() || found.len() > ROWS_MAX {
            return Ok(found);
        }
    }
}

fn locks(account: &Account, now: Timestamp) -> Vec<(String, Timestamp)> {
    let networks = account
        .places
        .iter()
        .map(|it| (it.network.as_str(), it.locked_until));
    let all = [("unfamiliar networks", account.locked_until)]
        .into_iter()
        .chain(networks);
    all.filter_map(|(network, until)| {
        let until = until.filter(|until| now < *until)?;
        Some((network.to_owned(), until))
    })
    .collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdfast_fixtures::ledger::{TestState, domain};
    use holdfast_ledger::customers::account::{AccountChange, FAILURES_MAX};
    use holdfast_ledger::{Command, level};

    use super::*;

    #[test]
    fn an_account_that_is_locked_for_one_network_is_listed_until_the_lock_ends() {
        let mut state = TestState::at_level(level::NEWEST);
        state.add("a.example");
        let mut change = |name: &str, change| {
            let name = name.to_owned();
            state.enter(Command::OfAccount { name, change });
        };
        for name in ["ann", "bob"] {
            let (password, domains) = (String::new(), vec![domain("a.example")]);
            change(name, AccountChange::Add { password, domains });
        }
        for _ in 0..FAILURES_MAX {
            let from = "192.0.2.1".to_owned();
            change(
                "bob",
                AccountChange::SignIn {
                    good: false,
                    step: 0,
                    from,
                },
            );
        }
        let names = |text: &str, now| {
            Vec::from_iter(
                search(&state.kv, text, now)
                    .unwrap()
                    .into_iter()
                    .map(|it| it.name),
            )
        };
        assert_eq!(names("", state.now), ["bob"]);
        assert_eq!(names("an", state.now), ["ann"]);
        assert_eq!(names("a.example", state.now), ["ann", "bob"]);
        assert!(names("", state.now.plus(Duration::from_secs(86_400))).is_empty());
    }
}
