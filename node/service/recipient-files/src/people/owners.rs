//! Joins entries, and finds the people behind each address.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_mail::{Address, Domain};

use super::field::{Field, Rank};
use super::{ENTRIES_MAX, Entry, People, Person, UnusableFact};
use crate::{Unusable, addresses};

/// Steps from groups to their members, with those of groups in groups.
const STEPS_MAX: usize = 12 * ENTRIES_MAX;

/// The people of `domain` in all entries of a file or a source. `others`: the customer's other domains.
///
/// # Errors
/// The entries are too many, or have nothing but mailboxes.
pub fn join(entries: &[Entry], domain: &Domain, others: &[Domain]) -> Result<People, Unusable> {
    let customer = Customer {
        domain: domain.own_name(),
        others,
    };
    let people = customer.people(entries)?;
    let is_bare =
        |it: &Person| it.name.is_none() && it.private.is_none() && it.is_disabled.is_none();
    if people.aliases.is_empty() && people.persons.values().all(is_bare) {
        return Err(Unusable::NoPeople(domain.to_unicode().into_owned()));
    }
    people.check_size()?;
    Ok(people)
}

struct Customer<'a> {
    domain: Domain,
    others: &'a [Domain],
}

impl Customer<'_> {
    /// `None`: the address is not the customer's.
    fn name(&self, address: &Address) -> Option<String> {
        let domain = address.domain()?;
        if *domain == self.domain {
            return Some(address.local().to_owned());
        }
        let other = self.others.iter().find(|it| it.own_name() == *domain)?;
        Some(format!("{}@{other}", address.local()))
    }

    fn names(&self, text: &str) -> impl Iterator<Item = String> {
        addresses::all(text).filter_map(|it| self.name(&it))
    }

    fn mailbox(&self, entry: &Entry) -> Option<String> {
        let named = entry.0.iter().filter_map(|(field, text)| match field {
            Field::Mailbox(rank) => Some((*rank, self.names(text).next()?)),
            Field::Untitled => Some((Rank::Mail, self.names(text).next()?)),
            // Exchange marks the main address with capitals.
            Field::Aliases => Some((Rank::Mail, self.names(text.split_once("SMTP:")?.1).next()?)),
            _ => None,
        });
        named.min_by_key(|(rank, _)| *rank).map(|(_, name)| name)
    }

    fn people(&self, entries: &[Entry]) -> Result<People, Unusable> {
        let named = Vec::from_iter(
            entries
                .iter()
                .filter_map(|it| Some((self.mailbox(it)?, it))),
        );
        let mut people = People::default();
        let targets = self.targets(&named, &mut people);
        people.aliases = expand_aliases(&targets).ok_or(Unusable::TooManyPeople)?;
        let of_groups = targets
            .iter()
            .filter(|(_, behind)| behind.iter().any(|it| people.groups.contains(it)));
        let of_groups = Vec::from_iter(of_groups.map(|(alias, _)| alias.clone()));
        people.groups.extend(of_groups);
        let mut by_mailbox = BTreeMap::<&String, Vec<&Entry>>::new();
        for (name, entry) in &named {
            if !name.contains('@') && !targets.contains_key(name) {
                by_mailbox.entry(name).or_default().push(entry);
            }
        }
        for (name, entries) in by_mailbox {
            let person = self.person(&entries);
            let has_unusable_private = person.private.is_none()
                && entries
                    .iter()
                    .flat_map(|it| private_texts(it))
                    .any(|it| it.contains('@'));
            if has_unusable_private {
                people.note_unusable(UnusableFact::PrivateAddress, name);
            }
            if entries.iter().any(|it| it.has_unreadable_expiry()) {
                people.note_unusable(UnusableFact::Expiry, name);
            }
            people.persons.insert(name.clone(), person);
        }
        drop_shared_ids(&mut people);
        Ok(people)
    }

    /// If the entries of one mailbox disagree, the person gets no link.
    fn person(&self, entries: &[&Entry]) -> Person {
        let is_outside = |address: &Address| self.name(address).is_none() && !is_of_tenant(address);
        let private = entries.iter().filter_map(|entry| {
            private_texts(entry)
                .flat_map(addresses::all)
                .find(is_outside)
        });
        let mut private = BTreeSet::from_iter(private.map(|it| it.to_string()));
        let mut ids = BTreeSet::from_iter(entries.iter().filter_map(|it| it.id()));
        Person {
            id: ids.pop_first().filter(|_| ids.is_empty()),
            name: entries.iter().find_map(|it| it.name()),
            private: private.pop_first().filter(|_| private.is_empty()),
            is_disabled: entries.iter().filter_map(|it| it.is_disabled()).max(),
            expires_ms: entries
                .iter()
                .filter_map(|it| Some(it.expires_at()?.0))
                .min(),
        }
    }

    /// The names that each alias or group leads to directly. Notes the groups and the incomplete entries in `people`.
    fn targets(
        &self,
        named: &[(String, &Entry)],
        people: &mut People,
    ) -> BTreeMap<String, BTreeSet<String>> {
        let mut keys = BTreeMap::new();
        for (name, entry) in named {
            keys.extend(
                entry
                    .values(Field::Key)
                    .map(|key| (key.to_lowercase(), name)),
            );
        }
        // People can often edit their own entries, so an alias never takes the mailbox of an active colleague or group.
        let active = named
            .iter()
            .filter(|(_, it)| it.is_disabled() != Some(true));
        let active = BTreeSet::from_iter(active.map(|(name, _)| name));
        let resolve = |text: &str| match keys.get(&text.trim().to_lowercase()) {
            Some(name) => vec![(*name).clone()],
            None => Vec::from_iter(self.names(text)),
        };
        let mut targets = BTreeMap::<String, BTreeSet<String>>::new();
        let mut add = |from: &String, to: &String| {
            if from != to {
                targets.entry(from.clone()).or_default().insert(to.clone());
            }
        };
        for (name, entry) in named {
            let parts = |field| {
                entry
                    .values(field)
                    .flat_map(|it| it.split(';'))
                    .filter(|it| !it.trim().is_empty())
            };
            // In a directory, further values of `mail` are aliases.
            let has_key = entry.has(Field::Key);
            let further = entry.values(Field::Mailbox(Rank::Mail)).filter(|_| has_key);
            for alias in entry
                .values(Field::Aliases)
                .chain(further)
                .flat_map(|it| self.names(it))
            {
                if alias != *name && active.contains(&alias) {
                    people.note_unusable(UnusableFact::Alias, name);
                } else {
                    add(&alias, name);
                }
            }
            for members in parts(Field::Members).map(resolve) {
                if members.is_empty() {
                    people.note_unusable(UnusableFact::Member, name);
                }
                members.iter().for_each(|member| add(name, member));
            }
            for text in parts(Field::Groups) {
                let groups = resolve(text);
                // Most groups of a directory have no address.
                if groups.is_empty() && !has_key {
                    people.note_unusable(UnusableFact::Group, name);
                }
                groups.iter().for_each(|group| add(group, name));
                people.groups.extend(groups);
            }
            people.groups.extend(entry.is_group().then(|| name.clone()));
        }
        for group in &people.groups {
            targets.entry(group.clone()).or_default();
        }
        targets
    }
}

