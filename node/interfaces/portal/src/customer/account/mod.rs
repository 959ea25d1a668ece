//! The page of the account: password, second factor and tokens.

pub(crate) mod join;
pub(crate) mod recovery;
pub(crate) mod reset;
pub(crate) mod sign_in;
pub(crate) mod sign_in_link;

use std::sync::Arc;
use std::time::Duration;

use askama::Template;
use axum::extract::{Query, State};
use axum::response::{IntoResponse, Redirect, Response};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_cluster::now;
use holdfast_ledger::customers::account::{AccessToken, Account, AccountChange, Scopes};
use holdfast_ledger::{Command, query};
use holdfast_mail::Timestamp;
use holdfast_operations::accounts::reset::effects::ResetEffects;
use holdfast_operations::accounts::{
    Attempt, Enrolment, Interface, NewToken, PASSWORD_BYTES_MAX, PASSWORD_BYTES_MIN, code_fits,
};
use qrcode::QrCode;
use qrcode::render::svg;

use super::session::{Posted, SignedIn};
use crate::Portal;
use crate::page::{Frame, Problem, render};
use crate::web::filters;

/// The longest life of a token that a customer makes.
const TOKEN_DAYS_MAX: u64 = 366;

/// How long the page lists the effects of a reset. The holder may sign in days after an operator's reset.
const RESET_SHOWN_FOR: Duration = Duration::from_secs(7 * 24 * 3600);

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
    /// The result of the last form.
    notice: &'static str,
    /// A new token. It is shown only once.
    new_token: String,
    /// A new TOTP secret that the customer has not confirmed yet.
    offer: Option<TotpOffer>,
    password_min: usize,
}

struct TotpOffer {
    text: String,
    secret: String,
    picture: String,
}

#[derive(serde::Deserialize)]
pub(crate) struct Parameters {
    #[serde(default)]
    done: String,
}

impl Page {
    fn new(who: &SignedIn, account: &Account) -> Self {
        Self {
            frame: Frame::new(who, "", "account"),
            has_new_password: false,
            is_change: false,
            reset: None,
            recovery_address: account.reset_address.clone(),
            is_linked: who.session.link.is_some(),
            has_totp: account.second_factor.is_some(),
            signed_in_at: account.signed_in_at,
            signed_in_from: account.signed_in_from.clone(),
            tokens: account.tokens.clone(),
            notice: "",
            new_token: String::new(),
            offer: None,
            password_min: PASSWORD_BYTES_MIN,
        }
    }
}

pub(crate) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Query(parameters): Query<Parameters>,
) -> Result<Response, Problem> {
    let mut page = Page::new(&who, &who.session.account);
    page.has_new_password =
        matches!(parameters.done.as_str(), "password" | "reset") && !page.is_linked;
    page.is_change = parameters.done == "password";
    let account = &who.session.account;
    let is_recent = |at: &Timestamp| portal.cluster.time().since(*at) < RESET_SHOWN_FOR;
    if let Some(at) = account
        .reset_at
        .filter(is_recent)
        .filter(|_| !page.is_linked)
    {
        page.reset = Some((
            at,
            ResetEffects::read(&portal.cluster, &account.name).await?,
        ));
    }
    page.notice = match parameters.done.as_str() {
        "password" => "Your password was changed. All other browsers were signed out.",
        "reset" => "Your new password is set. All other browsers were signed out.",
        "codes-on" => "From now on, you need a code when you sign in.",
        "codes-off" => "You no longer need a code when you sign in.",
        "unlinked" => "Your account was unlinked. All other browsers were signed out.",
        "removed" => "The token was removed. No program can use it any more.",
        _ => "",
    };
    render(&page)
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
    back(&portal, &proved, "password")
}

