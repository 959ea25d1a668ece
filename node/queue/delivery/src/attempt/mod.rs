//! One attempt to deliver a message. It takes several SMTP transactions if the primary limits the recipients.

pub(crate) mod answers;
pub(crate) mod content;
mod failover;

use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use holdfast_cluster_proto::TraceEvent;
use holdfast_context::history;
use holdfast_ledger::level::EXPLICIT_CHOICES;
use holdfast_ledger::query::Leaving;
use holdfast_ledger::{AttemptResult as Settled, AttemptStatus};
use holdfast_mail::answer::{Subject, is_by_filter, is_spam, names_unknown_mailbox};
use holdfast_mail::routing::retry;
use holdfast_mail::{Envelope, MessageId, Proof};
use holdfast_smtp::client::{Mail, RcptStatus, RecipientResult, SmtpResult};
use holdfast_system::{failpoint, select};
use holdfast_transport::primary::original_client;
use holdfast_transport::primary::target::NextHop;
use holdfast_transport::smtp_io::client::Connection;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::connection::session::Session;
use crate::domain_delivery::state::DeliveryState;
use crate::queue::order::{Progress, TRIES_IF_SUSPECT, TRIES_MAX};
use crate::queue::{After, Job};
use content::{LeasedContent, with_added_fields};

/// How long a stopping connection waits for the replies that precede the content. The primary has nothing yet, so
/// another node can deliver. This is less than `LAST_REPLIES_WAIT`, so that earlier transactions are still recorded.
const ANSWERS_TIME_MAX: Duration = Duration::from_secs(2);

/// An attempt that lasts longer checks the ledger again before each chunk of the content.
const TRUSTED_FOR: Duration = Duration::from_secs(1);

/// A message that a connection has taken from the queue, and what its attempt needs.
pub(super) struct Offer<'a> {
    pub(super) state: &'a DeliveryState,
    pub(super) job: &'a Job,
    pub(super) envelope: &'a Arc<Envelope>,
    pub(super) taken: Instant,
    pub(super) stop: &'a CancellationToken,
    /// Notified for each chunk of the content.
    pub(super) progressed: &'a Notify,
}

impl Offer<'_> {
    /// Whether the message may still be sent: delivery is not paused, the recipients are queued, and the route is the
    /// same. `next_hop` is from the start of the session; `None` if the customer opened the session (ATRN).
    fn is_wanted(&self, recipients: &[u32], next_hop: Option<&NextHop>) -> bool {
        let state = self.state;
        let is_queued = || match state.row(self.job.entry.seq) {
            Ok(Some(row)) => (recipients.iter()).all(|it| row.pending.contains(it)),
            _ => false,
        };
        let has_moved = |next_hop: &NextHop| {
            state
                .destination
                .next_hop()
                .is_some_and(|now| now != *next_hop)
        };
        self.taken.elapsed() < TRUSTED_FOR
            || !state.is_stopped() && is_queued() && !next_hop.is_some_and(has_moved)
    }
}

/// The result of an attempt, over all its transactions.
#[derive(Default)]
pub(super) struct Attempt {
    pub(super) results: Vec<RecipientResult>,
    /// The recipients that were delivered to a host without the DSN extension.
    pub(super) without_dsn: BTreeSet<u32>,
    pub(super) in_doubt: bool,
    pub(super) connection_failed: bool,
    pub(super) unreadable: bool,
    /// The delivery stopped, or the message was withdrawn, during a transaction. The session cannot be reused.
    pub(super) is_aborted: bool,
    /// The reply, if the primary ended the session with a rate limit before it was asked about the message.
    pub(super) on_rate_limit: Option<String>,
    /// The primary answered about the message.
    pub(super) asked: bool,
    /// The primary got some of the content.
    pub(super) is_begun: bool,
    /// The primary knew the original client.
    pub(super) is_client_named: bool,
}

