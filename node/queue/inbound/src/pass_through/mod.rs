//! Passes a sender's session through to the primary while that is up (`--while-up pass`).
//!
//! 1. At RCPT, the node opens a session with the primary and asks about the recipient. The sender gets the primary's
//!    answer.
//! 2. The node stores the content as for any other message, and then sends it to the primary. The sender gets the
//!    primary's answer. After a `250` nothing is proposed to the ledger, and the body is deleted.
//! 3. If the primary gives no answer that is meant for the sender, the message is queued, and the sender gets `250`
//!    from this node. A message that the primary may have already is not sent again for half an hour.
//!
//! The answer to the content is for all recipients. So a message with recipients in several domains is queued.

pub(crate) mod limits;
pub(crate) mod refusals;

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use holdfast_cluster::{Bodies, BodyReader};
use holdfast_ledger::query::Clearance;
use holdfast_mail::answer::Subject;
use holdfast_mail::{Domain, Envelope, Recipient, Status};
use holdfast_smtp::client::{Mail, OriginalClient, RcptStatus, RecipientResult, SmtpResult};
use holdfast_smtp::reply::Reply;
use holdfast_smtp::request;
use holdfast_system::spawn;
use holdfast_transport::primary::callout::callout_envelope;
use holdfast_transport::primary::original_client;
use holdfast_transport::primary::reversed::ReversedConnections;
use holdfast_transport::primary::target::{Destination, NextHop, Purpose};
use holdfast_transport::smtp_io::client::{Connection, Content};
use tokio::sync::Mutex;
use tokio::time::timeout;

use super::Shared;
use limits::PassSlot;
use refusals::{PassedRefusals, TransactionPart};

/// How long one step of the session's opening may take.
const OPENING_WAIT_MAX: Duration = Duration::from_secs(30);

/// Recipients that the primary is asked about in one session. Each callout needs RSET, and Postfix counts more than a
/// hundred of them as errors (`smtpd_junk_command_limit`).
const CALLOUTS_MAX: usize = 50;

/// Recipients that the primary refuses in one session. Postfix answers slowly after ten errors, and ends the session
/// after twenty (`smtpd_soft_error_limit`, `smtpd_hard_error_limit`).
const REFUSALS_MAX: usize = 10;

/// The longest text of an answer, characters. A reply line has at most 512 bytes (RFC 5321 section 4.5.3.1.5).
const TEXT_CHARS_MAX: usize = 480;

