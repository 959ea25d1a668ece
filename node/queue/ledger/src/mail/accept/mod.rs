//! Accept: the cluster takes responsibility for a message.

pub(crate) mod cancel;
pub(crate) mod fingerprints;
pub(crate) mod origin;
pub(crate) mod quota;
pub(crate) mod repeated_message;
pub(crate) mod tombstone;

use std::collections::BTreeMap;

use holdfast_mail::{Domain, Envelope, mutant};
use holdfast_proto::ledger as proto;

use super::domain::host;
use super::queue::counts::{self, Change};
use crate::apply::{BODY_OCTETS_MAX, Logged, refuse};
use crate::customers::usage::apply::Movement;
use crate::customers::{allowance, erasure, submission};
use crate::{Effect, Kv, KvError, Refusal, Reply, Seq, row, tables, wire};
use tombstone::Tombstone;

/// The sender of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum By<'a> {
    /// Any client. Only for the cluster's domains.
    AnyClient,
    /// An account. For any domain.
    Account(&'a str),
}

/// Whether a quota can refuse the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Quota {
    Applies,
    /// A primary has the message for other recipients already. Its sender would bring it to them again.
    Waived,
}

/// This is the most frequent command.
pub(crate) fn accept(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    envelope: &Envelope,
    (by, quota): (By<'_>, Quota),
    effects: &mut Vec<Effect>,
) -> Result<Reply, KvError> {
    // The id comes first. A proposal whose reply was lost is repeated, and must get the same answer, even if its
    // domain was removed in between.
    let key = tables::message(envelope.id);
    if let Some(known) = row::get::<proto::MessageRow>(kv, &key)? {
        let seq = Seq(known.seq);
        return Ok(Reply::Accepted { seq });
    }
    match tombstone::get(kv, envelope.id)? {
        Some(Tombstone::Completed { seq, .. }) => return Ok(Reply::Accepted { seq }),
        Some(Tombstone::Cancelled { .. }) => return refuse(Refusal::Cancelled),
        None => {}
    }
    if tombstone::is_stale(envelope.id, when.at) {
        return refuse(Refusal::Stale);
    }
    if envelope.recipients.is_empty()
        || envelope.body.id != envelope.id
        || envelope.body.len > BODY_OCTETS_MAX
    {
        return refuse(Refusal::Malformed);
    }
    let sent = match by {
        By::AnyClient => None,
        By::Account(account) => match submission::apply::may_send(kv, when, account, envelope)? {
            Ok(sent) => Some(sent),
            Err(refusal) => return refuse(refusal),
        },
    };
    let mut recipients: BTreeMap<&Domain, Vec<u32>> = BTreeMap::new();
    for (index, recipient) in (0..).zip(&envelope.recipients) {
        let Some(domain) = recipient.address.domain() else {
            return refuse(Refusal::UnknownDomain);
        };
        recipients.entry(domain).or_default().push(index);
    }
    for domain in recipients.keys() {
        if sent.is_none() && host::accepting_domain(kv, domain)?.is_none() {
            return refuse(Refusal::UnknownDomain);
        }
    }
    if let Some(refusal) = erasure::refusal(kv, recipients.keys().copied())? {
        return refuse(refusal);
    }
    // The message is queued from now on, by logged time, because the receiving node's clock may be years off.
    let stored = proto::Envelope {
        received_at_ms: when.at.0,
        ..wire::envelope_to(envelope)
    };
    let recipient_bytes = quota::recipient_bytes(kv, &stored)?;
    let sender = sent.as_ref().and_then(|total| total.domain.as_ref());
    // What a domain sends to itself counts as sent mail, so that it never takes the room of incoming mail.
    let shares = recipients
        .iter()
        .filter(|(domain, _)| Some(**domain) != sender);
    let shares = shares.map(|(domain, to)| {
        let envelope_bytes = recipient_bytes.saturating_mul(to.len() as u64);
        (*domain, envelope.body.len.saturating_add(envelope_bytes))
    });
    if (quota == Quota::Applies || mutant("passed-mail-is-refused"))
        && let Some(refusal) = quota::refusal(kv, shares)?
    {
        return refuse(refusal);
    }

    if let Some(total) = &sent {
        submission::apply::sent(kv, when, total, envelope.body.len)?;
    }
    let message = proto::MessageRow {
        seq: seq.0,
        envelope: Some(stored),
        recipient_bytes,
        sent_by: sender.map_or_else(String::new, Domain::to_string),
        ..proto::MessageRow::default()
    };
    row::put(kv, &key, &message);
    allowance::apply::count_open(kv, &message, true)?;
    let arrived = Change::one_message(envelope.body.len);
    counts::change(kv, tables::TOTAL, arrived)?;
    for (domain, mut recipients) in recipients {
        if mutant("hash-order-in-apply") {
            let unordered: std::collections::HashSet<u32> = recipients.drain(..).collect();
            recipients.extend(unordered);
        }
        let change = (arrived.and_pending(1)).and_envelopes(recipient_bytes, recipients.len());
        let change = change.and_own(Some(domain) == sender);
        let queued = proto::QueueRow {
            message: envelope.id.to_bytes().to_vec().into(),
            recipients,
            ..proto::QueueRow::default()
        };
        row::put(kv, &tables::queued(domain, seq), &queued);
        if let Some(sender) = sender {
            submission::sent::waits(kv, sender, seq, domain)?;
        }
        let came = [(Movement::Accepted, envelope.body.len)];
        counts::change_domain(kv, when, domain, change.and_queue_at(seq), &came)?;
        effects.push(Effect::MailQueued {
            domain: domain.clone(),
        });
    }
    Ok(Reply::Accepted { seq })
}