/// A column of ids can be about something else, such as a department.
fn drop_shared_ids(people: &mut People) {
    let mut holders = BTreeMap::<String, usize>::new();
    for id in people.persons.values().filter_map(|it| it.id.clone()) {
        *holders.entry(id).or_default() += 1;
    }
    for person in people.persons.values_mut() {
        person.id.take_if(|id| holders[id.as_str()] > 1);
    }
}

fn private_texts(entry: &Entry) -> impl Iterator<Item = &str> {
    entry
        .values(Field::Private)
        .chain(entry.values(Field::Untitled))
}

/// Whether this is a tenant address at Microsoft or Google. It is no private address, because it leads to the same
/// mailbox.
fn is_of_tenant(address: &Address) -> bool {
    [".onmicrosoft.com", ".test-google-a.com"]
        .iter()
        .any(|it| address.as_str().ends_with(it))
}

/// Resolves nested aliases and groups to mailboxes in the domain itself. `None`: a limit is exceeded.
fn expand_aliases(
    targets: &BTreeMap<String, BTreeSet<String>>,
) -> Option<BTreeMap<String, BTreeSet<String>>> {
    let mut all = BTreeMap::new();
    let mut steps = 0..STEPS_MAX;
    let mut room = ENTRIES_MAX;
    for name in targets.keys() {
        let mut seen = BTreeSet::from([name]);
        let mut next = vec![name];
        let mut mailboxes = BTreeSet::new();
        while let Some(name) = next.pop() {
            let Some(behind) = targets.get(name) else {
                mailboxes.extend((!name.contains('@')).then(|| name.clone()));
                continue;
            };
            steps.nth(behind.len())?;
            next.extend(behind.iter().filter(|it| seen.insert(*it)));
        }
        room = room.checked_sub(mailboxes.len())?;
        all.insert(name.clone(), mailboxes);
    }
    Some(all)
}
