//! Finds the owners of the addresses in an export: the aliases and the private address of each person, and the members
//! of groups.
//!
//! A wrong guess would give a person's mail to another one. So only the title of a column, or the name of an attribute,
//! says what an address is for. The manager's address in a row is no alias. A person confirms the result.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_mail::{Address, Domain};

use crate::table::Titles;
use crate::{Unusable, addresses, clean, ldif, powershell, records, texts};

/// Private addresses, aliases and members of groups in one file.
pub(crate) const ENTRIES_MAX: usize = 60_000;

/// Steps from groups to their members, with those of groups in groups.
const STEPS_MAX: usize = 20 * ENTRIES_MAX;

/// Names are local parts. One in another domain of the customer is a whole address.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct People {
    /// Each person's private address, by mailbox.
    pub private: BTreeMap<String, String>,
    /// Each alias or group, with the mailboxes that get its mail.
    pub aliases: BTreeMap<String, BTreeSet<String>>,
    /// The names with a member or a private address that cannot be used.
    pub incomplete: BTreeSet<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Field {
    /// The entry's own address. If it has several, the one with the lowest rank wins.
    Mailbox(u8),
    Aliases,
    Private,
    Members,
    /// The DN or uid by which other entries refer to this one.
    Key,
    /// The keys of the groups that the entry belongs to.
    Groups,
}

/// A row, or an entry of a directory.
type Entry = Vec<(Field, String)>;

/// `title`: letters and digits in lower case.
fn field(title: &str) -> Option<Field> {
    let has = |parts: &[&str]| parts.iter().any(|it| title.contains(it));
    Some(match title {
        "dn" | "distinguishedname" | "uid" => Field::Key,
        "memberof" => Field::Groups,
        _ if has(&[
            "manager",
            "owner",
            "managedby",
            "assistant",
            "forward",
            "phone",
            "password",
            "type",
            "role",
        ]) =>
        {
            return None;
        }
        "member"
        | "members"
        | "uniquemember"
        | "memberuid"
        | "memberemail"
        | "memberemailaddress"
        | "mitglieder"
        | "rfc822mailmember"
        | "mgrprfc822mailmember" => Field::Members,
        "emailaddresses" | "proxyaddresses" | "mailalternateaddress" | "maillocaladdress" => {
            Field::Aliases
        }
        _ if has(&["alias"]) => Field::Aliases,
        _ if has(&[
            "privat",
            "personal",
            "home",
            "recovery",
            "alternate",
            "othermail",
            "otheremail",
            "secondary",
        ]) =>
        {
            Field::Private
        }
        _ if has(&["groupemail", "groupaddress", "primarysmtp", "primaryemail"])
            || title == "group" =>
        {
            Field::Mailbox(0)
        }
        _ if has(&["mail"]) || title == "address" => Field::Mailbox(1),
        "userprincipalname" | "upn" | "user" | "username" | "login" | "account" => {
            Field::Mailbox(2)
        }
        _ => return None,
    })
}

/// Reads the people of `domain`. `others`: the customer's other domains, in which they may have aliases.
///
/// # Errors
/// The file is neither text nor a workbook, too large, or says nothing of this.
pub fn read(file: &[u8], domain: &Domain, others: &[Domain]) -> Result<People, Unusable> {
    let mut entries = Vec::new();
    for text in texts(file)? {
        let text = clean(&text);
        entries.extend(if ldif::entries(&text).transpose()?.is_some() {
            of_ldif(&text)
        } else {
            of_table(&text)?
        });
    }
    let customer = Customer {
        domain: domain.own_name(),
        others,
    };
    let people = customer.people(&entries)?;
    if people.private.is_empty() && people.aliases.is_empty() {
        return Err(Unusable::NoPeople(domain.to_unicode().into_owned()));
    }
    Ok(people)
}

fn of_ldif(text: &str) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    for (name, value) in ldif::unfolded(text).filter_map(|(_, line)| ldif::attribute(&line)) {
        if name == "dn" {
            entries.push(Entry::new());
        }
        // Active Directory writes `member;range=0-1499`.
        if let (Some(entry), Some(field)) =
            (entries.last_mut(), name.split(';').next().and_then(field))
        {
            entry.push((field, value));
        }
    }
    entries
}

