//! Mail that one host defers goes to the next host or address, in the same attempt (RFC 5321 section 5.1).
//!
//! Pure. Nothing goes to another host if the first one may have the message.

use holdfast_mail::answer::Subject;
use holdfast_smtp::client::{RcptStatus, RecipientResult};

use crate::attempt::Attempt;
use crate::queue::Job;

impl Attempt {
    /// The recipients that another host may accept now.
    pub(crate) fn for_next_host(&self, job: &Job) -> Vec<u32> {
        if self.in_doubt || self.unreadable || self.is_aborted {
            return Vec::new();
        }
        // All hosts of a domain have the same mailboxes.
        let is_of_this_host = |result: &RecipientResult| {
            result.fate == RcptStatus::Deferred
                && !matches!(
                    result.about,
                    Some(Subject::MailboxRate | Subject::Recipients)
                )
        };
        let is_left = |recipient: &u32| {
            let result = self.results.iter().find(|it| it.recipient == *recipient);
            result.map_or(self.on_rate_limit.is_some(), is_of_this_host)
        };
        job.rcpts
            .iter()
            .map(|it| it.recipient)
            .filter(is_left)
            .collect()
    }

    /// Whether the failure seems to be the host's, and not that of a message or a mailbox.
    pub(crate) fn blames_host(&self) -> bool {
        let is_about_host = |result: &RecipientResult| {
            matches!(
                result.about,
                Some(Subject::Server | Subject::Rate | Subject::Us(_))
            )
        };
        self.connection_failed
            || self.on_rate_limit.is_some()
            || self.results.iter().all(is_about_host)
    }

    pub(crate) fn has_delivered(&self) -> bool {
        self.results
            .iter()
            .any(|it| it.fate == RcptStatus::Delivered)
    }

    /// Adds the results of the next host. Of two deferrals, that of the preferred host stays.
    pub(crate) fn merge(&mut self, mut next: Self) {
        // Drop our own client's refusals for a missing extension: the preferred host may still accept the message.
        next.results
            .retain(|it| it.fate != RcptStatus::Refused || it.about.is_some());
        if next.asked && !next.connection_failed {
            self.connection_failed = false;
        }
        if next
            .results
            .iter()
            .any(|it| it.fate != RcptStatus::Deferred)
        {
            self.on_rate_limit = None;
        }
        for result in next.results {
            let replaces_first = result.fate != RcptStatus::Deferred || next.in_doubt;
            match self
                .results
                .iter_mut()
                .find(|it| it.recipient == result.recipient)
            {
                Some(first) if replaces_first || first.about.is_none() => *first = result,
                Some(_) => {}
                None => self.results.push(result),
            }
        }
        self.without_dsn.extend(next.without_dsn);
        self.in_doubt |= next.in_doubt;
        self.unreadable |= next.unreadable;
        self.is_aborted |= next.is_aborted;
        self.asked |= next.asked;
        self.is_begun |= next.is_begun;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::rows::job;

    fn attempt(answers: &[(u32, RcptStatus, Option<Subject>, &str)]) -> Attempt {
        let result = |&(recipient, fate, about, reply): &(_, _, _, &str)| RecipientResult {
            recipient,
            fate,
            about,
            reply: reply.to_owned(),
            is_for_content: false,
        };
        Attempt {
            results: answers.iter().map(result).collect(),
            asked: true,
            ..Attempt::default()
        }
    }

    #[test]
    fn only_what_was_deferred_goes_on_and_nothing_after_a_dot_without_an_answer() {
        let mut first = attempt(&[
            (0, RcptStatus::Delivered, None, "250 first"),
            (1, RcptStatus::Deferred, Some(Subject::Server), "451 first"),
            (2, RcptStatus::Refused, Some(Subject::Mailbox), "550 first"),
            (3, RcptStatus::Deferred, Some(Subject::Message), "450 first"),
        ]);
        assert_eq!(first.for_next_host(&job(4)), [1, 3]);
        first.merge(attempt(&[
            (1, RcptStatus::Delivered, None, "250 next"),
            (3, RcptStatus::Deferred, Some(Subject::Server), "451 next"),
        ]));
        let replies: Vec<&str> = first.results.iter().map(|it| &*it.reply).collect();
        assert_eq!(replies, ["250 first", "250 next", "550 first", "450 first"]);
        first.merge(Attempt {
            in_doubt: true,
            connection_failed: true,
            ..attempt(&[(3, RcptStatus::Deferred, None, "lost")])
        });
        assert!(first.in_doubt && first.for_next_host(&job(4)).is_empty());
    }

    #[test]
    fn a_worse_host_that_takes_nothing_ends_neither_the_mail_nor_a_rate_limit() {
        let mut first = attempt(&[(0, RcptStatus::Deferred, Some(Subject::Server), "451 first")]);
        first.on_rate_limit = Some("421 too fast".to_owned());
        first.merge(attempt(&[(0, RcptStatus::Refused, None, "5.3.4 not sent")]));
        assert_eq!(first.results[0].fate, RcptStatus::Deferred);
        assert!(first.on_rate_limit.is_some());
    }
}