impl Attempt {
    /// Offers the message to one host, for the recipients that are `left`.
    pub(super) async fn make(offer: &Offer<'_>, session: &mut Session, mut left: Vec<u32>) -> Self {
        let &Offer {
            state,
            envelope,
            stop,
            progressed,
            ..
        } = offer;
        let connection = &mut session.connection;
        let next_hop = session
            .next_hop
            .as_ref()
            .filter(|_| !connection.host().is_empty());
        let mut at_once = answers::recipients_at_once(connection.recipients_max(), offer.job);
        // An earlier attempt ended without a reply, perhaps on another node. BDAT may have been the cause.
        if offer.job.entry.doubts > 0 {
            connection.avoid_chunking();
        }
        if offer.job.was_offered {
            connection.avoid_one_flight();
        }
        let mut attempt = Self::default();
        let (sent, results) = with_added_fields(envelope);
        while !left.is_empty() {
            let recipients: Vec<u32> = left.drain(..at_once.min(left.len())).collect();
            let body = match state.cluster().bodies().read(&envelope.body).await {
                Ok(body) => body,
                Err(error) => {
                    tracing::error!(
                        msg = %envelope.id, domain = %state.domain(), %error,
                        "the body of a queued message cannot be read; it is kept and tried again"
                    );
                    attempt.unreadable = true;
                    break;
                }
            };
            let leaving = state.cluster().may_leave(state.domain()).inspect_err(|error| {
                tracing::error!(domain = %state.domain(), %error, "the state cannot be read, so no mail leaves");
            });
            let Ok(Leaving::Cleared(clearance)) = leaving else {
                attempt.is_aborted = true;
                break;
            };
            let is_begun = AtomicBool::new(false);
            let mut content = LeasedContent {
                before: results.clone(),
                body,
                lease: &state.lease,
                is_wanted: &|| offer.is_wanted(&recipients, next_hop),
                is_withdrawn: false,
                is_begun: &is_begun,
                progressed,
            };
            let mail = Mail {
                envelope: Arc::clone(&sent),
                recipients: recipients.clone(),
                only_ask: false,
            };
            failpoint::reach("before-delivery");
            let begun = Instant::now();
            let delivered = select! {
                delivered = connection.deliver(clearance, mail, &mut content) => delivered,
                () = abort_on_stop(stop, &is_begun) => {
                    attempt.is_aborted = true;
                    None
                }
            };
            // The content may have gone together with commands that the primary has turned down.
            let is_ignored = delivered.as_ref().is_some_and(SmtpResult::is_turned_away);
            attempt.is_begun |= is_begun.load(Ordering::Relaxed) && !is_ignored;
            attempt.is_aborted |= content.is_withdrawn;
            let Some(mut outcome) = delivered.filter(|_| !content.is_withdrawn) else {
                break;
            };
            failpoint::reach("delivered");
            if connection.has_named_client() {
                original_client::judge(&mut outcome);
                attempt.is_client_named = true;
            }
            if outcome.is_untried {
                // The session ended first, as at MAILMAX (RFC 9422). The next session takes the message.
                if outcome.is_rate_limited() {
                    let first = outcome.results.into_iter().next();
                    attempt.on_rate_limit = first.map(|result| result.reply);
                }
                break;
            }
            if state.is_external {
                answers::judge_external(&mut outcome, state.destination.relay.is_some());
            } else if envelope.is_submitted() {
                answers::judge_submitted(&mut outcome);
            } else if envelope.proof() == Proof::Forged {
                answers::judge_forged(&mut outcome);
            }
            let are_too_many = answers::are_too_many(&outcome);
            let others = answers::take_excess_recipients(&mut outcome);
            if !others.is_empty() {
                at_once = outcome.results.len();
                left.splice(0..0, others);
            }
            log(state, connection, envelope, &outcome);
            note(state, connection, envelope, &outcome, begun.elapsed());
            attempt.add(outcome, connection.has_dsn());
            // If the number of recipients was too high, fewer go with the next attempt.
            if are_too_many || !connection.is_ready() {
                break;
            }
        }
        attempt
    }

    fn add(&mut self, outcome: SmtpResult, has_dsn: bool) {
        let relayed = outcome
            .results
            .iter()
            .filter(|it| it.fate == RcptStatus::Delivered && !has_dsn);
        self.without_dsn.extend(relayed.map(|it| it.recipient));
        self.in_doubt |= outcome.in_doubt;
        self.connection_failed |= outcome.connection_failed;
        self.asked |= outcome.asked;
        self.results.extend(outcome.results);
    }

    /// The first deferral whose reply is about this node, such as a blocklist entry.
    pub(super) fn about_us(&self) -> Option<(Subject, &str)> {
        let mut deferred = self
            .results
            .iter()
            .filter(|it| it.fate == RcptStatus::Deferred);
        deferred.find_map(|result| {
            let about = result
                .about
                .filter(|about| matches!(about, Subject::Us(_)))?;
            Some((about, result.reply.as_str()))
        })
    }

