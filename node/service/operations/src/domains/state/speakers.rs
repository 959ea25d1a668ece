//! Which queued mail speaks for its domain.
//!
//! While the primary is up, a backup MX gets little but spam. So what the primary says about one sender is no problem
//! of the domain, and neither is mail that is queued only to be refused once more.

use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{ClientInfo, KvError, KvRead};
use holdfast_mail::answer::{DeferralCause, Demand, Subject};
use holdfast_mail::{Domain, Envelope, Proof, mutant};
use holdfast_smtp::client::OriginalClient;
use holdfast_transport::primary::original_client;

/// The queued messages that are read to judge a domain.
pub(super) const ROWS_MAX: usize = 1_024;

pub(crate) struct Speaker {
    pub(crate) row: QueueEntry,
    pub(crate) envelope: Envelope,
}

/// Those of the oldest `rows` queued messages that speak for the domain, the oldest first.
pub(crate) fn oldest<'a>(
    view: &'a dyn KvRead,
    domain: &'a Domain,
    rows: usize,
) -> impl Iterator<Item = Result<Speaker, KvError>> + 'a {
    let speaker = move |row: QueueEntry| {
        if row.is_refused && !mutant("each-refusal-is-an-alarm") {
            return Ok(None);
        }
        Ok(match query::envelope(view, row.message)? {
            Some(envelope) if !is_about_sender(view, domain, &row.last_reply, &envelope)? => {
                Some(Speaker { row, envelope })
            }
            _ => None,
        })
    };
    let queued = query::in_order(None, move |after, limit| {
        query::queued(view, domain, after, limit)
    });
    queued
        .take(rows)
        .filter_map(move |row| row.and_then(speaker).transpose())
}

/// The oldest message of a queue that is too long to be read, unless it is refused. Real mail may wait behind it.
pub(super) fn of_long_queue(
    view: &dyn KvRead,
    domain: &Domain,
) -> Result<Option<QueueEntry>, KvError> {
    if query::pending(view, domain)? < ROWS_MAX as u64 {
        return Ok(None);
    }
    Ok(query::queued(view, domain, None, 1)?
        .pop()
        .filter(|row| !row.is_refused))
}

/// Whether the primary objects to a forged sender, or to the original client that it was told.
fn is_about_sender(
    view: &dyn KvRead,
    domain: &Domain,
    reply: &str,
    envelope: &Envelope,
) -> Result<bool, KvError> {
    let Some(about) = Subject::of_recorded(reply, false) else {
        return Ok(false);
    };
    let doubts_sender = about == Subject::Us(Demand::SenderPolicy)
        || DeferralCause::classify(reply) == DeferralCause::Sender;
    Ok(envelope.proof() == Proof::Forged && doubts_sender
        || original_client::is_about_client(about, reply)
            && OriginalClient::from_envelope(envelope)
                .is_some_and(|it| original_client::may_be_named(&it))
            && query::route(view, domain)?.client_info != ClientInfo::None)
}
