//! Interprets a server's replies: how many recipients fit into one transaction, and which refusals are final.
//!
//! Pure.

use holdfast_mail::answer::{Demand, Subject, is_about_the_sender};
use holdfast_smtp::client::{RcptStatus, RecipientResult, SmtpResult};

use crate::queue::Job;

/// How many recipients go in one transaction. A primary may accept each of them, and then refuse the message for their
/// number. After such an answer half as many go with each attempt, down to one.
pub(crate) fn recipients_at_once(max: usize, job: &Job) -> usize {
    let all = max.min(job.rcpts.len());
    match Subject::of_recorded(&job.entry.last_reply, false) {
        Some(Subject::Recipients) => (all >> job.attempts.min(16)).max(1),
        _ => all,
    }
}

/// Whether the primary accepted the message for none of several recipients, because of their number.
pub(crate) fn are_too_many(outcome: &SmtpResult) -> bool {
    outcome.results.len() > 1 && outcome.results.iter().all(is_excess_recipient)
}

fn is_excess_recipient(result: &RecipientResult) -> bool {
    result.about == Some(Subject::Recipients)
}

/// Removes and returns the recipients that got "too many recipients". Returns none if all of them got that reply,
/// because another transaction would get it again.
pub(crate) fn take_excess_recipients(outcome: &mut SmtpResult) -> Vec<u32> {
    if outcome.connection_failed || outcome.results.iter().all(is_excess_recipient) {
        return Vec::new();
    }
    let others = outcome
        .results
        .extract_if(.., |result| is_excess_recipient(result));
    others.map(|result| result.recipient).collect()
}

/// Makes a 5xx about this node final, because an external server will not exempt the cluster, and the sender must be
/// told. A relay's demand for a login, TLS or another sender stays temporary: our operator can meet it.
pub(crate) fn judge_external(outcome: &mut SmtpResult, is_relay: bool) {
    use Demand::{AnySender, Login, OwnDomain, Tls};
    for result in &mut outcome.results {
        let is_final = match result.about {
            Some(Subject::Us(AnySender | Login | OwnDomain | Tls)) => !is_relay,
            about => matches!(about, Some(Subject::Us(_))),
        };
        if is_final && result.reply.starts_with('5') {
            result.fate = RcptStatus::Refused;
        }
    }
}

/// Defers submitted mail whose sender the primary refuses. A primary may demand a login from its own users.
pub(crate) fn judge_submitted(outcome: &mut SmtpResult) {
    for result in &mut outcome.results {
        if result.fate == RcptStatus::Refused && is_about_the_sender(&result.reply) {
            result.fate = RcptStatus::Deferred;
            result.about = Some(Subject::Us(Demand::OwnSender));
        }
    }
}