    pub(super) fn has_deferred(&self) -> bool {
        self.results
            .iter()
            .any(|it| it.fate == RcptStatus::Deferred)
    }

    /// Whether each deferral is an answer about this message or its mailbox.
    pub(super) fn may_be_greylisted(&self) -> bool {
        let mut deferred = self
            .results
            .iter()
            .filter(|it| it.fate == RcptStatus::Deferred);
        self.has_deferred() && deferred.all(|it| it.about.is_some_and(Subject::may_end_mail))
    }

    /// Whether the connection broke without an answer.
    pub(super) fn is_disconnected(&self) -> bool {
        self.connection_failed
            && self
                .results
                .iter()
                .any(|it| it.fate == RcptStatus::Deferred && it.about.is_none())
    }

    pub(super) fn is_throttled(&self) -> bool {
        self.on_rate_limit.is_some()
            || self
                .results
                .iter()
                .any(|it| it.about == Some(Subject::Rate))
    }

    /// Whether the server has answered with a 5xx that seems to be about itself.
    pub(super) fn has_permanent_fault(&self) -> bool {
        self.results
            .iter()
            .any(|it| it.about == Some(Subject::Server) && it.reply.starts_with('5'))
    }

    /// Defers the recipients that have no result, so that the ledger learns of the attempt.
    pub(super) fn defer_rest(&mut self, job: &Job, why: &str) {
        for rcpt in &job.rcpts {
            if self.results.iter().all(|it| it.recipient != rcpt.recipient) {
                self.results.push(RecipientResult {
                    recipient: rcpt.recipient,
                    fate: RcptStatus::Deferred,
                    about: None,
                    reply: why.to_owned(),
                    is_for_content: false,
                });
            }
        }
    }

    /// What the attempt means for the order of delivery. A broken connection or a rate limit would hit the next message
    /// too, so this one keeps its position. At an external server it does not, because retries there are too rare.
    pub(super) fn progress(&self, job: &Job, is_external: bool) -> Progress {
        let is_answered = |result: &&RecipientResult| {
            let is_rate = matches!(result.about, Some(Subject::MailboxRate | Subject::Rate));
            result.fate != RcptStatus::Deferred
                || self.in_doubt
                || !(self.connection_failed || is_rate)
        };
        let answered = self.results.iter().filter(is_answered);
        let answered: Vec<u32> = answered.map(|result| result.recipient).collect();
        let is_interrupted =
            answered.len() < self.results.len() || self.unreadable || self.on_rate_limit.is_some();
        let tries_max = if is_external {
            1
        } else if self.is_begun || self.unreadable || job.rcpts.len() > 1 {
            TRIES_IF_SUSPECT
        } else {
            TRIES_MAX
        };
        Progress {
            answered,
            tries_max: is_interrupted.then_some(tries_max),
        }
    }

    /// The outcomes to record in a cluster at this feature level.
    pub(super) fn outcomes(
        self,
        message: MessageId,
        level: u32,
        deferral: AttemptStatus,
    ) -> Vec<Settled> {
        let outcome = |result: RecipientResult| Settled {
            message,
            recipient: result.recipient,
            verdict: match result.fate {
                RcptStatus::Delivered if self.without_dsn.contains(&result.recipient) => {
                    AttemptStatus::Relayed
                }
                RcptStatus::Delivered => AttemptStatus::Delivered,
                RcptStatus::Deferred if self.in_doubt => AttemptStatus::InDoubt,
                RcptStatus::Deferred | RcptStatus::Known => deferral,
                RcptStatus::Refused if is_spam(&result.reply) => AttemptStatus::RefusedAsSpam,
                RcptStatus::Refused if is_for_all_nodes(&result) => AttemptStatus::RefusedForAll,
                RcptStatus::Refused if result.about == Some(Subject::Mailbox) => {
                    AttemptStatus::RefusedRecipient
                }
                RcptStatus::Refused => AttemptStatus::Refused,
            },
            is_by_filter: result.is_for_content && is_by_filter(&result.reply),
            is_client_named: self.is_client_named && level >= EXPLICIT_CHOICES,
            reply: result.reply,
        };
        self.results.into_iter().map(outcome).collect()
    }
}

