//! StageRecipients and ImportRecipients: a change to a domain's recipient list that is too long for one log entry.
//! It still takes effect in one entry. So after any failure the list is either the old or the new one.
//!
//! The pieces are stored under the id of the import, and change nothing there. While pieces arrive, a recipient who
//! is not on the list gets 451, because the new list may have the name. If a node or a connection fails before the
//! import, Sweep removes the pieces once the id is stale.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_mail::{Domain, MessageId, Timestamp};
use holdfast_proto::ledger as proto;

use super::apply;
use super::lost_names::Loss;
use super::name_set::NameSet;
use crate::mail::accept::tombstone;
use crate::query::listed_name;
use crate::{Kv, KvError, RECIPIENTS_MAX, Refusal, Reply, Tx, query, refuse, row, tables};

/// The longest time from one piece to the next one or the import. During this time, recipients who are not on the
/// list are deferred.
const STEP_TIME_MAX: Duration = Duration::from_secs(60);

/// Pieces that one Sweep checks, so that it does not delay the commands after it.
const SWEEP_PIECES_MAX: usize = 256;

pub(crate) fn stage(
    tx: &mut Tx<'_>,
    domain: &Domain,
    import: MessageId,
    piece: u32,
    names: proto::StagedRow,
) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    if !apply::fits(&names.add, &names.remove) {
        return refuse(Refusal::Malformed);
    }
    // The command may be repeated after the import.
    if row::exists(tx.kv, &tables::import(import))? {
        return Ok(Reply::Done);
    }
    row::put(tx.kv, &tables::staged(import, piece), &names);
    let list = proto::RecipientsRow {
        names: query::recipients_count(tx.kv, domain)?,
        importing_until_ms: tx.now.plus(STEP_TIME_MAX).0,
    };
    row::put(tx.kv, &tables::listed_count(domain), &list);
    Ok(Reply::Done)
}

/// The number of staged names, as the proposer counted them.
pub(crate) struct Staged {
    pub(crate) import: MessageId,
    pub(crate) added: u64,
    pub(crate) removed: u64,
}

pub(crate) fn import(
    tx: &mut Tx<'_>,
    domain: &Domain,
    staged: &Staged,
    clear: bool,
) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    let import = tables::import(staged.import);
    if row::exists(tx.kv, &import)? {
        return Ok(Reply::Done);
    }
    let pieces = tx.kv.scan(&import, &[], usize::MAX)?;
    let mut names = proto::StagedRow::default();
    for (key, piece) in &pieces {
        let piece: proto::StagedRow = row::decode(key, piece)?;
        if piece.domain == domain.as_str() {
            names.add.extend(piece.add);
            names.remove.extend(piece.remove);
        }
    }
    if (names.add.len() as u64, names.remove.len() as u64) != (staged.added, staged.removed) {
        return refuse(Refusal::TryAgain);
    }
    let set = |names: &[String]| -> BTreeSet<String> {
        names.iter().map(|name| listed_name(name)).collect()
    };
    let add = set(&names.add);
    let remove = set(&names.remove);
    let listed = query::recipients(tx.kv, domain, None, usize::MAX)?;
    let listed: BTreeSet<String> = listed.into_iter().collect();
    let is_gone = |name: &&String| !add.contains(*name) && (clear || remove.contains(*name));
    let gone: BTreeSet<String> = listed.iter().filter(is_gone).cloned().collect();
    let new: Vec<&String> = add.difference(&listed).collect();
    let after = listed.len() - gone.len() + new.len();
    // A list that is over the limit may still get shorter.
    if after > listed.len() && after > RECIPIENTS_MAX {
        return refuse(Refusal::TooManyRecipients);
    }
    match Loss::count(tx.kv, domain, listed.len() as u64, &gone, &add, clear)? {
        Ok(loss) => loss.put(tx)?,
        Err(refusal) => return refuse(refusal),
    }
    NameSet::listed(domain).change(tx.kv, &gone, new)?;
    let list = proto::RecipientsRow {
        names: after as u64,
        importing_until_ms: 0,
    };
    row::put(tx.kv, &tables::listed_count(domain), &list);
    for (key, _) in pieces {
        tx.kv.delete(&key);
    }
    tx.kv.put(&import, &[]);
    Ok(Reply::Done)
}

/// Ids begin with their time, so the stale ones come first. Returns whether there may be more.
pub(crate) fn sweep(kv: &mut dyn Kv, now: Timestamp) -> Result<bool, KvError> {
    let is_old = |key: &[u8]| Ok(tombstone::is_stale(tables::import_of(key)?, now));
    row::delete_while(kv, tables::STAGED, &[], SWEEP_PIECES_MAX, is_old)
}