/// Manages the second factor: offers a TOTP secret, enables it after a correct code, or disables it.
pub(crate) async fn codes(
    State(portal): State<Arc<Portal>>,
    posted: Posted,
) -> Result<Response, Problem> {
    match posted.fields.get("do") {
        "offer" => offer(&posted.who, None),
        "on" => {
            let secret = URL_SAFE_NO_PAD
                .decode(posted.fields.get("secret"))
                .map_err(|_| Problem::damaged_form())?;
            if code_fits(&secret, posted.fields.get("code")).is_none() {
                return offer(&posted.who, Some(secret));
            }
            // The code is from the new authenticator. It is used up now, so a person who saw it cannot sign in with it.
            let attempt = attempt(&posted);
            let enrolled = portal
                .authenticator
                .enrol(&portal.cluster, &attempt, &secret);
            enrolled.await?;
            let on = AccountChange::SecondFactor(Some(secret));
            change(&portal, &posted.who, on).await?;
            back(&portal, &posted.who.session.account, "codes-on")
        }
        "off" => {
            confirm(&portal, &posted).await?;
            change(&portal, &posted.who, AccountChange::SecondFactor(None)).await?;
            back(&portal, &posted.who.session.account, "codes-off")
        }
        _ => Err(Problem::NotFound),
    }
}

fn offer(who: &SignedIn, secret: Option<Vec<u8>>) -> Result<Response, Problem> {
    let account = &who.session.account;
    let again = secret.is_some();
    let mut page = Page::new(who, account);
    let offered = match secret {
        Some(secret) => Enrolment::from_secret(secret, &account.name, page.frame.provider()),
        None => Enrolment::new(&account.name, page.frame.provider())?,
    };
    let code = QrCode::new(&offered.uri).map_err(Problem::unable)?;
    let drawn = code
        .render::<svg::Color<'_>>()
        .min_dimensions(200, 200)
        .build();
    if again {
        page.notice = "The code is wrong. Nothing was changed. Try again with the next code.";
    }
    let encoded = base64::engine::general_purpose::STANDARD.encode(drawn);
    page.offer = Some(TotpOffer {
        text: offered.text,
        secret: URL_SAFE_NO_PAD.encode(&offered.secret),
        picture: format!("data:image/svg+xml;base64,{encoded}"),
    });
    render(&page)
}

pub(crate) async fn tokens(
    State(portal): State<Arc<Portal>>,
    posted: Posted,
) -> Result<Response, Problem> {
    let fields = &posted.fields;
    let account = &posted.who.session.account;
    if fields.get("do") == "remove" {
        let asked = fields.get("id");
        let token = account.tokens.iter().find(|token| token.name() == asked);
        let id = token.ok_or(Problem::NotFound)?.id;
        change(&portal, &posted.who, AccountChange::RemoveToken(id)).await?;
        return Ok(Redirect::to("/account?done=removed").into_response());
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
    // Read the account again, so that the list shows the new token.
    let current = query::account(&portal.cluster.view(), &account.name)?;
    let Some(current) = current.filter(|it| is_still_proved(account, it)) else {
        change(&portal, &posted.who, AccountChange::RemoveToken(id)).await?;
        return Err(Problem::NotSignedIn);
    };
    let mut page = Page::new(&posted.who, &current);
    page.new_token = new.text;
    render(&page)
}

async fn change(portal: &Portal, who: &SignedIn, change: AccountChange) -> Result<(), Problem> {
    let name = who.session.account.name.clone();
    let command = Command::OfAccount { name, change };
    portal.change(&who.person(), command).await?;
    Ok(())
}

/// Returns to the account's page. The change has ended all sessions, so this browser gets a new one.
/// That session has the whole account, so the caller must have checked the password of `proved`. A reset in the
/// meantime leaves this browser signed out.
pub(crate) fn back(portal: &Portal, proved: &Account, done: &str) -> Result<Response, Problem> {
    let next = format!("/account?done={done}");
    let current = query::account(&portal.cluster.view(), &proved.name)?;
    match current.filter(|it| is_still_proved(proved, it)) {
        Some(account) => sign_in::begin_session(portal, &account, &next),
        None => Ok(Redirect::to(&next).into_response()),
    }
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