/// A primary that objects to the SPF or DMARC of a forged sender is right. It would say the same without a forwarder.
pub(crate) fn judge_forged(outcome: &mut SmtpResult) {
    for result in &mut outcome.results {
        if result.about == Some(Subject::Us(Demand::SenderPolicy)) {
            result.about = Some(Subject::Message);
            if result.reply.starts_with('5') {
                result.fate = RcptStatus::Refused;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::rows;

    /// A message to so many recipients, with this many attempts, and the last answer.
    fn job(recipients: u32, attempts: u32, last_reply: &str) -> Job {
        let mut job = rows::job(recipients);
        job.attempts = attempts;
        job.entry.last_reply = last_reply.to_owned();
        job
    }

    fn outcome(results: Vec<RecipientResult>) -> SmtpResult {
        SmtpResult {
            results,
            in_doubt: false,
            connection_failed: false,
            asked: true,
            is_untried: false,
            is_sender_accepted: false,
        }
    }

    fn deferred(reply: &str, about: Option<Subject>) -> SmtpResult {
        outcome(vec![RecipientResult {
            recipient: 0,
            fate: RcptStatus::Deferred,
            about,
            reply: reply.to_owned(),
            is_for_content: false,
        }])
    }

    #[test]
    fn a_colleagues_message_waits_if_its_sender_is_refused_and_not_if_its_recipient_is() {
        for (reply, fate) in [
            (
                "553 5.7.1 <omar@a.example>: Sender address rejected: not logged in",
                RcptStatus::Deferred,
            ),
            (
                "554 5.7.1 <omar@a.example>: Sender address rejected: Access denied",
                RcptStatus::Deferred,
            ),
            (
                "550 5.7.60 SMTP; Client does not have permissions to send as this sender",
                RcptStatus::Deferred,
            ),
            (
                "550 Mail from our own domain must be authenticated",
                RcptStatus::Deferred,
            ),
            (
                "550 5.1.1 <kim@a.example>: Recipient address rejected: User unknown",
                RcptStatus::Refused,
            ),
            (
                "552 5.3.4 Message size exceeds fixed limit",
                RcptStatus::Refused,
            ),
        ] {
            let mut refused = deferred(reply, Some(Subject::Message));
            refused.results[0].fate = RcptStatus::Refused;
            judge_submitted(&mut refused);
            assert_eq!(refused.results[0].fate, fate, "{reply}");
        }
    }

    #[test]
    fn after_a_refusal_for_their_number_half_as_many_recipients_go_each_time() {
        let postfix = "550 5.5.3 Multi-recipient bounce";
        let exim = "554 Too many recipients";
        for (recipients, attempts, last_reply, expected) in [
            (3, 0, "", 3),
            (300, 0, "", 100),
            (300, 1, exim, 50),
            (10, 1, postfix, 5),
            (10, 2, postfix, 2),
            (10, 3, postfix, 1),
            (10, 100, postfix, 1),
            (10, 2, "451 4.7.1 Greylisted", 10),
        ] {
            let job = job(recipients, attempts, last_reply);
            assert_eq!(recipients_at_once(100, &job), expected, "{job:?}");
        }
    }

    #[test]
    fn several_recipients_are_too_many_if_the_primary_took_none_of_them() {
        let answered = |abouts: &[Option<Subject>]| {
            let result = |(recipient, about): (u32, &Option<Subject>)| RecipientResult {
                recipient,
                fate: match about {
                    Some(_) => RcptStatus::Deferred,
                    None => RcptStatus::Delivered,
                },
                about: *about,
                reply: String::new(),
                is_for_content: false,
            };
            outcome((0..).zip(abouts).map(result).collect())
        };
        let number = Some(Subject::Recipients);
        for (abouts, expected, others) in [
            (&[number, number][..], true, vec![]),
            (&[number], false, vec![]),
            (&[None, number], false, vec![1]),
        ] {
            let mut outcome = answered(abouts);
            assert_eq!(are_too_many(&outcome), expected, "{abouts:?}");
            assert_eq!(take_excess_recipients(&mut outcome), others, "{abouts:?}");
        }
    }

    #[test]
    fn a_refusal_of_this_cluster_by_an_external_server_is_final() {
        let by_demand = Some(Subject::Us(Demand::SenderPolicy));
        let by_rate = Some(Subject::MailboxRate);
        for (reply, about, fate) in [
            ("550 5.7.26 unauthenticated", by_demand, RcptStatus::Refused),
            ("451 4.7.24 suspicious SPF", by_demand, RcptStatus::Deferred),
            ("550 5.2.1 too fast", by_rate, RcptStatus::Deferred),
            ("the connection was lost", None, RcptStatus::Deferred),
        ] {
            let mut outcome = deferred(reply, about);
            judge_external(&mut outcome, false);
            assert_eq!(outcome.results[0].fate, fate, "{reply}");
        }
    }

    #[test]
    fn a_refusal_of_a_forged_sender_is_no_demand_on_the_nodes() {
        for (reply, demand, fate) in [
            (
                "550 5.7.1 rejected by DMARC policy",
                Demand::SenderPolicy,
                RcptStatus::Refused,
            ),
            (
                "451 4.7.1 DMARC",
                Demand::SenderPolicy,
                RcptStatus::Deferred,
            ),
            (
                "554 5.7.1 blocklisted",
                Demand::Reputation,
                RcptStatus::Deferred,
            ),
        ] {
            let mut outcome = deferred(reply, Some(Subject::Us(demand)));
            judge_forged(&mut outcome);
            assert_eq!(outcome.results[0].fate, fate, "{reply}");
        }
    }

    #[test]
    fn a_relay_that_is_set_up_wrongly_ends_no_mail() {
        let about = Some(Subject::Us(Demand::AnySender));
        let mut outcome = deferred("553 5.7.1 not owned by user", about);
        judge_external(&mut outcome, true);
        assert_eq!(outcome.results[0].fate, RcptStatus::Deferred);
    }
}
