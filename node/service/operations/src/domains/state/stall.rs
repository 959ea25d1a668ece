//! Distinguishes a primary that defers all mail from one that defers only the few messages that are queued.
//!
//! A backup MX gets little but spam while the primary is up, and many servers defer some spam for ever. So a queue that
//! does not move proves nothing. The evidence for a stall is mail that could not be tried, a reply about the server
//! itself, or deferred mail of several authenticated sender domains.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_ledger::{KvError, KvRead};
use holdfast_mail::answer::DeferralCause;
use holdfast_mail::{Domain, Proof, Timestamp, mutant};
use holdfast_transport::primary::real_mail::{Holdup, RealMail, WaitingMessage};

use super::STALLED_AFTER;

const SENDERS_MIN: usize = 3;

/// A stall is an outage when it has lasted so long, for so many mailboxes and senders.
const OUTAGE_AFTER: Duration = Duration::from_secs(30 * 60);
const OUTAGE_NAMES_MIN: usize = 2;

pub(super) struct StallEvidence {
    /// When the oldest message of the evidence came.
    pub(super) since: Timestamp,
    pub(super) reply: String,
}

/// For a primary that has accepted nothing lately: what shows that its delivery is stalled.
pub(super) fn evidence(
    real_mail: &RealMail<'_>,
    now: Timestamp,
) -> Result<Option<StallEvidence>, KvError> {
    let mut since = None;
    let (mut senders, mut mailboxes) = (BTreeSet::new(), BTreeSet::new());
    let mut busy_mailboxes = BTreeSet::new();
    for mail in real_mail.queued() {
        let mail = mail?;
        let mailbox = mailboxes_of(&mail).last();
        if mail.holdup == Holdup::Deferred(DeferralCause::BusyMailbox) {
            busy_mailboxes.insert(mailbox.clone());
        }
        if !is_witness(real_mail, &mail, now) {
            continue;
        }
        let is_enough = match mail.holdup {
            // Mail waits untried for a mailbox that limits its rate.
            Holdup::Untried if busy_mailboxes.contains(&mailbox) => continue,
            Holdup::Untried | Holdup::Server => true,
            // One mailbox explains all deferrals that name it.
            Holdup::Deferred(cause) if cause.is_about_a_mailbox() && !mailboxes.insert(mailbox) => {
                continue;
            }
            _ => {
                senders.insert(sender_domain(&mail));
                senders.len() >= SENDERS_MIN
            }
        };
        let since = *since.get_or_insert(mail.row.message.at());
        if is_enough {
            let reply = mail.row.last_reply;
            return Ok(Some(StallEvidence { since, reply }));
        }
    }
    Ok(None)
}

/// Whether a primary that has accepted nothing since this time is in an outage for its people. Full mailboxes and
/// forged senders do not count.
pub(crate) fn is_outage(
    view: &dyn KvRead,
    domain: &Domain,
    since: Timestamp,
    now: Timestamp,
) -> Result<bool, KvError> {
    let real_mail = RealMail::read(view, domain, now)?;
    if now.since(since) < STALLED_AFTER + OUTAGE_AFTER
        || evidence(&real_mail, now.minus(OUTAGE_AFTER))?.is_none()
    {
        return Ok(false);
    }
    let (mut mailboxes, mut senders) = (BTreeSet::new(), BTreeSet::new());
    for mail in real_mail.queued() {
        let mail = mail?;
        if !is_witness(&real_mail, &mail, now)
            || mail.holdup == Holdup::Deferred(DeferralCause::BusyMailbox)
            || mail.envelope.proof() == Proof::Forged && !mutant("deferred-spam-is-an-outage")
        {
            continue;
        }
        mailboxes.extend(mailboxes_of(&mail));
        senders.insert(mail.envelope.reverse_path.as_str().to_lowercase());
        if mailboxes.len().min(senders.len()) >= OUTAGE_NAMES_MIN {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Whether the message may show a stall. A healthy server keeps the others waiting too.
fn is_witness(real_mail: &RealMail<'_>, mail: &WaitingMessage, now: Timestamp) -> bool {
    let is_authenticated = mail.envelope.authenticated_domain().is_some();
    let may_show_it = match mail.holdup {
        Holdup::Untried | Holdup::Server => true,
        Holdup::Refused => false,
        // Old mail may be greylisted when its mailbox is back.
        _ if mail.row.was_refused || real_mail.is_overtaken(&mail.row) => false,
        Holdup::Deferred(cause) if cause.is_about_a_mailbox() => is_authenticated && mail.is_real,
        // A server whose resolver has failed says of every sender that its domain does not exist.
        Holdup::Deferred(DeferralCause::Sender) => {
            is_authenticated || mutant("unproven-senders-stall")
        }
        // A domain that checks no senders must hear of a dead filter too.
        Holdup::Deferred(_) | Holdup::Nodes => mail.envelope.proof() == Proof::Authenticated,
    };
    may_show_it && now.since(mail.row.message.at()) >= STALLED_AFTER
}

fn sender_domain(mail: &WaitingMessage) -> String {
    let sender = mail.envelope.reverse_path.as_str();
    sender.rsplit('@').next().unwrap_or_default().to_lowercase()
}

fn mailboxes_of(mail: &WaitingMessage) -> impl Iterator<Item = String> + '_ {
    let pending = mail.row.pending.iter();
    let recipients = pending.filter_map(|it| mail.envelope.recipients.get(*it as usize));
    recipients.map(|to| to.address.local().to_lowercase())
}