/// Whether every node would get this refusal. A refusal without a subject comes from our own SMTP client, because the
/// server lacks an extension or limits the size.
pub(super) fn is_for_all_nodes(refusal: &RecipientResult) -> bool {
    refusal.about.is_none() || names_unknown_mailbox(&refusal.reply)
}

/// Returns shortly after `stop` is cancelled. Never returns once the content has begun.
async fn abort_on_stop(stop: &CancellationToken, is_begun: &AtomicBool) {
    stop.cancelled().await;
    sleep(ANSWERS_TIME_MAX).await;
    if is_begun.load(Ordering::Relaxed) {
        pending::<()>().await;
    }
}

/// When the message is tried next. `delay` is the usual back-off after a deferral.
pub(super) fn after(job: &Job, attempt: &Attempt, delay: Duration) -> After {
    let has = |about: fn(Subject) -> bool| {
        let mut answers = attempt.results.iter().filter_map(|result| result.about);
        answers.any(about)
    };
    let is_deferred = attempt.has_deferred();
    if attempt.in_doubt {
        After::Retry(retry::doubt_delay(job.entry.doubts.saturating_add(1)))
    } else if attempt.connection_failed || attempt.on_rate_limit.is_some() {
        After::UntilBack(delay)
    } else if is_deferred && has(|about| about == Subject::MailboxRate) {
        // The mailbox now has a rate limit, which sets the time of the retry.
        After::Retry(Duration::ZERO)
    } else if is_deferred && has(|about| matches!(about, Subject::Us(_))) {
        After::Retry(retry::demand_delay(job.attempts.saturating_add(1)))
    } else if is_deferred || attempt.unreadable {
        After::Retry(delay)
    } else if attempt.results.len() < job.rcpts.len() {
        After::GoOn
    } else {
        After::Done
    }
}

/// Writes one event to the history for all recipients with the same reply.
fn note(
    state: &DeliveryState,
    connection: &Connection,
    envelope: &Envelope,
    outcome: &SmtpResult,
    took: Duration,
) {
    let mut answers: Vec<(&str, &str, Vec<String>)> = Vec::new();
    for result in &outcome.results {
        let kind = match result.fate {
            RcptStatus::Delivered => "delivered",
            RcptStatus::Deferred | RcptStatus::Known if outcome.in_doubt => "in_doubt",
            RcptStatus::Deferred | RcptStatus::Known => "deferred",
            RcptStatus::Refused => "rejected",
        };
        let to = envelope.recipients.get(result.recipient as usize);
        let to = to.map(|to| to.address.to_string());
        let alike = answers
            .iter_mut()
            .find(|(known, reply, _)| (*known, *reply) == (kind, result.reply.as_str()));
        match alike {
            Some((.., recipients)) => recipients.extend(to),
            None => answers.push((kind, &result.reply, to.into_iter().collect())),
        }
    }
    for (kind, reply, to) in answers {
        let answered = TraceEvent {
            from: Some(envelope.reverse_path.as_str().to_owned()),
            to,
            text: reply.to_owned(),
            domain: state.domain().to_string(),
            primary: connection.address().to_string(),
            ..history::about(kind, envelope.id)
        };
        state.cluster().note_lasting(answered, took);
    }
}

fn log(state: &DeliveryState, connection: &Connection, envelope: &Envelope, outcome: &SmtpResult) {
    let counters = &state.counters;
    let count = |fate: RcptStatus| outcome.results.iter().filter(|r| r.fate == fate).count();
    let delivered = count(RcptStatus::Delivered);
    let deferred = count(RcptStatus::Deferred);
    let refused = count(RcptStatus::Refused);
    counters.delivered.inc_by(delivered as u64);
    if delivered > 0 {
        state.cluster().activity().delivered();
    }
    counters.deferred.inc_by(deferred as u64);
    counters.refused.inc_by(refused as u64);
    let reply = outcome
        .results
        .iter()
        .max_by_key(|result| match result.fate {
            RcptStatus::Delivered => 0,
            RcptStatus::Deferred | RcptStatus::Known => 1,
            RcptStatus::Refused => 2,
        })
        .map_or("", |result| result.reply.as_str());
    tracing::info!(
        msg = %envelope.id,
        domain = %state.domain(),
        primary = %connection.address(),
        tls = connection.is_encrypted(),
        delivered,
        deferred,
        refused,
        in_doubt = outcome.in_doubt,
        reply,
        "delivery attempted"
    );
}

