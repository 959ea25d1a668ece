//! EraseDomain, ContinueErasure and RecordWipe: delete all of a customer's data, except the usage for billing.
//!
//! EraseDomain removes the accounts, and from then on no mail for the domain is accepted. No index leads to all rows
//! that name a customer, so ContinueErasure reads whole tables, a limited part in each entry. The last step removes the
//! domain, and records its own position. Each node then wipes its disk, and says so with RecordWipe.
//!
//! `mail.rs` has the rules for mail, and `texts.rs` those for the other rows.

mod mail;
pub(crate) mod queries;
mod texts;

use holdfast_mail::{Domain, NodeId};
use holdfast_proto::ledger as proto;

use super::account;
use crate::customers::account::AccountChange;
use crate::customers::cancellation::retirement;
use crate::mail::domain;
use crate::{KvError, KvRead, Refusal, Reply, Tx, query, refuse, row, tables};

/// The work of one entry, so that it does not delay the commands after it. A row that is read counts one, and one more
/// for each [`BYTES_PER_WORK`]. A row that is changed counts [`CHANGE_WORK`] times as much.
const WORK_MAX: usize = 2_048;
const BYTES_PER_WORK: usize = 1_024;
const CHANGE_WORK: usize = 8;

/// Rows that are read at a time.
const PAGE: usize = 64;

/// Erases the customer's data from one row, given as key and value. Returns whether that counts as a change, for the limit of work.
type Visit = fn(&mut Tx<'_>, &Step<'_>, &[u8], &[u8]) -> Result<bool, KvError>;

/// The prefixes that an erasure reads, in this order. An `ErasingRow` has an index in this list.
const PASSES: [(&[u8], Visit); 13] = [
    (tables::AUDIT, texts::audit),
    (tables::SIGN_INS, texts::audit),
    // No notification about the customer's mail is written after this pass.
    (tables::MESSAGES, mail::end),
    // Only finished mail says whose recipients a notification is about.
    (tables::REPORTS, mail::drop_notification),
    (tables::FINISHED, mail::forget_finished),
    (tables::MESSAGES, mail::forget_addresses),
    (tables::NOTIFIED, texts::notified),
    (tables::STAGED, texts::staged),
    (&tables::OPERATORS_NOTICES, texts::queued_notice),
    (&tables::OPERATORS_SENT_NOTICES, texts::sent_notices),
    (tables::SENT_MAIL, mail::forget_sent),
    (tables::MAIL_ACTIONS, texts::audit),
    (tables::EXPORTS, texts::audit),
];

/// One ContinueErasure.
struct Step<'a> {
    domain: &'a Domain,
    erasing: &'a proto::ErasingRow,
}

impl Step<'_> {
    /// Whether the addresses in this domain are the customer's.
    fn has_addresses_in(&self, kv: &dyn KvRead, name: &Domain) -> Result<bool, KvError> {
        Ok(self.erasing.was_protected && query::is_within(kv, name, self.domain)?)
    }

    fn has_account(&self, name: &str) -> bool {
        let accounts = &self.erasing.accounts;
        accounts.binary_search_by(|it| it[..].cmp(name)).is_ok()
    }
}

pub(crate) fn begin(tx: &mut Tx<'_>, name: &Domain) -> Result<Reply, KvError> {
    if query::is_erasing(tx.kv, name)? {
        return Ok(Reply::Done);
    }
    let Some(traces) = query::traces(tx.kv, name)? else {
        return domain::apply::remove(tx, name);
    };
    tx.kv.delete(&tables::issuers(name));
    for account in &traces.accounts {
        account::apply::change(tx, account, &AccountChange::Remove)?;
    }
    let order = query::order(tx.kv, name)?;
    if order.is_none() {
        let reference = query::domain(tx.kv, name)?.map(|it| it.reference);
        account::apply::forget_domain(tx.kv, name, &reference.unwrap_or_default())?;
    }
    let erasing = proto::ErasingRow {
        began_at_ms: tx.now.0,
        has_record: row::exists(tx.kv, &tables::domain(name))?,
        was_protected: traces.was_protected,
        accounts: traces.accounts.into_iter().collect(),
        ordered_at_ms: order.map_or(0, |it| it.ordered_at.0),
        ..proto::ErasingRow::default()
    };
    row::put(tx.kv, &tables::erasing(name), &erasing);
    Ok(Reply::Done)
}

