//! Authentication: passwords, codes, sessions and tokens.
//!
//! Every node can sign in every account, and accepts the sessions of other nodes. The browser keeps the session as a
//! text with a keyed hash, and all nodes derive the key from the cluster's own key. Failed sign-ins and used codes must
//! count on all nodes at once, so they go through the Raft log.

pub mod change;
mod codes;
mod cram;
mod credentials;
pub mod departure;
pub mod issuer;
pub mod issuer_check;
pub mod linked;
pub mod oidc;
pub mod operator_token;
mod password;
pub mod reset;
mod session;
pub mod sign_out;
mod token;

use std::net::IpAddr;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster::membership::Behind;
use holdfast_cluster::now;
use holdfast_context::Cluster;
use holdfast_ledger::customers::account::{
    Account, AccountChange, Scopes, account_name, is_account_name,
};
use holdfast_ledger::{Command, KvError, Reply, query};
use holdfast_net::sign_in_limits::{Check, Secret, SignInLimits};
use holdfast_smtp::login::{Login, Proof};
use holdfast_smtp::reply;
use holdfast_system::compute::Pool;
use tokio::time::Instant;

use crate::Person;
pub use codes::{Enrolment, code_fits};
pub use credentials::Credentials;
pub use password::{PASSWORD_BYTES_MAX, PASSWORD_BYTES_MIN};
pub use session::{LINK_TIME, SESSION_TIME, Session, SessionKey, TICKET_TIME};
pub use token::{NewToken, TokenError, bearer};

/// Hashes passwords. A hash takes about 50 ms of a core and 19 MiB, so only two run beside the mail. A longer queue
/// would take more than [`SIGN_IN_TIME_MAX`].
static HASHES: Pool = Pool::new(2, 400);

/// How long a sign-in waits for the hashes of other sign-ins, and then for a quorum.
const SIGN_IN_TIME_MAX: Duration = Duration::from_secs(10);

/// A failed sign-in is answered this long after its beginning. Otherwise the time would show whether the account
/// exists, because only the failure of an existing account goes through the log.
const FAILURE_DELAY: Duration = Duration::from_secs(2);

const QUORUM_POLL: Duration = Duration::from_millis(100);

/// How long a sign-in waits for the earlier ones of the same client.
const TURN_TIME_MAX: Duration = Duration::from_secs(15);

/// Checks passwords, codes and tokens. A node has one.
#[derive(Default)]
pub struct Authenticator {
    clients: SignInLimits,
    /// These are separate, so that a slow issuer delays no password.
    clients_of_issuers: SignInLimits,
}

pub struct Attempt<'a> {
    pub name: &'a str,
    pub password: &'a str,
    /// The code of the second factor. Empty: the client sent none.
    pub code: &'a str,
    pub from: IpAddr,
    pub interface: Interface,
}

/// Where an account signs in. The other interface treats the account as unknown: the answer and its timing say nothing
/// about the password, and attempts do not lock the account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Interface {
    /// The portal, and the ports for programs.
    Customers,
    Console,
}

/// Why a sign-in failed. `Wrong` does not say which field was wrong.
#[derive(Debug, thiserror::Error)]
pub enum NotSignedIn {
    #[error(
        "Sign-in failed. The name, password or code is wrong, or there were too many attempts. After too many attempts, \
         wait 15 minutes."
    )]
    Wrong,
    #[error("There were too many attempts from your address. Wait a minute and try again.")]
    TooOften,
    #[error("Signing in is not possible now: {0}. All mail is safe. Try again in a moment.")]
    Unable(String),
}

impl From<Behind> for NotSignedIn {
    fn from(behind: Behind) -> Self {
        Self::Unable(behind.to_string())
    }
}

