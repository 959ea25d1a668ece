//! Submit: a customer sends mail to any domain.
//!
//! The mail is queued like other mail, under its destination domain. An external domain has no record: it exists
//! only while mail is queued for it, and its MX records decide the route. Other senders' mail to it is not
//! accepted.

use std::time::Duration;

use holdfast_mail::{Envelope, ReversePath};
use holdfast_proto::ledger as proto;

use super::Logged;
use crate::account::{Account, SendLimits};
use crate::{Kv, KvError, KvRead, Refusal, level, query, row, tables};

/// The period for an account's limits.
pub const SENT_PERIOD: Duration = Duration::from_secs(3600);

/// What was sent in one period, and where that is counted.
pub(super) struct Total {
    key: Vec<u8>,
    row: proto::SentRow,
}

/// The account's total in this period with the message, or why the account may not send it.
pub(super) fn may_send(
    kv: &dyn KvRead,
    when: Logged,
    account: &str,
    envelope: &Envelope,
) -> Result<Result<Total, Refusal>, KvError> {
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
    let (key, limits) = allowance(kv, &known)?;
    let sent: Option<proto::SentRow> = row::get(kv, &key)?;
    let sent = sent.filter(|sent| sent.period == period);
    let sent = sent.unwrap_or_default();
    let recipients = sent.recipients + envelope.recipients.len() as u64;
    let bytes = sent.bytes.saturating_add(envelope.body.len);
    Ok(if recipients > limits.recipients || bytes > limits.bytes {
        Err(Refusal::TooMuchSent)
    } else {
        let row = proto::SentRow {
            period,
            recipients,
            bytes,
        };
        Ok(Total { key, row })
    })
}

/// Where the account's mail is counted, and the limits. Colleagues share those of their sponsor, unless an operator has
/// given them their own. If the sponsor has left the domain, they share the default.
fn allowance(kv: &dyn KvRead, account: &Account) -> Result<(Vec<u8>, SendLimits), KvError> {
    let row: proto::AccountRow = row::get(kv, &tables::account(&account.name))?.unwrap_or_default();
    let shares = !row.sponsor.is_empty() && row.send_limits.is_none();
    let Some(domain) = account.domains.first().filter(|_| shares) else {
        return Ok((tables::sent(&account.name), account.send_limits));
    };
    Ok(match query::account(kv, &row.sponsor)? {
        Some(it) if it.domains.contains(domain) => (tables::sent(&it.name), it.send_limits),
        _ => (tables::sent_by_colleagues(domain), SendLimits::default()),
    })
}

/// Stores the new total.
pub(super) fn sent(kv: &mut dyn Kv, total: &Total) {
    row::put(kv, &total.key, &total.row);
}
