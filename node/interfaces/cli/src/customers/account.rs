//! `holdfast account …`: customers' accounts for the portal, and their tokens.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use holdfast_admin_proto::{
    Account as Shown, AccountList, AccountName, AccountSetRequest, OperatorAddRequest,
    TokenAddRequest, TokenRemoveRequest,
};
use holdfast_operations::domains::settings::parse_size;
use holdfast_operations::domains::state::quota::Limit;
use serde_json::json;

use crate::cli::{Global, values};
use crate::client::{self, Client, Pages};
use crate::failure::{Exit, Failure};
use crate::output::confirm::{Stake, confirmed};
use crate::output::{self, Now, Output};

const ADD: &str = r#"Example:
  holdfast account add ann@example.org --domain example.org"#;

const TOKEN_ADD: &str = r#"Example:
  holdfast account token add ann@example.org --scope read,deliver --label "backup script""#;

#[derive(Debug, Subcommand)]
pub(crate) enum Account {
    /// Create an account, and print its new password
    #[command(after_help = ADD)]
    Add {
        /// Letters, digits and ._@+-, preferably an email address
        name: String,
        /// A domain that the account manages; can be repeated
        #[arg(long = "domain", value_name = "DOMAIN", value_delimiter = ',')]
        domains: Vec<String>,
        /// Create an operator's account for the console, with a second factor. viewer: read only; operator: also drills
        /// and actions; admin: also downloads of mail
        #[arg(long, value_name = "ROLE", value_parser = ["viewer", "operator", "admin"], conflicts_with = "domains")]
        console: Option<String>,
        /// Read the password from this file instead
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
    },
    /// Change an account's domains, rights and sending limits, or turn off its second factor
    Set {
        /// Name in `account list`
        name: String,
        /// The account's domains from now on; `none` for no domain
        #[arg(long = "domain", value_name = "DOMAIN", value_delimiter = ',')]
        domains: Vec<String>,
        /// Turn off the second factor, for a customer who lost the device
        #[arg(long)]
        without_second_factor: bool,
        /// Whether the account can read mail, create sign-in links for inboxes, and fetch or receive mail [unless set:
        /// yes]
        #[arg(long, value_name = "yes|no", value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true)]
        may_read: Option<bool>,
        /// Whether a console operator can use its actions: deliver, check, pause, hold, drain, unlock
        #[arg(long, value_name = "yes|no", value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true)]
        may_act: Option<bool>,
        /// Recipients that the account can send to in an hour; 0 for the default, 1000
        #[arg(long, value_name = "N")]
        send_recipients: Option<u64>,
        /// Mail that the account can send in an hour, such as 500M; 0 for the default, 1G
        #[arg(long, value_name = "SIZE", value_parser = size_or_default)]
        send_bytes: Option<u64>,
    },
    /// Reset an account's password; this ends its sessions, tokens, sign-in links, company sign-ins and recovery address
    Password {
        /// Name in `account list`
        name: String,
        /// Read the password from this file [default: generate one and print it]
        #[arg(long, value_name = "FILE")]
        password_file: Option<PathBuf>,
    },
    /// Unlock an account that was locked after too many failed sign-ins
    Unlock {
        /// Name in `account list`
        name: String,
    },
    /// End all sessions of an account
    SignOut {
        /// Name in `account list`
        name: String,
    },
    /// Remove an account, with its sessions and tokens
    #[command(alias = "delete")]
    Remove {
        /// Name in `account list`
        name: String,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// List all accounts, with their domains and last sign-ins
    List,
    /// Manage an account's tokens, which programs use for the HTTP API, and to send and fetch mail
    #[command(subcommand)]
    Token(Token),
}

#[derive(Debug, Subcommand)]
pub(crate) enum Token {
    /// Create a token, and print it once
    #[command(after_help = TOKEN_ADD)]
    Add {
        /// Name in `account list`
        account: String,
        /// A note that says what the token is for
        #[arg(
            long,
            value_name = "TEXT",
            default_value = "",
            hide_default_value = true
        )]
        label: String,
        /// What the token can do: read, deliver, mail, settings, send, fetch, links
        #[arg(
            long = "scope",
            value_name = "SCOPE",
            value_delimiter = ',',
            required = true
        )]
        scopes: Vec<String>,
        /// How long the token is valid [default: until it is removed]
        #[arg(long = "valid", value_name = "TIME", value_parser = values::duration_ms)]
        valid_ms: Option<u64>,
    },
    /// List an account's tokens
    List {
        /// Name in `account list`
        account: String,
    },
    /// Remove a token; it stops working at once
    Remove {
        /// Name in `account list`
        account: String,
        /// Id in `account token list`
        id: String,
    },
}

