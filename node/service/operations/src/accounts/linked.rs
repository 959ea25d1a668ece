//! Accounts whose holders have linked them to an issuer. An issuer replaces only the password.

use std::net::IpAddr;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::customers::account::Account;
use holdfast_ledger::issuer::{IssuerId, Link, Subject};
use holdfast_ledger::{Command, KvError, Refusal, query};
use holdfast_mail::{Domain, Timestamp};

use super::oidc::{Identity, Unvouched};
use super::{Authenticator, FirstFactor, NotSignedIn, SessionKey};
use crate::{Error, Person};

/// An account, and the link through which it signs in.
pub(super) struct Linked {
    pub(super) account: Account,
    pub(super) link: Link,
}

/// A person who returns from an issuer with a verified token.
pub struct Arrival {
    /// `None`: the issuer is the console's.
    pub domain: Option<Domain>,
    pub issuer: IssuerId,
    pub identity: Identity,
    pub begun_at: Timestamp,
    pub from: IpAddr,
}

pub enum Admitted {
    /// The value of the session's cookie.
    Session(String),
    /// The account has a second factor. [`with_code`] takes this ticket.
    NeedsCode(String),
}

#[derive(Debug, thiserror::Error)]
pub enum Refused {
    #[error("{0}")]
    Unvouched(Unvouched),
    #[error(
        "No account is linked to this sign-in. Sign in with your password, and link your account under Single sign-on."
    )]
    NotLinked,
    #[error("This sign-in or this account is linked already. Unlink it first.")]
    Taken,
    #[error("The sign-in was used already.")]
    Used,
    #[error("The account is locked after too many wrong attempts. Wait 15 minutes.")]
    Locked,
    #[error("{0}")]
    Other(Error),
}

impl From<Error> for Refused {
    fn from(error: Error) -> Self {
        match error.reason {
            Some(Refusal::NotLinked) => Self::NotLinked,
            Some(Refusal::SubjectTaken) => Self::Taken,
            Some(Refusal::CodeUsed) => Self::Used,
            Some(Refusal::AccountLocked) => Self::Locked,
            _ => Self::Other(error),
        }
    }
}

impl From<KvError> for Refused {
    fn from(error: KvError) -> Self {
        Self::Other(error.into())
    }
}

/// What the ledger keeps of the claim `sub`.
pub fn subject(sub: &str) -> Subject {
    *blake3::hash(sub.as_bytes()).as_bytes()
}

/// The id of the console's issuer. Another URL or client ends all links and sessions.
pub fn console_issuer(url: &str, client_id: &str) -> IssuerId {
    let hash = blake3::hash(format!("{url}\0{client_id}").as_bytes());
    std::array::from_fn(|at| hash.as_bytes()[at])
}

impl Arrival {
    /// `account` is that of the session which has begun this sign-in, with its password and code.
    pub async fn link(&self, cluster: &Cluster, account: &Account) -> Result<(), Refused> {
        let command = Command::LinkAccount {
            name: account.name.clone(),
            epoch: account.epoch,
            domain: self.domain.clone(),
            issuer: self.issuer,
            subject: self.subject()?,
            begun_at: self.begun_at,
        };
        Ok(self.person(account).execute(cluster, command).await?)
    }

    /// This leaves the count of wrong passwords as it is. Otherwise an issuer could guess them without a limit.
    pub fn sign_in<'a>(
        &'a self,
        cluster: &'a Cluster,
        key: &'a SessionKey,
        browser: &'a str,
    ) -> BoxFuture<'a, Result<Admitted, Refused>> {
        Box::pin(async move {
            let subject = self.subject()?;
            let account = query::linked_account(
                &cluster.view(),
                self.domain.as_ref(),
                &self.issuer,
                &subject,
            )?;
            let account = account.ok_or(Refused::NotLinked)?;
            let person = self.person(&account);
            if account.is_locked_for(&person.from, cluster.time()) {
                return Err(Refused::Locked);
            }
            let command = Command::UseAccountSignIn {
                name: account.name.clone(),
                domain: self.domain.clone(),
                issuer: self.issuer,
                subject,
                begun_at: self.begun_at,
            };
            person.execute(cluster, command).await?;
            let now = holdfast_cluster::now();
            Ok(if account.second_factor.is_some() {
                Admitted::NeedsCode(key.ticket(&account, &self.issuer, browser, now))
            } else {
                Admitted::Session(key.begin_linked(&account, &self.issuer, now))
            })
        })
    }

    fn subject(&self) -> Result<Subject, Refused> {
        self.identity
            .member()
            .map(subject)
            .map_err(Refused::Unvouched)
    }

    fn person(&self, account: &Account) -> Person {
        Person {
            who: account.name.clone(),
            from: self.from.to_string(),
        }
    }
}

pub struct CodeAttempt<'a> {
    pub ticket: &'a str,
    pub browser: &'a str,
    pub code: &'a str,
    pub from: IpAddr,
}

/// The second step of a sign-in. Returns the value of the session's cookie, or `None` if the ticket has ended.
pub async fn with_code(
    cluster: &Cluster,
    authenticator: &Authenticator,
    key: &SessionKey,
    attempt: &CodeAttempt<'_>,
) -> Result<Option<String>, NotSignedIn> {
    let now = holdfast_cluster::now();
    let linked = key.read_ticket(cluster, attempt.ticket, attempt.browser, now);
    let Some(Linked { account, link }) = linked.map_err(super::unreadable)? else {
        return Ok(None);
    };
    authenticator
        .second_factor(
            cluster,
            &account,
            FirstFactor::Passed,
            attempt.code,
            attempt.from,
        )
        .await?;
    Ok(Some(key.begin_linked(&account, &link.issuer, now)))
}

/// Also ends all sessions of the account. `person` is its holder.
pub async fn unlink(cluster: &Cluster, person: &Person, issuer: IssuerId) -> Result<(), Error> {
    let name = person.who.clone();
    person
        .execute(cluster, Command::UnlinkAccount { name, issuer })
        .await
}
