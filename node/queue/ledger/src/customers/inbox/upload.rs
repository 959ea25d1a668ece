//! StagePeople and ImportPeople: a change of people and recipients takes effect as a whole, or not at all.
//!
//! The parts of an upload are stored beside the people, and change nothing there. ImportPeople puts all of them into
//! effect (`rows.rs`). A domain has one upload at a time. It is valid only for the version of the list that its author
//! has read.

use std::collections::BTreeMap;

use holdfast_mail::{Domain, MessageId};
use holdfast_proto::ledger as proto;

use super::apply::access_refusal;
use super::{ALL_ALIASES_MAX, Entry, INBOXES_MAX, addresses, entry, rename, rows, settle};
use crate::customers::allowance;
use crate::mail::recipients::import::{self, Staged};
use crate::wire::field::Field;
use crate::{KvError, KvRead, Refusal, Reply, Tx, level, query, refuse, row, tables};

/// Other domains in which the people of one upload have aliases. Its import writes a row for each.
const OTHER_DOMAINS_MAX: usize = 200;

pub(crate) fn stage(
    tx: &mut Tx<'_>,
    domain: &Domain,
    id: MessageId,
    version: u64,
    entries: &[Entry],
) -> Result<Reply, KvError> {
    if !entry::is_one_part(entries) || !entries.iter().all(entry::is_sound) {
        return refuse(Refusal::Malformed);
    }
    if !row::exists(tx.kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    let mut people = rows::people(tx.kv, domain)?;
    // The command may be repeated after the import.
    if people.imported == id.to_wire() {
        return Ok(Reply::Done);
    }
    let Some(mut upload) = open_upload(tx.kv, domain, &people, id, version)? else {
        return refuse(Refusal::PeopleChanged);
    };
    let mut size = upload.size.unwrap_or_default();
    let mut new = BTreeMap::new();
    for entry in entries {
        let key = tables::staged_person(domain, &entry.name);
        if new.contains_key(&key) || row::exists(tx.kv, &key)? {
            continue;
        }
        let mut entry = if entry.is_removed {
            Entry {
                name: entry.name.clone(),
                is_removed: true,
                ..Entry::default()
            }
        } else {
            entry.clone()
        };
        if !entry.renamed_from.is_empty() {
            rename::stage(tx.kv, domain, &mut entry)?;
            upload.has_renames = true;
        }
        let before = rows::get(tx.kv, domain, &entry.name)?.map(|row| row.aliases.len());
        let after = rows::has_row(&entry, before.is_some()).then_some(entry.aliases.len());
        size = rows::recount(size, before, after);
        let others = addresses::other_domains(&entry.aliases);
        upload.other_domains.extend(others);
        new.insert(key, entry);
    }
    upload.other_domains.sort_unstable();
    upload.other_domains.dedup();
    upload.people += new.len() as u64;
    // An upload can replace all people, and its removals can come last.
    if upload.people > 2 * INBOXES_MAX as u64 {
        return refuse(Refusal::TooManyInboxes);
    }
    let aliases_max = rows::counts(tx.kv, domain)?.aliases + ALL_ALIASES_MAX;
    if size.aliases > aliases_max {
        return refuse(Refusal::TooManyAliases);
    }
    if upload.other_domains.len() > OTHER_DOMAINS_MAX {
        return refuse(Refusal::TooManyAliasDomains);
    }
    for (key, entry) in &new {
        row::put(tx.kv, key, entry);
    }
    (upload.size, upload.at_ms) = (Some(size), tx.now.0);
    (people.upload, people.changed_ms) = (Some(upload), tx.now.0);
    settle::store(tx.kv, domain, &people);
    Ok(Reply::Done)
}

/// The upload with this id, which may be new. `None`: another change has come between.
fn open_upload(
    kv: &dyn KvRead,
    domain: &Domain,
    people: &proto::PeopleRow,
    id: MessageId,
    version: u64,
) -> Result<Option<proto::PeopleUpload>, KvError> {
    if version != people.version {
        return Ok(None);
    }
    if settle::is_settled(people) {
        return Ok(Some(proto::PeopleUpload {
            id: id.to_wire(),
            version,
            size: Some(rows::counts(kv, domain)?),
            ..proto::PeopleUpload::default()
        }));
    }
    let upload = people.upload.clone();
    Ok(upload.filter(|it| it.id == id.to_wire() && it.version == version && !it.is_closed))
}

/// The fields of ImportPeople.
pub(crate) struct Import<'a> {
    pub(crate) account: &'a str,
    pub(crate) version: u64,
    pub(crate) source: u64,
    pub(crate) people: u64,
    pub(crate) recipients: Staged,
    pub(crate) clear: bool,
}

pub(crate) fn import(tx: &mut Tx<'_>, domain: &Domain, new: &Import<'_>) -> Result<Reply, KvError> {
    let id = new.recipients.import;
    let mut people = rows::people(tx.kv, domain)?;
    if people.imported == id.to_wire() {
        return Ok(Reply::Done);
    }
    if let Some(refusal) = access_refusal(tx.kv, domain, new.account, &[])? {
        return refuse(refusal);
    }
    if new.source != 0 && !may_feed(tx.kv, domain, new)? {
        return refuse(Refusal::Stale);
    }
    let upload = open_upload(tx.kv, domain, &people, id, new.version)?;
    let Some(mut upload) = upload.filter(|it| it.people == new.people) else {
        return refuse(Refusal::PeopleChanged);
    };
    let size = upload.size.unwrap_or_default();
    if size.inboxes > INBOXES_MAX as u64 {
        return refuse(Refusal::TooManyInboxes);
    }
    // A domain that is over the limit may still lose aliases.
    if size.aliases > rows::counts(tx.kv, domain)?.aliases.max(ALL_ALIASES_MAX) {
        return refuse(Refusal::TooManyAliases);
    }
    // This is the last step that can refuse, and the first one that writes.
    if (new.clear || new.recipients.added > 0 || new.recipients.removed > 0)
        && let Reply::Refused(refusal) = import::import(tx, domain, &new.recipients, new.clear)?
    {
        return refuse(refusal);
    }
    let others = std::mem::take(&mut upload.other_domains);
    addresses::note_aliases_in(tx.kv, &others, domain, new.account)?;
    allowance::apply::change(tx.kv, domain, |row| row.inboxes = Some(size))?;
    people.version += 1;
    people.last_number += 1;
    people.imported = id.to_wire();
    people.upload = Some(proto::PeopleUpload {
        is_closed: true,
        number: people.last_number,
        account: new.account.to_owned(),
        at_ms: tx.now.0,
        needs_confirmations: query::level(tx.kv)? >= level::CONFIRMED_ADDRESSES,
        ..upload
    });
    settle::store(tx.kv, domain, &people);
    settle::step(tx, domain, false)?;
    Ok(Reply::Done)
}

/// Whether the account still lets this version of the source feed the people.
fn may_feed(kv: &dyn KvRead, domain: &Domain, new: &Import<'_>) -> Result<bool, KvError> {
    let is_current = query::source(kv, domain)?.is_some_and(|it| it.version == new.source);
    Ok(is_current && query::people_feeder(kv, domain)?.is_some_and(|it| it.name == new.account))
}
