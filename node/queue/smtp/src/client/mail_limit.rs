//! How many messages a primary takes in one session. A new session takes the next message at once.

use holdfast_mail::answer::is_about_the_session;

use super::reply::{Reply, Severity};
use super::{Awaited, Phase, Session};

/// The default of Exim's `smtp_accept_queue_per_connection`. Exim accepts further messages, but leaves them for its
/// next queue run, which can be half an hour later.
const EXIM_MAILS_MAX: u64 = 10;

impl Session {
    /// Whether the session has had as many messages as MAILMAX (RFC 9422) or the greeting allows.
    pub(super) fn is_at_mail_limit(&self) -> bool {
        let is_exim = || self.greeting.split_whitespace().any(|word| word == "Exim");
        self.offered
            .mails_max
            .is_some_and(|max| self.mails >= max.max(1))
            || self.mails >= EXIM_MAILS_MAX && !self.options.is_reversed && is_exim()
    }

    /// Whether the reply defers a message because the session has had too many. Some servers keep such a session open.
    /// Stalwart accepts the sender and the recipients first.
    pub(super) fn reports_mail_limit(&self, reply: &Reply) -> bool {
        let is_about_the_message = match self.awaited.front() {
            Some(Awaited::Rset | Awaited::Mail | Awaited::Data | Awaited::End) => true,
            Some(_) => false,
            None => self.phase == Phase::Body,
        };
        is_about_the_message
            && self.mails > 1
            && reply.severity() == Severity::Later
            && is_about_the_session(&reply.lines.join(" "))
    }

    pub(super) fn mail_limit_reported(&mut self, reply: &Reply) {
        if let Some(transaction) = &mut self.transaction {
            transaction.is_tried = false;
        }
        self.chunk_unconfirmed = false;
        self.fail_busy(reply);
    }
}