#[cfg(test)]
mod tests {
    use holdfast_ledger::level::NEWEST;

    use super::*;
    use crate::tests::rows::job;

    fn result(recipient: u32, fate: RcptStatus, about: Option<Subject>) -> RecipientResult {
        RecipientResult {
            recipient,
            fate,
            about,
            reply: String::new(),
            is_for_content: false,
        }
    }

    #[test]
    fn a_message_that_the_primary_was_not_asked_about_waits_for_the_session_only() {
        let attempt = Attempt {
            on_rate_limit: Some("421 4.7.28 unusual rate of mail".to_owned()),
            ..Attempt::default()
        };
        let delay = Duration::from_secs(2);
        let after = |attempt: &Attempt| after(&job(1), attempt, delay);
        assert_eq!(after(&attempt), After::UntilBack(delay));
        assert_eq!(after(&Attempt::default()), After::GoOn);
    }

    #[test]
    fn a_filters_refusal_is_recorded_only_after_the_content() {
        for is_for_content in [true, false] {
            let refusal = RecipientResult {
                reply: "550 5.7.1 message content rejected".to_owned(),
                is_for_content,
                ..result(0, RcptStatus::Refused, Some(Subject::Message))
            };
            let attempt = Attempt {
                results: vec![refusal],
                ..Attempt::default()
            };
            let recorded = attempt.outcomes(MessageId(1), NEWEST, AttemptStatus::Deferred);
            assert_eq!(recorded[0].is_by_filter, is_for_content);
        }
    }

    #[test]
    fn a_refusal_is_recorded_with_its_kind() {
        use AttemptStatus::{Refused, RefusedAsSpam, RefusedForAll, RefusedRecipient};
        use Subject::{Mailbox, Message};
        for (reply, about, verdict) in [
            ("550 5.7.1 Message rejected as spam", Mailbox, RefusedAsSpam),
            ("550 5.1.1 No such user", Mailbox, RefusedForAll),
            (
                "554 5.7.1 Recipient address rejected: Access denied",
                Mailbox,
                RefusedRecipient,
            ),
            ("550 5.4.1 Access denied", Mailbox, RefusedRecipient),
            ("550 5.6.0 Invalid header", Message, Refused),
        ] {
            let refused = RecipientResult {
                reply: reply.to_owned(),
                ..result(0, RcptStatus::Refused, Some(about))
            };
            let attempt = Attempt {
                results: vec![refused],
                ..Attempt::default()
            };
            let outcomes = attempt.outcomes(MessageId(1), NEWEST, AttemptStatus::Deferred);
            assert_eq!(outcomes[0].verdict, verdict);
        }
    }

    #[test]
    fn a_deferral_lets_later_mail_go_and_a_rate_limit_does_not() {
        let attempt = Attempt {
            results: vec![
                result(0, RcptStatus::Delivered, None),
                result(1, RcptStatus::Deferred, Some(Subject::Mailbox)),
                result(2, RcptStatus::Deferred, Some(Subject::MailboxRate)),
                result(3, RcptStatus::Refused, Some(Subject::Mailbox)),
            ],
            ..Attempt::default()
        };
        let progress = attempt.progress(&job(4), false);
        assert_eq!(progress.answered, [0, 1, 3]);
        assert_eq!(progress.tries_max, Some(TRIES_IF_SUSPECT));
    }

    #[test]
    fn a_broken_connection_counts_against_a_message_as_far_as_the_primary_has_seen_it() {
        let broken = |is_begun, in_doubt| Attempt {
            results: vec![result(0, RcptStatus::Deferred, None)],
            connection_failed: true,
            is_begun,
            in_doubt,
            ..Attempt::default()
        };
        for (attempt, is_external, answered, tries_max) in [
            (broken(false, false), false, vec![], Some(TRIES_MAX)),
            (broken(true, false), false, vec![], Some(TRIES_IF_SUSPECT)),
            (broken(false, false), true, vec![], Some(1)),
            (broken(true, true), false, vec![0], None),
        ] {
            let expected = Progress {
                answered,
                tries_max,
            };
            assert_eq!(attempt.progress(&job(1), is_external), expected);
        }
    }
}
