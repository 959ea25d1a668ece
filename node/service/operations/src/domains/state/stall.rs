//! Distinguishes a primary that defers all mail from one that defers only the few messages that are queued.
//!
//! A backup MX gets little but spam while the primary is up, and many servers defer some spam for ever. So a queue that
//! does not move proves nothing. The evidence for a stall is mail that was never tried, a reply about the server
//! itself, or several *cases*: deferrals that one sender or one mailbox does not explain.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{AcceptanceHistory, KvError, KvRead};
use holdfast_mail::answer::DeferralCause;
use holdfast_mail::{Domain, Envelope, MessageId, Proof, Timestamp, mutant};

use super::STALLED_AFTER;
use super::speakers::{self, ROWS_MAX, Speaker};

const CASES_MIN: usize = 3;

/// A stall is an outage when it has lasted so long, for so many mailboxes and senders.
const OUTAGE_AFTER: Duration = Duration::from_secs(30 * 60);
const OUTAGE_NAMES_MIN: usize = 2;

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
    for speaker in speakers::oldest(view, domain, ROWS_MAX) {
        let Speaker { row, envelope } = speaker?;
        if now.since(row.message.at()) < STALLED_AFTER {
            continue;
        }
        let deferral = DeferralCause::classify(&row.last_reply);
        let is_enough = if row.attempts == 0 {
            // Untried mail proves a stall, unless it waits behind deferred mail for the same mailbox.
            let mailbox = case(DeferralCause::BusyMailbox, &row, &envelope, &history);
            mailbox.is_none_or(|mailbox| !cases.contains(&mailbox))
        } else {
            cases.extend(case(deferral, &row, &envelope, &history));
            deferral == DeferralCause::Server && !history.has_accepted_later_mail(row.message)
        };
        if is_enough || cases.len() >= CASES_MIN {
            return Ok(Some(row));
        }
    }
    // A long queue that does not move counts as stalled.
    Ok(speakers::of_long_queue(view, domain)?
        .filter(|row| now.since(row.message.at()) >= STALLED_AFTER))
}

/// Whether a primary that has accepted nothing since this time is in an outage for its people. Full mailboxes and
/// forged senders do not count.
pub(crate) fn is_outage(
    view: &dyn KvRead,
    domain: &Domain,
    since: Timestamp,
    now: Timestamp,
) -> Result<bool, KvError> {
    if now.since(since) < STALLED_AFTER + OUTAGE_AFTER
        || evidence(view, domain, now.minus(OUTAGE_AFTER))?.is_none()
    {
        return Ok(false);
    }
    let history = query::acceptance_history(view, domain)?;
    let (mut mailboxes, mut senders) = (BTreeSet::new(), BTreeSet::new());
    for speaker in speakers::oldest(view, domain, ROWS_MAX) {
        let Speaker { row, envelope } = speaker?;
        let deferral = DeferralCause::classify(&row.last_reply);
        if now.since(row.message.at()) < STALLED_AFTER
            || deferral == DeferralCause::BusyMailbox
            || envelope.proof() == Proof::Forged && !mutant("deferred-spam-is-an-outage")
            || case(deferral, &row, &envelope, &history).is_none()
        {
            continue;
        }
        let recipients = row
            .pending
            .iter()
            .filter_map(|it| envelope.recipients.get(*it as usize));
        mailboxes.extend(recipients.map(|to| to.address.local().to_lowercase()));
        senders.insert(envelope.reverse_path.as_str().to_lowercase());
        if mailboxes.len().min(senders.len()) >= OUTAGE_NAMES_MIN {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The case that this deferral belongs to. `None`: a healthy server defers such mail too.
fn case(
    deferral: DeferralCause,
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
        DeferralCause::Server => Some(Case::Message(row.message)),
        _ if deferral != DeferralCause::BusyMailbox && is_overtaken => None,
        DeferralCause::Unexplained => Some(Case::Message(row.message)),
        // A server whose resolver has failed says of every sender that its domain does not exist.
        DeferralCause::Sender => {
            let is_checked = envelope.authentication.is_some();
            let is_real = is_checked && proof == Proof::Proven || history.knows_sender(from, proof);
            is_real.then(|| Case::Sender(from.as_str().to_lowercase()))
        }
        DeferralCause::UnknownMailbox => history.knows_mailbox(to).then(mailbox),
        DeferralCause::BusyMailbox => Some(mailbox()),
    }
}
