//! Reads and writes the rows of a domain's people. No other file decodes them.
//!
//! A change for all people takes effect in one command, but that command cannot write 10,000 rows. It only notes the
//! change in the domain's `PeopleRow`. Each read applies the noted changes, and `settle.rs` writes them in small steps.
//!
//! An inbox without keys and settings has no row, unless its name has a plus: the empty row of `team+hr` keeps its mail
//! from the inbox of `team`.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;
use holdfast_proto::ledger::allowance_row::Inboxes;
use holdfast_proto::ledger::change_for_all::What;

use super::{Entry, Inbox, entry, guesses, keys, leavers, rename};
use crate::customers::allowance::{self, Allowance};
use crate::row::unreadable;
use crate::{Kv, KvError, KvRead, row, tables};

/// Rows that a pass over all people has in memory.
const READ_AT_ONCE: usize = 100;

pub(super) fn people(kv: &dyn KvRead, domain: &Domain) -> Result<proto::PeopleRow, KvError> {
    Ok(row::get(kv, &tables::people(domain))?.unwrap_or_default())
}

pub(super) fn upload_in_effect(people: &proto::PeopleRow) -> Option<&proto::PeopleUpload> {
    people.upload.as_ref().filter(|upload| upload.number > 0)
}

/// What the store has under one name.
#[derive(Clone, Default)]
struct Stored {
    row: Option<proto::InboxRow>,
    /// Only of an upload that is in effect.
    entry: Option<Entry>,
}

impl Stored {
    fn read(
        kv: &dyn KvRead,
        domain: &Domain,
        people: &proto::PeopleRow,
        name: &str,
    ) -> Result<Self, KvError> {
        let entry = match upload_in_effect(people) {
            Some(_) => row::get(kv, &tables::staged_person(domain, name))?,
            None => None,
        };
        let row = row::get(kv, &tables::inbox(domain, name))?;
        Ok(Self { row, entry })
    }

    /// The changes for all people that the row does not have yet, the oldest first.
    fn missed<'p>(&self, people: &'p proto::PeopleRow) -> &'p [proto::ChangeForAll] {
        let settled = self.row.as_ref().map_or(0, |row| row.settled);
        &people.changes[people.changes.partition_point(|it| it.number <= settled)..]
    }

    fn loses_marks(&self, people: &proto::PeopleRow) -> bool {
        let is_off = |it: &proto::ChangeForAll| matches!(it.what, Some(What::TurnOff(_)));
        self.entry.as_ref().is_some_and(entry::ends_row) || self.missed(people).iter().any(is_off)
    }

    /// The row with all noted changes.
    fn current(
        self,
        domain: &Domain,
        people: &proto::PeopleRow,
    ) -> Result<Option<proto::InboxRow>, KvError> {
        let mut missed = self.missed(people);
        let has_row = match &self.entry {
            None => self.row.is_some(),
            Some(entry) => has_row(entry, self.row.is_some()),
        };
        if !has_row {
            return Ok(None);
        }
        let mut row = self.row.unwrap_or_default();
        row.settled = 0;
        if let Some((entry, upload)) = self.entry.zip(upload_in_effect(people)) {
            let earlier = missed.partition_point(|it| it.number < upload.number);
            catch_up(&mut row, &missed[..earlier]);
            entry::write(&mut row, entry, upload)
                .map_err(|error| unreadable(&tables::staged_person(domain, ""), error))?;
            missed = &missed[earlier..];
        }
        catch_up(&mut row, missed);
        Ok(Some(row))
    }
}

/// Whether the name has a row when this entry is in effect.
pub(super) fn has_row(entry: &Entry, had_row: bool) -> bool {
    !entry.is_removed || had_row && entry.name.contains('+')
}

fn catch_up(row: &mut proto::InboxRow, changes: &[proto::ChangeForAll]) {
    for what in changes.iter().filter_map(|it| it.what) {
        apply(row, what);
    }
}

fn apply(row: &mut proto::InboxRow, what: What) {
    match what {
        What::Prolong(prolong) => keys::prolong(row, prolong),
        What::EndKeys(_) => row.keys.clear(),
        What::TurnOff(_) => {
            row.keys.clear();
            entry::set_private(row, None);
            row.binding = None;
            row.used_sign_ins.clear();
        }
    }
}