/// Zero stands for the default.
fn size_or_default(text: &str) -> Result<u64, String> {
    match text {
        "0" => Ok(0),
        _ => parse_size(text),
    }
}

pub(crate) async fn run(
    global: &Global,
    command: Account,
    output: Output,
) -> Result<Exit, Failure> {
    let mut client = client::connect(global).await?;
    match command {
        Account::Add {
            name,
            console: Some(role),
            password_file,
            ..
        } => {
            let request = OperatorAddRequest {
                name,
                role,
                password: password(password_file.as_deref())?,
            };
            add_operator(&mut client, request, output).await?;
        }
        Account::Add {
            name,
            domains,
            password_file,
            console: None,
        } => {
            let request = AccountSetRequest {
                name: name.clone(),
                add: true,
                password: Some(password(password_file.as_deref())?),
                domains,
                ..AccountSetRequest::default()
            };
            let sentence = format!("Account {name} added.");
            set(&mut client, &name, request, "added", &sentence, output).await?;
        }
        Account::Set {
            name,
            domains,
            without_second_factor,
            may_read,
            may_act,
            send_recipients,
            send_bytes,
        } => {
            let request = AccountSetRequest {
                name: name.clone(),
                set_domains: !domains.is_empty(),
                // `none` cannot be the name of a domain.
                domains: if domains == ["none"] { vec![] } else { domains },
                without_second_factor,
                may_read,
                may_act,
                send_recipients,
                send_bytes,
                ..AccountSetRequest::default()
            };
            let may_send = send_bytes
                .filter(|bytes| *bytes > 0)
                .map(|bytes| format!(" It can send {} an hour.", output::bytes(bytes)));
            let sentence = format!("Account {name} changed.{}", may_send.unwrap_or_default());
            set(&mut client, &name, request, "changed", &sentence, output).await?;
            output.warn(Limit::Sending.warning(send_bytes));
        }
        Account::Password {
            name,
            password_file,
        } => {
            let request = AccountSetRequest {
                name: name.clone(),
                password: Some(password(password_file.as_deref())?),
                ..AccountSetRequest::default()
            };
            let sentence = format!("{name} has a new password. All its sessions have ended.");
            set(&mut client, &name, request, "changed", &sentence, output).await?;
        }
        Account::Unlock { name } => {
            let request = AccountSetRequest {
                name: name.clone(),
                unlock: true,
                ..AccountSetRequest::default()
            };
            let sentence = format!("{name} can sign in again.");
            set(&mut client, &name, request, "unlocked", &sentence, output).await?;
        }
        Account::SignOut { name } => {
            let request = AccountSetRequest {
                name: name.clone(),
                sign_out: true,
                ..AccountSetRequest::default()
            };
            let sentence = format!("All sessions of {name} have ended. Its tokens still work.");
            set(&mut client, &name, request, "signed out", &sentence, output).await?;
        }
        Account::Remove { name, yes } => {
            let follows = format!(
                "{name} cannot sign in any more, and its tokens stop working. The sign-in links that it created are \
                 revoked, and single sign-on is turned off if it set that up. Private addresses that it has entered \
                 get no sign-in links until another account keeps them. The account cannot be restored."
            );
            if !yes
                && !confirmed(
                    &format!("the account {name} was not removed"),
                    &follows,
                    Stake::NoMail,
                )?
            {
                output.line("Nothing was changed.")?;
                return Ok(Exit::Done);
            }
            let request = AccountSetRequest {
                name: name.clone(),
                remove: true,
                ..AccountSetRequest::default()
            };
            let sentence = format!("Account {name} removed, with its sessions and tokens.");
            set(&mut client, &name, request, "removed", &sentence, output).await?;
        }
        Account::List => list(&mut client, output).await?,
        Account::Token(command) => token(&mut client, command, output).await?,
    }
    Ok(Exit::Done)
}

