//! What a customer may still send, and what has become of its sent mail.

use std::sync::Arc;
use std::time::Duration;

use holdfast_mail::{Domain, Envelope, Timestamp};

use super::apply::{limits_in, sent_in_hour};
pub use super::sent_list::{
    SENT_LISTED_FOR, SentMail, is_disclosed, is_senders_copy, sent_mail, sent_positions,
};
use crate::customers::account::{Account, SendLimits};
use crate::mail::domain::host;
use crate::{KvError, KvRead, Metered, Policy, query, tables};

/// Sent mail that has waited so long is delayed by more than greylisting.
pub const SENT_LATE_AFTER: Duration = Duration::from_secs(30 * 60);

/// When the sender gets a delay notice. RFC 5321 section 4.5.4.1 expects several attempts within this time.
const SENT_NOTICE_AFTER: Duration = Duration::from_secs(4 * 3600);

/// The account's hourly limits, and the recipients that are left in this hour. `sender` is its sending domain.
pub fn hourly_limits(
    kv: &dyn KvRead,
    account: &Account,
    sender: &Domain,
    now: Timestamp,
) -> Result<(SendLimits, u64), KvError> {
    let (key, limits) = limits_in(kv, account, sender)?;
    let left = limits
        .recipients
        .saturating_sub(sent_in_hour(kv, &key, now)?.recipients);
    Ok((limits, left))
}

/// Whether a recipient in the domain `to` counts for the hourly limit. Those in the account's own domains do not.
pub fn counts_as_sent(
    kv: &dyn KvRead,
    account: &Account,
    to: Option<&Domain>,
) -> Result<bool, KvError> {
    let Some(to) = to else {
        return Ok(true);
    };
    Ok(host::accepting_domain(kv, to)?.is_none_or(|it| !account.domains.contains(&it)))
}

/// A sent message that is queued for an external domain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingOutside {
    pub envelope: Arc<Envelope>,
    pub to: Domain,
    pub last_reply: String,
}

/// The domain's sent mail that is queued for external domains, oldest first. Mail on hold only counts for `limit`.
/// Large envelopes end the list earlier.
pub fn waiting_outside(
    kv: &dyn KvRead,
    sender: &Domain,
    limit: usize,
) -> Result<Vec<WaitingOutside>, KvError> {
    let owned_since = query::domain(kv, sender)?.map(|record| record.created_at);
    let batch = Metered::new(kv);
    let mut found = Vec::<WaitingOutside>::new();
    for (key, _) in kv.scan(
        &tables::of_domain(tables::WAITING_OUTSIDE, sender),
        &[],
        limit,
    )? {
        let (seq, to) = tables::waiting_outside_of(sender, &key)?;
        let Some(row) = query::queued_at(kv, &to, seq)? else {
            continue;
        };
        let envelope = match found.last() {
            Some(last) if last.envelope.id == row.message => Some(last.envelope.clone()),
            _ if batch.is_full() => break,
            _ => query::envelope(&batch, row.message)?.map(Arc::new),
        };
        if let Some(envelope) = envelope
            // A person may have redelivered the mail of a former owner.
            && owned_since.is_some_and(|since| since <= envelope.received_at)
        {
            found.push(WaitingOutside {
                envelope,
                to,
                last_reply: row.last_reply,
            });
        }
    }
    Ok(found)
}

/// After how long the senders of a domain's queued mail get a delay notice. An external domain has no settings, and
/// all its mail is from customers.
pub fn delay_notice(
    kv: &dyn KvRead,
    domain: &Domain,
    policy: &Policy,
) -> Result<Option<Duration>, KvError> {
    let is_sent_mail = policy.delay.is_none() && query::is_external(kv, domain)?;
    Ok(if is_sent_mail {
        Some(SENT_NOTICE_AFTER)
    } else {
        policy.delay
    })
}
