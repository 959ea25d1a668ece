//! Notes a change for all people of a domain, and writes it to their rows in small steps. `rows.rs` applies the change
//! to each read in the meantime, so no step is visible.

use std::time::Duration;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;
use holdfast_proto::ledger::change_for_all::What;

use super::{NEW_KEYS_MAX, STEP_BYTES_MAX, rows};
use crate::{Kv, KvError, KvRead, Refusal, Reply, Tx, refuse, row, tables};

/// Noted changes of one domain. Only prolonging adds up, and Sweep settles it within seconds.
const CHANGES_MAX: usize = 64;

/// An upload that gets no part for this time is abandoned.
const UPLOAD_IDLE_MAX: Duration = Duration::from_secs(10 * 60);

/// Domains that one Sweep looks at.
const SWEEP_DOMAINS_MAX: usize = 256;

pub(super) fn change_all(tx: &mut Tx<'_>, domain: &Domain, what: What) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    if matches!(what, What::Prolong(_)) && rows::people(tx.kv, domain)?.changes.len() >= CHANGES_MAX
    {
        return refuse(Refusal::TryAgain);
    }
    note_for_all(tx, domain, what)?;
    step(tx, domain, false)?;
    Ok(Reply::Done)
}

/// Puts the change into effect, and leaves all rows to Sweep.
pub(super) fn note_for_all(tx: &mut Tx<'_>, domain: &Domain, what: What) -> Result<(), KvError> {
    let mut people = rows::people(tx.kv, domain)?;
    let is_off = |it: &proto::ChangeForAll| matches!(it.what, Some(What::TurnOff(_)));
    match what {
        What::Prolong(_) => {}
        What::EndKeys(_) => people.changes.retain(is_off),
        What::TurnOff(_) => people.changes.clear(),
    }
    // A person who has only keys leaves the list with them.
    people.version += u64::from(!matches!(what, What::Prolong(_)));
    people.last_number += 1;
    people.changes.push(proto::ChangeForAll {
        number: people.last_number,
        what: Some(what),
    });
    people.settled_until.clear();
    people.changed_ms = tx.now.0;
    store(tx.kv, domain, &people);
    Ok(())
}

/// Stores the row, and lists the domain for Sweep while it is not settled.
pub(super) fn store(kv: &mut dyn Kv, domain: &Domain, people: &proto::PeopleRow) {
    row::put(kv, &tables::people(domain), people);
    let key = tables::unsettled_people(domain);
    if is_settled(people) {
        kv.delete(&key);
    } else {
        kv.put(&key, &[]);
    }
}

pub(super) fn is_settled(people: &proto::PeopleRow) -> bool {
    people.upload.is_none() && people.changes.is_empty()
}

/// Whether there is an upload that is in effect, or never will be.
fn is_upload_over(people: &proto::PeopleRow, now: Timestamp) -> bool {
    people.upload.as_ref().is_some_and(|upload| {
        upload.is_closed
            || upload.version != people.version
            || Timestamp(upload.at_ms).plus(UPLOAD_IDLE_MAX) <= now
    })
}

fn has_work(people: &proto::PeopleRow, now: Timestamp) -> bool {
    is_upload_over(people, now) || !people.changes.is_empty()
}

/// `discard` also ends an upload whose parts are still arriving. Returns whether another step is due.
pub(crate) fn step(tx: &mut Tx<'_>, domain: &Domain, discard: bool) -> Result<bool, KvError> {
    let mut people = rows::people(tx.kv, domain)?;
    let is_over = discard || is_upload_over(&people, tx.now);
    if is_over && let Some(mut upload) = people.upload.take() {
        let (names, more) = next_names(tx.kv, &tables::staged_person(domain, ""), "")?;
        for name in &names {
            if upload.number > 0 {
                rows::change(tx.kv, domain, name, |_| {})?;
            } else {
                tx.kv.delete(&tables::staged_person(domain, name));
            }
        }
        upload.is_closed = true;
        people.upload = more.then_some(upload);
    } else if !people.changes.is_empty() {
        let prefix = tables::inbox(domain, "");
        let (mut names, more) = next_names(tx.kv, &prefix, &people.settled_until)?;
        for name in &names {
            rows::change(tx.kv, domain, name, |_| {})?;
        }
        people.settled_until = names.pop().filter(|_| more).unwrap_or_default();
        if !more {
            people.changes.clear();
        }
    } else {
        return Ok(false);
    }
    store(tx.kv, domain, &people);
    Ok(has_work(&people, tx.now))
}

/// The names of the rows for one step, and whether more rows follow.
fn next_names(kv: &dyn KvRead, prefix: &[u8], after: &str) -> Result<(Vec<String>, bool), KvError> {
    let mut names = Vec::new();
    let mut bytes = 0;
    for (name, value) in rows::scan(kv, prefix, after, NEW_KEYS_MAX + 1)? {
        if names.len() == NEW_KEYS_MAX || bytes > STEP_BYTES_MAX {
            return Ok((names, true));
        }
        bytes += value.len();
        names.push(name);
    }
    Ok((names, false))
}

/// The domain whose step is next. The one with the oldest change comes first, so a customer who repeats a change
/// delays no other.
pub(super) fn due(kv: &dyn KvRead, now: Timestamp) -> Result<Option<Domain>, KvError> {
    let mut due = Vec::new();
    for (key, _) in kv.scan(tables::UNSETTLED_PEOPLE, &[], SWEEP_DOMAINS_MAX)? {
        let domain = tables::domain_of(&key)?;
        let people = rows::people(kv, &domain)?;
        due.extend(has_work(&people, now).then_some((people.changed_ms, domain)));
    }
    Ok(due.into_iter().min().map(|(_, domain)| domain))
}

/// Returns whether more steps are due.
pub(crate) fn sweep(tx: &mut Tx<'_>) -> Result<bool, KvError> {
    let Some(domain) = due(tx.kv, tx.now)? else {
        return Ok(false);
    };
    Ok(step(tx, &domain, false)? || due(tx.kv, tx.now)?.is_some())
}
