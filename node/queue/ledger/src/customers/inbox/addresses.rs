//! Which person an address belongs to.

use std::collections::BTreeSet;

use holdfast_mail::Domain;

use super::{CATCH_ALL, Inbox, rows};
use crate::mail::recipients::queries::listed_name;
use crate::row::unreadable;
use crate::{Kv, KvError, KvRead, query, row, tables};

/// The person with this mailbox, or else the only one with this alias. A group names no person. The person can belong
/// to another domain of the customer, which is returned too. An alias costs one pass over the people.
pub fn inbox_by_address(
    kv: &dyn KvRead,
    domain: &Domain,
    local: &str,
) -> Result<Option<(Domain, Inbox)>, KvError> {
    let name = listed_name(local);
    if let Some(inbox) = query::inbox(kv, domain, &name)? {
        return Ok(Some((domain.clone(), inbox)));
    }
    let mut found = None;
    for home in homes(kv, domain)? {
        let is_it = |alias: &String| name_in(domain, alias, &home) == Some(name.as_str());
        for inbox in query::each_inbox(kv, &home) {
            let inbox = inbox?;
            if !inbox.aliases.iter().any(is_it) {
                continue;
            }
            if name == CATCH_ALL || found.is_some() || inbox.groups.iter().any(is_it) {
                return Ok(None);
            }
            found = Some((home.clone(), inbox));
        }
    }
    Ok(found)
}

/// Whether the inbox has the mail for this local part. `anna+news` is Anna's, unless it is known as a mailbox or an
/// alias: the longest known name decides. No other delimiter counts, because `anna-lena` may be another person.
pub fn is_in_inbox(
    kv: &dyn KvRead,
    domain: &Domain,
    inbox: &Inbox,
    local: &str,
) -> Result<bool, KvError> {
    let whole = listed_name(local);
    let shorter = whole.rmatch_indices('+').map(|(at, _)| &whole[..at]);
    let names = Vec::from_iter([whole.as_str()].into_iter().chain(shorter));
    let is_own = |name: &&str| *name != CATCH_ALL && inbox.names().any(|it| it == *name);
    let has_plus = || Ok::<_, KvError>(query::policy(kv, domain)?.delimiter == Some('+'));
    match names.iter().position(is_own) {
        Some(0) => Ok(true),
        Some(own) => Ok(has_plus()? && are_unknown(kv, domain, inbox, &names[..own])?),
        // Without a recipient list, a catch-all inbox would have the mail of every person who has no inbox yet.
        None if inbox.names().any(|it| it == CATCH_ALL) && has_named_recipients(kv, domain)? => {
            let delimiter = query::policy(kv, domain)?.delimiter;
            let base = delimiter.and_then(|it| Some(whole.split_once(it)?.0));
            let names = Vec::from_iter(names.into_iter().chain(base).filter(|it| !it.is_empty()));
            are_unknown(kv, domain, inbox, &names)
        }
        None => Ok(false),
    }
}

