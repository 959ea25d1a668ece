//! Submit: a customer sends mail to any domain.
//!
//! The mail is queued like other mail, under its destination domain. An external domain has no record: it exists
//! only while mail is queued for it, and its MX records decide the route. Other senders' mail to it is not
//! accepted.

use holdfast_mail::{Domain, Envelope, Timestamp};
use holdfast_proto::ledger as proto;

use crate::customers::account::{Account, SendLimits};
use crate::customers::allowance::HOUR_MS;
use crate::customers::usage::apply::Movement;
use crate::customers::{allowance, usage};
use crate::{KvError, KvRead, Refusal, Tx, query, row, tables};

/// What was sent in one hour, and where that is counted.
pub(crate) struct HourlyTotal {
    key: Vec<u8>,
    row: proto::SentRow,
    limits: SendLimits,
    /// The domain that the message counts against.
    pub(crate) domain: Domain,
}

/// The account's total in this period with the message, or why the account may not send it.
pub(crate) fn may_send(
    tx: &Tx<'_>,
    account: &str,
    envelope: &Envelope,
) -> Result<Result<HourlyTotal, Refusal>, KvError> {
    let Some(known) = query::acting_account(tx.kv, account)? else {
        return Ok(Err(Refusal::UnknownAccount));
    };
    // The sender must be in one of the account's domains. Mail with the null sender gets no answers, so it is allowed,
    // but not before the ownership of a domain is proven.
    let Some(domain) = query::sending_domain(&known, &envelope.reverse_path) else {
        return Ok(Err(Refusal::NotYourDomain));
    };
    let (key, limits) = limits_in(tx.kv, &known, &domain)?;
    // A link to an inbox was judged and counted with its key (`customers/allowance/mailing.rs`).
    if envelope.is_from_a_node() {
        let row = row::get(tx.kv, &key)?.unwrap_or_default();
        let limits = SendLimits {
            recipients: u64::MAX,
            bytes: u64::MAX,
        };
        return Ok(Ok(HourlyTotal {
            key,
            row,
            limits,
            domain,
        }));
    }
    if let Some(refusal) = query::sending_refusal(tx.kv, &domain)? {
        return Ok(Err(refusal));
    }
    let mut outside = 0;
    for to in &envelope.recipients {
        let counts = query::counts_as_sent(tx.kv, &known, to.address.domain())?;
        outside += u64::from(counts);
    }
    let sent = sent_in_hour(tx.kv, &key, tx.now)?;
    let row = proto::SentRow {
        period: sent.period,
        recipients: sent.recipients + outside,
        bytes: sent.bytes.saturating_add(envelope.body.len),
    };
    // The limit may have been lowered within the hour. That does not stop mail to colleagues.
    let has_too_many = outside > 0 && row.recipients > limits.recipients;
    Ok(if has_too_many || row.bytes > limits.bytes {
        Err(Refusal::TooMuchSent)
    } else {
        Ok(HourlyTotal {
            key,
            row,
            limits,
            domain,
        })
    })
}

pub(super) fn sent_in_hour(
    kv: &dyn KvRead,
    key: &[u8],
    now: Timestamp,
) -> Result<proto::SentRow, KvError> {
    let period = now.0 / HOUR_MS;
    let sent: Option<proto::SentRow> = row::get(kv, key)?;
    let sent = sent.filter(|sent| sent.period == period);
    Ok(proto::SentRow {
        period,
        ..sent.unwrap_or_default()
    })
}

/// Where the account's mail is counted, and its limits when it sends for `domain`.
pub(super) fn limits_in(
    kv: &dyn KvRead,
    account: &Account,
    domain: &Domain,
) -> Result<(Vec<u8>, SendLimits), KvError> {
    let (key, mut limits, has_own_limit) = limits_of(kv, account)?;
    if !has_own_limit {
        limits.recipients = query::policy(kv, domain)?
            .send_recipients
            .unwrap_or(u64::MAX);
    }
    Ok((key, limits))
}

/// Where the account's mail is counted, the limits, and whether an operator has set the one for recipients. Colleagues
/// share those of their sponsor, unless an operator has given them their own. If the sponsor has left the domain, they
/// share the default with the domain's account.
fn limits_of(kv: &dyn KvRead, account: &Account) -> Result<(Vec<u8>, SendLimits, bool), KvError> {
    let of = |key, row: proto::AccountRow| {
        let own = row.send_limits.unwrap_or_default();
        (key, SendLimits::from_proto(own), own.recipients > 0)
    };
    let row: proto::AccountRow = row::get(kv, &tables::account(&account.name))?.unwrap_or_default();
    let shares = !row.sponsor.is_empty() && row.send_limits.is_none()
        || query::domain_of_account(&account.name).is_some();
    let Some(domain) = account.domains.first().filter(|_| shares) else {
        return Ok(of(tables::sent(&account.name), row));
    };
    Ok(match query::account_row_in(kv, domain, &row.sponsor)? {
        Some(sponsor) => of(tables::sent(&row.sponsor), sponsor),
        None => of(
            tables::sent_by_colleagues(domain),
            proto::AccountRow::default(),
        ),
    })
}

/// Stores the new total, and counts the message of `len` bytes in its domain's usage.
pub(crate) fn count_sent(tx: &mut Tx<'_>, total: &HourlyTotal, len: u64) -> Result<(), KvError> {
    let HourlyTotal {
        key,
        row,
        limits,
        domain,
    } = total;
    row::put(tx.kv, key, row);
    let is_near_limit = |used: u64, limit: u64| used >= limit - limit / 10;
    if is_near_limit(row.recipients, limits.recipients) || is_near_limit(row.bytes, limits.bytes) {
        let until = (row.period + 1).saturating_mul(HOUR_MS);
        allowance::apply::change(tx.kv, domain, |it| it.sending_low_until_ms = until)?;
    }
    let stored = query::charged(tx.kv, domain)?.bytes;
    usage::apply::count(tx, domain, (stored, stored), &[(Movement::Sent, len)])
}
