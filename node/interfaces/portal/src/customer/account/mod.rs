//! The page of the account: its password and its tokens.

pub(crate) mod join;
pub(crate) mod recovery;
pub(crate) mod reset;
pub(crate) mod second_factor;
pub(crate) mod sign_in;
pub(crate) mod sign_in_link;
pub(crate) mod sign_out;

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::State;
use axum::response::{IntoResponse, Response};
use holdfast_cluster::now;
use holdfast_ledger::customers::account::{AccessToken, Account, AccountChange, Scopes};
use holdfast_ledger::{Command, query};
use holdfast_mail::Timestamp;
use holdfast_operations::accounts::reset::effects::ResetEffects;
use holdfast_operations::accounts::{
    Attempt, Interface, NewToken, PASSWORD_BYTES_MAX, PASSWORD_BYTES_MIN,
};

use super::session::{Posted, SignedIn};
use crate::Portal;
use crate::page::{Frame, Problem, render};
use crate::web::outcome::carried;
use crate::web::{Done, filters};

const PATH: &str = "/account";

/// The longest life of a token that a customer makes.
const TOKEN_DAYS_MAX: u64 = 366;

/// How long the page lists the effects of a reset. The holder may sign in days after an operator's reset.
const RESET_SHOWN_FOR: Duration = Duration::from_secs(7 * 24 * 3600);

/// What a form carries to the page: that the password was changed or reset, or a new token behind this prefix.
const CHANGED: &str = "changed";
const RESET: &str = "reset";
const TOKEN: &str = "token:";

#[derive(Template)]
#[template(path = "customer/account/account.html")]
struct Page {
    frame: Frame,
    has_totp: bool,
    /// A company sign-in has opened the session.
    is_linked: bool,
    has_new_password: bool,
    /// The new password was set with the old one.
    is_change: bool,
    /// The time and the effects of a recent reset.
    reset: Option<(Timestamp, ResetEffects)>,
    /// It is shown after a new password, because a thief may have set it.
    recovery_address: Option<String>,
    signed_in_at: Option<Timestamp>,
    signed_in_from: String,
    tokens: Vec<AccessToken>,
    /// It is shown only once.
    new_token: Option<String>,
    password_min: usize,
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
) -> Result<Response, Problem> {
    let carried = carried().unwrap_or_default();
    let (account, is_linked) = (&who.session.account, who.session.link.is_some());
    let is_shown =
        |at: &Timestamp| !is_linked && portal.cluster.time().since(*at) < RESET_SHOWN_FOR;
    let reset = match account.reset_at.filter(is_shown) {
        Some(at) => Some((
            at,
            ResetEffects::read(&portal.cluster, &account.name).await?,
        )),
        None => None,
    };
    render(&Page {
        frame: Frame::new(&who, "", "account"),
        has_totp: account.second_factor.is_some(),
        is_linked,
        has_new_password: [CHANGED, RESET].contains(&carried.as_str()) && !is_linked,
        is_change: carried == CHANGED,
        reset,
        recovery_address: account.reset_address.clone(),
        signed_in_at: account.signed_in_at,
        signed_in_from: account.signed_in_from.clone(),
        tokens: account.tokens.clone(),
        new_token: carried.strip_prefix(TOKEN).map(str::to_owned),
        password_min: PASSWORD_BYTES_MIN,
    })
}

fn attempt(posted: &Posted) -> Attempt<'_> {
    Attempt {
        name: &posted.who.session.account.name,
        password: posted.fields.exact("current"),
        code: posted.fields.get("code"),
        from: posted.who.client.0,
        interface: Interface::Customers,
    }
}

/// Checks the current password and code, in case another person uses the open browser. This counts as a sign-in, so the
/// limits for wrong attempts apply.
pub(crate) async fn confirm(portal: &Portal, posted: &Posted) -> Result<(), Problem> {
    let attempt = attempt(posted);
    portal
        .authenticator
        .sign_in(&portal.cluster, &attempt)
        .await?;
    Ok(())
}

pub(crate) fn new_password(new: &str) -> Result<&str, Problem> {
    if !(PASSWORD_BYTES_MIN..=PASSWORD_BYTES_MAX).contains(&new.len()) {
        return Err(Problem::Wrong(format!(
            "a password must have {PASSWORD_BYTES_MIN} to {PASSWORD_BYTES_MAX} characters"
        )));
    }
    Ok(new)
}

