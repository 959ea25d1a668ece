//! The accounts that manage domains, and their tokens.

use std::time::Duration;

use holdfast_cluster::now;
use holdfast_ledger::account::{
    AccessToken, Account, AccountChange, Scopes, account_name, is_account_name,
};
use holdfast_ledger::{Command, Refusal, Role, query};
use holdfast_proto::admin as wire;
use tokio::sync::mpsc;
use tonic::Status;

use super::{Admin, broken, domains, pages, refused};
use crate::accounts::{Enrolment, NewToken, PASSWORD_OCTETS_MAX, PASSWORD_OCTETS_MIN};
use crate::cluster::Cluster;

/// Accounts read from the state at a time.
const PAGE: usize = 256;

/// Letters of a generated password. 20 letters have 100 bits, and can be read out over the telephone.
const PASSWORD_LETTERS: usize = 20;

/// Letters that look alike are left out.
const LETTERS: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";

pub(super) async fn set(
    admin: &Admin,
    request: wire::AccountSetRequest,
) -> Result<wire::AccountSetReply, Status> {
    let name = parse(&request.name)?;
    let cluster = admin.cluster()?;
    let domains = request
        .domains
        .iter()
        .map(|name| domains::parse(&cluster, name))
        .collect::<Result<Vec<_>, _>>()?;
    let (hash, generated) = match request.password {
        Some(given) => hashed(admin, given)
            .await
            .map(|(hash, generated)| (Some(hash), generated))?,
        None => (None, String::new()),
    };
    let mut changes = Vec::new();
    if request.add {
        changes.push(AccountChange::Add {
            password: hash.unwrap_or_default(),
            domains,
        });
    } else if request.remove {
        changes.push(AccountChange::Remove);
    } else {
        changes.extend(hash.map(AccountChange::Password));
        changes.extend(request.may_read.map(AccountChange::MayRead));
        if request.set_domains {
            changes.push(AccountChange::Domains(domains));
        }
        if let (Some(recipients), Some(bytes)) = (request.send_recipients, request.send_bytes) {
            changes.push(AccountChange::SendLimits { recipients, bytes });
        } else if request.send_recipients.is_some() || request.send_bytes.is_some() {
            // The other limit stays.
            let known = query::account(&admin.cluster()?.view(), &name).map_err(broken)?;
            let known = known
                .ok_or_else(|| refused(&Refusal::UnknownAccount))?
                .send_limits;
            changes.push(AccountChange::SendLimits {
                recipients: request.send_recipients.unwrap_or(known.recipients),
                bytes: request.send_bytes.unwrap_or(known.bytes),
            });
        }
        for (asked, change) in [
            (
                request.without_second_factor,
                AccountChange::SecondFactor(None),
            ),
            (request.unlock, AccountChange::Unlock),
            (request.sign_out, AccountChange::SignOut),
        ] {
            changes.extend(asked.then_some(change));
        }
    }
    if changes.is_empty() {
        return Err(Status::invalid_argument("there is nothing to change"));
    }
    for change in changes {
        let name = name.clone();
        admin.propose(Command::OfAccount { name, change }).await?;
    }
    Ok(wire::AccountSetReply {
        password: generated,
        second_factor: String::new(),
    })
}

/// Adds an account for the console. It has a second factor from the beginning.
pub(super) async fn add_operator(
    admin: &Admin,
    request: wire::OperatorAddRequest,
) -> Result<wire::AccountSetReply, Status> {
    let name = parse(&request.name)?;
    let role = Role::parse(&request.role).filter(|role| *role <= Role::Operator);
    let role = role.ok_or_else(|| {
        Status::invalid_argument("the roles at the console are viewer and operator")
    })?;
    let (password, generated) = hashed(admin, request.password).await?;
    let Enrolment { secret, uri, .. } =
        Enrolment::new(&name, "Holdfast console").map_err(Status::internal)?;
    admin
        .propose(Command::AddOperator {
            name,
            role,
            password,
            second_factor: secret,
        })
        .await?;
    Ok(wire::AccountSetReply {
        password: generated,
        second_factor: uri,
    })
}

fn parse(text: &str) -> Result<String, Status> {
    Some(account_name(text)).filter(|name| is_account_name(name)).ok_or_else(|| {
        Status::invalid_argument(format!(
            "{text:?} is not a valid account name: letters, digits and ._@+- are allowed, such as ann@example.org"
        ))
    })
}

