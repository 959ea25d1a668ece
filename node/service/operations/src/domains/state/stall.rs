//! Tells a primary that defers everything from one that defers some messages, and gets no others.
//!
//! A backup MX gets little but spam while the primary is up, and many servers defer some spam for ever. So a queue that
//! does not move proves nothing. It takes mail that is not tried, an answer about the server, or several *cases*: deferrals
//! that one sender or one mailbox does not explain.

use std::collections::BTreeSet;

use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{Habits, KvError, KvRead};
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
    let habits = query::habits(view, domain)?;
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
            // Mail for a busy mailbox waits for its turn.
            let mailbox = case(Deferral::BusyMailbox, &row, &envelope, &habits);
            mailbox.is_none_or(|mailbox| !cases.contains(&mailbox))
        } else {
            cases.extend(case(deferral, &row, &envelope, &habits));
            deferral == Deferral::Server && !habits.has_accepted_later_mail(row.message)
        };
        if is_enough || cases.len() >= CASES_MIN || count == ROWS_MAX {
            return Ok(Some(row));
        }
    }
    Ok(None)
}

/// `None`: a healthy server defers such mail too.
fn case(
    deferral: Deferral,
    row: &QueueEntry,
    envelope: &Envelope,
    habits: &Habits,
) -> Option<Case> {
    let (from, proof) = (&envelope.reverse_path, envelope.proof());
    let to = &envelope
        .recipients
        .get(*row.pending.last()? as usize)?
        .address;
    let mailbox = || Case::Mailbox(to.local().to_lowercase());
    let is_overtaken = habits.has_accepted_later_mail(row.message);
    match deferral {
        Deferral::Server => Some(Case::Message(row.message)),
        _ if deferral != Deferral::BusyMailbox && is_overtaken => None,
        Deferral::Unexplained => Some(Case::Message(row.message)),
        // A server whose resolver has failed says of every sender that its domain does not exist.
        Deferral::Sender => {
            let is_checked = envelope.authentication.is_some();
            let is_real = is_checked && proof == Proof::Proven || habits.knows_sender(from, proof);
            is_real.then(|| Case::Sender(from.as_str().to_lowercase()))
        }
        Deferral::UnknownMailbox => habits.knows_mailbox(to).then(mailbox),
        Deferral::BusyMailbox => Some(mailbox()),
    }
}
