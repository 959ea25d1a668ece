//! Erases a customer's mail.
//!
//! A recipient is the customer's if it is in the domain's queues or in those of its hosts, or if the customer has sent
//! the message to an external domain. All other recipients stay, and keep the content and the sender's address. That
//! includes mail that other customers send to the domain after it was removed.

use std::collections::BTreeSet;

use holdfast_mail::dsn::Kind;
use holdfast_mail::{Address, Domain, Envelope};
use holdfast_proto::ledger as proto;

use super::Step;
use crate::customers::submission::sent_list;
use crate::mail::domain::host;
use crate::mail::exit::EndReason;
use crate::mail::notification::pending_dsn;
use crate::mail::queue::books::Books;
use crate::mail::queue::message_rows::{MessageRows, domains, keys};
use crate::mail::{exit, finished, message};
use crate::row::unreadable;
use crate::{Finished, KvError, KvRead, Seq, State, Tx, query, row, tables, wire};

/// Takes the place of an erased recipient in an envelope, so that the other recipients keep their indices.
const ERASED_ADDRESS: &str = "erased@erased.invalid";

/// A message that names the customer.
struct Message {
    seq: Seq,
    envelope: Envelope,
    /// The customer is its sender.
    is_sent: bool,
}

/// Ends the customer's open recipients of a message. No sender is notified.
pub(super) fn end(
    tx: &mut Tx<'_>,
    step: &Step<'_>,
    key: &[u8],
    value: &[u8],
) -> Result<bool, KvError> {
    let Some(mail) = read(tx.kv, step, key, value)? else {
        return Ok(false);
    };
    end_recipients(tx, step, &mail)?;
    message::release(tx, mail.envelope.id)?;
    Ok(true)
}

/// Takes the customer's addresses out of a message that other recipients keep.
pub(super) fn forget_addresses(
    tx: &mut Tx<'_>,
    step: &Step<'_>,
    key: &[u8],
    value: &[u8],
) -> Result<bool, KvError> {
    let Some(mail) = read(tx.kv, step, key, value)? else {
        return Ok(false);
    };
    // A person may have redelivered the message since the first pass.
    let erased = end_recipients(tx, step, &mail)?;
    for (owner, old) in query::finished_message(tx.kv, mail.envelope.id)? {
        if owns_mail(tx.kv, step, &owner, mail.seq, mail.is_sent)? {
            finished::apply::remove(tx.kv, &owner, &old)?;
        }
    }
    message::release(tx, mail.envelope.id)?;
    if let Some(mut kept) = row::get::<proto::MessageRow>(tx.kv, key)? {
        let recipients = kept.envelope.iter_mut().flat_map(|it| &mut it.recipients);
        for (_, to) in (0..).zip(recipients).filter(|(at, _)| erased.contains(at)) {
            *to = proto::Recipient {
                address: ERASED_ADDRESS.to_owned(),
                ..proto::Recipient::default()
            };
        }
        for summary in kept.envelope.iter_mut().flat_map(|it| &mut it.summary) {
            summary.to.clear();
        }
        row::put(tx.kv, key, &kept);
    }
    Ok(true)
}

/// Drops a queued notification that is for the customer, or only about the customer's recipients.
pub(super) fn drop_notification(
    tx: &mut Tx<'_>,
    step: &Step<'_>,
    key: &[u8],
    value: &[u8],
) -> Result<bool, KvError> {
    let report: proto::ReportRow = row::decode(key, value)?;
    let id = |bytes: &[u8]| wire::message_id(bytes).map_err(|error| unreadable(key, error));
    let mut is_theirs = !report.about.is_empty();
    for about in &report.about {
        let mut theirs = Vec::new();
        for (owner, mail) in query::finished_message(tx.kv, id(&about.message)?)? {
            if owns_finished(tx.kv, step, &owner, &mail)? {
                theirs.extend(mail.recipients.iter().map(|to| to.recipient));
            }
        }
        is_theirs &= about.recipients.iter().all(|to| theirs.contains(to));
    }
    let notification = id(&report.message)?;
    for domain in query::envelope(tx.kv, notification)?
        .iter()
        .flat_map(domains)
    {
        is_theirs |= step.has_addresses_in(tx.kv, domain)?;
    }
    if !is_theirs {
        return Ok(false);
    }
    tx.kv.delete(key);
    for about in &report.about {
        // These effects would write the addresses into the history again.
        let message = id(&about.message)?;
        tx.without_effects(|tx| exit::settle_dsn(tx, message, &about.recipients, false))?;
    }
    message::release(tx, notification)?;
    Ok(true)
}

pub(super) fn forget_finished(
    tx: &mut Tx<'_>,
    step: &Step<'_>,
    key: &[u8],
    value: &[u8],
) -> Result<bool, KvError> {
    let owner = tables::domain_of(&key[..key.len().saturating_sub(size_of::<Seq>())])?;
    let mail = Finished::from_row(tables::seq_of(key)?, row::decode(key, value)?);
    let mail = mail.map_err(|error| unreadable(key, error))?;
    if !owns_finished(tx.kv, step, &owner, &mail)? {
        return Ok(false);
    }
    finished::apply::remove(tx.kv, &owner, &mail)?;
    message::release(tx, mail.message)?;
    Ok(true)
}

