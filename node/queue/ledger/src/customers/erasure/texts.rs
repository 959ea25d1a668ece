//! The rows beside mail that have addresses or texts of a customer who is erased, and that RemoveDomain leaves.

use holdfast_proto::ledger as proto;

use super::{SENTENCE, Step};
use crate::customers::audit::apply::{MAILBOX_OWNER, share_of};
use crate::customers::notice::Event;
use crate::{Kv, KvError, KvRead, level, query, row, tables};

/// Takes the place of a name or a text in the audit. No account can have this name.
const ERASED: &str = "(erased)";

/// An entry stays with its time, its domain and the name of an operator, so that an erasure hides nobody who acted.
pub(super) fn audit(
    kv: &mut dyn Kv,
    step: &mut Step<'_>,
    key: &[u8],
    value: &[u8],
) -> Result<bool, KvError> {
    let old: proto::AuditRow = row::decode(key, value)?;
    let mut new = old.clone();
    let account = old.what.strip_prefix("account ");
    let account = account.and_then(|rest| rest.split_once(": "));
    let is_by_them = step.has_account(&old.by) || step.has_account(&old.share);
    // What is older than an order is a former customer's.
    let is_of_domain =
        old.domain == step.domain.as_str() && old.at_ms >= step.erasing.ordered_at_ms;
    let is_about_them = is_of_domain && !old.what.starts_with(SENTENCE)
        || account.is_some_and(|(name, _)| step.has_account(name))
        // The name of an account that stays may be an address in the domain.
        || has_address(kv, step, account.map_or(&old.what[..], |(_, change)| change))?;
    if is_by_them {
        let of = tables::audit_of(&key[..1], share_of(&old));
        kv.delete(&[&of[..], &key[1..]].concat());
        (new.by, new.from, new.share) = (ERASED.to_owned(), String::new(), String::new());
    }
    if is_of_domain && old.by == MAILBOX_OWNER && query::level(kv)? >= level::ALLOWANCES {
        new.from.clear();
    }
    if is_by_them || is_about_them {
        (new.what, new.ids) = (ERASED.to_owned(), Vec::new());
    }
    if new != old {
        row::put(kv, key, &new);
    }
    Ok(new != old)
}

pub(super) fn notified(
    kv: &mut dyn Kv,
    step: &mut Step<'_>,
    key: &[u8],
    _: &[u8],
) -> Result<bool, KvError> {
    let address = key.get(tables::notified(0, "").len()..).unwrap_or_default();
    let is_theirs = has_address(kv, step, &String::from_utf8_lossy(address))?;
    if is_theirs {
        kv.delete(key);
    }
    Ok(is_theirs)
}

/// A part of an import of recipients that has not ended.
pub(super) fn staged(
    kv: &mut dyn Kv,
    step: &mut Step<'_>,
    key: &[u8],
    value: &[u8],
) -> Result<bool, KvError> {
    let is_theirs = row::decode::<proto::StagedRow>(key, value)?.domain == step.domain.as_str();
    if is_theirs {
        kv.delete(key);
    }
    Ok(is_theirs)
}

/// The operator still gets the notice, without the words of the customer's server.
pub(super) fn queued_notice(
    kv: &mut dyn Kv,
    step: &mut Step<'_>,
    key: &[u8],
    value: &[u8],
) -> Result<bool, KvError> {
    let mut notice: proto::NoticeRow = row::decode(key, value)?;
    let Some(event) = notice.event.as_mut().filter(|it| is_about(step, it)) else {
        return Ok(false);
    };
    (event.reason, event.fix) = (String::new(), String::new());
    (event.server, event.account) = (None, String::new());
    row::put(kv, key, &notice);
    Ok(true)
}

pub(super) fn sent_notices(
    kv: &mut dyn Kv,
    step: &mut Step<'_>,
    key: &[u8],
    value: &[u8],
) -> Result<bool, KvError> {
    let proto::SentNoticesRow { mut sent } = row::decode(key, value)?;
    sent.retain(|it| !it.event.as_ref().is_some_and(|it| is_about(step, it)));
    row::put(kv, key, &proto::SentNoticesRow { sent });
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
