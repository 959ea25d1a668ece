//! The private addresses that an account has entered *wait* when it may no longer read: any of them could be its own.
//! Another reader or an operator keeps them, all in one step.

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::{Refusal, query};
use holdfast_mail::Domain;
use holdfast_mail::address::to_unicode;

use super::Editor;
use super::roster::{Member, Roster};
use crate::{Error, Person};

pub struct WaitingAddress {
    pub mailbox: String,
    pub name: String,
    pub private: String,
}

pub struct WaitingAddresses {
    pub all: Vec<WaitingAddress>,
    /// The argument of [`Editor::keep_addresses`].
    pub version: String,
}

fn waits(member: &Member) -> bool {
    member.private.is_waiting && !member.is_disabled
}

impl Roster {
    pub fn waiting_addresses(&self) -> WaitingAddresses {
        let waiting = self.0.iter().filter(|(_, it)| waits(it));
        let all = waiting.map(|(mailbox, member)| WaitingAddress {
            mailbox: mailbox.clone(),
            name: member.name.clone(),
            private: to_unicode(&member.private.address).into_owned(),
        });
        WaitingAddresses {
            all: all.collect(),
            version: self.version(),
        }
    }

    fn keep_addresses(&mut self) {
        for member in self.0.values_mut().filter(|it| waits(it)) {
            member.private.is_waiting = false;
        }
    }
}

impl Editor<'_> {
    /// Keeps the addresses that the account has seen in this version of the people.
    pub async fn keep_addresses(self, version: &str) -> Result<(), Error> {
        let seen = version.to_owned();
        let change = self.draft(move |view, mut draft| {
            if draft.before.version() != seen {
                return Err(Refusal::PeopleChanged.into());
            }
            draft.after.keep_addresses();
            draft.finish(view)
        });
        self.store(change.await?).await
    }
}

/// An operator has no account in the domain, so the addresses become the domain's own.
pub fn keep_as_operator<'a>(
    cluster: &'a Cluster,
    person: &'a Person,
    domain: &'a Domain,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let account = query::domain_account(&cluster.view(), domain)?;
        let editor = Editor {
            cluster,
            person,
            account: &account.ok_or(Refusal::UnknownDomain)?,
            domain,
        };
        let kept = editor.edit(|_, draft| {
            if !draft.before.0.values().any(waits) {
                return Err(Error::conflict("no private address waits").unchanged());
            }
            draft.after.keep_addresses();
            Ok(())
        });
        kept.await
    })
}