/// Reads the password from the file. Without a file the password is empty, and the node generates one.
fn password(file: Option<&Path>) -> Result<String, Failure> {
    let Some(file) = file else {
        return Ok(String::new());
    };
    let text = std::fs::read_to_string(file)
        .map_err(|error| Failure::new(format!("{} cannot be read", file.display()), error))?;
    match text.trim_end_matches(['\r', '\n']) {
        "" => Err(Failure::new(
            format!("{} has no password", file.display()),
            "the file is empty",
        )),
        password => Ok(password.to_owned()),
    }
}

async fn set(
    client: &mut Client,
    name: &str,
    request: AccountSetRequest,
    done: &str,
    sentence: &str,
    output: Output,
) -> Result<(), Failure> {
    let failed = format!("the account {name} was not {done}");
    let domains = request.domains.join(", ");
    let asked = client::answer(&failed, client.account_set(request)).await;
    let asked = asked.map_err(|failure| failure.about("account", name).about("domain", &domains));
    let reply = asked?;
    let generated = output::non_empty(&reply.password);
    if generated.is_some() {
        // Standard output has only the password, for $(...).
        output.remark(&format!("{sentence} Password, shown once:"));
    }
    let value =
        json!({"name": name, "done": done, "password": generated, "effects": reply.effects});
    output.result("account-set/v1", &value, generated.unwrap_or(sentence))?;
    let effects = reply.effects.iter().map(|it| output::plain(it));
    if generated.is_some() {
        effects.for_each(|it| output.remark(&it));
    } else if !output.is_json() {
        output.lines(&Vec::from_iter(effects))?;
    }
    Ok(())
}

async fn add_operator(
    client: &mut Client,
    request: OperatorAddRequest,
    output: Output,
) -> Result<(), Failure> {
    let name = request.name.clone();
    let failed = format!("the account {name} was not added");
    let made = client::answer(&failed, client.operator_add(request)).await?;
    let password = Some(made.password).filter(|it| !it.is_empty());
    if output.is_json() {
        let value = json!({"name": name, "done": "added", "password": password, "second_factor": made.second_factor});
        return output.json("account-set/v1", &value);
    }
    eprintln!("Account {name} added for the console. This is shown once:");
    if let Some(password) = password {
        output.line(format!("password: {password}"))?;
    }
    output.line(format!("for the authenticator: {}", made.second_factor))
}

async fn list(client: &mut Client, output: Output) -> Result<(), Failure> {
    let failed = "the accounts could not be read";
    let columns = ["NAME", "DOMAINS", "STATE", "2FA", "TOKENS", "LAST SIGN-IN"];
    let mut list = output.list("account/v1", &columns, &["TOKENS"]);
    let mut pages = accounts(client, "", failed).await?;
    while let Some(page) = pages.next(failed).await? {
        for account in &page.accounts {
            list.add(|| as_json(account), row(account, Now(page.now_ms)))?;
        }
    }
    list.end("No account yet. Add one: holdfast account add NAME --domain DOMAIN")
}

/// All accounts, or only the one with this name.
async fn accounts(
    client: &mut Client,
    name: &str,
    failed: &str,
) -> Result<Pages<AccountList>, Failure> {
    let name = name.to_owned();
    client::pages(failed, client.account_pages(AccountName { name })).await
}

fn row(account: &Shown, now: Now) -> [String; 6] {
    let age = now.age(account.signed_in_at_ms);
    [
        account.name.clone(),
        match account.role.as_str() {
            "" => {
                let ordered = account
                    .ordered
                    .iter()
                    .map(|name| format!("{name} (unproven)"));
                account
                    .domains
                    .iter()
                    .cloned()
                    .chain(ordered)
                    .collect::<Vec<_>>()
                    .join(", ")
            }
            "operator" if !account.may_act => "(console operator, only drills)".to_owned(),
            role => format!("(console {role})"),
        },
        lock_state(account, now),
        if account.second_factor { "yes" } else { "no" }.to_owned(),
        account.tokens.len().to_string(),
        match account.signed_in_at_ms {
            0 => "never".to_owned(),
            _ => format!("{age} ago from {}", output::plain(&account.signed_in_from)),
        },
    ]
}

