//! Changes to a domain's people: from a file (`upload.rs`), a form (`edit.rs`), or the domain's source (`feed.rs`).
//!
//! Each way reads the stored people as a [`Roster`], and changes a copy. `store.rs` checks that the copy fits, and
//! commits the difference. `identity.rs` decides who a list's rows are, and `merge.rs` what the list may change.
//! `waiting.rs` keeps the private addresses of an account that has left, and `leavers.rs` ends the accounts of people who leave.

mod edit;
pub(crate) mod feed;
mod identity;
mod leavers;
mod lookup;
mod merge;
mod roster;
mod store;
mod typed;
mod upload;
pub mod waiting;

use bytes::Bytes;
use holdfast_context::Cluster;
use holdfast_decoder::Failed;
use holdfast_decoder::lists::{Export, People, PeopleInput};
use holdfast_ledger::customers::account::Account;
use holdfast_ledger::{KvRead, RECIPIENTS_MAX, query};
use holdfast_mail::Domain;
use holdfast_system::spawn;
use tokio_util::task::AbortOnDropHandle;

use crate::{Error, Fix, Person};
pub use edit::{Group, GroupForm, PersonForm};
pub use identity::NameChange;
pub use leavers::LeaverAccounts;
pub use roster::Roster;
use store::Draft;
pub use typed::{local_part, mailbox, typed_mailboxes};
pub use upload::{Changed, Choices, Proposal, SamePeople, Sample};

/// An account that changes the people of a domain. It needs the right to read the domain's mail.
#[derive(Clone, Copy)]
pub struct Editor<'a> {
    pub cluster: &'a Cluster,
    pub person: &'a Person,
    pub account: &'a Account,
    pub domain: &'a Domain,
}

impl Editor<'_> {
    fn check_right(self) -> Result<(), Error> {
        let refusal = query::reading_refusal(&self.cluster.view(), self.domain, self.account)?;
        refusal.map_or(Ok(()), |it| Err(it.into()))
    }

    /// Runs `change` on a copy of the current people, on a thread that may block.
    async fn draft<T: Send + 'static>(
        self,
        change: impl FnOnce(&dyn KvRead, Draft) -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        self.cluster.read_barrier().await;
        self.check_right()?;
        let (domain, account) = (self.domain.clone(), self.account.clone());
        let now = self.cluster.time();
        let read = move |view: &dyn KvRead| {
            Draft::read(view, &domain, &account, now).map(|draft| change(view, draft))
        };
        self.cluster.read_long(read).await?
    }

    async fn decode(
        self,
        customer: &str,
        input: PeopleInput,
        bytes: Bytes,
    ) -> Result<Export, Error> {
        self.check_right()?;
        let job = People {
            domain: self.domain.to_string(),
            others: Vec::from_iter(
                self.account
                    .domains
                    .iter()
                    .filter(|it| *it != self.domain)
                    .map(Domain::to_string),
            ),
            names_max: RECIPIENTS_MAX,
            input,
        };
        // A pipe moves 64 KiB at a time. A request would queue behind all waiting pages for each such piece.
        let customer = customer.to_owned();
        let running = async move { holdfast_decoder::run(&customer, job, &[&bytes[..]]).await };
        let task = AbortOnDropHandle::new(spawn(running));
        match task.await.map_err(Error::broken)? {
            Ok(done) => {
                let mut export = done.answer.map_err(Error::wrong)?;
                export.people.disable_expired(self.cluster.time());
                Ok(export)
            }
            Err(Failed::TooCostly) => Err(Error::wrong(
                "the list takes too much memory or time to read",
            )),
            Err(why @ (Failed::Busy | Failed::Broken(_))) => {
                tracing::warn!(domain = %self.domain, %why, "a list of people was not read");
                Err(Error::unavailable("the list cannot be read at the moment").with(Fix::TryAgain))
            }
        }
    }
}

#[cfg(test)]
mod access_tests;
#[cfg(test)]
mod tests;
