//! A domain's choice of its *issuer*, the OpenID Connect service at which its people sign in.
//!
//! An account proposes an issuer, signs in there as a test, and then chooses it. A proposal opens nothing. The ledger
//! checks the account's rights at each step.

use holdfast_context::Cluster;
use holdfast_ledger::issuer::{Issuer, IssuerId, TEXT_BYTES_MAX};
use holdfast_ledger::{Command, KvError, query};
use holdfast_mail::Domain;

use super::oidc::{self, Identity, Registration};
use crate::{Error, Person, audit};

/// A signed-in account that sets up the issuer of one of its domains.
pub struct Chooser<'a> {
    pub cluster: &'a Cluster,
    pub person: Person,
    /// The account's epoch in the session. The ledger refuses a session that has ended since.
    pub epoch: u64,
    pub domain: &'a Domain,
}

impl Chooser<'_> {
    /// Replaces the domain's proposal. The secret is needed each time, so that a stored one never goes to another URL.
    pub async fn propose(&self, url: &str, client_id: &str, secret: &str) -> Result<(), Error> {
        self.execute(Command::ProposeIssuer {
            domain: self.domain.clone(),
            account: self.person.who.clone(),
            epoch: self.epoch,
            id: holdfast_system::random(),
            url: oidc::issuer_url(url).map_err(|failure| Error::wrong(failure.detail()))?,
            client_id: credential("client ID", client_id)?,
            secret: credential("client secret", secret)?,
        })
        .await
    }

    /// Records a test sign-in, if the issuer has vouched for an address in the domain. Only that shows that inboxes work.
    pub async fn record_test(&self, issuer: &Issuer, identity: &Identity) -> Result<(), Error> {
        let is_in_force =
            query::issuer(&self.cluster.view(), self.domain)?.is_some_and(|it| it.id == issuer.id);
        if issuer.is_tested && !is_in_force || identity.mailbox(self.domain).is_err() {
            return Ok(());
        }
        self.execute(Command::RecordIssuerTest {
            domain: self.domain.clone(),
            account: self.person.who.clone(),
            epoch: self.epoch,
            id: issuer.id,
        })
        .await
    }

    /// Puts a tested proposal in force. The caller has checked the account's password and code.
    pub async fn choose(&self, id: IssuerId) -> Result<(), Error> {
        self.execute(Command::ChooseIssuer {
            domain: self.domain.clone(),
            account: self.person.who.clone(),
            epoch: self.epoch,
            id,
        })
        .await
    }

    /// Links and sessions stay. The caller has checked the account's password and code.
    pub async fn renew_secret(&self, id: IssuerId, secret: &str) -> Result<(), Error> {
        self.execute(Command::RenewIssuerSecret {
            domain: self.domain.clone(),
            account: self.person.who.clone(),
            epoch: self.epoch,
            id,
            secret: credential("client secret", secret)?,
        })
        .await
    }

    /// Removes the issuer or the proposal with this id.
    pub async fn remove(&self, id: IssuerId) -> Result<(), Error> {
        remove(
            self.cluster,
            &self.person,
            self.domain,
            &self.person.who,
            id,
        )
        .await
    }

    async fn execute(&self, command: Command) -> Result<(), Error> {
        self.person.execute(self.cluster, command).await
    }
}

/// Removes the issuer in force. Operators cannot choose one.
pub async fn remove_as_operator(
    cluster: &Cluster,
    person: &Person,
    domain: &Domain,
) -> Result<(), Error> {
    if !cluster.read_barrier().await {
        return Err(
            Error::unavailable("this server cannot confirm that its state is current").unchanged(),
        );
    }
    let issuer = query::issuer(&cluster.view(), domain)?;
    let issuer =
        issuer.ok_or_else(|| Error::conflict("the domain has no single sign-on").unchanged())?;
    remove(cluster, person, domain, "", issuer.id).await
}

async fn remove(
    cluster: &Cluster,
    person: &Person,
    domain: &Domain,
    account: &str,
    id: IssuerId,
) -> Result<(), Error> {
    let proposed = query::proposed_issuer(&cluster.view(), domain, cluster.time())?;
    let says = if proposed.is_some_and(|it| it.id == id) {
        "single sign-on: the entries for a test discarded"
    } else {
        "single sign-on turned off"
    };
    let (domain, account) = (domain.clone(), account.to_owned());
    let command = person.says(
        says.to_owned(),
        Command::RemoveIssuer {
            domain,
            account,
            id,
        },
    );
    audit::commit(cluster, command, audit::deadline()).await?;
    Ok(())
}

/// The issuer or the proposal with this id. Only the set-up may use this: a sign-in needs [`query::issuer`].
pub fn find(cluster: &Cluster, domain: &Domain, id: &IssuerId) -> Result<Option<Issuer>, KvError> {
    let view = cluster.view();
    let both = [
        query::issuer(&view, domain)?,
        query::proposed_issuer(&view, domain, cluster.time())?,
    ];
    Ok(both.into_iter().flatten().find(|issuer| issuer.id == *id))
}

/// Each domain has its own, so that one customer's issuer cannot pass a sign-in on to another's.
pub fn redirect_uri(portal_url: &str, domain: &Domain) -> String {
    format!("{portal_url}/sso/{domain}/return")
}

pub fn registration(portal_url: &str, domain: &Domain, issuer: &Issuer) -> Registration {
    Registration {
        domain: Some(domain.clone()),
        id: issuer.id.to_vec(),
        url: issuer.url.clone(),
        client_id: issuer.client_id.clone(),
        client_secret: issuer.secret.clone(),
        redirect_uri: redirect_uri(portal_url, domain),
    }
}

/// A client's id and secret are printable ASCII (RFC 6749 appendix A). The error never quotes the text.
fn credential(name: &str, typed: &str) -> Result<String, Error> {
    let text = typed.trim();
    if !(1..=TEXT_BYTES_MAX).contains(&text.len()) {
        return Err(Error::wrong(format!(
            "the {name} must have 1 to {TEXT_BYTES_MAX} characters"
        )));
    }
    if !text.bytes().all(|byte| (b' '..=b'~').contains(&byte)) {
        return Err(Error::wrong(format!(
            "the {name} has a character that is not allowed. Copy it again"
        )));
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pasted_secret_is_trimmed_and_a_wrong_one_is_not_quoted() {
        assert_eq!(
            credential("secret", "\u{a0}a8Q~x. y\r\n").unwrap(),
            "a8Q~x. y"
        );
        for typed in [
            " ",
            "a8Q\nx",
            "a8Q\u{200b}",
            "a8Q•••",
            &"a8Q".repeat(TEXT_BYTES_MAX),
        ] {
            assert!(!credential("secret", typed).unwrap_err().why.contains("a8Q"));
        }
    }
}
