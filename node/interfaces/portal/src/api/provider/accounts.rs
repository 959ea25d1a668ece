//! The routes that manage customers' accounts. They hide operators' accounts.

use std::collections::BTreeSet;
use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use holdfast_ledger::customers::account::{self, account_name};
use holdfast_ledger::{Command, query};
use holdfast_mail::Domain;
use holdfast_operations::accounts::LINK_TIME;
use holdfast_operations::accounts::change::{self, Change};
use holdfast_operations::accounts::operator_token::{ACCOUNTS, READ, SIGN_IN};
use holdfast_operations::{Error, Kind, Person};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Operator, Owner, Reference, Removal, page_size, removal};
use crate::Portal;
use crate::api::failure::Failure;
use crate::api::{JsonBody, NoBody, Page, Time, time};
use crate::web::Problem;

#[derive(Serialize, JsonSchema)]
pub(super) struct Account {
    name: String,
    /// Also those that have not proven themselves yet.
    domains: BTreeSet<String>,
    second_factor: bool,
    signed_in_at: Option<Time>,
    created_at: Time,
}

impl From<account::Account> for Account {
    fn from(account: account::Account) -> Self {
        Self {
            domains: account
                .domains
                .iter()
                .chain(&account.ordered)
                .map(|it| it.own_name().to_string())
                .collect(),
            name: account.name,
            second_factor: account.second_factor.is_some(),
            signed_in_at: time(account.signed_in_at),
            created_at: account.created_at.into(),
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct AccountList {
    accounts: Vec<Account>,
    /// For the next page. A page may be short although more follow.
    after: Option<String>,
}

/// If the account exists with the same domains, this is a repetition and changes nothing. With others, the answer is 409.
#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = serde_json::json!({"name": "ann@example.org", "domains": ["example.org"], "reference": "4711"}))]
pub(super) struct NewAccount {
    name: String,
    #[schemars(length(min = 1))]
    domains: Vec<String>,
    /// That of the order of these domains. Empty for domains that an operator has added.
    reference: Reference,
    /// Without one, only a sign-in link leads into the account.
    password: Option<String>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AccountChange {
    /// All from now on. With a `reference`, the new ones must be that order's.
    domains: Option<Vec<String>>,
    /// Ends all sessions.
    password: Option<String>,
    /// For a customer who has lost the device.
    remove_second_factor: Option<bool>,
    unlock: Option<bool>,
    sign_out: Option<bool>,
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Owners {
    /// The request is only for the order with this reference. New domains must be its own.
    reference: Option<String>,
    /// Required for a new order: the reference of an earlier one that the account has. If it has no domain, of one that it had.
    account_reference: Option<String>,
}

#[derive(Serialize, JsonSchema)]
pub(super) struct SignInLink {
    url: String,
    expires_at: Time,
}

pub(super) async fn list(
    State(portal): State<Arc<Portal>>,
    who: Operator<READ, Page>,
) -> Result<Json<AccountList>, Failure> {
    let limit = page_size(who.query.limit);
    let page = query::accounts(&portal.cluster.view(), who.query.after.as_deref(), limit)?;
    Ok(Json(AccountList {
        after: page.get(limit - 1).map(|last| last.name.clone()),
        accounts: page
            .into_iter()
            .filter(|it| it.role.is_none())
            .map(Account::from)
            .collect(),
    }))
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    who: Operator<READ, Owner>,
    Path(name): Path<String>,
) -> Result<Json<Account>, Failure> {
    let account = customer(&portal, &name)?;
    who.query.check_account(&portal, &account)?;
    Ok(Json(account.into()))
}

pub(super) async fn add(
    State(portal): State<Arc<Portal>>,
    who: Operator<ACCOUNTS>,
    JsonBody(new): JsonBody<NewAccount>,
) -> Result<Json<Account>, Failure> {
    // The domains are the only way to tell a repeated request from another customer with the same account name.
    if new.domains.is_empty() {
        return Err(Problem::Wrong("a new account needs a domain".to_owned()).into());
    }
    let reference = Some(new.reference.into());
    let owner = Owner { reference };
    new.domains
        .iter()
        .try_for_each(|name| owner.check(&portal, name))?;
    let wanted = new.domains.iter().filter_map(|it| Domain::parse(it).ok());
    let wanted: BTreeSet<String> = wanted.map(|it| it.to_string()).collect();
    let request = Change {
        name: new.name.clone(),
        add: true,
        password: Some(non_empty(new.password)?.unwrap_or_default()),
        domains: Some(new.domains),
        ..Change::default()
    };
    let added = set(&portal, &who.person, request).await;
    match (added, customer(&portal, &new.name).map(Account::from)) {
        (Ok(_), account) => Ok(Json(account?)),
        (Err(error), Ok(account)) if error.kind == Kind::Exists && account.domains == wanted => {
            Ok(Json(account))
        }
        (Err(error), _) => Err(error.into()),
    }
}

pub(super) async fn change(
    State(portal): State<Arc<Portal>>,
    who: Operator<ACCOUNTS, Owners>,
    Path(name): Path<String>,
    JsonBody(change): JsonBody<AccountChange>,
) -> Result<Json<Account>, Failure> {
    let stored = customer(&portal, &name)?;
    let account = Account::from(stored.clone());
    let order = Owner {
        reference: who.query.reference,
    };
    let wanted = change
        .domains
        .iter()
        .flatten()
        .filter_map(|it| Domain::parse(it).ok());
    let wanted = BTreeSet::from_iter(wanted.map(|it| it.to_string()));
    wanted
        .difference(&account.domains)
        .try_for_each(|name| order.check(&portal, name))?;
    // If the request is repeated, the account has the new order already, and may have lost the earlier order.
    let has_joined = order.reference.is_some() && !order.split(&portal, &stored)?.0.is_empty();
    // Forms send an empty reference to mean none. Taken literally, it would match every account with a domain that an
    // operator has added.
    match who.query.account_reference.filter(|it| !it.is_empty()) {
        reference @ Some(_) if !has_joined => {
            Owner { reference }.check_account(&portal, &stored)?
        }
        _ => order.check_account(&portal, &stored)?,
    }
    let request = Change {
        name: account.name.clone(),
        domains: change.domains,
        password: non_empty(change.password)?,
        without_second_factor: change.remove_second_factor.unwrap_or(false),
        unlock: change.unlock.unwrap_or(false),
        sign_out: change.sign_out.unwrap_or(false),
        ..Change::default()
    };
    set(&portal, &who.person, request).await?;
    Ok(Json(customer(&portal, &name)?.into()))
}

pub(super) async fn remove(
    State(portal): State<Arc<Portal>>,
    who: Operator<ACCOUNTS, Owner>,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<Removal>, Failure> {
    let account = match customer(&portal, &name) {
        Err(failure) if failure.status == StatusCode::NOT_FOUND => {
            return Ok(Json(Removal { removed: false }));
        }
        account => account?,
    };
    let (own, others) = who.query.split(&portal, &account)?;
    if own.is_empty() && !others.is_empty() && who.query.was_in(&account) {
        // A repeated request: the order's domains were removed from the account already.
        return Ok(Json(Removal { removed: false }));
    }
    who.query.check_account(&portal, &account)?;
    let mut request = Change {
        name: account.name,
        ..Change::default()
    };
    if others.is_empty() {
        request.remove = true;
        return removal(set(&portal, &who.person, request).await);
    }
    // Other orders still need the account.
    request.domains = Some(others.iter().map(Domain::to_string).collect());
    set(&portal, &who.person, request).await?;
    Ok(Json(Removal { removed: false }))
}

pub(super) async fn link(
    State(portal): State<Arc<Portal>>,
    who: Operator<SIGN_IN, Owner>,
    Path(name): Path<String>,
    _: NoBody,
) -> Result<Json<SignInLink>, Failure> {
    let account = customer(&portal, &name)?;
    who.query.check_account(&portal, &account)?;
    let name = account.name.clone();
    portal
        .change(&who.person, Command::MakeSignInLink { account: name })
        .await?;
    let now = portal.cluster.time();
    Ok(Json(SignInLink {
        url: format!(
            "{}/enter?code={}",
            portal.url(),
            portal.session_key()?.link(&account, now)
        ),
        expires_at: now.plus(LINK_TIME).into(),
    }))
}

async fn set(portal: &Portal, person: &Person, change: Change) -> Result<String, Error> {
    change::set(&portal.cluster, person, &portal.authenticator, change).await
}

fn customer(portal: &Portal, name: &str) -> Result<account::Account, Failure> {
    let account = query::account(&portal.cluster.view(), &account_name(name))?;
    account
        .filter(|it| it.role.is_none())
        .ok_or_else(|| Failure {
            reason: Some("unknown_account"),
            ..Failure::new(StatusCode::NOT_FOUND, "No such account.".to_owned())
        })
}

/// Rejects an empty password. The operation would generate a random one, which this API never shows.
fn non_empty(password: Option<String>) -> Result<Option<String>, Problem> {
    match password.as_deref() {
        Some("") => Err(Problem::Wrong("the password is empty".to_owned())),
        _ => Ok(password),
    }
}