/// The hash of a password. For an empty one, that of a new password, and this password.
async fn hashed(admin: &Admin, given: String) -> Result<(String, String), Status> {
    if !given.is_empty() && !(PASSWORD_OCTETS_MIN..=PASSWORD_OCTETS_MAX).contains(&given.len()) {
        let why = format!("a password has {PASSWORD_OCTETS_MIN} to {PASSWORD_OCTETS_MAX} letters");
        return Err(Status::invalid_argument(why));
    }
    let generated = if given.is_empty() {
        generate()?
    } else {
        String::new()
    };
    let hash = admin
        .authenticator
        .hash(if given.is_empty() { &generated } else { &given })
        .await;
    Ok((
        hash.map_err(|error| Status::unavailable(error.to_string()))?,
        generated,
    ))
}

pub(super) fn list(admin: &Admin) -> Result<wire::AccountList, Status> {
    pages::whole(reader(admin.cluster()?)).map(listed)
}

/// All accounts, or the one of that name if there is one.
pub(super) fn in_pages(
    admin: &Admin,
    name: &str,
) -> Result<mpsc::Receiver<Result<wire::AccountList, Status>>, Status> {
    let cluster = admin.cluster()?;
    if name.is_empty() {
        return Ok(pages::send(reader(cluster), listed));
    }
    let found = query::account(&cluster.view(), name).map_err(broken)?;
    let found = found.into_iter().map(account_to_wire).collect();
    Ok(pages::of(found, listed))
}

fn listed(accounts: Vec<wire::Account>) -> wire::AccountList {
    let now_ms = now().0;
    wire::AccountList { accounts, now_ms }
}

/// Reads the next accounts at each call, by name.
fn reader(cluster: Cluster) -> impl FnMut() -> Result<Vec<wire::Account>, Status> {
    let mut after: Option<String> = None;
    move || {
        let page = query::accounts(&cluster.view(), after.as_deref(), PAGE).map_err(broken)?;
        after = page.last().map(|account| account.name.clone());
        Ok(page.into_iter().map(account_to_wire).collect())
    }
}

pub(super) async fn add_token(
    admin: &Admin,
    request: wire::TokenAddRequest,
) -> Result<wire::TokenAddReply, Status> {
    let scopes =
        Scopes::from_names(request.scopes.iter().map(String::as_str)).map_err(|other| {
            Status::invalid_argument(format!(
                "{other:?} is not one of read, deliver, mail, settings, send, fetch"
            ))
        })?;
    let valid_for = (request.valid_ms > 0).then(|| Duration::from_millis(request.valid_ms));
    let level = admin.cluster()?.level();
    let made = NewToken::draw(&request.label, scopes, valid_for, now(), level)
        .map_err(Status::internal)?;
    let id = made.token.name();
    admin
        .propose(Command::OfAccount {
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
    admin: &Admin,
    request: wire::TokenRemoveRequest,
) -> Result<wire::Empty, Status> {
    let name = account_name(&request.account);
    let account = query::account(&admin.cluster()?.view(), &name).map_err(broken)?;
    let tokens = account.map(|account| account.tokens).unwrap_or_default();
    let token = tokens.iter().find(|token| token.name() == request.id);
    let id = token.map(|token| token.id).ok_or_else(|| {
        Status::not_found(format!(
            "{name} has no token {}; nothing was changed",
            request.id
        ))
    })?;
    let change = AccountChange::RemoveToken(id);
    admin.propose(Command::OfAccount { name, change }).await?;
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
        locked_until_ms: account.locked_until.map_or(0, |at| at.0),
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

fn generate() -> Result<String, Status> {
    let mut drawn = [0; PASSWORD_LETTERS];
    getrandom::fill(&mut drawn).map_err(|error| Status::internal(error.to_string()))?;
    let letters = drawn.map(|byte| char::from(LETTERS[usize::from(byte) % LETTERS.len()]));
    let groups: Vec<String> = letters.chunks(5).map(String::from_iter).collect();
    Ok(groups.join("-"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generated_password_is_long_and_new() {
        let one = generate().unwrap();
        assert_eq!(one.len(), 23, "{one}");
        assert!(one.len() >= PASSWORD_OCTETS_MIN);
        assert_ne!(one, generate().unwrap());
    }
}
