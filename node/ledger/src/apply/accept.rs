//! Accept: the cluster takes responsibility for a message.

use std::collections::BTreeMap;

use holdfast_mail::{Domain, Envelope, mutant};
use holdfast_proto::ledger as proto;

use super::counts::{self, Change};
use super::tombstone::{self, Tombstone};
use super::usage::Fate;
use super::{BODY_OCTETS_MAX, Logged, quota, refuse, submit};
use crate::{Effect, Kv, KvError, Refusal, Reply, Seq, host, row, tables, wire};

/// The sender of a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum By<'a> {
    /// Any client. Only for the cluster's domains.
    AnyClient,
    /// An account. For any domain.
    Account(&'a str),
}

/// This is the most frequent command. For a message to one domain it needs seven reads and four writes. With plans,
/// it needs three more reads and one more write.
pub(super) fn accept(
    kv: &mut dyn Kv,
    when: Logged,
    seq: Seq,
    envelope: &Envelope,
    by: By<'_>,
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
        Some(Tombstone::Completed { seq }) => return Ok(Reply::Accepted { seq }),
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
        By::Account(account) => match submit::may_send(kv, when, account, envelope)? {
            Ok(sent) => Some((account, sent)),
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
    if let Some(refusal) = quota::refusal(kv, recipients.keys().copied(), envelope.body.len)? {
        return refuse(refusal);
    }

    if let Some((account, row)) = sent {
        submit::sent(kv, account, row);
    }
    // The message is queued from now on, by logged time, because the receiving node's clock may be years off.
    let message = proto::MessageRow {
        seq: seq.0,
        envelope: Some(proto::Envelope {
            received_at_ms: when.at.0,
            ..wire::envelope_to(envelope)
        }),
    };
    row::put(kv, &key, &message);
    let arrived = Change::one_message(envelope.body.len);
    counts::change(kv, tables::TOTAL, arrived)?;
    for (domain, mut recipients) in recipients {
        if mutant("hash-order-in-apply") {
            let unordered: std::collections::HashSet<u32> = recipients.drain(..).collect();
            recipients.extend(unordered);
        }
        let queued = proto::QueueRow {
            message: envelope.id.to_bytes().to_vec().into(),
            recipients,
            ..proto::QueueRow::default()
        };
        row::put(kv, &tables::queued(domain, seq), &queued);
        let came = [(Fate::Accepted, envelope.body.len)];
        counts::change_domain(kv, when, domain, arrived.and_pending(1), &came)?;
        effects.push(Effect::MailQueued {
            domain: domain.clone(),
        });
    }
    Ok(Reply::Accepted { seq })
}