pub(super) fn get(
    kv: &dyn KvRead,
    domain: &Domain,
    name: &str,
) -> Result<Option<proto::InboxRow>, KvError> {
    let people = people(kv, domain)?;
    Stored::read(kv, domain, &people, name)?.current(domain, &people)
}

/// An empty row is not a person.
pub(super) fn person(
    domain: &Domain,
    name: &str,
    row: Option<proto::InboxRow>,
) -> Result<Option<Inbox>, KvError> {
    row.filter(|row| *row != proto::InboxRow::default())
        .map(|row| Inbox::from_row(domain, name, row))
        .transpose()
        .map_err(|error| unreadable(&tables::inbox(domain, name), error))
}

/// The rows after a name, in the order of their names. An error is the last item.
pub(super) fn after(
    kv: &dyn KvRead,
    domain: &Domain,
    name: &str,
) -> impl Iterator<Item = Result<(String, proto::InboxRow), KvError>> {
    let mut position = Some(name.to_owned());
    let parts = std::iter::from_fn(move || {
        Some(match read_part(kv, domain, &position.take()?) {
            Ok(part) => {
                let last = part.get(READ_AT_ONCE - 1);
                position = last.map(|(name, _)| name.clone());
                let rows = part.into_iter();
                Vec::from_iter(rows.filter_map(|(name, row)| Some(Ok((name, row?)))))
            }
            Err(error) => vec![Err(error)],
        })
    });
    parts.flatten()
}

fn read_part(
    kv: &dyn KvRead,
    domain: &Domain,
    after: &str,
) -> Result<Vec<(String, Option<proto::InboxRow>)>, KvError> {
    let people = people(kv, domain)?;
    let mut found = BTreeMap::<String, Stored>::new();
    let prefix = tables::inbox(domain, "");
    for (name, value) in scan(kv, &prefix, after, READ_AT_ONCE)? {
        found.entry(name).or_default().row = Some(row::decode(&prefix, &value)?);
    }
    if upload_in_effect(&people).is_some() {
        let prefix = tables::staged_person(domain, "");
        for (name, value) in scan(kv, &prefix, after, READ_AT_ONCE)? {
            found.entry(name).or_default().entry = Some(row::decode(&prefix, &value)?);
        }
    }
    // Later names may lack what the other scan has not reached.
    let complete = found.into_iter().take(READ_AT_ONCE);
    complete
        .map(|(name, stored)| Ok((name, stored.current(domain, &people)?)))
        .collect()
}

/// The names that follow `prefix` in the keys, each with its value.
pub(super) fn scan(
    kv: &dyn KvRead,
    prefix: &[u8],
    after: &str,
    limit: usize,
) -> Result<Vec<(String, Vec<u8>)>, KvError> {
    let from = tables::after([prefix, after.as_bytes()].concat());
    let name = |key: &[u8]| String::from_utf8_lossy(&key[prefix.len()..]).into_owned();
    let rows = kv.scan(prefix, &from, limit)?.into_iter();
    Ok(rows.map(|(key, value)| (name(&key), value)).collect())
}

/// Reads all rows only if they are not counted yet.
pub(crate) fn counts(kv: &dyn KvRead, domain: &Domain) -> Result<Inboxes, KvError> {
    if let Some(counted) = Allowance::read(kv, domain)?.0.inboxes {
        return Ok(counted);
    }
    after(kv, domain, "").try_fold(Inboxes::default(), |counts, found| {
        Ok(recount(counts, None, Some(found?.1.aliases.len())))
    })
}

/// `old` and `new` are the numbers of a row's aliases. `None`: there is no row.
pub(super) fn recount(counts: Inboxes, old: Option<usize>, new: Option<usize>) -> Inboxes {
    let aliases = |row: Option<usize>| row.unwrap_or(0) as u64;
    Inboxes {
        inboxes: (counts.inboxes + u64::from(new.is_some())).saturating_sub(old.is_some().into()),
        aliases: (counts.aliases + aliases(new)).saturating_sub(aliases(old)),
    }
}