impl NotSignedIn {
    /// The answer to AUTH (RFC 4954 section 6).
    pub fn to_reply(&self) -> reply::Reply {
        use reply::Reply;
        match self {
            Self::Wrong => Reply::new(535, 7, 8, "name or secret is wrong"),
            Self::TooOften => Reply::new(454, 7, 0, "too many tries; wait a minute"),
            Self::Unable(why) => Reply::new(454, 7, 0, format!("not now: {why}")),
        }
    }
}

impl Authenticator {
    pub fn sign_in<'a>(
        &'a self,
        cluster: &'a Cluster,
        attempt: &'a Attempt<'_>,
    ) -> BoxFuture<'a, Result<Account, NotSignedIn>> {
        Box::pin(async move { self.by_password(cluster, attempt, None).await })
    }

    /// Like [`Self::sign_in`], for an account that gets `secret` as its second factor. The code is from the new
    /// authenticator, and cannot be used again.
    pub async fn enrol(
        &self,
        cluster: &Cluster,
        attempt: &Attempt<'_>,
        secret: &[u8],
    ) -> Result<Account, NotSignedIn> {
        self.by_password(cluster, attempt, Some(secret)).await
    }

    async fn by_password(
        &self,
        cluster: &Cluster,
        attempt: &Attempt<'_>,
        new: Option<&[u8]>,
    ) -> Result<Account, NotSignedIn> {
        let check = self.admit(cluster, attempt.from, Secret::Password).await?;
        counted(
            check,
            delay_failure(self.identify(cluster, attempt, new)).await,
        )
    }

    async fn identify(
        &self,
        cluster: &Cluster,
        attempt: &Attempt<'_>,
        new: Option<&[u8]>,
    ) -> Result<Account, NotSignedIn> {
        let name = account_name(attempt.name);
        let belongs_here =
            |it: &Account| it.role.is_some() == (attempt.interface == Interface::Console);
        let account = self.find_account(cluster, &name)?.filter(belongs_here);
        let good = self.is_right(account.as_ref(), attempt).await?;
        let until = Instant::now() + SIGN_IN_TIME_MAX;
        let Some(account) = account else {
            // The failure of an existing account waits for a quorum, too.
            while !cluster.has_quorum() {
                if Instant::now() >= until {
                    let why = "no quorum of the nodes can be reached";
                    return Err(NotSignedIn::Unable(why.to_owned()));
                }
                tokio::time::sleep(QUORUM_POLL).await;
            }
            return Err(NotSignedIn::Wrong);
        };
        let step = match (&account.second_factor, new) {
            (Some(secret), None) => code_fits(secret, attempt.code),
            (None, Some(secret)) => code_fits(secret, attempt.code),
            (None, None) => Some(0),
            // The present authenticator must be removed first.
            (Some(_), Some(_)) => None,
        };
        let is_code_guess = good && step.is_none() && !attempt.code.is_empty();
        let first = if is_code_guess {
            FirstFactor::Passed
        } else {
            FirstFactor::Password
        };
        let step = step.filter(|_| good);
        record_attempt(cluster, &account, attempt.from, first, step, until).await?;
        Ok(account)
    }

    /// Checks the code of a person who has shown something else in place of the password. It counts as a sign-in.
    async fn second_factor(
        &self,
        cluster: &Cluster,
        account: &Account,
        first: FirstFactor,
        code: &str,
        from: IpAddr,
    ) -> Result<(), NotSignedIn> {
        let check = self.admit(cluster, from, Secret::Password).await?;
        let step = account
            .second_factor
            .as_ref()
            .and_then(|secret| code_fits(secret, code));
        let until = Instant::now() + SIGN_IN_TIME_MAX;
        counted(
            check,
            delay_failure(record_attempt(cluster, account, from, first, step, until)).await,
        )
    }

    /// Authenticates an SMTP AUTH client by a name and a secret. The secret is a token with the `wanted` scopes, or the
    /// password of an account without a second factor. The credentials are checked again during a long session.
    pub fn program<'a>(
        &'a self,
        cluster: &'a Cluster,
        login: &'a Login,
        from: IpAddr,
        wanted: Scopes,
    ) -> BoxFuture<'a, Result<(Account, Credentials), NotSignedIn>> {
        Box::pin(async move {
            if token::is_token(&login.secret) {
                let check = self.admit(cluster, from, Secret::Token).await?;
                let outcome = match bearer(cluster, &login.secret, wanted, now()) {
                    Ok((account, token)) if account.name == account_name(&login.user) => {
                        let shown = Credentials::token(&account, token.id, wanted);
                        Ok((account, shown))
                    }
                    Err(why @ TokenError::Unreadable) => Err(NotSignedIn::Unable(why.to_string())),
                    Ok(_) | Err(_) => Err(NotSignedIn::Wrong),
                };
                return counted(check, outcome);
            }
            // Without a code, this fails for an account with a second factor.
            let attempt = Attempt {
                name: &login.user,
                password: &login.secret,
                code: "",
                from,
                interface: Interface::Customers,
            };
            let account = self.sign_in(cluster, &attempt).await?;
            let shown = Credentials::password(&account);
            Ok((account, shown))
        })
    }

    /// Like [`Self::program`], with CRAM-MD5. Only tokens work, not passwords.
    pub async fn proof(
        &self,
        cluster: &Cluster,
        proof: &Proof,
        from: IpAddr,
        wanted: Scopes,
    ) -> Result<(Account, Credentials), NotSignedIn> {
        let check = self.admit(cluster, from, Secret::Token).await?;
        let found = self.find_account(cluster, &account_name(&proof.user));
        let outcome = found.and_then(|account| {
            let account = account.ok_or(NotSignedIn::Wrong)?;
            let token = token::proved(&account, proof, wanted, now()).ok_or(NotSignedIn::Wrong)?;
            let shown = Credentials::token(&account, token.id, wanted);
            Ok((account, shown))
        });
        counted(check, outcome)
    }

    /// Runs the redemption of an issuer's code. A client that makes up codes soon causes no more requests.
    pub async fn limit_codes<T>(
        &self,
        from: IpAddr,
        redemption: impl Future<Output = Result<T, oidc::Failure>>,
    ) -> Result<T, oidc::Failure> {
        let turn = self.clients_of_issuers.begin(from, Secret::Token);
        let Ok(Some(check)) = tokio::time::timeout(TURN_TIME_MAX, turn).await else {
            return Err(oidc::Failure::Busy);
        };
        let outcome = redemption.await;
        check.end(matches!(outcome, Err(oidc::Failure::Code(_))));
        outcome
    }

    pub async fn hash(&self, password: &str) -> Result<String, NotSignedIn> {
        let password = password.to_owned();
        run_hash(move || password::hash(&password))
            .await?
            .map_err(NotSignedIn::Unable)
    }

    /// Checks that this node is current, and the client within its rate limit. Call it before reading an account.
    async fn admit(
        &self,
        cluster: &Cluster,
        client: IpAddr,
        secret: Secret,
    ) -> Result<Check<'_>, NotSignedIn> {
        cluster.may_answer_people()?;
        let turn = tokio::time::timeout(TURN_TIME_MAX, self.clients.begin(client, secret));
        turn.await.map_err(|_| busy())?.ok_or(NotSignedIn::TooOften)
    }

    fn find_account(&self, cluster: &Cluster, name: &str) -> Result<Option<Account>, NotSignedIn> {
        if !is_account_name(name) {
            return Ok(None);
        }
        query::account(&cluster.view(), name).map_err(unreadable)
    }

    /// Verifies the password. This takes the same time whether the account exists or not.
    async fn is_right(
        &self,
        account: Option<&Account>,
        attempt: &Attempt<'_>,
    ) -> Result<bool, NotSignedIn> {
        let password = attempt.password.to_owned();
        let hash = account.map(|account| account.password.clone());
        run_hash(move || password::is_right(&password, hash.as_deref())).await
    }
}

