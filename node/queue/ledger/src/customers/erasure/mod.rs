//! EraseDomain, ContinueErasure and RecordWipe: all that the state has of a customer goes, apart from the usage.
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
use super::account::AccountChange;
use super::cancellation::retirement;
use crate::apply::{Logged, refuse};
use crate::mail::domain;
use crate::mail::domain::host;
use crate::{Effect, Kv, KvError, KvRead, Refusal, Reply, Seq, level, query, row, tables};

/// What the audit says of an erasure. A later erasure keeps this entry.
pub(crate) const SENTENCE: &str = "domain erased";

/// The work of one entry, so that it does not delay the commands after it. A row that is read counts one, and one more
/// for each [`OCTETS_PER_WORK`]. A row that is changed counts [`CHANGE_WORK`] times as much.
const WORK_MAX: usize = 2_048;
const OCTETS_PER_WORK: usize = 1_024;
const CHANGE_WORK: usize = 8;

/// Rows that are read at a time.
const PAGE: usize = 64;

/// Erases what one row has of the customer. Returns whether it has anything.
type Visit = fn(&mut dyn Kv, &mut Step<'_>, &[u8], &[u8]) -> Result<bool, KvError>;

/// The prefixes that an erasure reads, in this order. An `ErasingRow` has an index in this list.
const PASSES: [(&[u8], Visit); 10] = [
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
];

/// The first passes, which read the audit.
const AUDIT_PASSES: usize = 2;

/// One ContinueErasure.
struct Step<'a> {
    domain: &'a Domain,
    erasing: &'a proto::ErasingRow,
    when: Logged,
    seq: Seq,
    effects: &'a mut Vec<Effect>,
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

pub(crate) fn begin(
    kv: &mut dyn Kv,
    when: Logged,
    name: &Domain,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    if query::is_erasing(kv, name)? {
        return Ok(Reply::Done);
    }
    let Some(traces) = query::traces(kv, name)? else {
        return domain::apply::remove(kv, when, name, effects);
    };
    for account in &traces.accounts {
        account::apply::change(kv, when, account, &AccountChange::Remove)?;
    }
    let order = query::order(kv, name)?;
    if order.is_none() {
        let reference = query::domain(kv, name)?.map(|it| it.reference);
        account::apply::forget_domain(kv, name, &reference.unwrap_or_default())?;
    }
    let spares_older = query::level(kv)? >= level::ALLOWANCES;
    let erasing = proto::ErasingRow {
        began_at_ms: when.at.0,
        has_record: row::exists(kv, &tables::domain(name))?,
        was_protected: traces.was_protected,
        accounts: traces.accounts.into_iter().collect(),
        ordered_at_ms: order
            .filter(|_| spares_older)
            .map_or(0, |it| it.ordered_at.0),
        ..proto::ErasingRow::default()
    };
    row::put(kv, &tables::erasing(name), &erasing);
    Ok(Reply::Done)
}

/// Why no mail for these domains is accepted now.
pub(crate) fn refusal<'a>(
    kv: &dyn KvRead,
    domains: impl Iterator<Item = &'a Domain>,
) -> Result<Option<Refusal>, KvError> {
    for domain in domains {
        if let Some(accepting) = host::accepting_domain(kv, domain)?
            && query::is_erasing(kv, &accepting)?
        {
            return Ok(Some(Refusal::Erasing));
        }
    }
    Ok(None)
}

/// Does nothing unless an erasure has begun.
pub(crate) fn go_on(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    domain: &Domain,
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    let key = tables::erasing(domain);
    let Some(erasing) = row::get::<proto::ErasingRow>(kv, &key)? else {
        return Ok(Reply::Swept { more: false });
    };
    let mut step = Step {
        domain,
        erasing: &erasing,
        when,
        seq,
        effects,
    };
    let (pass, from) = match walk(kv, &mut step)? {
        Some(next) => next,
        None if end(kv, &mut step)? => return Ok(Reply::Swept { more: false }),
        // A notification for the customer was queued meanwhile.
        None => (0, Vec::new()),
    };
    let from = from.into();
    let next = proto::ErasingRow {
        pass,
        from,
        ..erasing
    };
    row::put(kv, &key, &next);
    Ok(Reply::Swept { more: true })
}

