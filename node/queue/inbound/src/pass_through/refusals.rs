//! Which of a primary's refusals reach the sender of a message that is passed through.
//!
//! A rejection leaves no copy, and a server may block this node in any words. So only an unknown mailbox and refused
//! content are handed on. After any other refusal the message is queued, and the other nodes try.

use holdfast_mail::answer::{Subject, names_unknown_mailbox};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PassedRefusals {
    /// The primary is on probation, refuses real mail, or shuts this node out.
    None,
    MailboxAndContent,
    /// The domain has no probation.
    All,
}

/// What the primary has been given when it answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TransactionPart {
    Envelope,
    Content,
}

impl PassedRefusals {
    /// Whether the sender gets this `5xx` of the primary.
    pub(super) fn include(
        self,
        reply: &str,
        about: Option<Subject>,
        given: TransactionPart,
    ) -> bool {
        let is_of_content = given == TransactionPart::Content && about == Some(Subject::Message);
        match self {
            Self::None => false,
            Self::MailboxAndContent => is_of_content || names_unknown_mailbox(reply),
            Self::All => true,
        }
    }
}
