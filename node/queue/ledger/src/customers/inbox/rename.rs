//! A renamed person takes the row along: links, a revocation, and the sign-in at the issuer.
//!
//! The staged entry has a copy of the former row, so the rows of an upload can be settled in any order, also if two
//! people swap their mailboxes. Any change of a row before the import ends such an upload (`rows::change`).

use holdfast_mail::Domain;
use holdfast_proto::ledger as proto;
use prost::Message as _;

use super::{Entry, Inbox, guesses, rows};
use crate::{KvError, KvRead, query, tables};

/// Adds the former row to an entry that renames a person.
pub(super) fn stage(kv: &dyn KvRead, domain: &Domain, entry: &mut Entry) -> Result<(), KvError> {
    let mut row = rows::get(kv, domain, &entry.renamed_from)?.unwrap_or_default();
    // The index that counts the guesses with these keys leads to the former mailbox.
    row.keys.retain(|key| !guesses::has_limit(key));
    for key in row.keys.iter_mut().filter(|key| key.made_for.is_empty()) {
        key.made_for.clone_from(&entry.renamed_from);
    }
    // The index of this mail leads to the former mailbox.
    if let Some(mail) = &mut row.link_mail {
        mail.message.clear();
    }
    entry.renamed_row = row.encode_to_vec().into();
    Ok(())
}

/// The keys of the index that leads from a link's former mailbox to this row.
pub(super) fn index_keys(domain: &Domain, name: &str, row: &proto::InboxRow) -> Vec<Vec<u8>> {
    let moved = row.keys.iter().filter(|key| !key.made_for.is_empty());
    Vec::from_iter(moved.map(|key| tables::former_mailbox(domain, &key.made_for, name)))
}

/// The person who got this key for the mailbox `former`, and was renamed since.
pub fn renamed_inbox(
    kv: &dyn KvRead,
    domain: &Domain,
    former: &str,
    hash: &[u8; 32],
) -> Result<Option<Inbox>, KvError> {
    let prefix = tables::former_mailbox(domain, former, "");
    for (name, _) in rows::scan(kv, &prefix, "", usize::MAX)? {
        if let Some(inbox) = query::inbox(kv, domain, &name)?
            && inbox.key(hash).is_some()
        {
            return Ok(Some(inbox));
        }
    }
    Ok(None)
}