pub(crate) async fn password(
    State(portal): State<Arc<Portal>>,
    posted: Posted,
) -> Result<Response, Problem> {
    let new = new_password(posted.fields.exact("new"))?;
    confirm(&portal, &posted).await?;
    let hash = portal.authenticator.hash(new).await?;
    let proved = Account {
        password: hash.clone(),
        ..posted.who.session.account.clone()
    };
    let account = &posted.who.session.account;
    let command = Command::ChangeOwnPassword {
        name: account.name.clone(),
        epoch: account.epoch,
        password: hash,
    };
    portal.change(&posted.who.person(), command).await?;
    let done =
        Done::at(PATH).saying("Your password was changed. All other browsers were signed out.");
    renew_session(&portal, &proved, done.carrying(CHANGED))
}

pub(crate) async fn tokens(
    State(portal): State<Arc<Portal>>,
    posted: Posted,
) -> Result<Response, Problem> {
    let fields = &posted.fields;
    let account = &posted.who.session.account;
    if fields.get("do") == "remove" {
        let asked = fields.get("id");
        // Another tab may have removed it already.
        if let Some(token) = account.tokens.iter().find(|token| token.name() == asked) {
            change(&portal, &posted.who, AccountChange::RemoveToken(token.id)).await?;
        }
        let done = Done::at(PATH).saying("The token was removed. No program can use it any more.");
        return Ok(done.into_response());
    }
    let scopes = Scopes::from_names(fields.all("scope"))
        .map_err(|word| Problem::Wrong(format!("{word:?} is not a permission of tokens")))?;
    if scopes == Scopes::default() {
        return Err(Problem::Wrong("select what the token may do".to_owned()));
    }
    let days: u64 = fields.get("days").parse().unwrap_or(0);
    if !(1..=TOKEN_DAYS_MAX).contains(&days) {
        let text = format!("a token can be valid for 1 to {TOKEN_DAYS_MAX} days");
        return Err(Problem::Wrong(text));
    }
    confirm(&portal, &posted).await?;
    let valid_for = Some(Duration::from_secs(days * 86_400));
    let new = NewToken::draw(fields.get("label"), scopes, valid_for, now())?;
    let id = new.token.id;
    change(&portal, &posted.who, AccountChange::AddToken(new.token)).await?;
    let current = query::account(&portal.cluster.view(), &account.name)?;
    if !current.is_some_and(|it| is_still_proved(account, &it)) {
        change(&portal, &posted.who, AccountChange::RemoveToken(id)).await?;
        return Err(Problem::NotSignedIn);
    }
    let done = Done::at(PATH).carrying(format!("{TOKEN}{}", new.text));
    Ok(done.into_response())
}

async fn change(portal: &Portal, who: &SignedIn, change: AccountChange) -> Result<(), Problem> {
    let name = who.session.account.name.clone();
    let command = Command::OfAccount { name, change };
    portal.change(&who.person(), command).await?;
    Ok(())
}

/// Returns to the account's page, which shows `text`, with a [new session](renew_session).
pub(crate) fn back(portal: &Portal, proved: &Account, text: &str) -> Result<Response, Problem> {
    renew_session(portal, proved, Done::at(PATH).saying(text))
}

/// The change has ended all sessions, so this browser gets a new one. That session has the whole account, so the caller
/// must have checked the password of `proved`. A reset in the meantime leaves this browser signed out.
fn renew_session(portal: &Portal, proved: &Account, done: Done) -> Result<Response, Problem> {
    let current = query::account(&portal.cluster.view(), &proved.name)?;
    let current = current.filter(|it| is_still_proved(proved, it));
    let cookie = sign_in::session_cookie(portal, &current.ok_or(Problem::NotSignedIn)?)?;
    Ok((cookie, done).into_response())
}

/// Whether a password that was right for `proved` still counts. A reset can arrive while a form is being handled.
fn is_still_proved(proved: &Account, current: &Account) -> bool {
    current.password == proved.password && current.created_at == proved.created_at
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::account;

    #[test]
    fn a_checked_password_outlasts_a_new_epoch_but_no_reset_and_no_new_account() {
        let counts_after = |change: fn(&mut Account)| {
            let mut current = account();
            change(&mut current);
            is_still_proved(&account(), &current)
        };
        assert!(counts_after(|it| it.epoch += 1));
        assert!(!counts_after(|it| it.password.push('x')));
        assert!(!counts_after(|it| it.created_at.0 += 1));
    }
}
