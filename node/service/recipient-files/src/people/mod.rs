//! Finds the people in an export: the name, aliases and private address of each, disabled accounts, and the members of
//! groups.
//!
//! A wrong guess would give a person's mail to another one. So only the title of a column, or the name of an attribute,
//! says what an address is for (`field.rs`). The manager's address in a row is no alias.
//!
//! Each format is first read as entries (`entry.rs`). They are joined afterwards (`owners.rs`), because a group and its
//! members may be on different pages of a source.

mod entry;
mod expiry;
mod field;
mod owners;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_mail::{Domain, Timestamp};
use serde::{Deserialize, Serialize};

use crate::Unusable;
pub use entry::{Entry, entries};
pub use owners::join;

/// People, aliases and members of groups in one file.
pub(crate) const ENTRIES_MAX: usize = 100_000;

/// Names are local parts. One in another domain of the customer is a whole address.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct People {
    /// By mailbox. Empty: the file has only groups.
    pub persons: BTreeMap<String, Person>,
    /// Each alias or group, with the mailboxes that get its mail.
    pub aliases: BTreeMap<String, BTreeSet<String>>,
    /// The keys of `aliases` that are addresses of groups.
    pub groups: BTreeSet<String>,
    /// The names with a fact that cannot be used, by the kind of that fact.
    pub incomplete: BTreeMap<UnusableFact, BTreeSet<String>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum UnusableFact {
    /// A group's member has no address of the customer.
    Member,
    /// A person's group has no address of the customer.
    Group,
    /// The alias is another's mailbox.
    Alias,
    /// It is not exactly one address outside the customer's domains.
    PrivateAddress,
    Expiry,
}

/// `None`: the file does not have this fact.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Person {
    /// The directory's id. No other person of the list has it.
    pub id: Option<String>,
    pub name: Option<String>,
    pub private: Option<String>,
    pub is_disabled: Option<bool>,
    /// When the account expires, in milliseconds since 1970.
    pub expires_ms: Option<u64>,
}

impl People {
    pub fn note_unusable(&mut self, fact: UnusableFact, name: &str) {
        self.incomplete
            .entry(fact)
            .or_default()
            .insert(name.to_owned());
    }

    pub fn disable_expired(&mut self, now: Timestamp) {
        for person in self.persons.values_mut() {
            if person.expires_ms.is_some_and(|at| at <= now.0) {
                person.is_disabled = Some(true);
            }
        }
    }

    /// # Errors
    /// The list is too long to be sent to a node.
    pub fn check_size(&self) -> Result<(), Unusable> {
        let members: usize = self.aliases.values().map(|it| it.len().max(1)).sum();
        let incomplete = self.incomplete.values().map(BTreeSet::len).sum();
        let others = self.groups.len().max(incomplete);
        if others.max(self.persons.len() + members) > ENTRIES_MAX {
            return Err(Unusable::TooManyPeople);
        }
        Ok(())
    }
}

/// Reads the people of `domain`. `others`: the customer's other domains, in which they may have aliases.
///
/// # Errors
/// The file is neither text nor a workbook, too large, or says nothing of people.
pub fn read(file: &[u8], domain: &Domain, others: &[Domain]) -> Result<People, Unusable> {
    join(&entries(file)?, domain, others)
}
