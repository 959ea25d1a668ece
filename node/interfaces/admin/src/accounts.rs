//! The accounts that manage domains, and their tokens.

use std::time::Duration;

use holdfast_admin_proto as wire;
use holdfast_cluster::now;
use holdfast_context::Cluster;
use holdfast_ledger::customers::account::{
    AccessToken, Account, AccountChange, Scopes, account_name,
};
use holdfast_ledger::{Command, Role, query};
use holdfast_operations::Error;
use holdfast_operations::accounts::change::{self, Change, hashed, parse};
use holdfast_operations::accounts::departure::Departure;
use holdfast_operations::accounts::reset::effects::ResetEffects;
use holdfast_operations::accounts::{Enrolment, NewToken};
use holdfast_operations::domains::state::Audience;
use holdfast_reports::ResultStream;

use super::{Call, pages};

const PAGE: usize = 256;

pub(super) async fn set(
    call: &Call,
    request: wire::AccountSetRequest,
) -> Result<wire::AccountSetReply, Error> {
    let cluster = call.cluster()?;
    change::check_role(&cluster, call.role, &request.name)?;
    let departure = Departure::before(&cluster.view(), &request.name)?;
    let reset = (request.password.is_some() && !request.add).then(|| request.name.clone());
    let change = Change {
        name: request.name,
        add: request.add,
        remove: request.remove,
        domains: (request.add || request.set_domains).then_some(request.domains),
        password: request.password,
        may_read: request.may_read,
        may_act: request.may_act,
        send_recipients: request.send_recipients,
        send_bytes: request.send_bytes,
        without_second_factor: request.without_second_factor,
        unlock: request.unlock,
        sign_out: request.sign_out,
    };
    let authenticator = &call.admin.authenticator;
    let password = change::set(&cluster, &call.person, authenticator, change).await?;
    let mut effects = departure.effects(&cluster, Audience::Operator).await?;
    if let Some(name) = reset {
        effects.extend(ResetEffects::read(&cluster, &name).await?.into_sentences());
    }
    Ok(wire::AccountSetReply {
        password,
        second_factor: String::new(),
        effects,
    })
}

/// Adds an account for the console. It has a second factor from the beginning.
pub(super) async fn add_operator(
    call: &Call,
    request: wire::OperatorAddRequest,
) -> Result<wire::AccountSetReply, Error> {
    let name = parse(&request.name)?;
    let role = Role::parse(&request.role)
        .ok_or_else(|| Error::wrong("the roles are viewer, operator and admin"))?;
    let (password, generated) = hashed(&call.admin.authenticator, request.password).await?;
    let Enrolment { secret, uri, .. } = Enrolment::new(&name, "Holdfast console")?;
    call.propose(Command::AddOperator {
        name,
        role,
        password,
        second_factor: secret,
    })
    .await?;
    Ok(wire::AccountSetReply {
        password: generated,
        second_factor: uri,
        effects: Vec::new(),
    })
}

pub(super) fn list(call: &Call) -> Result<wire::AccountList, Error> {
    pages::whole(reader(call.cluster()?)).map(listed)
}

/// All accounts, or the one of that name if there is one.
pub(super) fn in_pages(call: &Call, name: &str) -> Result<ResultStream<wire::AccountList>, Error> {
    let cluster = call.cluster()?;
    if name.is_empty() {
        return Ok(pages::send(reader(cluster), listed));
    }
    let found = query::account(&cluster.view(), &account_name(name))?;
    let found = found.into_iter().map(account_to_wire).collect();
    Ok(pages::from_rows(found, listed))
}

fn listed(accounts: Vec<wire::Account>) -> wire::AccountList {
    let now_ms = now().0;
    wire::AccountList { accounts, now_ms }
}

/// Reads the next accounts at each call, by name.
fn reader(cluster: Cluster) -> impl FnMut() -> Result<Vec<wire::Account>, Error> {
    let mut after: Option<String> = None;
    move || {
        let page = query::accounts(&cluster.view(), after.as_deref(), PAGE)?;
        after = page.last().map(|account| account.name.clone());
        Ok(page.into_iter().map(account_to_wire).collect())
    }
}

pub(super) async fn add_token(
    call: &Call,
    request: wire::TokenAddRequest,
) -> Result<wire::TokenAddReply, Error> {
    let scopes =
        Scopes::from_names(request.scopes.iter().map(String::as_str)).map_err(|other| {
            Error::wrong(format!(
                "{other:?} is not one of read, deliver, mail, settings, send, fetch, links"
            ))
        })?;
    let valid_for = (request.valid_ms > 0).then(|| Duration::from_millis(request.valid_ms));
    let made = NewToken::draw(&request.label, scopes, valid_for, now())?;
    let id = made.token.name();
    call.propose(Command::OfAccount {
        name: account_name(&request.account),
        change: AccountChange::AddToken(made.token),
    })
    .await?;
    Ok(wire::TokenAddReply {
        token: made.text,
        id,
    })
}

pub(super) async fn remove_token(
    call: &Call,
    request: wire::TokenRemoveRequest,
) -> Result<wire::Empty, Error> {
    let name = account_name(&request.account);
    let account = query::account(&call.cluster()?.view(), &name)?;
    let tokens = account.map(|account| account.tokens).unwrap_or_default();
    let token = tokens.iter().find(|token| token.name() == request.id);
    let id = token.map(|token| token.id).ok_or_else(|| {
        Error::not_found(format!(
            "{name} has no token {}; nothing was changed",
            request.id
        ))
    })?;
    let change = AccountChange::RemoveToken(id);
    call.propose(Command::OfAccount { name, change }).await?;
    Ok(wire::Empty {})
}

fn account_to_wire(account: Account) -> wire::Account {
    wire::Account {
        ordered: account.ordered.iter().map(ToString::to_string).collect(),
        role: account
            .role
            .map_or_else(String::new, |role| role.to_string()),
        second_factor: account.second_factor.is_some(),
        may_not_read: !account.may_read,
        may_act: account.may_act,
        has_recovery_address: account.reset_address.is_some(),
        locked_until_ms: account.locked_until.map_or(0, |at| at.0),
        network_locks_ms: account
            .places
            .iter()
            .filter_map(|it| Some(it.locked_until?.0))
            .collect(),
        signed_in_at_ms: account.signed_in_at.map_or(0, |at| at.0),
        name: account.name,
        domains: account.domains.iter().map(ToString::to_string).collect(),
        signed_in_from: account.signed_in_from,
        created_at_ms: account.created_at.0,
        tokens: account.tokens.iter().map(token_to_wire).collect(),
        send_recipients: account.send_limits.recipients,
        send_bytes: account.send_limits.bytes,
    }
}

fn token_to_wire(token: &AccessToken) -> wire::Token {
    wire::Token {
        id: token.name(),
        label: token.label.clone(),
        scopes: token.scopes.names().map(str::to_owned).collect(),
        expires_at_ms: token.expires_at.map_or(0, |at| at.0),
    }
}
