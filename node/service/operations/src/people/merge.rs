//! What a file or a source changes in the stored people.
//!
//! A list replaces the kinds of facts that it has, and leaves the others. So a file of users and a file of groups
//! complete each other, and a directory without private addresses keeps the typed ones.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_ledger::customers::inbox::CATCH_ALL;
use holdfast_recipient_files::people::{People, UnusableFact};

use super::identity::Directory;
use super::roster::{Access, Roster, private_digest};
use super::typed::{Domains, display_name, local_part};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// A file. A person sees the result before it is saved.
    Upload { removes_missing: bool },
    /// A source's list that has all people.
    WholeSource,
    /// A source's list that may lack people and groups.
    PartOfSource,
}

/// A list with only valid names and addresses.
pub(super) struct Import {
    pub(super) people: People,
    pub(super) directory: Directory,
    /// The people's ids as they are stored, by mailbox.
    pub(super) ids: BTreeMap<String, Vec<u8>>,
    /// The names that no inbox can have, and those in domains whose inboxes are off.
    pub(super) unusable: BTreeSet<String>,
}

impl Import {
    pub(super) fn checked(mut people: People, directory: Directory, domains: &Domains) -> Self {
        let mut unusable = BTreeSet::new();
        let mut note = |name: &String, is_usable: bool| {
            unusable.extend((!is_usable).then(|| name.clone()));
            is_usable
        };
        let is_mailbox = |name: &String| local_part(&domains.own, name).as_ref() == Some(name);
        people
            .persons
            .retain(|name, _| note(name, is_mailbox(name)));
        people.aliases.retain(|alias, members| {
            members.retain(|name| note(name, is_mailbox(name)));
            let is_valid = domains.alias(alias).is_ok_and(|it| it == *alias);
            note(alias, is_valid && is_importable(alias, domains))
        });
        for (mailbox, person) in &mut people.persons {
            person.name = person.name.as_deref().map(display_name);
            match person.private.take().map(|it| domains.private(&it)) {
                Some(Ok(address)) => person.private = Some(address),
                Some(Err(_)) => {
                    let names = people.incomplete.entry(UnusableFact::PrivateAddress);
                    names.or_default().insert(mailbox.clone());
                }
                None => {}
            }
        }
        let ids = people.persons.iter().filter_map(|(mailbox, person)| {
            Some((mailbox.clone(), directory.stored_id(person.id.as_ref()?)))
        });
        Self {
            ids: ids.collect(),
            people,
            directory,
            unusable,
        }
    }

    /// A list of only groups lacks no person.
    fn lacks(&self, mailbox: &str) -> bool {
        !self.people.persons.is_empty() && !self.people.persons.contains_key(mailbox)
    }

    /// A file that has nothing but aliases or groups names only the people who have one.
    fn is_of_all_people(&self) -> bool {
        let mut persons = self.people.persons.values();
        self.directory != Directory::FILES
            || persons
                .any(|it| it.name.is_some() || it.private.is_some() || it.is_disabled.is_some())
    }

    pub(super) fn missing(&self, before: &Roster) -> Vec<String> {
        let is_of_all = self.is_of_all_people();
        let missing = before.0.keys().filter(|it| is_of_all && self.lacks(it));
        missing.cloned().collect()
    }

    /// `before` is the result of [`Self::identified`].
    pub(super) fn merged(&self, before: &Roster, origin: Origin, domains: &Domains) -> Roster {
        let mut after = before.clone();
        if matches!(
            origin,
            Origin::WholeSource
                | Origin::Upload {
                    removes_missing: true
                }
        ) {
            for mailbox in self.missing(before) {
                after.0.remove(&mailbox);
            }
        }
        self.set_persons(&mut after, origin);
        self.take_addresses(&mut after, origin, domains);
        self.give_addresses(&mut after, before);
        after
    }