/// Visits the next rows. Returns the pass and the key at which the next step begins, unless all are visited.
fn walk(kv: &mut dyn Kv, step: &mut Step<'_>) -> Result<Option<(u32, Vec<u8>)>, KvError> {
    let (mut pass, mut from) = (step.erasing.pass, step.erasing.from.to_vec());
    let mut work = 0;
    // An order had no mail.
    let passes = if step.erasing.was_protected {
        &PASSES[..]
    } else {
        &PASSES[..AUDIT_PASSES]
    };
    while let Some((prefix, visit)) = passes.get(pass as usize) {
        let page = kv.scan(prefix, &from, PAGE)?;
        let is_last = page.len() < PAGE;
        for (key, value) in page {
            if work >= WORK_MAX {
                return Ok(Some((pass, key)));
            }
            let is_changed = visit(kv, step, &key, &value)?;
            work += (1 + value.len() / OCTETS_PER_WORK) * if is_changed { CHANGE_WORK } else { 1 };
            from = tables::after(key);
        }
        if is_last {
            (pass, from) = (pass + 1, Vec::new());
        }
    }
    Ok(None)
}

/// Returns false if the domain has mail again.
fn end(kv: &mut dyn Kv, step: &mut Step<'_>) -> Result<bool, KvError> {
    let Step { when, erasing, .. } = *step;
    // A record that was made after the beginning is the next customer's.
    if erasing.has_record || !row::exists(kv, &tables::domain(step.domain))? {
        let reply = domain::apply::remove(kv, when, step.domain, step.effects)?;
        if erasing.has_record && reply == Reply::Refused(Refusal::DomainHasMail) {
            return Ok(false);
        }
    }
    if erasing.was_protected {
        retirement::forget(kv, step.domain)?;
    }
    kv.delete(&tables::erasing(step.domain));
    if let Some(mut former) = query::former_owner(kv, step.domain)? {
        former.is_erased |= erasing.was_protected;
        row::put(kv, &tables::former_owner(step.domain), &former);
    }
    // A node that is away may still have the history of an earlier erasure.
    let earlier = query::erasure(kv, step.domain)?;
    let erased = proto::ErasedRow {
        began_at_ms: erasing.began_at_ms,
        ended_at_ms: when.at.0,
        index: when.index,
        was_protected: erasing.was_protected || earlier.is_some_and(|it| it.was_protected),
    };
    row::put(kv, &tables::erased(step.domain), &erased);
    put_point(kv, tables::LAST_ERASURE, when.index, when);
    Ok(true)
}

pub(crate) fn record_wipe(
    kv: &mut dyn Kv,
    when: Logged,
    node: NodeId,
    index: u64,
) -> Result<Reply, KvError> {
    if !row::exists(kv, &tables::member(node))? {
        return refuse(Refusal::UnknownNode);
    }
    if query::last_erasure(kv)?.is_none_or(|last| last.index < index) {
        return refuse(Refusal::Malformed);
    }
    if query::wiped(kv, node)?.is_none_or(|wiped| wiped.index < index) {
        put_point(kv, &tables::wiped(node), index, when);
    }
    Ok(Reply::Done)
}

/// A node that joins gets its data from the members, so its disk is as clean as all of theirs. Call this before it is
/// a member.
pub(crate) fn admit(kv: &mut dyn Kv, when: Logged, node: NodeId) -> Result<(), KvError> {
    let mut indexes = Vec::new();
    for member in query::members(kv)? {
        indexes.push(query::wiped(kv, member.id)?.map(|wiped| wiped.index));
    }
    if let Some(index) = indexes.into_iter().min().flatten() {
        put_point(kv, &tables::wiped(node), index, when);
    }
    Ok(())
}

fn put_point(kv: &mut dyn Kv, key: &[u8], index: u64, when: Logged) {
    let at_ms = when.at.0;
    row::put(kv, key, &proto::LogPointRow { index, at_ms });
}
