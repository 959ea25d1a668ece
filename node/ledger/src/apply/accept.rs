//! Accept: the cluster takes responsibility for a message.
//!
//! Quotas are decided here, in the log, so they are exact for mail at any node. RCPT checks the state of one node,
//! and can refuse earlier.

use std::collections::BTreeMap;

use holdfast_mail::{Domain, Envelope, mutant};
use holdfast_proto::ledger as proto;

use super::counts::{self, Change};
use super::submit;
use super::tombstone::{self, Tombstone};
use super::usage::Fate;
use super::{BODY_OCTETS_MAX, Logged, refuse};
use crate::{Effect, HOSTS_MAX, Kv, KvError, Refusal, Reply, Seq, host, query, row, tables, wire};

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
    let (mut full, mut full_for_good) = (false, true);
    // How often the message counts for each domain: once for each of its hosts.
    let mut shares: BTreeMap<Domain, u64> = BTreeMap::new();
    for domain in recipients.keys() {
        if sent.is_none() && host::accepting_domain(kv, domain)?.is_none() {
            return refuse(Refusal::UnknownDomain);
        }
        let parent = host::parent_domain(kv, domain)?;
        if let Some(parent) = &parent
            && host::subdomain_counts(kv, parent)?.1 >= HOSTS_MAX
            && !row::exists(kv, &tables::counts(domain))?
        {
            full = true;
            full_for_good = false;
        }
        *shares
            .entry(parent.unwrap_or_else(|| (*domain).clone()))
            .or_default() += 1;
    }
    for (domain, share) in &shares {
        let policy = query::policy(kv, domain)?;
        let queued = query::charged(kv, domain)?;
        let len = envelope.body.len.saturating_mul(*share);
        let has_room =
            policy.has_room(queued.messages.saturating_add(share - 1), queued.bytes, len);
        full |= !has_room;
        full_for_good &= !has_room && (policy.full_for_good || policy.is_too_large(len));
    }
    if full {
        // Permanent only if the policy of every domain of the message says so. Otherwise the sender tries again,
        // and RCPT shows which domain has space.
        return refuse(if full_for_good {
            Refusal::FullForGood
        } else {
            Refusal::FullForNow
        });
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