fn of_table(text: &str) -> Result<Vec<Entry>, Unusable> {
    let mut rows = records::of(text)?;
    powershell::check(&rows)?;
    rows.retain(|it| !it.is_comment);
    let titles = Titles::find(&rows, |word| {
        matches!(
            field(word),
            Some(Field::Aliases | Field::Private | Field::Members)
        )
    });
    let Some(titles) = titles else {
        return Ok(rows.iter().filter_map(|it| of_pair(&it.text)).collect());
    };
    let fields = Vec::from_iter(titles.words.iter().map(|it| field(it)));
    let entry = |row| {
        fields
            .iter()
            .zip(titles.cells(row))
            .filter_map(|(field, cell)| Some(((*field)?, cell)))
            .collect()
    };
    Ok(rows[titles.at + 1..].iter().map(entry).collect())
}

/// Without titles, only two addresses in a line are understood: a mailbox, and its person's private one.
fn of_pair(line: &str) -> Option<Entry> {
    let all = Vec::from_iter(addresses::all(line).take(3).map(|it| it.to_string()));
    let both = (all.len() == 2).then(|| all.join(" "))?;
    Some(vec![
        (Field::Mailbox(0), both.clone()),
        (Field::Private, both),
    ])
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
        let named = entry.iter().filter_map(|(field, text)| match field {
            Field::Mailbox(rank) => Some((*rank, self.names(text).next()?)),
            // Exchange marks the main address with capitals.
            Field::Aliases => Some((1, self.names(text.split_once("SMTP:")?.1).next()?)),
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
        let mut keys = BTreeMap::new();
        for (name, entry) in &named {
            keys.extend(
                entry
                    .iter()
                    .filter(|it| it.0 == Field::Key)
                    .map(|(_, key)| (key.to_lowercase(), name)),
            );
        }
        let by_key = |key: &str| keys.get(&key.trim().to_lowercase()).map(|it| (*it).clone());
        let mut private = BTreeMap::new();
        let mut targets = BTreeMap::<String, BTreeSet<String>>::new();
        let mut add = |from: String, to: String| {
            _ = from != to && targets.entry(from).or_default().insert(to)
        };
        let mut incomplete = BTreeSet::new();
        let mut has_private = BTreeSet::new();
        for (name, entry) in &named {
            for (field, text) in *entry {
                match field {
                    Field::Aliases => self.names(text).for_each(|alias| add(alias, name.clone())),
                    // Further values of `mail` are aliases.
                    Field::Mailbox(1) if entry.iter().any(|it| it.0 == Field::Key) => {
                        self.names(text).for_each(|alias| add(alias, name.clone()));
                    }
                    Field::Members => {
                        let members = self.names(text).chain(text.split(';').filter_map(by_key));
                        members.for_each(|member| add(name.clone(), member));
                        let is_unknown = |member: &str| {
                            !member.trim().is_empty()
                                && self
                                    .names(member)
                                    .next()
                                    .or_else(|| by_key(member))
                                    .is_none()
                        };
                        if text.split(';').any(is_unknown) {
                            incomplete.insert(name.clone());
                        }
                    }
                    Field::Groups => text
                        .split(';')
                        .filter_map(by_key)
                        .for_each(|group| add(group, name.clone())),
                    Field::Private if !name.contains('@') && !private.contains_key(name) => {
                        let address = addresses::all(text)
                            .find(|it| self.name(it).is_none() && !is_of_tenant(it));
                        private.extend(address.map(|it| (name.clone(), it.to_string())));
                        has_private.extend((!text.trim().is_empty()).then_some(name));
                    }
                    Field::Mailbox(_) | Field::Private | Field::Key => {}
                }
            }
        }
        let aliases = expand_aliases(&targets).ok_or(Unusable::TooManyPeople)?;
        incomplete.extend(
            has_private
                .into_iter()
                .filter(|it| !private.contains_key(*it))
                .cloned(),
        );
        private.retain(|name, _| !targets.contains_key(name));
        if private.len() + aliases.values().map(BTreeSet::len).sum::<usize>() > ENTRIES_MAX {
            return Err(Unusable::TooManyPeople);
        }
        Ok(People {
            private,
            aliases,
            incomplete,
        })
    }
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
        all.extend((!mailboxes.is_empty()).then(|| (name.clone(), mailboxes)));
    }
    Some(all)
}