/// Removes a message from the customer's list of sent mail, or the customer's addresses from another's list.
pub(super) fn forget_sent(
    tx: &mut Tx<'_>,
    step: &Step<'_>,
    key: &[u8],
    value: &[u8],
) -> Result<bool, KvError> {
    let mut mail: proto::SentMailRow = row::decode(key, value)?;
    // A list keeps the spelling that the domain had before a merge.
    let sender = wire::domain(&mail.domain).map_err(|why| unreadable(key, why))?;
    if sender.own_name() == step.domain.own_name() {
        sent_list::remove(tx.kv, key, &mail)?;
        return Ok(true);
    }
    let mut is_changed = false;
    for text in mail.addresses.iter_mut().chain([&mut mail.written_by]) {
        if let Ok(address) = Address::from_stored(text)
            && let Some(domain) = address.domain()
            && step.has_addresses_in(tx.kv, domain)?
        {
            *text = ERASED_ADDRESS.to_owned();
            is_changed = true;
        }
    }
    if is_changed {
        for to in &mut mail.failed {
            to.reply.clear();
        }
        row::put(tx.kv, key, &mail);
    }
    Ok(is_changed)
}

/// `None` if the message does not name the customer, or is a queued notification.
fn read(
    kv: &dyn KvRead,
    step: &Step<'_>,
    key: &[u8],
    value: &[u8],
) -> Result<Option<Message>, KvError> {
    let stored: proto::MessageRow = row::decode(key, value)?;
    let seq = Seq(stored.seq);
    let envelope = query::envelope_of(key, stored)?;
    let is_sent = match envelope.reverse_path.as_str() {
        "" => (envelope.account.as_ref()).is_some_and(|name| step.has_account(name)),
        sender => is_sender(step, sender),
    };
    let mut is_named = is_sent;
    for domain in domains(&envelope) {
        is_named = is_named || step.has_addresses_in(kv, domain)?;
    }
    if !is_named || row::exists(kv, &tables::report(seq))? {
        return Ok(None);
    }
    Ok(Some(Message {
        seq,
        envelope,
        is_sent,
    }))
}

/// Ends the customer's open recipients, and withdraws the pending notifications about all of the customer's recipients.
/// Returns their indices. The caller releases the message.
fn end_recipients(tx: &mut Tx<'_>, step: &Step<'_>, mail: &Message) -> Result<Vec<u32>, KvError> {
    let envelope = &mail.envelope;
    let mut spared = BTreeSet::new();
    for domain in domains(envelope) {
        let owner = host::parent_domain(tx.kv, domain)?.unwrap_or_else(|| domain.clone());
        if !owns_mail(tx.kv, step, &owner, mail.seq, mail.is_sent)? {
            for key in keys(domain, mail.seq) {
                let open: proto::QueueRow = row::get(tx.kv, &key)?.unwrap_or_default();
                spared.extend(open.recipients);
            }
        } else if let Some(mut rows) = MessageRows::find(tx.kv, domain, envelope.id)? {
            for state in State::OPEN {
                rows.end_all(state, &EndReason::Erased);
            }
            let mut books = Books::open(tx, domain)?;
            rows.put(tx, &mut books)?;
            books.close(tx)?;
        }
    }
    for (owner, listed) in query::finished_message(tx.kv, envelope.id)? {
        if !owns_mail(tx.kv, step, &owner, mail.seq, mail.is_sent)? {
            spared.extend(listed.recipients.iter().map(|to| to.recipient));
        }
    }
    let mut erased = Vec::new();
    for (index, to) in (0..).zip(&envelope.recipients) {
        if let Some(domain) = to.address.domain().filter(|_| !spared.contains(&index))
            && (step.has_addresses_in(tx.kv, domain)?
                || mail.is_sent && query::is_external(tx.kv, domain)?)
        {
            erased.push(index);
        }
    }
    for kind in [Kind::Failed, Kind::Delayed, Kind::Relayed] {
        pending_dsn::withdraw(tx.kv, envelope, kind, &erased)?;
    }
    Ok(erased)
}

/// Whether the recipients of the message at `seq` that count for `owner` are the customer's. `is_sent`: the customer is
/// the sender.
fn owns_mail(
    kv: &dyn KvRead,
    step: &Step<'_>,
    owner: &Domain,
    seq: Seq,
    is_sent: bool,
) -> Result<bool, KvError> {
    if owner == step.domain && query::retired(kv, owner)?.is_some_and(|it| it.owns(seq)) {
        return Ok(true);
    }
    let is_theirs = step.erasing.has_record && owner == step.domain;
    Ok(match is_theirs || is_sent {
        true if query::is_external(kv, owner)? => is_sent,
        _ => is_theirs,
    })
}

fn owns_finished(
    kv: &dyn KvRead,
    step: &Step<'_>,
    owner: &Domain,
    mail: &Finished,
) -> Result<bool, KvError> {
    owns_mail(
        kv,
        step,
        owner,
        mail.seq,
        is_sender(step, &mail.reverse_path),
    )
}

/// An account may send only with an address in the domain itself, and not in a host below it.
fn is_sender(step: &Step<'_>, address: &str) -> bool {
    let domain = address.rsplit_once('@');
    let domain = domain.and_then(|(_, name)| Domain::from_stored(name).ok());
    step.erasing.was_protected && domain.as_ref() == Some(step.domain)
}
