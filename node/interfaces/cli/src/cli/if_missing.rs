//! `--if-missing`: a command that creates something succeeds without a change if that thing exists.
//!
//! A node refuses to add a domain, a plan or an account twice, and its error says so. Other commands would replace the
//! thing or make a second one, so this file looks for it first. Settings are never compared.

use std::collections::BTreeSet;

use holdfast_admin_proto::{AccountName, Empty, SigningRequest, Token};
use serde_json::json;

use super::{Command, Global};
use crate::access::Access;
use crate::client::{self, Client, answer};
use crate::cluster::Cluster;
use crate::cluster::acme::Acme;
use crate::cluster::recover::Recover;
use crate::cluster::snapshot::{self, Snapshot};
use crate::customers::account::{self, Account};
use crate::domain::Domain;
use crate::drill::{Drill, Schedule};
use crate::failure::{Exit, Failure};
use crate::output::Output;
use crate::status;

const FAILED: &str = "nothing was changed";

pub(crate) async fn run(
    global: &Global,
    command: Command,
    output: Output,
) -> Result<Exit, Failure> {
    if is_new_each_time(&command) {
        eprintln!("warning: --if-missing has no effect, because each run makes something new");
    }
    // `domain apply` is repeatable by itself, and an error means that a part of its file is not applied.
    let is_file = matches!(command, Command::Domain(Domain::Apply(_)));
    let why = match existing(global, &command).await? {
        Some(why) => why,
        None => match crate::dispatch(global, command, output).await {
            Err(failure) if failure.detail.exists && !is_file => failure.why().to_owned(),
            outcome => return outcome,
        },
    };
    let text = format!("It exists already. Nothing was changed.\n  why: {why}");
    let value = json!({"changed": false, "why": why});
    output.result("unchanged/v1", &value, &text)?;
    Ok(Exit::Done)
}

/// What these commands make has no name by which a second run could find it. The data that a restore finds may
/// be that of a rehearsal, or of the cluster that was lost.
fn is_new_each_time(command: &Command) -> bool {
    matches!(
        command,
        Command::Cluster(
            Cluster::Invite { .. }
                | Cluster::RotateCa { .. }
                | Cluster::Recover(Recover::Start { .. })
        ) | Command::Account(Account::Password { .. })
            | Command::Drill(Drill::Run(_))
            | Command::Snapshot(Snapshot::Restore { .. })
    )
}

/// Names the thing that the command would replace or make again, if it exists. What has expired is missing.
async fn existing(global: &Global, command: &Command) -> Result<Option<String>, Failure> {
    let node = || Node::current(global);
    match command {
        Command::Access(Access::Grant { name, .. }) => node().await?.access(name).await,
        Command::Account(Account::Token(account::Token::Add {
            account,
            label,
            scopes,
            ..
        })) => node().await?.token(account, label, scopes).await,
        Command::Cluster(Cluster::Acme(Acme::Use { directory, .. })) => {
            let acme = answer(FAILED, node().await?.client.acme_show(Empty {})).await?;
            let exists = acme.directory.is_some_and(|it| it.url == *directory);
            Ok(exists.then(|| format!("the cluster orders its certificate at {directory}")))
        }
        Command::Cluster(Cluster::Acme(Acme::NewKey { .. })) => {
            let acme = answer(FAILED, node().await?.client.acme_show(Empty {})).await?;
            Ok(acme.next_key.map(|_| "a new key is announced".to_owned()))
        }
        Command::Domain(Domain::Signing(asked)) if asked.new_key => {
            node().await?.signing_key(&asked.name).await
        }
        Command::Domain(Domain::Source(asked)) if asked.url.is_some() => {
            let name = client::by_name(&asked.name);
            let domain = answer(FAILED, node().await?.client.domain_get(name)).await?;
            Ok(domain.source.map(|_| "the domain has a source".to_owned()))
        }
        Command::Drill(Drill::Schedule(Schedule::Set { name, .. })) => {
            let drills = answer(FAILED, node().await?.client.drill_list(Empty {})).await?;
            let exists = drills.schedules.iter().any(|it| it.name == *name);
            Ok(exists.then(|| format!("the schedule {name} exists")))
        }
        Command::Snapshot(Snapshot::Save { file, .. }) => {
            let exists = snapshot::is_complete(file);
            Ok(exists.then(|| format!("{} is a complete backup", file.display())))
        }
        _ => Ok(None),
    }
}

