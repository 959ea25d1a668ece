//! The page of an account's recovery address, which gets the links of "Forgot password".

use std::sync::Arc;

use askama::Template;
use axum::extract::State;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_ledger::customers::account::Account;
use holdfast_ledger::{KvError, query};
use holdfast_operations::accounts::reset;

use super::confirm;
use crate::Portal;
use crate::customer::session::{Posted, SignedIn};
use crate::page::{Frame, Problem, render};

pub(crate) const PATH: &str = "/account/recovery";

#[derive(Template)]
#[template(path = "customer/account/recovery.html")]
struct Page {
    frame: Frame,
    is_offered: bool,
    /// A company sign-in has opened the session. It neither sees nor changes the address.
    is_linked: bool,
    is_usable: bool,
    confirmed: Option<String>,
    unconfirmed: Option<String>,
    has_totp: bool,
    /// The addresses that "Remove my address" is about.
    shown: String,
}

/// Whether the account can get a link. `None`: it cannot have a recovery address.
pub(crate) fn is_prepared(portal: &Portal, name: &str) -> Result<Option<bool>, KvError> {
    let view = portal.cluster.view();
    match portal.resets.as_ref().zip(query::account(&view, name)?) {
        Some((resets, account)) if query::may_have_reset(&account) => {
            resets.has_usable_address(&account).map(Some)
        }
        _ => Ok(None),
    }
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
) -> Result<Response, Problem> {
    let account = &who.session.account;
    let prepared = is_prepared(&portal, &account.name)?;
    render(&Page {
        frame: Frame::new(&who, "", "account"),
        shown: addresses(account),
        is_offered: prepared.is_some(),
        is_linked: who.session.link.is_some(),
        is_usable: prepared == Some(true),
        confirmed: account.reset_address.clone(),
        unconfirmed: account.unconfirmed_reset_address.clone(),
        has_totp: account.second_factor.is_some(),
    })
}

fn addresses(account: &Account) -> String {
    let both = [&account.reset_address, &account.unconfirmed_reset_address];
    Vec::from_iter(both.into_iter().flatten().map(String::as_str)).join(" ")
}

pub(crate) async fn change(
    State(portal): State<Arc<Portal>>,
    posted: Posted,
) -> Result<Response, Problem> {
    let resets = portal
        .resets
        .as_ref()
        .filter(|_| posted.who.session.link.is_none())
        .ok_or(Problem::NotFound)?;
    let (person, account) = (posted.who.person(), &posted.who.session.account);
    portal.count_use(&account.name)?;
    match posted.fields.get("do") {
        "set" => {
            let address = reset::address(posted.fields.get("address"))?;
            confirm(&portal, &posted).await?;
            resets.propose_address(&person, account, &address).await?;
        }
        "confirm" => {
            let code = posted.fields.get("mailed");
            resets.confirm_address(&person, account, code).await?;
        }
        "remove" => {
            if posted.fields.get("shown") != addresses(account) {
                return Err(Problem::stale_page());
            }
            confirm(&portal, &posted).await?;
            resets.remove_address(&person, account).await?;
        }
        _ => return Err(Problem::damaged_form()),
    }
    Ok(Redirect::to(PATH).into_response())
}
