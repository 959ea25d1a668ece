//! The addresses of removed people. Whoever gets such an address later does not see the mail that came for the leaver.
//!
//! An address is remembered only while the domain has mail of that time. The command Sweep checks a part of the rows
//! each time, and starts again after the last.

use std::time::Duration;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use super::{Inbox, is_name, rows};
use crate::customers::submission::sent_list;
use crate::mail::queue::queries::entry;
use crate::mail::recipients::queries::listed_name;
use crate::{Kv, KvError, KvRead, level, query, row, tables};

/// The limit on the remembered addresses of one domain. It is more than all its users can have at one time.
const ADDRESSES_MAX: u64 = 100_000;

const SWEEP_ROWS_MAX: usize = 256;

/// Mail is stored in the order in which its transfer ended, and has the time when that began.
const TRANSFER_TIME_MAX: Duration = Duration::from_secs(3600);

/// Returns the time from which the inbox shows the mail for this local part. A user who takes over a leaver's address
/// sees only later mail. That limit does not apply to the address of a group that the user is in.
pub fn address_held_since(
    kv: &dyn KvRead,
    domain: &Domain,
    inbox: &Inbox,
    local: &str,
) -> Result<Timestamp, KvError> {
    let of_inbox = inbox.mail_since.unwrap_or_default();
    let whole = listed_name(local);
    let shorter = whole.rmatch_indices('+').map(|(at, _)| &whole[..at]);
    for name in [whole.as_str()]
        .into_iter()
        .chain(shorter)
        .filter(|it| !it.is_empty())
    {
        if inbox.groups.iter().any(|it| it == name) {
            break;
        }
        if let Some(leaver) = row::get(kv, &tables::leaver(domain, name))? {
            return Ok(held_since(&leaver, inbox).max(of_inbox));
        }
        if inbox.names().any(|it| it == name) {
            break;
        }
    }
    Ok(of_inbox)
}

/// Whether the person who had this mailbox or alias at that time has left since, and is not back.
pub(crate) fn has_left_since(
    kv: &dyn KvRead,
    domain: &Domain,
    local: &str,
    at: Timestamp,
) -> Result<bool, KvError> {
    let leaver: Option<proto::LeaverRow> =
        row::get(kv, &tables::leaver(domain, &listed_name(local)))?;
    let Some(leaver) = leaver.filter(|it| at.0 <= it.left_ms) else {
        return Ok(false);
    };
    let holder = query::inbox_by_address(kv, domain, local)?;
    Ok(holder.is_none_or(|(_, holder)| at <= held_since(&leaver, &holder)))
}

fn held_since(leaver: &proto::LeaverRow, holder: &Inbox) -> Timestamp {
    let is_back = if leaver.directory_id.is_empty() || holder.directory_id.is_empty() {
        !holder.display_name.is_empty() && holder.display_name == leaver.display_name
    } else {
        holder.directory_id == leaver.directory_id
    };
    if is_back {
        Timestamp(leaver.mail_since_ms)
    } else {
        Timestamp(leaver.left_ms).max(holder.joined_at.unwrap_or_default())
    }
}

/// Remembers the mailbox and the own aliases of a person who has left at this time.
pub(super) fn remember(
    kv: &mut dyn Kv,
    domain: &Domain,
    person: &Inbox,
    at: Timestamp,
) -> Result<(), KvError> {
    if oldest_mail(kv, domain)?.is_none() {
        return Ok(());
    }
    let mut addresses = count(kv, domain)?;
    let is_own = |name: &&str| is_name(name) && !person.groups.iter().any(|it| it == name);
    for name in person.names().filter(is_own) {
        let key = tables::leaver(domain, name);
        let earlier: Option<proto::LeaverRow> = row::get(kv, &key)?;
        if earlier.is_none() && addresses >= ADDRESSES_MAX {
            continue;
        }
        addresses += u64::from(earlier.is_none());
        let since = earlier
            .map(|it| held_since(&it, person))
            .max(person.mail_since);
        let leaver = proto::LeaverRow {
            left_ms: at.0,
            directory_id: person.directory_id.clone().into(),
            display_name: person.display_name.clone(),
            mail_since_ms: since.unwrap_or_default().0,
            addresses: 0,
        };
        row::put(kv, &key, &leaver);
    }
    set_count(kv, domain, addresses);
    Ok(())
}

/// Returns whether more rows may be due.
pub(crate) fn sweep(kv: &mut dyn Kv) -> Result<bool, KvError> {
    let swept: Option<proto::SweptRow> = row::get(kv, tables::LEAVERS_SWEPT)?;
    let from = swept
        .as_ref()
        .map_or_else(Vec::new, |it| tables::after(it.last.to_vec()));
    let rows = kv.scan(tables::LEAVERS, &from, SWEEP_ROWS_MAX)?;
    match rows.get(SWEEP_ROWS_MAX - 1) {
        Some((key, _)) => row::put(
            kv,
            tables::LEAVERS_SWEPT,
            &proto::SweptRow {
                last: key.clone().into(),
            },
        ),
        None if swept.is_some() => kv.delete(tables::LEAVERS_SWEPT),
        None => {}
    }
    let mut deleted = 0;
    let mut last: Option<(Domain, Option<Timestamp>)> = None;
    for (key, value) in &rows {
        let (domain, name) = tables::domain_and_name(key)?;
        if name.is_empty() {
            continue;
        }
        let oldest = match last {
            Some((same, oldest)) if same == domain => oldest,
            _ => oldest_mail(kv, &domain)?,
        };
        let leaver: proto::LeaverRow = row::decode(key, value)?;
        let joined_ms = rows::get(kv, &domain, name)?.map_or(0, |it| it.joined_ms);
        let hides_until = Timestamp(leaver.left_ms.max(joined_ms));
        if oldest.is_none_or(|at| at > hides_until.plus(TRANSFER_TIME_MAX)) {
            kv.delete(key);
            let left = count(kv, &domain)?.saturating_sub(1);
            set_count(kv, &domain, left);
            deleted += 1;
        }
        last = Some((domain, oldest));
    }
    Ok(deleted > 0 && rows.len() == SWEEP_ROWS_MAX)
}

/// When the oldest open, finished or sent message of the domain came.
fn oldest_mail(kv: &dyn KvRead, domain: &Domain) -> Result<Option<Timestamp>, KvError> {
    let mut open = query::queued(kv, domain, None, 1)?;
    for table in [tables::REFUSED, tables::ON_HOLD, tables::DELETED] {
        open.extend(row::list(
            kv,
            &tables::of_domain(table, domain),
            &[],
            1,
            entry,
        )?);
    }
    let finished = query::finished(kv, domain, None, 1)?
        .pop()
        .map(|it| it.message);
    let has_sent_mail = query::level(kv)? >= level::ENDED_ACCESS;
    let sent = sent_list::oldest(kv, domain)?.filter(|_| has_sent_mail);
    Ok(open
        .iter()
        .map(|it| it.message)
        .chain(finished)
        .chain(sent)
        .map(|id| id.at())
        .min())
}

fn count(kv: &dyn KvRead, domain: &Domain) -> Result<u64, KvError> {
    let row: Option<proto::LeaverRow> = row::get(kv, &tables::leaver(domain, ""))?;
    Ok(row.map_or(0, |it| it.addresses))
}

fn set_count(kv: &mut dyn Kv, domain: &Domain, addresses: u64) {
    let key = tables::leaver(domain, "");
    match addresses {
        0 => kv.delete(&key),
        _ => row::put(
            kv,
            &key,
            &proto::LeaverRow {
                addresses,
                ..proto::LeaverRow::default()
            },
        ),
    }
}
