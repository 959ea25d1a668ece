//! Invites and removes *colleagues*: further portal accounts for a domain, which its customer creates by invitation.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_context::Cluster;
use holdfast_ledger::customers::account::is_account_name;
use holdfast_ledger::customers::colleague::{self, Invitation};
use holdfast_ledger::{Command, Refusal};
use holdfast_mail::Domain;
use holdfast_mail::address::LOCAL_PART_BYTES_MAX;

use super::{DomainActor, Error};

pub struct NewInvitation {
    /// The name of the colleague's future account.
    pub name: String,
    /// The code is shown once. The ledger stores only its hash.
    pub code: String,
}

/// The open invitation with this code.
pub fn invitation(cluster: &Cluster, domain: &Domain, code: &str) -> Result<Invitation, Error> {
    let open = colleague::invitations(&cluster.view(), domain, cluster.time())?;
    // Hashes are compared in constant time.
    let hash = blake3::hash(code.as_bytes());
    let found = open.into_iter().find(|it| hash == it.secret_hash[..]);
    Ok(found.ok_or(Refusal::BadInvitation)?)
}

impl DomainActor<'_> {
    /// `typed` is an address in the domain, or its local part. `may_read` lets the colleague read the content of mail.
    pub async fn invite(&self, typed: &str, may_read: bool) -> Result<NewInvitation, Error> {
        let mailbox = mailbox(typed, self.domain).map_err(Error::wrong)?;
        let name = format!("{mailbox}@{}", self.domain);
        let code = URL_SAFE_NO_PAD.encode(holdfast_system::random::<24>());
        let command = Command::InviteColleague {
            domain: self.domain.clone(),
            by: self.person.who.clone(),
            mailbox,
            secret_hash: blake3::hash(code.as_bytes()).into(),
            may_read,
        };
        match self.propose(command).await {
            Err(error) if error.reason == Some(Refusal::AccountExists) => Err(Error::wrong(
                format!("the name {name} is not free. Choose another one"),
            )),
            done => done.map(|()| NewInvitation { name, code }),
        }
    }

    /// Accepts an invitation. The acting person is the invited colleague.
    pub async fn join(&self, code: &str, password_hash: String) -> Result<(), Error> {
        self.propose(Command::JoinDomain {
            domain: self.domain.clone(),
            name: self.person.who.clone(),
            secret_hash: blake3::hash(code.as_bytes()).into(),
            password: password_hash,
        })
        .await
    }

    /// Removes a colleague's account, or withdraws the invitation.
    pub async fn remove_colleague(&self, name: &str) -> Result<(), Error> {
        if !is_account_name(name) {
            return Err(Refusal::UnknownAccount.into());
        }
        self.propose(Command::RemoveColleague {
            domain: self.domain.clone(),
            by: self.person.who.clone(),
            name: name.to_owned(),
        })
        .await
    }
}

fn mailbox(typed: &str, domain: &Domain) -> Result<String, String> {
    let typed = typed.trim().to_lowercase();
    let is_ours = |name: &str| Domain::parse(name).is_ok_and(|it| it == domain.own_name());
    let local = match typed.split_once('@') {
        None => &typed,
        Some((local, name)) if is_ours(name) => local,
        Some(_) => return Err(format!("the address must be in {}", domain.to_unicode())),
    };
    if !(1..=LOCAL_PART_BYTES_MAX).contains(&local.len())
        || !is_account_name(&format!("{local}@{domain}"))
    {
        return Err(format!(
            "the part before the @ must have 1 to {LOCAL_PART_BYTES_MAX} of the letters a to z, digits and . _ + -"
        ));
    }
    Ok(local.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_colleague_has_a_name_in_the_domain() {
        let domain = Domain::parse("example.org").unwrap();
        for typed in ["bob", " Bob@Example.ORG "] {
            assert_eq!(mailbox(typed, &domain).unwrap(), "bob");
        }
        for typed in [
            "",
            "@example.org",
            "bob@example.com",
            "a@b@example.org",
            "b b",
            &"b".repeat(300),
        ] {
            assert!(mailbox(typed, &domain).is_err(), "{typed}");
        }
    }
}