/// Does nothing unless an erasure has begun.
pub(crate) fn next_step(tx: &mut Tx<'_>, domain: &Domain) -> Result<Reply, KvError> {
    let key = tables::erasing(domain);
    let Some(erasing) = row::get::<proto::ErasingRow>(tx.kv, &key)? else {
        return Ok(Reply::Swept { more: false });
    };
    let step = Step {
        domain,
        erasing: &erasing,
    };
    let (pass, from) = match walk(tx, &step)? {
        Some(next) => next,
        None if end(tx, &step)? => return Ok(Reply::Swept { more: false }),
        // A notification for the customer was queued meanwhile.
        None => (0, Vec::new()),
    };
    let from = from.into();
    let next = proto::ErasingRow {
        pass,
        from,
        ..erasing
    };
    row::put(tx.kv, &key, &next);
    Ok(Reply::Swept { more: true })
}

/// Visits the next rows. Returns the pass and the key at which the next step begins, unless all are visited.
fn walk(tx: &mut Tx<'_>, step: &Step<'_>) -> Result<Option<(u32, Vec<u8>)>, KvError> {
    let mut pass = step.erasing.pass;
    let mut from = step.erasing.from.to_vec();
    let mut work = 0;
    while let Some((prefix, visit)) = PASSES.get(pass as usize) {
        // A domain that was only ordered had no mail, so only the audit can name it.
        let page = if step.erasing.was_protected || tables::AUDIT_PARTS.contains(prefix) {
            tx.kv.scan(prefix, &from, PAGE)?
        } else {
            Vec::new()
        };
        let is_last = page.len() < PAGE;
        for (key, value) in page {
            if work >= WORK_MAX {
                return Ok(Some((pass, key)));
            }
            let is_changed = visit(tx, step, &key, &value)?;
            work += (1 + value.len() / BYTES_PER_WORK) * if is_changed { CHANGE_WORK } else { 1 };
            from = tables::after(key);
        }
        if is_last {
            (pass, from) = (pass + 1, Vec::new());
        }
    }
    Ok(None)
}

/// Removes the domain, and records the erasure as complete. Returns false if the domain has mail again.
fn end(tx: &mut Tx<'_>, step: &Step<'_>) -> Result<bool, KvError> {
    let erasing = step.erasing;
    // A record that was added after the erasure began belongs to the next customer.
    if erasing.has_record || !row::exists(tx.kv, &tables::domain(step.domain))? {
        let reply = domain::apply::remove(tx, step.domain)?;
        if erasing.has_record && reply == Reply::Refused(Refusal::DomainHasMail) {
            return Ok(false);
        }
    }
    if erasing.was_protected {
        retirement::forget(tx.kv, step.domain)?;
    }
    tx.kv.delete(&tables::erasing(step.domain));
    if let Some(mut former) = query::former_owner(tx.kv, step.domain)? {
        former.is_erased |= erasing.was_protected;
        row::put(tx.kv, &tables::former_owner(step.domain), &former);
    }
    // A node that is offline may still have the history of an earlier erasure.
    let earlier = query::erasure(tx.kv, step.domain)?;
    let erased = proto::ErasedRow {
        began_at_ms: erasing.began_at_ms,
        ended_at_ms: tx.now.0,
        index: tx.index,
        was_protected: erasing.was_protected || earlier.is_some_and(|it| it.was_protected),
    };
    row::put(tx.kv, &tables::erased(step.domain), &erased);
    put_log_point(tx, tables::LAST_ERASURE, tx.index);
    Ok(true)
}

pub(crate) fn record_wipe(tx: &mut Tx<'_>, node: NodeId, index: u64) -> Result<Reply, KvError> {
    if !row::exists(tx.kv, &tables::member(node))? {
        return refuse(Refusal::UnknownNode);
    }
    if query::last_erasure(tx.kv)?.is_none_or(|last| last.index < index) {
        return refuse(Refusal::Malformed);
    }
    if query::wiped(tx.kv, node)?.is_none_or(|wiped| wiped.index < index) {
        put_log_point(tx, &tables::wiped(node), index);
    }
    Ok(Reply::Done)
}

/// A node that joins gets its data from the members, so its disk is as clean as all of theirs. Call this before it is
/// a member.
pub(crate) fn inherit_wipe(tx: &mut Tx<'_>, node: NodeId) -> Result<(), KvError> {
    let mut indexes = Vec::new();
    for member in query::members(tx.kv)? {
        indexes.push(query::wiped(tx.kv, member.id)?.map(|wiped| wiped.index));
    }
    if let Some(index) = indexes.into_iter().min().flatten() {
        put_log_point(tx, &tables::wiped(node), index);
    }
    Ok(())
}

fn put_log_point(tx: &mut Tx<'_>, key: &[u8], index: u64) {
    let at_ms = tx.now.0;
    row::put(tx.kv, key, &proto::LogPointRow { index, at_ms });
}
