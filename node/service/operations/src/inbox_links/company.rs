//! Opens an inbox for a person who has signed in at the domain's issuer.
//!
//! The address for which the issuer vouches chooses the person, at each sign-in. The first sign-in also binds the
//! subject, so an address that the company gives to another user opens nothing.

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::customers::inbox::{Inbox, is_name};
use holdfast_ledger::issuer::{IssuerId, Subject};
use holdfast_ledger::{Command, KvError, KvRead, Refusal, query};
use holdfast_mail::{Address, Domain, Timestamp};

use super::code;
use crate::Error;
use crate::audit::{commit, deadline};

/// Why a good sign-in opens no inbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Closed {
    #[error(
        "Your address is not in your company's list of people. Your administrator can add it as your work address; an alias is not enough."
    )]
    NotListed,
    #[error("Your administrator has closed this inbox.")]
    Barred,
    #[error("This inbox belongs to another sign-in.")]
    OtherSubject,
    #[error("This sign-in belongs to another inbox.")]
    OtherPerson,
    #[error("The sign-in was used already.")]
    Used,
    #[error("Your administrator has changed the sign-in meanwhile.")]
    Ended,
}

/// A sign-in whose token is verified.
pub struct SignIn {
    pub domain: Domain,
    pub issuer: IssuerId,
    pub subject: Subject,
    pub begun_at: Timestamp,
}

/// The person whose inbox the sign-in would open.
pub fn person(
    view: &dyn KvRead,
    domain: &Domain,
    issuer: &IssuerId,
    subject: &Subject,
    address: &Address,
) -> Result<Result<Inbox, Closed>, KvError> {
    let Some(inbox) = owner(view, domain, address)? else {
        return Ok(Err(Closed::NotListed));
    };
    Ok(match query::bound_person(view, domain, issuer, subject)? {
        _ if inbox.is_disabled || inbox.is_revoked => Err(Closed::Barred),
        Some(bound) if bound.name != inbox.name => Err(Closed::OtherPerson),
        None if inbox.bound_since(issuer).is_some() => Err(Closed::OtherSubject),
        _ => Ok(inbox),
    })
}

/// The person with this mailbox. An alias does not count: it can be the address of a colleague whose mail the person reads.
fn owner(view: &dyn KvRead, domain: &Domain, address: &Address) -> Result<Option<Inbox>, KvError> {
    let name = address.local().to_ascii_lowercase();
    let is_here = address
        .domain()
        .is_some_and(|it| it.own_name() == domain.own_name());
    // The lists fold more spellings than an issuer does: quotes, and the Kelvin sign as `k`.
    if !is_here || !is_name(&name) {
        return Ok(None);
    }
    query::inbox(view, domain, &name)
}

/// Gives the person `name` a key that is in use already, and returns its hash. No person learns its code.
pub fn open<'a>(
    cluster: &'a Cluster,
    sign_in: SignIn,
    name: &'a str,
) -> BoxFuture<'a, Result<Result<[u8; 32], Closed>, Error>> {
    Box::pin(async move {
        let hash = code::hash(&code::new()?);
        let mut browser = [0; 16];
        getrandom::fill(&mut browser).map_err(Error::broken)?;
        let command = Command::OpenInbox {
            domain: sign_in.domain,
            name: name.to_owned(),
            issuer: sign_in.issuer,
            subject: sign_in.subject,
            begun_at: sign_in.begun_at,
            hash,
            browser,
        };
        let Err(error) = commit(cluster, command, deadline()).await else {
            return Ok(Ok(hash));
        };
        Ok(Err(match error.reason {
            Some(Refusal::NotLinked) => Closed::NotListed,
            Some(Refusal::PersonDisabled) => Closed::Barred,
            Some(Refusal::SubjectTaken) => Closed::OtherSubject,
            Some(Refusal::CodeUsed) => Closed::Used,
            Some(Refusal::UnknownIssuer) => Closed::Ended,
            _ => return Err(error),
        }))
    })
}

/// The address at which a domain's people begin to sign in.
pub fn url(portal_url: &str, domain: &Domain) -> String {
    format!(
        "{}/sso/{}/inbox",
        portal_url.trim_end_matches('/'),
        domain.own_name()
    )
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::{TestState, domain};
    use holdfast_ledger::customers::account::AccountChange;
    use holdfast_ledger::customers::inbox::Entry;
    use holdfast_ledger::level;
    use holdfast_mail::MessageId;

    use super::*;

    fn entry(name: &str, aliases: &[&str]) -> Entry {
        Entry {
            name: name.to_owned(),
            aliases: aliases.iter().map(ToString::to_string).collect(),
            ..Entry::default()
        }
    }

    fn import(ledger: &mut TestState, name: &str, entries: Vec<Entry>) {
        ledger.enter(Command::SwitchInboxes {
            domain: domain(name),
            on: true,
        });
        let version = query::people_version(&ledger.kv, &domain(name)).unwrap();
        let people = entries.len() as u64;
        let import = MessageId::new(ledger.now, people.into());
        ledger.enter(Command::StagePeople {
            domain: domain(name),
            import,
            version,
            entries,
        });
        ledger.enter(Command::ImportPeople {
            domain: domain(name),
            import,
            account: "ann".to_owned(),
            version,
            source: 0,
            people,
            clear: false,
            added: 0,
            removed: 0,
        });
    }

    #[test]
    fn only_the_address_of_its_mailbox_opens_an_inbox() {
        let mut ledger = TestState::at_level(level::NEWEST);
        ledger.add("a.test");
        ledger.add("b.test");
        let change = AccountChange::Add {
            password: String::new(),
            domains: vec![domain("a.test"), domain("b.test")],
        };
        ledger.enter(Command::OfAccount {
            name: "ann".to_owned(),
            change,
        });
        let mut kim = entry("kim", &["*", "desk", "kim.lee", "sales"]);
        kim.groups.push("sales".to_owned());
        let mut left = entry("left", &[]);
        left.is_disabled = true;
        import(
            &mut ledger,
            "a.test",
            vec![entry("ben", &["desk"]), kim, left],
        );
        import(&mut ledger, "b.test", vec![entry("kim", &["boss@a.test"])]);
        let opens = |address: &str| {
            let address = Address::parse(address, true).unwrap();
            let found = person(&ledger.kv, &domain("a.test"), &[1; 16], &[2; 32], &address);
            found.unwrap().map(|inbox| inbox.name)
        };
        assert_eq!(opens("kim@a.test"), Ok("kim".to_owned()));
        assert_eq!(opens("Kim@A.test"), Ok("kim".to_owned()));
        assert_eq!(opens("left@a.test"), Err(Closed::Barred));
        assert_eq!(opens("kim@b.test"), Err(Closed::NotListed));
        for name in [
            "kim.lee",
            "desk",
            "sales",
            "boss",
            "*",
            "new",
            "kim+x",
            "\"kim\"",
            "\u{212a}im",
        ] {
            assert_eq!(
                opens(&format!("{name}@a.test")),
                Err(Closed::NotListed),
                "{name}"
            );
        }
    }
}
