//! Submit: a customer sends mail to any domain.
//!
//! The mail is queued like other mail, under its destination domain. An external domain has no record: it exists
//! only while mail is queued for it, and its MX records decide the route. Other senders' mail to it is not
//! accepted.

use std::time::Duration;

use holdfast_mail::{Envelope, ReversePath};
use holdfast_proto::ledger as proto;

use super::Logged;
use crate::{Kv, KvError, KvRead, Refusal, level, query, row, tables};

/// The period for an account's limits.
pub const SENT_PERIOD: Duration = Duration::from_secs(3600);

/// The account's total in this period with the message, or why the account may not send it.
pub(super) fn may_send(
    kv: &dyn KvRead,
    when: Logged,
    account: &str,
    envelope: &Envelope,
) -> Result<Result<proto::SentRow, Refusal>, KvError> {
    let Some(known) = query::account(kv, account)? else {
        return Ok(Err(Refusal::UnknownAccount));
    };
    // The sender must be in one of the account's domains. Mail with the null sender gets no answers, so it is
    // allowed, but not before a domain has proven itself.
    let theirs = match &envelope.reverse_path {
        ReversePath::Null if known.domains.is_empty() && query::level(kv)? >= level::PROVIDERS => {
            false
        }
        ReversePath::Null => query::level(kv)? >= level::NULL_SENDERS,
        ReversePath::Mailbox(address) => address
            .domain()
            .is_some_and(|domain| known.domains.contains(domain)),
    };
    if !theirs {
        return Ok(Err(Refusal::NotYourDomain));
    }
    let period_ms = u64::try_from(SENT_PERIOD.as_millis()).unwrap_or(u64::MAX);
    let period = when.at.0 / period_ms;
    let sent: Option<proto::SentRow> = row::get(kv, &tables::sent(account))?;
    let sent = sent.filter(|sent| sent.period == period);
    let sent = sent.unwrap_or_default();
    let recipients = sent.recipients + envelope.recipients.len() as u64;
    let bytes = sent.bytes.saturating_add(envelope.body.len);
    let limits = known.send_limits;
    Ok(if recipients > limits.recipients || bytes > limits.bytes {
        Err(Refusal::TooMuchSent)
    } else {
        Ok(proto::SentRow {
            period,
            recipients,
            bytes,
        })
    })
}

/// Stores the new total.
pub(super) fn sent(kv: &mut dyn Kv, account: &str, row: proto::SentRow) {
    row::put(kv, &tables::sent(account), &row);
}
