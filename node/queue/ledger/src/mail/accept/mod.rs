//! Accept: the cluster takes responsibility for a message.

pub(crate) mod cancel;
pub(crate) mod fingerprints;
pub(crate) mod origin;
pub(crate) mod quota;
pub(crate) mod repeated_message;
pub(crate) mod tombstone;

use std::collections::BTreeMap;

use holdfast_mail::{Domain, Envelope, MessageId, mutant};
use holdfast_proto::ledger as proto;

use crate::customers::usage::apply::Movement;
use crate::customers::{allowance, submission};
use crate::mail::domain::host;
use crate::mail::queue::counts::{self, Change};
use crate::{
    BODY_BYTES_MAX, Effect, KvError, KvRead, Refusal, Reply, Seq, Tx, query, refuse, row, tables,
    wire,
};
use tombstone::Tombstone;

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
    /// The message was passed through to a primary for other recipients. If the sender retried, they would get it
    /// twice.
    Waived,
}

/// Queues the message for each domain of its recipients. This is the most frequent command.
pub(crate) fn accept(
    tx: &mut Tx<'_>,
    envelope: &Envelope,
    by: By<'_>,
    quota: Quota,
) -> Result<Reply, KvError> {
    if let Some(reply) = reply_for_used_id(tx, envelope.id)? {
        return Ok(reply);
    }
    if envelope.recipients.is_empty()
        || envelope.body.id != envelope.id
        || envelope.body.len > BODY_BYTES_MAX
    {
        return refuse(Refusal::Malformed);
    }
    let sent = match by {
        By::AnyClient => None,
        By::Account(account) => match submission::apply::may_send(tx, account, envelope)? {
            Ok(sent) => Some(sent),
            Err(refusal) => return refuse(refusal),
        },
    };
    let Some(recipients) = recipients_by_domain(envelope) else {
        return refuse(Refusal::UnknownDomain);
    };
    if let Some(refusal) = domain_refusal(tx.kv, recipients.keys().copied(), by)? {
        return refuse(refusal);
    }
    let mut message = message_row(tx, envelope);
    let sender = sent.as_ref().map(|total| &total.domain);
    // What a domain sends to itself counts as sent mail, so that it never uses the quota for incoming mail.
    let shares = recipients
        .iter()
        .filter(|(domain, _)| Some(**domain) != sender);
    let shares = shares.map(|(domain, to)| {
        let envelope_bytes = message.recipient_bytes.saturating_mul(to.len() as u64);
        (*domain, envelope.body.len.saturating_add(envelope_bytes))
    });
    if (quota == Quota::Applies || mutant("passed-mail-is-refused"))
        && let Some(refusal) = quota::refusal(tx.kv, shares)?
    {
        return refuse(refusal);
    }

    if let Some(total) = &sent {
        submission::apply::count_sent(tx, total, envelope.body.len)?;
    }
    if let (Some(sender), By::Account(account)) = (sender, by) {
        submission::sent_list::add(tx, sender, account, envelope)?;
    }
    message.sent_by = sender.map_or_else(String::new, Domain::to_string);
    store(tx, envelope, &message, recipients, sender)
}

/// Queues a new, well-formed message, whatever the quotas, accounts and domains say.
pub(crate) fn queue_unchecked(tx: &mut Tx<'_>, envelope: &Envelope) -> Result<Reply, KvError> {
    let Some(recipients) = recipients_by_domain(envelope) else {
        return refuse(Refusal::UnknownDomain);
    };
    let message = message_row(tx, envelope);
    store(tx, envelope, &message, recipients, None)
}

/// The indexes of each domain's recipients. `None`: a recipient has no domain.
fn recipients_by_domain(envelope: &Envelope) -> Option<BTreeMap<&Domain, Vec<u32>>> {
    let mut recipients = BTreeMap::<_, Vec<u32>>::new();
    for (index, recipient) in (0..).zip(&envelope.recipients) {
        let domain = recipient.address.domain()?;
        recipients.entry(domain).or_default().push(index);
    }
    Some(recipients)
}

