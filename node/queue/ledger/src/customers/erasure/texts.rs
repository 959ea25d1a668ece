//! Erases a customer's addresses and texts from the rows that are not mail, and that RemoveDomain keeps.

use holdfast_proto::ledger as proto;

use super::Step;
use crate::customers::audit::apply::share_of;
use crate::customers::notice::Event;
use crate::{Act, KvError, KvRead, MAILBOX_OWNER, Tx, query, row, tables};

/// Takes the place of a name or a text in the audit. No account can have this name.
const ERASED: &str = "(erased)";

/// An entry keeps its time, its domain and an operator's name, so that an erasure cannot hide an operator's actions.
pub(super) fn audit(
    tx: &mut Tx<'_>,
    step: &Step<'_>,
    key: &[u8],
    value: &[u8],
) -> Result<bool, KvError> {
    let old: proto::AuditRow = row::decode(key, value)?;
    let mut new = old.clone();
    let act = Act::of_row(&old);
    let is_by_them = step.has_account(&old.by) || step.has_account(&old.share);
    // Entries that are older than the order belong to a former customer.
    let is_of_domain =
        old.domain == step.domain.as_str() && old.at_ms >= step.erasing.ordered_at_ms;
    let is_about_them = match &act {
        _ if is_of_domain && act != Act::DomainErased => true,
        Act::Account { name, .. } if step.has_account(name) => true,
        // The name of an account that stays may be an address in the domain.
        Act::Account { name, .. } if name.contains('@') => {
            has_address(tx.kv, step, &old.what.replacen(name, "", 1))?
        }
        _ => has_address(tx.kv, step, &old.what)?,
    };
    if is_by_them {
        // The entry counts against an account's share of the audit, and the key of that index has the account's name.
        let of = tables::audit_of(&key[..1], share_of(&old));
        tx.kv.delete(&[&of[..], &key[1..]].concat());
        (new.by, new.from, new.share) = (ERASED.to_owned(), String::new(), String::new());
    }
    if is_of_domain && old.by == MAILBOX_OWNER {
        new.from.clear();
    }
    if is_by_them || is_about_them {
        new.what = ERASED.to_owned();
        new.ids.clear();
        new.act = new.act.map(|_| proto::AuditAct::default());
    }
    if new != old {
        row::put(tx.kv, key, &new);
    }
    Ok(new != old)
}

/// Deletes the hourly count of notifications to an address of the customer.
pub(super) fn notified(
    tx: &mut Tx<'_>,
    step: &Step<'_>,
    key: &[u8],
    _: &[u8],
) -> Result<bool, KvError> {
    let address = key.get(tables::notified(0, "").len()..).unwrap_or_default();
    let is_theirs = has_address(tx.kv, step, &String::from_utf8_lossy(address))?;
    if is_theirs {
        tx.kv.delete(key);
    }
    Ok(is_theirs)
}

/// Deletes a staged part of the customer's unfinished import of recipients.
pub(super) fn staged(
    tx: &mut Tx<'_>,
    step: &Step<'_>,
    key: &[u8],
    value: &[u8],
) -> Result<bool, KvError> {
    let is_theirs = row::decode::<proto::StagedRow>(key, value)?.domain == step.domain.as_str();
    if is_theirs {
        tx.kv.delete(key);
    }
    Ok(is_theirs)
}

/// The operator still gets the notice, without the replies of the customer's server.
pub(super) fn queued_notice(
    tx: &mut Tx<'_>,
    step: &Step<'_>,
    key: &[u8],
    value: &[u8],
) -> Result<bool, KvError> {
    let mut notice: proto::NoticeRow = row::decode(key, value)?;
    let Some(event) = notice.event.as_mut().filter(|it| is_about(step, it)) else {
        return Ok(false);
    };
    (event.reason, event.fix) = (String::new(), String::new());
    (event.server, event.account) = (None, String::new());
    row::put(tx.kv, key, &notice);
    Ok(true)
}

pub(super) fn sent_notices(
    tx: &mut Tx<'_>,
    step: &Step<'_>,
    key: &[u8],
    value: &[u8],
) -> Result<bool, KvError> {
    let proto::SentNoticesRow { mut sent } = row::decode(key, value)?;
    sent.retain(|it| !it.event.as_ref().is_some_and(|it| is_about(step, it)));
    row::put(tx.kv, key, &proto::SentNoticesRow { sent });
    Ok(true)
}

fn is_about(step: &Step<'_>, event: &Event) -> bool {
    event.domain == step.domain.as_str()
}

fn has_address(kv: &dyn KvRead, step: &Step<'_>, text: &str) -> Result<bool, KvError> {
    for domain in query::domains_in(text) {
        if step.has_addresses_in(kv, &domain)? {
            return Ok(true);
        }
    }
    Ok(false)
}