    fn set_persons(&self, after: &mut Roster, origin: Origin) {
        let persons = &self.people.persons;
        let is_source = !matches!(origin, Origin::Upload { .. });
        let has_private = persons.values().any(|it| it.private.is_some());
        // Some directories have the attribute only in disabled accounts.
        let has_states = persons.values().any(|it| it.is_disabled.is_some());
        for (mailbox, person) in persons {
            let member = after.0.entry(mailbox.clone()).or_default();
            if let Some(name) = &person.name {
                member.name.clone_from(name);
            }
            let was_unproven = member.is_disabled && !self.proves(mailbox, member);
            if has_states {
                member.is_disabled = person.is_disabled == Some(true);
            }
            // A file does not replace the id of a source.
            let may_set_id = is_source || member.id.is_empty() || self.directory.knows(member);
            let id = self.ids.get(mailbox).filter(|_| may_set_id);
            if was_unproven && (!member.is_disabled || id.is_some()) {
                member.drop_typed_private();
            }
            if let Some(id) = id {
                member.id.clone_from(id);
            }
            let may_clear = if is_source {
                member.private.is_from_source
            } else {
                has_private
            };
            let is_former = |address: &String| private_digest(address) == member.former_private;
            if person
                .private
                .as_ref()
                .map_or(may_clear, |it| !is_former(it))
            {
                member.set_private(person.private.clone().unwrap_or_default(), is_source);
            }
            if member.is_disabled && member.id.is_empty() {
                member.drop_typed_private();
            }
        }
    }

    /// Removes the aliases and groups that the list decides on. [`Self::give_addresses`] returns those that stay.
    fn take_addresses(&self, after: &mut Roster, origin: Origin, domains: &Domains) {
        let People {
            persons,
            aliases,
            groups,
            ..
        } = &self.people;
        let is_partial = origin == Origin::PartOfSource;
        let has_all = !persons.is_empty() && !is_partial;
        let has_aliases = aliases.keys().any(|it| !groups.contains(it));
        let has_all_aliases = has_all && (has_aliases || origin == Origin::WholeSource);
        let has_all_groups = has_all && !groups.is_empty();
        for (mailbox, member) in &mut after.0 {
            let is_listed = !self.lacks(mailbox);
            member.addresses.retain(|alias, access| {
                let is_taken = if aliases.contains_key(alias) {
                    !access.is_group || is_listed && !is_partial
                } else if persons.contains_key(alias) {
                    // A shared mailbox is an account, and no directory says who reads it.
                    !access.is_group
                } else if access.is_group {
                    is_listed && has_all_groups
                } else {
                    is_listed && has_all_aliases
                };
                !(is_taken && is_importable(alias, domains))
            });
        }
    }

    fn give_addresses(&self, after: &mut Roster, before: &Roster) {
        let holders = before.holders();
        let owners = BTreeMap::from_iter(holders.iter().filter_map(|(alias, all)| {
            let (owner, _) = all.iter().find(|(_, access)| !access.is_group)?;
            Some((*alias, *owner))
        }));
        for (alias, members) in &self.people.aliases {
            let is_group = self.people.groups.contains(alias)
                || members.len() > 1
                || after.0.contains_key(alias);
            // Only an administrator lets several people write under one address.
            let old = holders.get(alias.as_str());
            let may_answer =
                old.is_some_and(|all| all.values().any(|it| *it == Access::group(true)));
            let access = if is_group {
                Access::group(may_answer)
            } else {
                Access::OWN
            };
            for name in members {
                // A group may still name a person who has left.
                let member = if self.people.persons.is_empty() {
                    let mailbox = owners.get(name.as_str()).copied().unwrap_or(name);
                    let names = after.0.entry(mailbox.to_owned()).or_default();
                    (mailbox != alias).then_some(names)
                } else {
                    after.0.get_mut(name)
                };
                if let Some(member) = member {
                    member.addresses.insert(alias.clone(), access);
                }
            }
        }
    }
}

fn is_importable(alias: &str, domains: &Domains) -> bool {
    !alias.starts_with(CATCH_ALL) && domains.of_alias(alias).is_some()
}

/// Whether the list looks like a failed export.
pub(super) fn loses_most(missing: usize, before: &Roster) -> bool {
    missing > before.0.len() / 2
}
