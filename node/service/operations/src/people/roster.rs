//! All people of a domain, in a form that is easy to change and to compare.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};

use holdfast_ledger::customers::inbox::{
    ALIASES_MAX, ALL_ALIASES_MAX, CATCH_ALL, Entry, INBOXES_MAX, Inbox,
};
use holdfast_ledger::{KvError, KvRead, query};
use holdfast_mail::Domain;
use holdfast_mail::readable::grouped;

/// The people by mailbox.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Roster(pub(super) BTreeMap<String, Member>);

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Member {
    /// Empty: no directory's id is known.
    pub(super) id: Vec<u8>,
    pub(super) lineage: Lineage,
    pub(super) name: String,
    pub(super) private: Private,
    /// The [`private_digest`] of the person who had the mailbox before. No list brings that address back.
    pub(super) former_private: Vec<u8>,
    pub(super) is_disabled: bool,
    /// Aliases and groups.
    pub(super) addresses: BTreeMap<String, Access>,
}

/// Whose stored row a person has, with its links and its revocation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) enum Lineage {
    #[default]
    Same,
    /// The mailbox was another person's.
    Successor,
    RenamedFrom(String),
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Private {
    /// Empty: the person has none.
    pub(super) address: String,
    pub(super) is_from_source: bool,
    /// The account that gave the address has lost its right. No link goes there until another account keeps it.
    pub(super) is_waiting: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Access {
    pub(super) is_group: bool,
    pub(super) may_write: bool,
}

impl Access {
    pub(super) const OWN: Self = Self {
        is_group: false,
        may_write: true,
    };

    pub(super) fn group(may_write: bool) -> Self {
        Self {
            is_group: true,
            may_write,
        }
    }
}

/// Empty for an empty address.
pub(super) fn private_digest(address: &str) -> Vec<u8> {
    match address {
        "" => Vec::new(),
        _ => blake3::hash(address.to_lowercase().as_bytes()).as_bytes()[..16].to_vec(),
    }
}

/// For each alias or group, the mailboxes that get its mail.
pub(super) type Holders<'a> = BTreeMap<&'a str, BTreeMap<&'a str, Access>>;

impl Roster {
    pub fn read(view: &dyn KvRead, domain: &Domain) -> Result<Self, KvError> {
        let mut roster = Self::default();
        for inbox in query::each_inbox(view, domain) {
            let inbox = inbox?;
            let mut member = Member::from_inbox(&inbox);
            member.private.is_waiting =
                inbox.private.is_some() && query::address_account(view, domain, &inbox)?.is_none();
            roster.0.insert(inbox.name, member);
        }
        Ok(roster.with_groups_marked())
    }

    pub fn from_inboxes(inboxes: &[Inbox]) -> Self {
        let members = inboxes
            .iter()
            .map(|it| (it.name.clone(), Member::from_inbox(it)));
        Self(members.collect()).with_groups_marked()
    }

    /// An address that several people get is a group, also if it is stored as an alias.
    fn with_groups_marked(mut self) -> Self {
        let shared = self.holders().into_iter().filter(|(alias, holders)| {
            holders.len() > 1 || self.0.contains_key(*alias) || alias.starts_with(CATCH_ALL)
        });
        let shared = BTreeSet::from_iter(shared.map(|(alias, _)| alias.to_owned()));
        for (alias, access) in self.0.values_mut().flat_map(|it| &mut it.addresses) {
            access.is_group |= shared.contains(alias);
        }
        self
    }

    pub(super) fn holders(&self) -> Holders<'_> {
        let mut all = Holders::new();
        for (mailbox, member) in &self.0 {
            for (alias, access) in &member.addresses {
                all.entry(alias.as_str())
                    .or_default()
                    .insert(mailbox.as_str(), *access);
            }
        }
        all
    }

    /// Why the ledger has no room for these people.
    pub(super) fn misfit(&self) -> Option<String> {
        let beyond = |whose: &str, what: &str, number: usize, most: usize| {
            (number > most).then(|| {
                let [number, most] = [number, most].map(|it| grouped(it as u64));
                format!("{whose} would have {number} {what}, and at most {most} fit")
            })
        };
        let addresses = self.0.values().map(|it| it.addresses.len()).sum();
        let (mailbox, fullest) = self.0.iter().max_by_key(|(_, it)| it.addresses.len())?;
        beyond("the domain", "people", self.0.len(), INBOXES_MAX)
            .or(beyond(
                "the domain",
                "aliases and members of groups",
                addresses,
                ALL_ALIASES_MAX as usize,
            ))
            .or(beyond(
                mailbox,
                "aliases and groups",
                fullest.addresses.len(),
                ALIASES_MAX,
            ))
    }

    /// What this roster has of a person in a later one.
    pub(super) fn earlier(&self, mailbox: &str, later: &Member) -> Option<&Member> {
        match &later.lineage {
            Lineage::Same => self.0.get(mailbox),
            Lineage::Successor => None,
            Lineage::RenamedFrom(old) => self.0.get(old),
        }
    }

    /// Detects a change between a page and its form.
    pub(super) fn version(&self) -> String {
        BuildHasherDefault::<DefaultHasher>::default()
            .hash_one(self)
            .to_string()
    }

    /// The entries that turn `before` into these people.
    pub(super) fn changes_from(&self, before: &Self) -> Vec<Entry> {
        let removed = before.0.keys().filter(|it| !self.0.contains_key(*it));
        let removed = removed.map(|name| Entry {
            name: name.clone(),
            is_removed: true,
            ..Entry::default()
        });
        let changed = self
            .0
            .iter()
            .filter(|(mailbox, new)| before.0.get(*mailbox) != Some(new));
        let changed =
            changed.map(|(mailbox, new)| new.entry(mailbox, before.earlier(mailbox, new)));
        removed.chain(changed).collect()
    }

    /// The names in the domain itself that people of `before` had for themselves, and that left with them.
    pub(super) fn names_left_from(&self, before: &Self) -> BTreeSet<String> {
        let held = self.holders();
        let removed = before
            .0
            .iter()
            .filter(|(mailbox, _)| !self.0.contains_key(*mailbox));
        let mut names = BTreeSet::new();
        for (mailbox, member) in removed {
            names.insert(mailbox.clone());
            names.extend(member.addresses_with(|it| !it.is_group));
        }
        names.retain(|it| {
            !it.contains('@') && !held.contains_key(it.as_str()) && !self.0.contains_key(it)
        });
        names
    }
}

