//! The domain's source changes the people, once an account has given its consent.
//!
//! No person reviews such a change. So a source speaks only for its own domain, and removes people only if its list is
//! whole and has at least half of them.

use holdfast_decoder::lists::PeopleInput;
use holdfast_ledger::{Command, Refusal, SourceRecord, is_collapse, query};
use holdfast_mail::readable::grouped;
use holdfast_recipient_files::paging::{Gap, List};

use super::Editor;
use super::identity::Directory;
use super::merge::{Import, Origin, loses_most};
use super::roster::Roster;
use super::typed::Domains;
use crate::Error;

/// Why the people are not up to date.
#[derive(Debug, Default)]
pub(crate) struct Shortfall {
    pub(crate) why: String,
    /// The people whose removal needs a confirmation.
    pub(crate) missing: u64,
}

impl Shortfall {
    pub(crate) fn new(why: String) -> Self {
        Self { why, missing: 0 }
    }
}

impl Editor<'_> {
    /// Gives the consent for the source that the account has seen. The leader then fetches at once. That fetch may
    /// remove `may_remove` people, even if they are the majority.
    pub async fn follow_source(self, source_version: u64, may_remove: u64) -> Result<(), Error> {
        self.set_feed(source_version, self.account.name.clone(), may_remove)
            .await
    }

    /// The people stay as they are.
    pub async fn leave_source(self) -> Result<(), Error> {
        self.cluster.read_barrier().await;
        self.check_right()?;
        let source = query::source(&self.cluster.view(), self.domain)?;
        match source.filter(|it| it.people.is_some()) {
            Some(record) => self.set_feed(record.version, String::new(), 0).await,
            None => Ok(()),
        }
    }

    async fn set_feed(self, version: u64, account: String, may_remove: u64) -> Result<(), Error> {
        let domain = self.domain.clone();
        let command = Command::SetPeopleFeed {
            domain,
            version,
            account,
            may_remove,
        };
        self.person
            .execute(self.cluster, command)
            .await
            .map_err(about_source)
    }

    /// Applies a list that was fetched from this version of the source.
    pub(crate) async fn feed(
        self,
        source: &SourceRecord,
        list: List,
        may_remove: u64,
    ) -> Result<Option<Shortfall>, Error> {
        let List { entries, gap, .. } = list;
        let export = self
            .decode(self.domain.as_str(), PeopleInput::Entries, entries.into())
            .await?;
        let directory = Directory::from_source(&source.source);
        let version = source.version;
        let drafted = self.draft(move |view, mut draft| {
            draft.source = version;
            draft.domains.readable = vec![draft.domains.own.clone()];
            let import = Import::checked(export.people, directory, &draft.domains);
            let (after, shortfall) = fed(&draft.before, &import, gap, may_remove, &draft.domains);
            draft.after = after;
            Ok((draft.finish(view)?, shortfall))
        });
        let (change, shortfall) = drafted.await?;
        self.store(change).await.map_err(about_source)?;
        Ok(shortfall)
    }
}

fn about_source(error: Error) -> Error {
    match error.reason {
        Some(Refusal::Stale) => Error::conflict("the directory's settings were changed meanwhile"),
        _ => error,
    }
}

pub(super) fn fed(
    before: &Roster,
    import: &Import,
    gap: Option<Gap>,
    may_remove: u64,
    domains: &Domains,
) -> (Roster, Option<Shortfall>) {
    if import.people.persons.is_empty() {
        let why = "the directory shows no person, so nothing was changed".to_owned();
        return (before.clone(), Some(Shortfall::new(why)));
    }
    let before = &import.identified(before);
    let missing = import.missing(before).len();
    let doubt = match gap {
        Some(gap) => Some(Shortfall::new(format!(
            "the list is not whole, so no person was removed: {gap}"
        ))),
        None if loses_most(missing, before) && missing as u64 > may_remove => Some(Shortfall {
            why: format!(
                "the directory lacks {} of your {} users, so no person was removed",
                grouped(missing as u64),
                grouped(before.0.len() as u64)
            ),
            missing: missing as u64,
        }),
        None => None,
    };
    let origin = if doubt.is_some() {
        Origin::PartOfSource
    } else {
        Origin::WholeSource
    };
    let mut after = import.merged(before, origin, domains);
    let doubt = doubt.or(keep_private_addresses(before, &mut after));
    let Some(misfit) = after.misfit() else {
        return (after, doubt);
    };
    // People who have left lose their links even if the list does not fit.
    after.0.retain(|mailbox, member| {
        let old = before.0.get(mailbox);
        member
            .addresses
            .retain(|alias, _| old.is_some_and(|it| it.addresses.contains_key(alias)));
        old.is_some()
    });
    let misfit = Shortfall::new(format!("no person or address was added: {misfit}"));
    (after, doubt.or(Some(misfit)))
}

/// Undoes the loss of most private addresses. Its usual cause is a login that may no longer read them, and it would end
/// the links of all these people.
fn keep_private_addresses(before: &Roster, after: &mut Roster) -> Option<Shortfall> {
    let given = before.0.values().filter(|it| it.private.is_from_source);
    let cleared = Vec::from_iter(after.0.iter_mut().filter_map(|(mailbox, new)| {
        let old = &before.0.get(mailbox)?.private;
        (old.is_from_source && new.private.address.is_empty()).then_some((old, new))
    }));
    let number = cleared.len() as u64;
    if !is_collapse(given.count() as u64, number, 0, 0) {
        return None;
    }
    for (old, new) in cleared {
        new.private.clone_from(old);
    }
    let number = grouped(number);
    Some(Shortfall::new(format!(
        "the directory no longer shows {number} private addresses, so they were kept"
    )))
}