fn lock_state(account: &holdfast_admin_proto::Account, now: Now) -> String {
    if !now.is_past(account.locked_until_ms) {
        return format!("locked for {}", now.until(account.locked_until_ms));
    }
    let locks = account.network_locks_ms.iter();
    match locks.filter(|until| !now.is_past(**until)).count() {
        0 => "active".to_owned(),
        networks => format!("locked for {}", output::count(networks as u64, "network")),
    }
}

async fn token(client: &mut Client, command: Token, output: Output) -> Result<(), Failure> {
    match command {
        Token::Add {
            account,
            label,
            scopes,
            valid_ms,
        } => {
            let request = TokenAddRequest {
                account: account.clone(),
                label,
                scopes,
                valid_ms: valid_ms.unwrap_or(0),
            };
            let failed = "no token was created";
            let made = client::answer(failed, client.token_add(request)).await?;
            // Standard output has only the token, for $(...).
            output.remark(&format!("Token {}, shown once:", made.id));
            let value = json!({"account": account, "id": made.id, "token": made.token});
            output.result("token-add/v1", &value, &made.token)
        }
        Token::List { account } => {
            let failed = "the tokens could not be read";
            let mut pages = accounts(client, &account, failed).await?;
            let page = pages.next(failed).await?;
            let found = page.and_then(|page| page.accounts.into_iter().next());
            let mut list = output.list("token/v1", &["ID", "LABEL", "SCOPES", "EXPIRES"], &[]);
            let Some(found) = found else {
                let text = format!("No account {account:?}. See: holdfast account list");
                return Err(Failure::new(text, "").exit(Exit::NotFound));
            };
            for token in &found.tokens {
                let row = [
                    token.id.clone(),
                    output::plain(&token.label),
                    token.scopes.join(", "),
                    match token.expires_at_ms {
                        0 => "never".to_owned(),
                        at => output::rfc3339(at).unwrap_or_default(),
                    },
                ];
                list.add(|| token_json(token), row)?;
            }
            list.end(&format!("{account} has no token."))
        }
        Token::Remove { account, id } => {
            let failed = "the token was not removed";
            let request = TokenRemoveRequest {
                account: account.clone(),
                id: id.clone(),
            };
            client::answer(failed, client.token_remove(request)).await?;
            let value = json!({"account": account, "id": id});
            let text = format!("Token {id} removed. It does not work any more.");
            output.result("token-remove/v1", &value, &text)
        }
    }
}

fn as_json(account: &Shown) -> serde_json::Value {
    json!({
        "name": account.name,
        "domains": account.domains,
        "ordered": account.ordered,
        "console": output::non_empty(&account.role),
        "second_factor": account.second_factor,
        "may_read": !account.may_not_read,
        "may_act": account.may_act,
        "has_recovery_address": account.has_recovery_address,
        "locked_until": output::time(account.locked_until_ms),
        "signed_in_at": output::time(account.signed_in_at_ms),
        "signed_in_from": account.signed_in_from,
        "created_at": output::time(account.created_at_ms),
        "send_recipients": account.send_recipients,
        "send_bytes": account.send_bytes,
        "tokens": account.tokens.iter().map(token_json).collect::<Vec<_>>(),
    })
}

fn token_json(token: &holdfast_admin_proto::Token) -> serde_json::Value {
    json!({
        "id": token.id,
        "label": token.label,
        "scopes": token.scopes,
        "expires_at": output::time(token.expires_at_ms),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limit_is_a_size_or_zero_for_the_default() {
        assert_eq!(size_or_default("500M"), Ok(500_000_000));
        assert_eq!(size_or_default("0"), Ok(0));
        assert!(size_or_default("much").is_err());
    }
}