impl Member {
    fn from_inbox(inbox: &Inbox) -> Self {
        let entry = inbox.entry();
        let access = |alias: &String| Access {
            is_group: entry.groups.contains(alias),
            may_write: entry.writes_as.contains(alias),
        };
        Self {
            id: inbox.directory_id.clone(),
            lineage: Lineage::Same,
            former_private: inbox.former_private.clone(),
            addresses: entry
                .aliases
                .iter()
                .map(|it| (it.clone(), access(it)))
                .collect(),
            name: entry.display_name,
            private: Private {
                is_from_source: entry.is_from_source && !entry.private.is_empty(),
                address: entry.private,
                is_waiting: false,
            },
            is_disabled: entry.is_disabled,
        }
    }

    pub(super) fn addresses_with(&self, is_wanted: impl Fn(Access) -> bool) -> Vec<String> {
        let wanted = self
            .addresses
            .iter()
            .filter(|(_, access)| is_wanted(**access));
        wanted.map(|(alias, _)| alias.clone()).collect()
    }

    /// An address that the source gave stays the source's while a person only repeats it.
    pub(super) fn set_private(&mut self, address: String, is_from_source: bool) {
        let was_from_source = self.private.is_from_source && self.private.address == address;
        self.private = Private {
            is_from_source: !address.is_empty() && (is_from_source || was_from_source),
            address,
            is_waiting: false,
        };
    }

    /// For a mailbox that may pass to another person unnoticed. Its next holder must not inherit the address.
    pub(super) fn drop_typed_private(&mut self) {
        if !self.private.is_from_source {
            self.private = Private::default();
        }
    }

    pub(super) fn successor_of(former: Option<&Self>) -> Self {
        Self {
            former_private: former
                .map(|it| private_digest(&it.private.address))
                .unwrap_or_default(),
            lineage: Lineage::Successor,
            ..Self::default()
        }
    }

    /// Whether the change from `old` ends the person's links.
    pub(super) fn loses_links(&self, old: &Self) -> bool {
        let had = &old.private.address;
        self.is_disabled && !old.is_disabled
            || !had.is_empty() && !had.eq_ignore_ascii_case(&self.private.address)
    }

    fn entry(&self, mailbox: &str, old: Option<&Self>) -> Entry {
        Entry {
            name: mailbox.to_owned(),
            display_name: self.name.clone(),
            aliases: self.addresses_with(|_| true),
            groups: self.addresses_with(|it| it.is_group),
            writes_as: self.addresses_with(|it| it.may_write),
            private: self.private.address.clone(),
            confirms_private: old.is_none_or(|it| it.private != self.private),
            is_disabled: self.is_disabled,
            is_from_source: self.private.is_from_source,
            directory_id: self.id.clone().into(),
            former_private: self.former_private.clone().into(),
            is_successor: self.lineage == Lineage::Successor,
            renamed_from: match &self.lineage {
                Lineage::RenamedFrom(old) => old.clone(),
                Lineage::Same | Lineage::Successor => String::new(),
            },
            ..Entry::default()
        }
    }
}
