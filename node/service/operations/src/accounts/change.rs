//! Adds, changes and removes accounts, for operators and billing systems.

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::customers::account::{AccountChange, account_name, is_account_name};
use holdfast_ledger::{Command, Refusal, Role, query};

use super::{Authenticator, PASSWORD_BYTES_MAX, PASSWORD_BYTES_MIN};
use crate::domains::names;
use crate::{Error, Person};

/// Letters of a generated password. 20 letters have 100 bits, and can be read out over the telephone.
const PASSWORD_LETTERS: usize = 20;

/// Letters that look alike are left out.
const LETTERS: &[u8; 32] = b"abcdefghijkmnpqrstuvwxyz23456789";

/// A change of one account. A field that is `None` or `false` changes nothing.
#[derive(Default)]
pub struct Change {
    pub name: String,
    /// The account is new, with a password and domains.
    pub add: bool,
    pub remove: bool,
    pub domains: Option<Vec<String>>,
    /// An empty password asks for a generated one.
    pub password: Option<String>,
    pub may_read: Option<bool>,
    pub may_act: Option<bool>,
    pub send_recipients: Option<u64>,
    pub send_bytes: Option<u64>,
    pub without_second_factor: bool,
    pub unlock: bool,
    pub sign_out: bool,
}

/// Fails unless a person with this role may change the account. An operator must not give rights to operators.
pub fn check_role(cluster: &Cluster, role: Role, name: &str) -> Result<(), Error> {
    let account = query::account(&cluster.view(), &account_name(name))?;
    if role < Role::Admin && account.is_some_and(|it| it.role.is_some()) {
        let why = "an account of the console is changed only with the role admin";
        return Err(Error::conflict(why).unchanged());
    }
    Ok(())
}

/// Returns the generated password, or an empty text if none was generated.
pub fn set<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    authenticator: &'a Authenticator,
    change: Change,
) -> BoxFuture<'a, Result<String, Error>> {
    Box::pin(async move {
        let name = parse(&change.name)?;
        let domains = change
            .domains
            .iter()
            .flatten()
            .map(|name| names::parse(cluster, name));
        let domains = domains.collect::<Result<Vec<_>, _>>()?;
        let (hash, generated) = match change.password {
            Some(given) => Some(hashed(authenticator, given).await?).unzip(),
            None => (None, None),
        };
        let mut changes = Vec::new();
        if change.add {
            let password = hash.unwrap_or_default();
            changes.push(AccountChange::Add { password, domains });
        } else if change.remove {
            changes.push(AccountChange::Remove);
        } else {
            changes.extend(hash.map(AccountChange::Password));
            changes.extend(change.may_read.map(AccountChange::MayRead));
            changes.extend(change.domains.map(|_| AccountChange::Domains(domains)));
            if let (Some(recipients), Some(bytes)) = (change.send_recipients, change.send_bytes) {
                changes.push(AccountChange::SendLimits { recipients, bytes });
            } else if change.send_recipients.is_some() || change.send_bytes.is_some() {
                // The other limit stays.
                let known = query::account(&cluster.view(), &name)?;
                let known = known.ok_or(Refusal::UnknownAccount)?.send_limits;
                changes.push(AccountChange::SendLimits {
                    recipients: change.send_recipients.unwrap_or(known.recipients),
                    bytes: change.send_bytes.unwrap_or(known.bytes),
                });
            }
            let without = change.without_second_factor;
            changes.extend(without.then_some(AccountChange::SecondFactor(None)));
            changes.extend(change.unlock.then_some(AccountChange::Unlock));
            changes.extend(change.sign_out.then_some(AccountChange::SignOut));
        }
        if let Some(may) = change.may_act {
            let name = name.clone();
            person
                .execute(cluster, Command::SetMayAct { name, may })
                .await?;
        } else if changes.is_empty() {
            return Err(Error::wrong("there is nothing to change"));
        }
        for change in changes {
            let name = name.clone();
            let command = Command::OfAccount { name, change };
            person.execute(cluster, command).await?;
        }
        Ok(generated.unwrap_or_default())
    })
}

pub fn parse(text: &str) -> Result<String, Error> {
    Some(account_name(text)).filter(|name| is_account_name(name)).ok_or_else(|| {
        Error::wrong(format!(
            "{text:?} is not a valid account name: letters, digits and ._@+- are allowed, such as ann@example.org"
        ))
    })
}

/// Returns the hash of `given`. If `given` is empty, generates a password, and returns `(hash, password)`.
pub async fn hashed(
    authenticator: &Authenticator,
    given: String,
) -> Result<(String, String), Error> {
    if !given.is_empty() && !(PASSWORD_BYTES_MIN..=PASSWORD_BYTES_MAX).contains(&given.len()) {
        let why = format!("a password has {PASSWORD_BYTES_MIN} to {PASSWORD_BYTES_MAX} characters");
        return Err(Error::wrong(why));
    }
    let generated = if given.is_empty() {
        generate()?
    } else {
        String::new()
    };
    let hash = authenticator
        .hash(if given.is_empty() { &generated } else { &given })
        .await;
    Ok((hash.map_err(Error::unavailable)?, generated))
}

fn generate() -> Result<String, Error> {
    let mut drawn = [0; PASSWORD_LETTERS];
    getrandom::fill(&mut drawn).map_err(Error::broken)?;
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
        assert!(one.len() >= PASSWORD_BYTES_MIN);
        assert_ne!(one, generate().unwrap());
    }
}
