//! Whether a primary refuses honest mail because the nodes forward it.
//!
//! A message that passes an enforcing DMARC policy by SPF alone fails it at a primary that does not exempt the nodes.
//! Many filters then give no reason. But they refuse all such mail, from any sender.

use std::collections::BTreeSet;

use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{Command, KvError, LONG_WAIT};
use holdfast_mail::Timestamp;
use holdfast_mail::answer::MailboxState;

use super::RealMail;
use super::refused_share::SENDERS_MIN;

/// The evidence that a primary checks DMARC for the mail of the nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpfOnlyRefusals {
    /// When the oldest of the refused messages came, and the reply to it.
    pub since: Timestamp,
    pub reply: String,
    /// Makes the ledger retry the mail until it expires. `None`: it does so already.
    pub keep_command: Option<Command>,
}

impl RealMail<'_> {
    /// `None`: the primary has accepted such mail, or has refused too little of it for an alarm.
    pub fn spf_only_refusals(&self) -> Result<Option<SpfOnlyRefusals>, KvError> {
        let Some(accepted_at) = self.log.refuses_spf_only_since() else {
            return Ok(None);
        };
        let mut senders = BTreeSet::new();
        let mut refused = Vec::new();
        for row in self.kept_refused() {
            let row = row?;
            if row.message.at() > accepted_at
                && self.has_waited(&row)
                && row.last_reply.starts_with('5')
                && MailboxState::from_reply(&row.last_reply).is_none()
                && let Some(envelope) = query::envelope(self.view, row.message)?
                && envelope.relies_on_spf()
            {
                senders.extend(envelope.authenticated_domain().cloned());
                refused.push(row);
            }
        }
        refused.sort_by_key(|row| row.seq);
        let (Some(first), Some(last)) = (refused.first(), refused.last()) else {
            return Ok(None);
        };
        let (since, kept_until) = (first.message.at(), self.log.kept().1);
        if senders.len() < SENDERS_MIN || kept_until < since && self.awaits_backlog()? {
            return Ok(None);
        }
        let until = self.end_of_backlog(last.message.at());
        Ok(Some(SpfOnlyRefusals {
            since,
            reply: first.last_reply.clone(),
            keep_command: (kept_until < until).then(|| Command::KeepRefusedMail {
                domain: self.domain.clone(),
                since_ms: since.0,
                until_ms: until.0,
            }),
        }))
    }

    fn has_waited(&self, row: &QueueEntry) -> bool {
        let received_at = row.message.at();
        let first_answered_at = row.first_answered_at.unwrap_or_default();
        self.backlog_of(received_at).is_some() || first_answered_at.since(received_at) >= LONG_WAIT
    }

    /// Only the oldest rows of a long backlog are read, but all of it must be kept.
    fn end_of_backlog(&self, received_at: Timestamp) -> Timestamp {
        let end = self.backlog_of(received_at).map(|it| it.end());
        end.filter(|end| *end < self.now).unwrap_or(received_at)
    }
}
