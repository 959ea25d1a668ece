//! Distinguishes a primary that defers all mail from one that defers only the few messages that are queued.
//!
//! A backup MX gets little but spam while the primary is up, and many servers defer some spam for ever. So a queue that
//! does not move proves nothing. The evidence for a stall is mail that was never tried, a reply about the server
//! itself, or several *cases*: deferrals that one sender or one mailbox does not explain.

use std::collections::BTreeSet;

use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{AcceptanceHistory, KvError, KvRead};
use holdfast_mail::answer::Deferral;
use holdfast_mail::{Domain, Envelope, MessageId, Proof, Timestamp};

use super::STALLED_AFTER;

const CASES_MIN: usize = 3;

/// Rows that are read. A longer queue that does not move counts as stalled.
const ROWS_MAX: usize = 1_024;

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Case {
    Message(MessageId),
    Sender(String),
    Mailbox(String),
}

/// For a primary that has accepted nothing lately: the message that shows that its delivery is stalled.
pub(super) fn evidence(
    view: &dyn KvRead,
    domain: &Domain,
    now: Timestamp,
) -> Result<Option<QueueEntry>, KvError> {
    let history = query::acceptance_history(view, domain)?;
    let mut cases = BTreeSet::new();
    for (count, row) in (1..).zip(query::queued(view, domain, None, ROWS_MAX)?) {
        if now.since(row.message.at()) < STALLED_AFTER {
            continue;
        }
        let Some(envelope) = query::envelope(view, row.message)? else {
            continue;
        };
        let deferral = Deferral::of(&row.last_reply);
        let is_enough = if row.attempts == 0 {
            // Untried mail proves a stall, unless it waits behind deferred mail for the same mailbox.
            let mailbox = case(Deferral::BusyMailbox, &row, &envelope, &history);
            mailbox.is_none_or(|mailbox| !cases.contains(&mailbox))
        } else {
            cases.extend(case(deferral, &row, &envelope, &history));
            deferral == Deferral::Server && !history.has_accepted_later_mail(row.message)
        };
        if is_enough || cases.len() >= CASES_MIN || count == ROWS_MAX {
            return Ok(Some(row));
        }
    }
    Ok(None)
}

/// The case that this deferral belongs to. `None`: a healthy server defers such mail too.
fn case(
    deferral: Deferral,
    row: &QueueEntry,
    envelope: &Envelope,
    history: &AcceptanceHistory,
) -> Option<Case> {
    let from = &envelope.reverse_path;
    let proof = envelope.proof();
    let to = &envelope
        .recipients
        .get(*row.pending.last()? as usize)?
        .address;
    let mailbox = || Case::Mailbox(to.local().to_lowercase());
    let is_overtaken = history.has_accepted_later_mail(row.message);
    match deferral {
        Deferral::Server => Some(Case::Message(row.message)),
        _ if deferral != Deferral::BusyMailbox && is_overtaken => None,
        Deferral::Unexplained => Some(Case::Message(row.message)),
        // A server whose resolver has failed says of every sender that its domain does not exist.
        Deferral::Sender => {
            let is_checked = envelope.authentication.is_some();
            let is_real = is_checked && proof == Proof::Proven || history.knows_sender(from, proof);
            is_real.then(|| Case::Sender(from.as_str().to_lowercase()))
        }
        Deferral::UnknownMailbox => history.knows_mailbox(to).then(mailbox),
        Deferral::BusyMailbox => Some(mailbox()),
    }
}