/// What a person shows before the code.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FirstFactor {
    /// A password, which may be wrong.
    Password,
    /// The right password, or a sign-in at an issuer.
    Passed,
    /// A valid link for a new password.
    ResetLink,
}

/// Lets the ledger count an attempt. `step` is that of the code, 0 without a second factor, and `None` for a failure.
async fn record_attempt(
    cluster: &Cluster,
    account: &Account,
    from: IpAddr,
    first: FirstFactor,
    step: Option<u64>,
    until: Instant,
) -> Result<(), NotSignedIn> {
    let (name, from) = (account.name.clone(), from.to_string());
    let is_code = first != FirstFactor::Password;
    let has_link = first == FirstFactor::ResetLink;
    let is_locked = if has_link {
        account.are_codes_locked_for(&from, cluster.time())
    } else {
        account.is_locked_for(&from, cluster.time())
    };
    // The ledger would refuse this attempt too, and wrong guesses must not fill the log.
    if is_locked {
        return Err(NotSignedIn::Wrong);
    }
    let change = if is_code {
        AccountChange::Code {
            step: step.unwrap_or(0),
            from: from.clone(),
            has_link,
        }
    } else {
        AccountChange::SignIn {
            good: step.is_some(),
            step: step.unwrap_or(0),
            from: from.clone(),
        }
    };
    let person = Person {
        who: name.clone(),
        from,
    };
    let command = Command::OfAccount { name, change };
    // The ledger refuses a locked account, and a code that was used before.
    match crate::audit::commit(cluster, person.gives(command), until).await {
        Ok(Reply::Done) if step.is_some() => Ok(()),
        Err(error) if error.reason.is_none() => Err(NotSignedIn::Unable(error.why)),
        _ => Err(NotSignedIn::Wrong),
    }
}

