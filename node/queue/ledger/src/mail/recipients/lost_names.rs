//! If a recipient list loses most of its names at once, mail for these *lost names* is still accepted.
//!
//! The usual cause is an export that failed, and mail that is rejected with 550 does not come again. The lost names
//! leave the list, so that the list is what was asked for, and are kept beside it. A name is no longer lost when it is
//! added again, or when a person confirms the loss.

use std::collections::BTreeSet;

use holdfast_mail::{Domain, Timestamp, mutant};
use holdfast_proto::ledger as proto;

use super::name_set::NameSet;
use crate::{Kv, KvError, KvRead, RECIPIENTS_MAX, Refusal, Reply, Tx, query, refuse, row, tables};

/// A list with this many names is long. A shorter one is typed by hand, and changes much.
pub const LONG_LIST: u64 = 20;

/// Whether removing `gone` of `listed` names looks like a failed export. `lost` names were lost earlier, and the change
/// adds `found` of them again.
pub fn is_collapse(listed: u64, gone: u64, lost: u64, found: u64) -> bool {
    // A list that is short only because of an earlier loss is still protected.
    let is_long = listed >= LONG_LIST || lost > 0;
    // The next good export brings most lost names back, and removes what the failed one has added.
    let is_repair = found > lost / 2 && found >= gone;
    is_long && gone > listed / 2 && !is_repair
}

/// Whether a replacement that removes `gone` of the `listed` names of a short list looks like a failed export.
pub fn is_wipe(listed: u64, gone: u64, lost: u64) -> bool {
    lost == 0 && listed >= 2 && gone == listed
}

/// What a change of a list does to its lost names.
pub(crate) struct Loss<'a> {
    domain: &'a Domain,
    before: proto::LostRow,
    lost: Vec<&'a String>,
    found: Vec<&'a String>,
}

impl<'a> Loss<'a> {
    /// A list of `listed` names loses `gone` and gets `added`. With `clear`, these replace it.
    pub(crate) fn count(
        kv: &dyn KvRead,
        domain: &'a Domain,
        listed: u64,
        gone: &'a BTreeSet<String>,
        added: &'a BTreeSet<String>,
        clear: bool,
    ) -> Result<Result<Self, Refusal>, KvError> {
        let before: proto::LostRow = row::get(kv, &tables::lost(domain, ""))?.unwrap_or_default();
        let found = match before.names {
            0 => Vec::new(),
            _ => NameSet::lost(domain).among(kv, added)?,
        };
        let is_guarded = !mutant("lost-names-are-rejected");
        let removed = gone.len() as u64;
        let is_wiped = clear && !added.is_empty() && is_wipe(listed, removed, before.names);
        let collapses = is_guarded
            && (is_wiped || is_collapse(listed, removed, before.names, found.len() as u64));
        let lost: Vec<&String> = gone.iter().filter(|_| collapses).collect();
        let loss = Self {
            domain,
            before,
            lost,
            found,
        };
        let grows = loss.names() > before.names;
        if grows && before.names > 0 && loss.names() > 2 * RECIPIENTS_MAX as u64 {
            return Ok(Err(Refusal::TooManyRecipients));
        }
        Ok(Ok(loss))
    }

    fn names(&self) -> u64 {
        (self.before.names + self.lost.len() as u64).saturating_sub(self.found.len() as u64)
    }

    pub(crate) fn put(self, tx: &mut Tx<'_>) -> Result<(), KvError> {
        if self.lost.is_empty() && self.found.is_empty() {
            return Ok(());
        }
        let (found, lost) = (self.found.iter().copied(), self.lost.iter().copied());
        NameSet::lost(self.domain).change(tx.kv, found, lost)?;
        let key = tables::lost(self.domain, "");
        let at_ms = if self.lost.is_empty() {
            self.before.at_ms
        } else {
            // A confirmation names this time, so each loss has its own.
            tx.now.0.max(self.before.at_ms + 1)
        };
        match self.names() {
            0 => tx.kv.delete(&key),
            names => row::put(tx.kv, &key, &proto::LostRow { names, at_ms }),
        }
        Ok(())
    }
}

/// `lost_at` names the loss that the person has seen.
pub(crate) fn confirm(
    kv: &mut dyn Kv,
    domain: &Domain,
    lost_at: Timestamp,
) -> Result<Reply, KvError> {
    if !row::exists(kv, &tables::domain(domain))? {
        return refuse(Refusal::UnknownDomain);
    }
    if query::loss(kv, domain)?.is_some_and(|loss| loss.at != lost_at) {
        return refuse(Refusal::ListChanged);
    }
    forget(kv, domain)?;
    Ok(Reply::Done)
}

pub(crate) fn forget(kv: &mut dyn Kv, domain: &Domain) -> Result<(), KvError> {
    row::delete_all(kv, &tables::lost(domain, ""))
}
