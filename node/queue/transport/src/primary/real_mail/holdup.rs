//! Why a queued message has not been delivered.

use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::round::RoundFailure;
use holdfast_ledger::{ClientInfo, KvError};
use holdfast_mail::answer::{DeferralCause, Demand, Subject};
use holdfast_mail::{Envelope, Proof};
use holdfast_smtp::client::OriginalClient;

use super::RealMail;
use crate::primary::original_client;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holdup {
    /// The server was never offered the message.
    Untried,
    /// The server has not answered, or its reply is about itself.
    Server,
    /// The reply is about the nodes.
    Nodes,
    /// The server has deferred this message, for its sender, its mailbox or its content.
    Deferred(DeferralCause),
    /// The server has refused it. It is queued only for another try.
    Refused,
}

impl Holdup {
    /// Whether the server has said what it thinks of the message.
    pub fn is_about_the_message(self) -> bool {
        matches!(self, Self::Deferred(_) | Self::Refused)
    }
}

/// In a round of refusals, the next node may be greylisted before it is refused too.
pub(super) fn is_refused(row: &QueueEntry) -> bool {
    row.is_refused || row.round.is_open() && row.round.failure() == RoundFailure::Refused
}

/// Spam waits for days, and meets each trouble of the server. That does not undo what the server has said about it.
fn behind_server_trouble(row: &QueueEntry) -> Holdup {
    match DeferralCause::classify(&row.first_codes) {
        // The row does not say since when it is deferred, and one lost connection is no stall.
        _ if row.was_refused => Holdup::Deferred(DeferralCause::Unexplained),
        DeferralCause::Server | DeferralCause::Unexplained => Holdup::Server,
        cause => Holdup::Deferred(cause),
    }
}

impl RealMail<'_> {
    pub(super) fn holdup(
        &self,
        row: &QueueEntry,
        envelope: &Envelope,
        is_real: bool,
    ) -> Result<Holdup, KvError> {
        if row.attempts == 0 {
            return Ok(Holdup::Untried);
        }
        let reply = &row.last_reply;
        let about = Subject::of_recorded(reply, false);
        // Refused spam stays refused, whatever trouble its next try meets. Real mail may be shut out with a 5xx too.
        let is_still_refused = if is_real {
            is_refused(row)
                && (row.round.is_open() || !about.is_some_and(Subject::concerns_all_mail))
        } else {
            is_refused(row) || row.was_refused
        };
        if is_still_refused {
            return Ok(Holdup::Refused);
        }
        let Some(about) = about else {
            return Ok(behind_server_trouble(row));
        };
        // Forwarding breaks SPF only for a sender whose SPF passed here. A 4xx says that the sender's DNS has failed.
        let is_about_sender = about == Subject::Us(Demand::SenderPolicy)
            && (envelope.proof() != Proof::Authenticated || reply.starts_with('4'))
            || self.is_about_client(about, row, envelope)?;
        Ok(match DeferralCause::classify(reply) {
            _ if is_about_sender => Holdup::Deferred(DeferralCause::Sender),
            _ if matches!(about, Subject::Us(_)) => Holdup::Nodes,
            DeferralCause::Server if self.is_overtaken(row) => {
                Holdup::Deferred(DeferralCause::Unexplained)
            }
            DeferralCause::Server => behind_server_trouble(row),
            cause => Holdup::Deferred(cause),
        })
    }

    /// Whether the primary objects to the original client, which it was told by XCLIENT or PROXY.
    fn is_about_client(
        &self,
        about: Subject,
        row: &QueueEntry,
        envelope: &Envelope,
    ) -> Result<bool, KvError> {
        let always_names = |how| matches!(how, ClientInfo::Xclient | ClientInfo::Proxy);
        Ok(original_client::is_about_client(about, &row.last_reply)
            && OriginalClient::from_envelope(envelope)
                .is_some_and(|it| original_client::may_be_named(&it))
            && (row.was_client_named
                || always_names(query::route(self.view, self.domain)?.client_info)))
    }
}