/// Only a wrong secret is the client's failure. An answer of a node that is unable says nothing about the secret.
fn counted<T>(check: Check<'_>, outcome: Result<T, NotSignedIn>) -> Result<T, NotSignedIn> {
    check.end(matches!(outcome, Err(NotSignedIn::Wrong)));
    outcome
}

fn busy() -> NotSignedIn {
    NotSignedIn::Unable("too many accounts are signing in".to_owned())
}

/// Only the wait for a thread has a time limit. A hash that has begun is finished, however slow the machine is.
async fn run_hash<T: Send + 'static>(
    hash: impl FnOnce() -> T + Send + 'static,
) -> Result<T, NotSignedIn> {
    let (begin, begun) = tokio::sync::oneshot::channel::<()>();
    let hashed = HASHES.run(move || {
        drop(begin);
        hash()
    });
    tokio::select! {
        hashed = hashed => hashed.map_err(|_| busy()),
        Err(_) = tokio::time::timeout(SIGN_IN_TIME_MAX, begun) => Err(busy()),
    }
}

async fn delay_failure<T>(
    tried: impl Future<Output = Result<T, NotSignedIn>>,
) -> Result<T, NotSignedIn> {
    let answer_at = Instant::now() + FAILURE_DELAY;
    let tried = tried.await;
    if matches!(tried, Err(NotSignedIn::Wrong)) {
        tokio::time::sleep_until(answer_at).await;
    }
    tried
}

fn unreadable(error: KvError) -> NotSignedIn {
    tracing::error!("the accounts cannot be read: {error}");
    NotSignedIn::Unable("the accounts cannot be read".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_time_of_a_failed_sign_in_is_always_the_same() {
        for took in [0, 50, 1_900].map(Duration::from_millis) {
            let begun = Instant::now();
            let wrong = delay_failure(async {
                tokio::time::sleep(took).await;
                Err::<(), _>(NotSignedIn::Wrong)
            });
            assert!(wrong.await.is_err());
            assert_eq!(begun.elapsed(), FAILURE_DELAY);
        }
        let begun = Instant::now();
        assert!(delay_failure(async { Ok(()) }).await.is_ok());
        assert_eq!(begun.elapsed(), Duration::ZERO);
    }
}