/// Whether a person other than `inbox` has this name, as mailbox or alias. It costs one pass over the people.
pub fn has_other_readers(
    kv: &dyn KvRead,
    domain: &Domain,
    name: &str,
    inbox: &Inbox,
) -> Result<bool, KvError> {
    let mut homes = homes(kv, domain)?;
    homes.extend(inbox.home.clone());
    for home in &homes {
        for person in query::each_inbox(kv, home) {
            let person = person?;
            let is_other = person.name != inbox.name || person.home != inbox.home;
            let mut names = person.aliases.iter().chain([&person.name]);
            if is_other && names.any(|it| name_in(domain, it, home) == Some(name)) {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// The first people of other domains who have names in this one: each person's address, and those names.
pub fn outside_readers(
    kv: &dyn KvRead,
    domain: &Domain,
    limit: usize,
) -> Result<Vec<(String, Vec<String>)>, KvError> {
    let mut found = Vec::new();
    for home in homes(kv, domain)?.iter().filter(|home| *home != domain) {
        for person in query::each_inbox(kv, home) {
            if found.len() == limit {
                return Ok(found);
            }
            let person = person?;
            let names = person
                .aliases
                .iter()
                .filter_map(|it| name_in(domain, it, home));
            let names = Vec::from_iter(names.map(str::to_owned));
            if !names.is_empty() && !person.is_disabled {
                found.push((format!("{}@{home}", person.name), names));
            }
        }
    }
    Ok(found)
}

/// Whether the domain's list has more than the wildcard entry.
pub fn has_named_recipients(kv: &dyn KvRead, domain: &Domain) -> Result<bool, KvError> {
    Ok(query::recipients(kv, domain, None, 2)?
        .iter()
        .any(|it| it != query::EVERYONE))
}

/// Whether none of the names is listed, an inbox or an alias.
fn are_unknown(
    kv: &dyn KvRead,
    domain: &Domain,
    inbox: &Inbox,
    names: &[&str],
) -> Result<bool, KvError> {
    for name in names {
        if query::is_listed_or_lost(kv, domain, name)?
            || rows::get(kv, domain, name)?.is_some()
            || all_aliases(kv, domain, inbox)?.contains(*name)
        {
            return Ok(false);
        }
    }
    Ok(true)
}

fn all_aliases<'i>(
    kv: &dyn KvRead,
    domain: &Domain,
    inbox: &'i Inbox,
) -> Result<&'i BTreeSet<String>, KvError> {
    if let Some(known) = inbox.all_aliases.get() {
        return Ok(known);
    }
    let mut homes = homes(kv, domain)?;
    homes.extend(inbox.home.clone());
    let mut found = BTreeSet::new();
    for home in &homes {
        for person in rows::after(kv, home, "") {
            let aliases = person?.1.aliases;
            let names = aliases.iter().filter_map(|it| name_in(domain, it, home));
            found.extend(names.map(str::to_owned));
        }
    }
    Ok(inbox.all_aliases.get_or_init(|| found))
}

/// The local part of an alias that a person of `home` has, if the alias is in `domain`.
fn name_in<'a>(domain: &Domain, alias: &'a str, home: &Domain) -> Option<&'a str> {
    match alias.split_once('@') {
        Some((name, other)) => (other == domain.as_str()).then_some(name),
        None => (home == domain).then_some(alias),
    }
}

/// The domains whose people may have aliases in this one, itself included.
fn homes(kv: &dyn KvRead, domain: &Domain) -> Result<BTreeSet<Domain>, KvError> {
    let others = rows::people(kv, domain)?.alias_homes.into_iter();
    others
        .map(|it| Domain::from_stored(&it).map_err(|why| unreadable(&tables::people(domain), why)))
        .chain([Ok(domain.clone())])
        .collect()
}

pub(super) fn other_domains(aliases: &[String]) -> impl Iterator<Item = String> {
    let addresses = aliases.iter().filter_map(|it| it.split_once('@'));
    addresses.map(|(_, domain)| domain.to_owned())
}

/// Notes in each of `others` that people of `home` have aliases there. Only the account's own domains count, so that a
/// customer cannot claim another's names.
pub(super) fn note_aliases_in(
    kv: &mut dyn Kv,
    others: &[String],
    home: &Domain,
    account: &str,
) -> Result<(), KvError> {
    let others = BTreeSet::from_iter(others.iter().map(String::as_str));
    let own = query::account(kv, account)?.into_iter();
    for other in own.flat_map(|it| it.domains) {
        if other == *home || !others.contains(other.as_str()) {
            continue;
        }
        let mut people = rows::people(kv, &other)?;
        if !people.alias_homes.iter().any(|it| it == home.as_str()) {
            people.alias_homes.push(home.to_string());
            row::put(kv, &tables::people(&other), &people);
        }
    }
    Ok(())
}