struct Node {
    client: Client,
    now_ms: u64,
}

impl Node {
    /// Fails for a member that is behind: it could miss the thing, and the command would then replace it.
    async fn current(global: &Global) -> Result<Self, Failure> {
        let mut client = client::connect(global).await?;
        let status = status::ask(&mut client).await?;
        let me = status.nodes.iter().find(|node| node.id == status.node_id);
        if me.is_some_and(|me| !me.current || !status.quorum) {
            let why = "this node has no leader or is behind, so it cannot tell what exists";
            return Err(Failure::new(FAILED, why)
                .exit(Exit::Unreachable)
                .fix("try again, or ask another node (--node)"));
        }
        let now_ms = status.now_ms;
        Ok(Self { client, now_ms })
    }

    async fn access(mut self, name: &str) -> Result<Option<String>, Failure> {
        let all = answer(FAILED, self.client.accesses(Empty {})).await?.list;
        let mut valid = all.iter().filter(|it| it.expires_at_ms > self.now_ms);
        let found = valid.find(|it| it.name == name);
        Ok(found.map(|it| format!("{name} has access as {}", it.role)))
    }

    async fn token(
        mut self,
        account: &str,
        label: &str,
        scopes: &[String],
    ) -> Result<Option<String>, Failure> {
        // An empty name would ask for all accounts.
        if account.is_empty() {
            return Ok(None);
        }
        let name = account.to_lowercase();
        let mut pages = answer(FAILED, self.client.account_pages(AccountName { name })).await?;
        let page = client::next(FAILED, &mut pages).await?.unwrap_or_default();
        let mut tokens = page.accounts.iter().flat_map(|it| &it.tokens);
        let found = tokens.find(|it| is_meant(it, label, scopes, self.now_ms));
        Ok(found.map(|it| format!("{account} has the token {}", it.id)))
    }

    async fn signing_key(mut self, domain: &str) -> Result<Option<String>, Failure> {
        let asked = SigningRequest {
            domain: domain.to_owned(),
        };
        let keys = answer(FAILED, self.client.signing_show(asked)).await?.keys;
        let found = keys.iter().find(|key| key.state != "retired");
        Ok(found.map(|key| format!("{domain} has the key {}", key.selector)))
    }
}

/// The label identifies a token. Tokens without a label differ by their scopes.
fn is_meant(token: &Token, label: &str, scopes: &[String], now_ms: u64) -> bool {
    let is_valid = token.expires_at_ms == 0 || token.expires_at_ms > now_ms;
    let has_scopes = BTreeSet::from_iter(&token.scopes) == BTreeSet::from_iter(scopes);
    is_valid && token.label == label && (has_scopes || !label.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_known_by_its_label_or_else_its_scopes_until_it_expires() {
        let finds = |has: &str, label: &str, scopes: &str, now_ms| {
            let token = Token {
                label: has.into(),
                scopes: vec!["read".into(), "mail".into()],
                expires_at_ms: 100,
                ..Token::default()
            };
            let scopes = Vec::from_iter(scopes.split(',').map(str::to_owned));
            is_meant(&token, label, &scopes, now_ms)
        };
        assert!(finds("script", "script", "send", 99));
        assert!(!finds("script", "script", "read,mail", 100));
        assert!(!finds("script", "phone", "read,mail", 99));
        assert!(!finds("script", "", "read,mail", 99));
        assert!(finds("", "", "mail,read", 99));
        assert!(!finds("", "", "read", 99));
    }
}
