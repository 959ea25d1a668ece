//! SetRecipients: the recipient list of a domain.

use std::collections::BTreeSet;

use holdfast_mail::Domain;
use holdfast_mail::address::LOCAL_PART_BYTES_MAX;
use holdfast_proto::ledger as proto;

use super::lost_names::Loss;
use super::name_set::NameSet;
use crate::query::listed_name;
use crate::{Kv, KvError, KvRead, Refusal, Reply, Tx, query, refuse, row, tables};

/// Names that one SetRecipients adds or removes, so that it does not delay the commands after it.
pub const RECIPIENTS_PER_COMMAND_MAX: usize = 1_000;

/// Names in one list. This is enough for a large company, and one node can still read, show and replace the list at
/// once. For longer lists, there is address verification.
pub const RECIPIENTS_MAX: usize = 100_000;

pub(crate) fn set(
    tx: &mut Tx<'_>,
    domain: &Domain,
    add: &[String],
    remove: &[String],
    clear: bool,
) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    if !fits(add, remove) {
        return refuse(Refusal::Malformed);
    }
    let before = query::recipients_count(tx.kv, domain)?;
    let added: BTreeSet<String> = add.iter().map(|name| listed_name(name)).collect();
    let gone = removed_names(tx.kv, domain, &added, remove, clear)?;
    let list = NameSet::listed(domain);
    let new = added.len() - list.among(tx.kv, &added)?.len();
    let names = before.saturating_sub(gone.len() as u64) + new as u64;
    // A list that is over the limit may still get shorter.
    if names > before && names > RECIPIENTS_MAX as u64 {
        return refuse(Refusal::TooManyRecipients);
    }
    match Loss::count(tx.kv, domain, before, &gone, &added, clear)? {
        Ok(loss) => loss.put(tx)?,
        Err(refusal) => return refuse(refusal),
    }
    if clear {
        forget(tx.kv, domain)?;
    }
    let removed = BTreeSet::from_iter(remove.iter().map(|name| listed_name(name)));
    let kept = BTreeSet::from_iter(list.among(tx.kv, &added)?);
    let is_written = |name: &&String| !kept.contains(name) || removed.contains(*name);
    list.change(tx.kv, &removed, added.iter().filter(is_written))?;
    let new_row = proto::RecipientsRow {
        names,
        importing_until_ms: 0,
    };
    row::put(tx.kv, &tables::listed_count(domain), &new_row);
    Ok(Reply::Done)
}

/// Whether one command may have these names.
pub(crate) fn fits(add: &[String], remove: &[String]) -> bool {
    let is_name = |name: &String| !name.is_empty() && name.len() <= LOCAL_PART_BYTES_MAX;
    add.len() + remove.len() <= RECIPIENTS_PER_COMMAND_MAX && add.iter().all(is_name)
}

/// The listed names that the change removes and does not add again.
fn removed_names(
    kv: &dyn KvRead,
    domain: &Domain,
    added: &BTreeSet<String>,
    remove: &[String],
    clear: bool,
) -> Result<BTreeSet<String>, KvError> {
    let mut gone = BTreeSet::new();
    if clear {
        gone.extend(query::recipients(kv, domain, None, usize::MAX)?);
    }
    let remove = BTreeSet::from_iter(remove.iter().map(|name| listed_name(name)));
    let listed = NameSet::listed(domain).among(kv, &remove)?;
    gone.extend(listed.into_iter().cloned());
    gone.retain(|name| !added.contains(name));
    Ok(gone)
}

/// Deletes the whole list.
pub(crate) fn forget(kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
    row::delete_all(kv, &tables::of_domain(tables::LISTED, domain))?;
    kv.delete(&tables::listed_count(domain));
    Ok(())
}