fn message_row(tx: &Tx<'_>, envelope: &Envelope) -> proto::MessageRow {
    // The message is queued from now on, by logged time, because the receiving node's clock may be years off.
    let stored = proto::Envelope {
        received_at_ms: tx.now.0,
        ..wire::envelope_to(envelope)
    };
    proto::MessageRow {
        seq: tx.seq.0,
        recipient_bytes: quota::recipient_bytes(&stored),
        envelope: Some(stored),
        ..proto::MessageRow::default()
    }
}

/// Writes the rows and the counts of a new message. `sender` is the customer's domain that has submitted it.
fn store(
    tx: &mut Tx<'_>,
    envelope: &Envelope,
    message: &proto::MessageRow,
    recipients: BTreeMap<&Domain, Vec<u32>>,
    sender: Option<&Domain>,
) -> Result<Reply, KvError> {
    row::put(tx.kv, &tables::message(envelope.id), message);
    allowance::apply::count_open(tx.kv, message, true)?;
    let arrived = Change::one_message(envelope.body.len);
    counts::change(tx.kv, tables::TOTAL, arrived)?;
    for (domain, mut recipients) in recipients {
        if mutant("hash-order-in-apply") {
            let unordered: std::collections::HashSet<u32> = recipients.drain(..).collect();
            recipients.extend(unordered);
        }
        let change =
            (arrived.and_pending(1)).and_envelopes(message.recipient_bytes, recipients.len());
        let change = change.and_own(Some(domain) == sender);
        let queued = proto::QueueRow {
            message: envelope.id.to_bytes().to_vec().into(),
            recipients,
            ..proto::QueueRow::default()
        };
        row::put(tx.kv, &tables::queued(domain, tx.seq), &queued);
        if let Some(sender) = sender {
            submission::sent::index(tx.kv, sender, tx.seq, domain)?;
        }
        let movements = [(Movement::Accepted, envelope.body.len)];
        counts::change_domain(tx, domain, change.and_queue_at(tx.seq), &movements)?;
        tx.effects.push(Effect::MailQueued {
            domain: domain.clone(),
        });
    }
    Ok(Reply::Accepted { seq: tx.seq })
}

/// Why one of these domains gets no mail. An unknown domain comes before one that is being erased.
fn domain_refusal<'a>(
    kv: &dyn KvRead,
    domains: impl Iterator<Item = &'a Domain>,
    by: By<'_>,
) -> Result<Option<Refusal>, KvError> {
    let mut is_erasing = false;
    for domain in domains {
        match host::accepting_domain(kv, domain)? {
            Some(accepting) => is_erasing |= query::is_erasing(kv, &accepting)?,
            None if by == By::AnyClient => return Ok(Some(Refusal::UnknownDomain)),
            None => {}
        }
    }
    Ok(is_erasing.then_some(Refusal::Erasing))
}

/// The reply for an id that is known, or too old. Callers check this first: a proposal whose reply was lost is
/// repeated, and must get the same answer, even if its domain was removed in between.
pub(crate) fn reply_for_used_id(tx: &Tx<'_>, id: MessageId) -> Result<Option<Reply>, KvError> {
    if let Some(known) = row::get::<proto::MessageRow>(tx.kv, &tables::message(id))? {
        let seq = Seq(known.seq);
        return Ok(Some(Reply::Accepted { seq }));
    }
    Ok(match tombstone::get(tx.kv, id)? {
        Some(Tombstone::Completed { seq, .. }) => Some(Reply::Accepted { seq }),
        Some(Tombstone::Cancelled { .. }) => Some(Reply::Refused(Refusal::Cancelled)),
        None => tombstone::is_stale(id, tx.now).then_some(Reply::Refused(Refusal::Stale)),
    })
}