/// Changes a person's row, and writes the noted changes with it.
pub(crate) fn change(
    kv: &mut dyn Kv,
    domain: &Domain,
    name: &str,
    change: impl FnOnce(&mut proto::InboxRow),
) -> Result<(), KvError> {
    let mut people = people(kv, domain)?;
    let stored = Stored::read(kv, domain, &people, name)?;
    let old = stored.clone().current(domain, &people)?;
    let mut new = old.clone().unwrap_or_default();
    change(&mut new);
    let is_settled = stored.entry.is_none() && stored.missed(&people).is_empty();
    if is_settled && new == old.clone().unwrap_or_default() {
        return Ok(());
    }
    let stays_empty = old.is_some() && name.contains('+');
    let new = (stays_empty || new != proto::InboxRow::default()).then_some(new);
    let [before, after] = [&old, &new].map(|row| row.as_ref().map(|it| it.aliases.len()));
    let counted = recount(counts(kv, domain)?, before, after);
    allowance::apply::change(kv, domain, |row| row.inboxes = Some(counted))?;
    let entry_of = |row| person(domain, name, row).map(|found| found.map(|it| it.entry()));
    // An upload that renames people has copies of their rows.
    let has_copies = (people.upload.as_ref()).is_some_and(|it| it.has_renames && !it.is_closed);
    if old != new && (has_copies || entry_of(old)? != entry_of(new.clone())?) {
        people.version += 1;
        row::put(kv, &tables::people(domain), &people);
    }
    if stored.entry.as_ref().is_some_and(entry::ends_row)
        && let Some(upload) = upload_in_effect(&people)
        && let Some(leaver) = person(domain, name, stored.row.clone())?
    {
        leavers::remember(kv, domain, &leaver, Timestamp(upload.at_ms))?;
    }
    write(kv, domain, &people, name, &stored, new);
    Ok(())
}

fn write(
    kv: &mut dyn Kv,
    domain: &Domain,
    people: &proto::PeopleRow,
    name: &str,
    stored: &Stored,
    new: Option<proto::InboxRow>,
) {
    let [old_mails, new_mails] =
        [&stored.row, &new].map(|row| BTreeSet::from_iter(row.iter().flat_map(link_mail_keys)));
    for key in old_mails.difference(&new_mails) {
        kv.delete(key);
    }
    for key in new_mails.difference(&old_mails) {
        let (domain, name) = (domain.to_string(), name.to_owned());
        row::put(kv, key, &proto::LinkMailRow { domain, name });
    }
    let [old_index, new_index] = [&stored.row, &new]
        .map(|row| BTreeSet::from_iter(row.iter().flat_map(|it| index_keys(domain, name, it))));
    for key in old_index.difference(&new_index) {
        kv.delete(key);
    }
    for key in new_index.difference(&old_index) {
        kv.put(key, &[]);
    }
    if stored.entry.is_some() {
        kv.delete(&tables::staged_person(domain, name));
    }
    if new.is_none() || stored.loses_marks(people) {
        kv.delete(&tables::marks(domain, name));
    }
    let key = tables::inbox(domain, name);
    let settled = people.last_number;
    match new {
        Some(new) => row::put(kv, &key, &proto::InboxRow { settled, ..new }),
        None => kv.delete(&key),
    }
}

/// The keys that lead to this row from a subject of the issuer, and from former mailboxes.
fn index_keys(domain: &Domain, name: &str, row: &proto::InboxRow) -> Vec<Vec<u8>> {
    let bound = row.binding.as_ref();
    let mut keys = rename::index_keys(domain, name, row);
    keys.extend(bound.map(|it| tables::bound_person(domain, &it.issuer, &it.subject, name)));
    keys
}

/// The keys that lead to this row from the id of a link's mail, and from the hash of a link that limits guesses.
fn link_mail_keys(row: &proto::InboxRow) -> Vec<Vec<u8>> {
    let message = row.link_mail.iter().map(|mail| &mail.message);
    let hashes = row.keys.iter().filter(|key| guesses::has_limit(key));
    let ids = message.chain(hashes.map(|key| &key.hash));
    Vec::from_iter(
        ids.filter(|id| !id.is_empty())
            .map(|id| tables::link_mail(id)),
    )
}

pub(crate) fn forget(kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
    for (key, value) in kv.scan(&tables::inbox(domain, ""), &[], usize::MAX)? {
        for mail in link_mail_keys(&row::decode(&key, &value)?) {
            kv.delete(&mail);
        }
        kv.delete(&key);
    }
    for prefix in [tables::marks, tables::staged_person, tables::leaver] {
        row::delete_all(kv, &prefix(domain, ""))?;
    }
    for index in [tables::BOUND_PEOPLE, tables::FORMER_MAILBOXES] {
        row::delete_all(kv, &tables::of_domain(index, domain))?;
    }
    kv.delete(&tables::people(domain));
    kv.delete(&tables::unsettled_people(domain));
    Ok(())
}
