//! Where a message is: the state of each recipient, the reason for it, and what happens next.
//!
//! `read.rs` reads the facts from the ledger, for a row of a list or for a whole message. [`Recipient::says`] words
//! them. All interfaces use these. They only describe: no delivery depends on them.

mod inbox;
mod read;
mod reason;
#[cfg(test)]
mod tests;
mod tried;
mod words;

use holdfast_cluster::NodeReport;
use holdfast_ledger::{Cause, Content, Ended, Fate, Silence, State};
use holdfast_mail::Unreached;
use holdfast_mail::printable::plain;
use holdfast_mail::{Domain, MessageId, Timestamp};

pub use inbox::locate_in_inbox;
pub use read::{locate, why_all_mail_waits, why_queued};
pub use reason::{Meaning, Reason, what_reply_means, why_down};
pub(crate) use tried::transfers;
pub use tried::{FailedTries, RunningTransfers};
pub use words::{Reader, Says, common_cause};

#[derive(Clone, Debug)]
pub struct Message {
    pub id: MessageId,
    /// Empty: `<>`.
    pub sender: String,
    pub received_at: Timestamp,
    pub bytes: u64,
    /// The recipients of all domains, in the order of the envelope. The caller chooses those that its reader may see.
    pub recipients: Vec<Recipient>,
}

#[derive(Clone, Debug, Default)]
pub struct Recipient {
    /// The index in the envelope.
    pub index: u32,
    pub address: String,
    /// `None`: the recipient is in no list.
    pub state: Option<State>,
    /// The queue of an open recipient.
    pub domain: Option<Domain>,
    pub reason: Reason,
    /// The server's reply, or the error of the connection. It may be empty.
    pub reply: String,
    pub ended_at: Option<Timestamp>,
    /// The server belongs to no customer.
    is_external: bool,
    schedule: Schedule,
    fate: Option<Fate>,
    /// What is kept of finished mail.
    pub content: Option<Content>,
}

/// The times and prospects of an open recipient.
#[derive(Clone, Copy, Debug, Default)]
struct Schedule {
    since: Timestamp,
    retry_at: Option<Timestamp>,
    expires_at: Option<Timestamp>,
    /// A round is open, and waits for a node that has not tried.
    awaits_other_node: bool,
    may_be_fetched: bool,
    /// A node is transferring the message to the server of the recipient's domain.
    is_in_transfer: bool,
    /// Why the sender would not learn of a failure.
    silence: Option<Silence>,
}

impl Message {
    /// Adds what only the nodes know: running transfers, failed connections, and the time of the next one. The ledger
    /// records no outage of an external server.
    pub fn add_attempts(&mut self, reports: &[NodeReport]) {
        RunningTransfers::from_reports(reports).mark(self.id, &mut self.recipients);
        for to in &mut self.recipients {
            if let Some(tried) = to
                .domain
                .as_ref()
                .map(|domain| FailedTries::at_domain(reports, domain))
            {
                to.add_attempts(&tried);
            }
        }
    }
}

impl Recipient {
    pub fn of_ended(to: &Ended) -> Self {
        let reason = match &to.fate {
            Fate::Delivered => Reason::Delivered,
            Fate::Discarded { .. } => Reason::Discarded,
            Fate::Bounced { cause, .. } | Fate::Dropped { cause, .. } => {
                Reason::of_failure(*cause, &to.reply)
            }
        };
        Self {
            index: to.recipient,
            fate: Some(to.fate.clone()),
            ..Self::of_event(
                &to.address,
                Some(to.fate.state()),
                reason,
                Some(to.at),
                &to.reply,
            )
        }
    }

    /// A recipient of which only the history knows.
    pub fn of_event(
        address: &str,
        state: Option<State>,
        reason: Reason,
        ended_at: Option<Timestamp>,
        reply: &str,
    ) -> Self {
        Self {
            address: address.to_owned(),
            state,
            reason,
            reply: plain(reply),
            ended_at,
            ..Self::default()
        }
    }

    /// Whether the sender may read [`Self::reply`]. Of another customer's server, it learns only what a bounce says.
    pub fn is_reply_for_sender(&self) -> bool {
        self.is_external || matches!(self.reason, Reason::Failed(Cause::Refused, _))
    }

    /// Like [`Message::add_attempts`], with the tries at this recipient's domain.
    pub fn add_attempts(&mut self, tried: &FailedTries) {
        if !matches!(
            self.reason,
            Reason::Untried | Reason::Deferred(_) | Reason::Down(_)
        ) {
            return;
        }
        let next = (tried.next_ms != 0).then_some(Timestamp(tried.next_ms));
        self.schedule.retry_at = self.schedule.retry_at.max(next);
        if tried.failed > 0 && !matches!(self.reason, Reason::Down(_)) {
            self.reason = Reason::Down(Unreached::from_text(&tried.why));
            self.reply = plain(&tried.why);
        }
    }
}