/// An open session with the primary, for one message.
pub(super) struct PrimarySession {
    slot: PassSlot,
    destination: Destination,
    /// The next hop when the session was opened.
    next_hop: Option<NextHop>,
    /// Only one task uses the connection. The mutex makes this struct `Sync`.
    connection: Mutex<Connection>,
    callouts: usize,
    refusals: usize,
    /// The 5xx replies that reach the sender. After any other 5xx the message is queued, and the ledger decides.
    passed_refusals: PassedRefusals,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Passed {
    /// The primary has decided. The sender gets this answer.
    Answered(Reply),
    Queued(Undelivered),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Undelivered {
    /// The recipients that the message is queued for, as indices in its envelope. The primary has accepted it for the
    /// others.
    pub(super) recipients: Vec<u32>,
    /// Whether the outcome for these recipients is in doubt: the primary might have accepted the message.
    pub(super) primary_may_have_it: bool,
    pub(super) why: String,
}

impl PrimarySession {
    /// Opens a session for the mail of `client`. The primary is told of the client if the domain's route says so.
    ///
    /// # Errors
    /// There is no session. The reason is for the log.
    pub(super) async fn open(
        shared: &Shared,
        slot: PassSlot,
        client: &OriginalClient,
        passed_refusals: PassedRefusals,
    ) -> Result<Self, String> {
        let destination = Destination {
            cluster: shared.cluster.clone(),
            resolver: Arc::new(shared.resolver.clone()),
            domain: slot.domain().clone(),
            reversed: ReversedConnections::default(),
            relay: None,
        };
        let purpose = Purpose {
            client: Some(client),
            ..Purpose::own(OPENING_WAIT_MAX)
        };
        let next_hop = destination.next_hop();
        match destination.open_for(purpose).await {
            Ok(connection) => Ok(Self {
                slot,
                destination,
                next_hop,
                connection: Mutex::new(connection),
                callouts: 0,
                refusals: 0,
                passed_refusals,
            }),
            Err(why) => {
                slot.failed();
                Err(why.to_string())
            }
        }
    }

    pub(super) fn domain(&self) -> &Domain {
        self.slot.domain()
    }

    pub(super) fn address(&mut self) -> String {
        self.connection.get_mut().address().to_string()
    }

    /// Whether the next hop is unchanged, and delivery is not paused. A sender can take minutes for its content, so the
    /// node first catches up with the Raft log.
    pub(super) async fn is_still_wanted(&self) -> bool {
        self.destination.cluster.catch_up().await
            && self.destination.is_next_hop(&self.next_hop)
            && self.clearance().is_some()
    }

    fn clearance(&self) -> Option<Clearance> {
        self.destination
            .cluster
            .may_leave(self.domain())
            .ok()?
            .clearance()
    }

    /// Whether the next callout needs a new session.
    pub(super) fn is_used_up(&self) -> bool {
        self.callouts >= CALLOUTS_MAX || self.refusals >= REFUSALS_MAX
    }

    /// Asks whether the primary accepts mail for the recipient. Returns its refusal, if there is one.
    ///
    /// # Errors
    /// The primary gives no answer that is meant for the sender, or lacks what the recipient needs.
    pub(super) async fn ask(
        &mut self,
        mail: &request::Mail,
        recipient: &Recipient,
    ) -> Result<Option<Reply>, String> {
        let connection = self.connection.get_mut();
        // RFC 3461 section 5.2.2: this node would have to tell the sender that the message was relayed.
        if recipient.notify.is_some_and(|notify| notify.success) && !connection.has_dsn() {
            return Err("the primary does not support DSN, and the sender asks for it".to_owned());
        }
        self.callouts += 1;
        let mut callout = callout_envelope(mail.reverse_path.clone(), vec![recipient.clone()]);
        callout.body.len = mail.size.unwrap_or(0);
        let mut outcome = connection.ask(callout).await;
        if let Some(outcome) = outcome.as_mut().filter(|_| connection.has_named_client()) {
            original_client::judge(outcome);
        }
        if outcome.as_ref().is_some_and(is_failure) {
            self.slot.failed();
        }
        let result = outcome.and_then(|outcome| outcome.results.into_iter().next());
        let result = result.ok_or_else(|| "the primary ended the session".to_owned())?;
        if result.fate == RcptStatus::Known {
            return Ok(None);
        }
        match refusal(&result, self.passed_refusals, TransactionPart::Envelope) {
            Some(refusal) => {
                self.refusals += 1;
                Ok(Some(refusal))
            }
            None => Err(result.reply),
        }
    }

    /// Sends the message to the primary, and ends the session.
    pub(super) async fn deliver(mut self, bodies: &Bodies, envelope: &Envelope) -> Passed {
        let recipients: Vec<u32> = (0..).take(envelope.recipients.len()).collect();
        let unanswered = |primary_may_have_it, why: &str| {
            Passed::Queued(Undelivered {
                recipients: recipients.clone(),
                primary_may_have_it,
                why: why.to_owned(),
            })
        };
        let (sent, mut content) = match StoredMessage::open(bodies, envelope).await {
            Ok(opened) => opened,
            Err(why) => return unanswered(false, &why),
        };
        let mail = Mail {
            envelope: Arc::new(sent),
            recipients: recipients.clone(),
            only_ask: false,
        };
        let Some(clearance) = self.clearance() else {
            return unanswered(false, "the domain's mail may not leave now");
        };
        let connection = self.connection.get_mut();
        let time_max = self.slot.delivery_time_max();
        let delivered = timeout(time_max, connection.deliver(clearance, mail, &mut content)).await;
        match delivered {
            Ok(Some(mut outcome)) => {
                if connection.has_named_client() {
                    original_client::judge(&mut outcome);
                }
                if is_failure(&outcome) {
                    self.slot.failed();
                }
                let given = if content.left == 0 {
                    TransactionPart::Content
                } else {
                    TransactionPart::Envelope
                };
                let passed = decide(&outcome, self.passed_refusals, given);
                self.close();
                passed
            }
            Ok(None) => unanswered(false, "the primary ended the session"),
            Err(_) => {
                self.slot.failed();
                // If the last piece was sent, the primary might have the whole message.
                unanswered(content.left == 0, "the primary did not answer in time")
            }
        }
    }

    /// Sends QUIT in the background.
    pub(super) fn close(self) {
        let Self {
            slot, connection, ..
        } = self;
        spawn(async move {
            connection.into_inner().quit().await;
            drop(slot);
        });
    }
}

struct StoredMessage {
    /// The header fields that precede the content: results of checks, and the signature.
    fields: Bytes,
    body: BodyReader,
    /// Bytes that the connection did not get yet.
    left: u64,
}

impl StoredMessage {
    /// Returns the message, and the envelope with the length that is sent.
    async fn open(bodies: &Bodies, envelope: &Envelope) -> Result<(Envelope, Self), String> {
        let body = bodies.read(&envelope.body).await;
        let body = body.map_err(|error| error.to_string())?;
        let fields = Bytes::from(envelope.added_fields());
        let mut sent = envelope.clone();
        sent.body.len += fields.len() as u64;
        let left = sent.body.len;
        let message = Self { fields, body, left };
        Ok((sent, message))
    }
}

impl Content for StoredMessage {
    async fn next(&mut self) -> Result<Option<Bytes>, String> {
        let fields = std::mem::take(&mut self.fields);
        let piece = if fields.is_empty() {
            self.body.next().await.map_err(|error| error.to_string())?
        } else {
            Some(fields)
        };
        let length = piece.as_ref().map_or(0, |piece| piece.len() as u64);
        self.left = self.left.saturating_sub(length);
        Ok(piece)
    }
}

/// Whether the primary broke the session without a reply, so that the next sender would wait too. Closing an idle
/// session is no failure, nor is closing after too many errors.
fn is_failure(outcome: &SmtpResult) -> bool {
    let is_unanswered = |result: &RecipientResult| result.about.is_none();
    outcome.connection_failed && !outcome.is_untried && outcome.results.iter().any(is_unanswered)
}

fn decide(outcome: &SmtpResult, passed_refusals: PassedRefusals, given: TransactionPart) -> Passed {
    let results = &outcome.results;
    let left = results
        .iter()
        .filter(|result| result.fate != RcptStatus::Delivered);
    let left: Vec<&RecipientResult> = left.collect();
    let answer = if left.is_empty() {
        let answer = results.first().and_then(|result| reply(&result.reply));
        Some(answer.unwrap_or_else(|| Reply::new(250, 0, 0, "Ok")))
    } else if left.len() == results.len() {
        let refusals = left
            .iter()
            .map(|result| refusal(result, passed_refusals, given));
        let refusals: Option<Vec<Reply>> = refusals.collect();
        // After a temporary answer the sender tries again, and then gets the other answers at RCPT.
        refusals.and_then(|refusals| refusals.into_iter().min_by_key(|refusal| refusal.code))
    } else {
        // Only some recipients were delivered, and one reply cannot say that.
        None
    };
    if let Some(answer) = answer {
        return Passed::Answered(answer);
    }
    Passed::Queued(Undelivered {
        recipients: left.iter().map(|result| result.recipient).collect(),
        primary_may_have_it: outcome.in_doubt,
        why: left
            .first()
            .map_or_else(String::new, |result| result.reply.clone()),
    })
}

/// The refusal for the sender. `None`: the primary refuses this cluster, limits a rate, has a problem of its own, or
/// did not answer. The sender must not get that.
fn refusal(
    result: &RecipientResult,
    passed_refusals: PassedRefusals,
    given: TransactionPart,
) -> Option<Reply> {
    let is_for_sender = result.about.is_some_and(Subject::may_end_mail);
    let refusal = reply(&result.reply).filter(|_| is_for_sender)?;
    (refusal.code < 500 || passed_refusals.include(&result.reply, result.about, given))
        .then_some(refusal)
}

/// A recorded answer of the primary, as a reply to the sender. `None` if the text does not begin with a reply code:
/// then it is not the primary's. A 421 would end the sender's session.
fn reply(recorded: &str) -> Option<Reply> {
    let (code, text) = recorded.split_at_checked(3)?;
    let code: u16 = code.parse().ok()?;
    if !(200..600).contains(&code) || code == 421 {
        return None;
    }
    let status = Status::leading(text.trim_start());
    // Each line of the answer began with the status.
    let is_text = |word: &&str| status.is_none() || Status::leading(word) != status;
    let words: Vec<&str> = text.split_whitespace().filter(is_text).collect();
    let printable = |c: char| {
        if c.is_ascii_graphic() || c == ' ' {
            c
        } else {
            '?'
        }
    };
    let text: String = words
        .join(" ")
        .chars()
        .take(TEXT_CHARS_MAX)
        .map(printable)
        .collect();
    let (subject, detail) = status.map_or((0, 0), |status| (status.subject, status.detail));
    Some(Reply::new(code, subject, detail, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The results of a message whose recipients got these answers.
    fn outcome(answers: &[(Option<Subject>, &str)]) -> SmtpResult {
        let result = |(recipient, (about, reply)): (u32, &(Option<Subject>, &str))| {
            let fate = if reply.starts_with('2') {
                RcptStatus::Delivered
            } else {
                RcptStatus::Deferred
            };
            RecipientResult {
                recipient,
                fate,
                about: *about,
                reply: (*reply).to_owned(),
                is_for_content: false,
            }
        };
        SmtpResult {
            results: (0..).zip(answers).map(result).collect(),
            in_doubt: false,
            connection_failed: false,
            asked: true,
            is_untried: false,
            is_sender_accepted: false,
        }
    }

    #[test]
    fn the_sender_gets_the_primarys_answer_on_one_line() {
        for (recorded, expected) in [
            (
                "250 2.0.0 Ok: queued as 4F",
                Some("250 2.0.0 Ok: queued as 4F"),
            ),
            ("250", Some("250 2.0.0 ")),
            ("550 no such user", Some("550 5.0.0 no such user")),
            (
                "550 5.7.1 This is spam. 5.7.1 See our site",
                Some("550 5.7.1 This is spam. See our site"),
            ),
            ("554 5.7.1 gr\u{fc}n", Some("554 5.7.1 gr?n")),
            ("421 4.2.1 the mailbox is busy", None),
            ("5.3.4 the message is too large; not sent", None),
            ("the connection was lost", None),
            ("", None),
        ] {
            let reply = reply(recorded).map(|reply| reply.to_string());
            assert_eq!(reply.as_deref(), expected, "{recorded}");
        }
        let long = reply(&format!("550 {}", "x".repeat(600))).unwrap();
        assert!(long.to_bytes().len() <= 512);
    }

    #[test]
    fn a_refusal_that_may_be_about_this_node_does_not_reach_the_sender() {
        for (about, reply, given, is_passed) in [
            (
                Subject::Mailbox,
                "550 5.1.1 No such user",
                TransactionPart::Envelope,
                true,
            ),
            (
                Subject::Mailbox,
                "554 5.7.1 Access denied",
                TransactionPart::Envelope,
                false,
            ),
            (
                Subject::Message,
                "554 5.7.1 Sender rejected",
                TransactionPart::Envelope,
                false,
            ),
            (
                Subject::Message,
                "554 5.7.1 Spam message rejected",
                TransactionPart::Content,
                true,
            ),
        ] {
            let passed = decide(
                &outcome(&[(Some(about), reply)]),
                PassedRefusals::MailboxAndContent,
                given,
            );
            assert_eq!(matches!(passed, Passed::Answered(_)), is_passed, "{reply}");
        }
    }

    #[test]
    fn only_answers_about_the_message_or_the_recipient_reach_the_sender() {
        let message = Some(Subject::Message);
        let server = Some(Subject::Server);
        let spam = (message, "554 5.7.1 spam");
        let later = (message, "451 4.7.1 greylisted");
        let taken = (None, "250 2.0.0 Ok");
        let broken = (server, "451 4.3.0 disk error");
        let rate = (Some(Subject::Rate), "550 5.7.28 unusual rate");
        for (answers, code) in [
            (&[taken, taken][..], Some(250)),
            (&[spam], Some(554)),
            (&[spam, later], Some(451)),
            (&[broken], None),
            (&[rate], None),
            (&[spam, broken], None),
            (&[taken, spam], None),
            (&[(None, "the connection was lost")], None),
        ] {
            let reported = match decide(
                &outcome(answers),
                PassedRefusals::All,
                TransactionPart::Content,
            ) {
                Passed::Answered(reply) => Some(reply.code),
                Passed::Queued(_) => None,
            };
            assert_eq!(reported, code, "{answers:?}");
        }
        let queued = |passed: Passed| match passed {
            Passed::Queued(undelivered) => undelivered.recipients,
            Passed::Answered(reply) => panic!("{reply}"),
        };
        // The primary has the message for the first recipient only.
        assert_eq!(
            queued(decide(
                &outcome(&[taken, spam]),
                PassedRefusals::All,
                TransactionPart::Content
            )),
            [1]
        );
        // The primary has come back a moment ago.
        assert_eq!(
            queued(decide(
                &outcome(&[spam]),
                PassedRefusals::None,
                TransactionPart::Content
            )),
            [0]
        );
        let temporary = decide(
            &outcome(&[later]),
            PassedRefusals::None,
            TransactionPart::Content,
        );
        assert!(matches!(temporary, Passed::Answered(_)));
    }
}
