//! The end of the content: the node answers `250` once a quorum has the message on disk.
//!
//! If the outcome stays unknown, the connection is closed without an answer.

use std::io;
use std::ops::ControlFlow;

use holdfast_cluster::acceptor::{Message, NotAccepted, Outcome, Receipt, Sender};
use holdfast_cluster::now;
use holdfast_cluster_proto::TraceEvent;
use holdfast_context::history;
use holdfast_ledger::Refusal;
use holdfast_mail::content::trace::hops;
use holdfast_mail::{Authentication, BodyType, Envelope, MessageId, ReversePath};
use holdfast_smtp::reply::Reply;
use holdfast_smtp::server::Session;
use holdfast_smtp::smtputf8;
use tokio::time::Instant;

use super::content::message_id;
use super::{Transaction, disk_low, mail_loop, quota_exceeded};
use crate::metrics::Reason;
use crate::submission::Rejected;

impl Transaction<'_> {
    /// The content is complete: accepts the message, or rejects it.
    pub(super) async fn message(&mut self, session: &Session) -> Option<Reply> {
        let begin = Instant::now();
        self.write_header();
        let message = match self.checked_message(session).await {
            Ok(message) => message,
            Err(rejection) => return Some(rejection),
        };
        let is_primary_up = self.primary.is_some();
        let message = match self.pass_through(message).await {
            ControlFlow::Break(answer) => return Some(answer),
            ControlFlow::Continue(message) => message,
        };
        let envelope = message.envelope();
        let id = envelope.id;
        let bytes = envelope.body.len;
        let recipients = envelope.recipients.len();
        let never_fits = (self.authorized.as_ref()).is_some_and(|it| bytes > it.limits.bytes);
        match message.commit().await {
            // The client has not announced the size in MAIL.
            Outcome::Refused(NotAccepted::ByLedger(Refusal::TooMuchSent)) if never_fits => {
                Some(self.reject_submission(&Rejected::LargerThanLimit))
            }
            Outcome::Accepted(receipt) => {
                let reply = self.queued_reply(receipt.message());
                // A repeated message was counted when it came first.
                if !receipt.is_repeat() {
                    self.count_accepted(id, bytes, recipients, &reply, begin);
                }
                self.keep_receipt(receipt);
                Some(reply)
            }
            Outcome::Refused(why) => Some(self.not_accepted(id, why, is_primary_up)),
            Outcome::Unknown(why) => {
                self.leave_unanswered(id, &why);
                None
            }
        }
    }

    async fn checked_message(&mut self, session: &Session) -> Result<Message, Reply> {
        if let Some(rejection) = self.content_rejection() {
            return Err(rejection);
        }
        let authentication = self.authenticate(session).await?;
        let authentication = self.filter_message(session, authentication).await?;
        self.complete(session, authentication).await
    }

    fn content_rejection(&mut self) -> Option<Reply> {
        let content = self.content.as_mut()?;
        if let Some(error) = content.failed.take() {
            if error.kind() == io::ErrorKind::StorageFull {
                return Some(self.reject("disk_low", disk_low()));
            }
            return Some(self.not_stored(&error));
        }
        if let Some(rejection) = content.header_rejection() {
            return Some(self.reject("too_large", rejection));
        }
        if let Some(why) = content.rejected.take() {
            return Some(self.reject_submission(&why));
        }
        let rejection = mail_loop::rejection(hops(&content.header, &content.our_names))?;
        Some(self.reject("loop", rejection))
    }

    /// Flushes the body, and makes the envelope.
    async fn complete(
        &mut self,
        session: &Session,
        authentication: Option<Authentication>,
    ) -> Result<Message, Reply> {
        let (Some(mail), Some(content), Some(id)) =
            (self.mail.take(), self.content.take(), self.message)
        else {
            return Err(self.reject("sequence", Reply::new(503, 5, 1, "no transaction")));
        };
        let signature = self.signature(content.signer).await?;
        let summary = Box::new(content.summarizer.finish());
        let is_eight_bit = content.is_eight_bit;
        let recipients = std::mem::take(&mut self.recipients);
        let from = match &mail.reverse_path {
            ReversePath::Null => None,
            ReversePath::Mailbox(address) => Some(address),
        };
        let mut addresses = from
            .into_iter()
            .chain(recipients.iter().map(|to| &to.address));
        let needs_smtputf8 = smtputf8::has_ascii_header(&content.header) == Some(false)
            || addresses.any(|address| smtputf8::ascii(address).is_none());
        let envelope = |body| Envelope {
            id,
            reverse_path: mail.reverse_path,
            recipients,
            body,
            received_at: now(),
            // Many clients announce extensions that the message does not need. A primary without the extension can
            // get such a message (RFC 6152 section 3, RFC 6531 section 3.1).
            body_type: if is_eight_bit {
                mail.body_type
            } else {
                BodyType::SevenBit
            },
            smtputf8: mail.smtputf8 && needs_smtputf8,
            ret: mail.ret,
            envid: mail.envid,
            helo: session.helo().to_owned(),
            client: self.client.to_string(),
            account: self.account.as_ref().map(|account| account.name.clone()),
            authentication,
            summary: Some(summary),
            signature,
            writer: None,
        };
        let hash = &content.hash;
        let sender = Sender {
            content_hash: content.has_message_id.then(|| hash.finalize().into()),
            may_be_gone: self.is_half_closed.clone(),
        };
        let finished = content.draft.finish(sender, envelope).await;
        let message = finished.map_err(|error| self.not_stored(&error))?;
        let envelope = message.envelope();
        self.received = Some(TraceEvent {
            from: Some(envelope.reverse_path.as_str().to_owned()),
            to: envelope
                .recipients
                .iter()
                .map(|to| to.address.to_string())
                .collect(),
            client: envelope.client.clone(),
            bytes: envelope.body.len,
            header_id: message_id(&content.header),
            sent_by: self.sent_by(),
            ..history::about("accepted", id)
        });
        Ok(message)
    }

    fn queued_reply(&self, message: MessageId) -> Reply {
        let copies = self.shared.cluster.durable_copies(message);
        let text = format!(
            "Ok: {message} queued on {} of {} nodes",
            copies.holders, copies.voters
        );
        Reply::new(250, 0, 0, text)
    }

    fn count_accepted(
        &mut self,
        id: MessageId,
        bytes: u64,
        recipients: usize,
        reply: &Reply,
        begin: Instant,
    ) {
        let seconds = begin.elapsed().as_secs_f64();
        self.shared.counters.accepted.inc();
        self.shared.cluster.activity().accepted();
        self.shared.counters.accepted_bytes.inc_by(bytes);
        self.shared.counters.accept_seconds.observe(seconds);
        tracing::info!(msg = %id, client = %self.client, bytes, recipients, seconds, "accepted");
        if let Some(received) = self.received.take() {
            let accepted = TraceEvent {
                text: reply.to_string(),
                ..received
            };
            self.shared.cluster.note_lasting(accepted, begin.elapsed());
        }
    }

    /// Ends the transaction, and keeps the receipt until the `250` is written.
    pub(super) fn keep_receipt(&mut self, receipt: Receipt) {
        if receipt.is_repeat() {
            tracing::info!(msg = %receipt.message(), client = %self.client, "the sender repeated the message, and gets the answer now");
        }
        self.message = None;
        self.received = None;
        self.answer = Some(receipt);
    }

    /// Tells the acceptor whether the client seems to have got its `250`. If not, a repeat is expected.
    pub(super) async fn answer_written(&mut self, heard: bool) {
        let Some(receipt) = self.answer.take() else {
            return;
        };
        if heard {
            receipt.heard().await;
        } else {
            tracing::info!(msg = %receipt.message(), client = %self.client, "the client left before it was answered");
        }
    }

    /// `is_primary_up`: the next attempt may be passed through, and then needs no space in the quota.
    fn not_accepted(&mut self, id: MessageId, why: NotAccepted, is_primary_up: bool) -> Reply {
        match why {
            NotAccepted::NotStored(error) => self.not_stored(&error),
            NotAccepted::ByLedger(Refusal::FullForGood) if is_primary_up => {
                self.refused_by_ledger(Refusal::FullForNow)
            }
            NotAccepted::ByLedger(why) => self.refused_by_ledger(why),
            NotAccepted::NotProposed(why) => {
                let text = format!("not accepted: {why}; please try again");
                self.reject("no_quorum", Reply::new(451, 3, 2, text))
            }
            NotAccepted::Cancelled => {
                self.shared.cluster.note(history::about("cancelled", id));
                let text = "not accepted in time; please try again";
                self.reject("no_quorum", Reply::new(451, 3, 2, text))
            }
        }
    }

    /// Nothing was proposed, so 4xx is safe.
    fn not_stored(&mut self, error: &io::Error) -> Reply {
        tracing::warn!(
            msg = self.message.map(tracing::field::display),
            "the body was not stored: {error}"
        );
        let text = "the message could not be stored; please try again";
        self.reject("body", Reply::new(451, 3, 0, text))
    }

    fn refused_by_ledger(&mut self, why: Refusal) -> Reply {
        match why {
            Refusal::FullForNow => self.reject("quota", quota_exceeded(false)),
            Refusal::FullForGood => self.reject("quota", quota_exceeded(true)),
            Refusal::NotYourDomain => self.reject_submission(&Rejected::NotOwnDomain),
            Refusal::TooMuchWaits => self.reject_submission(&Rejected::TooMuchWaits),
            Refusal::TooMuchSent => self.reject("too_much", Reply::new(451, 7, 1, why.to_string())),
            why => {
                let text = format!("the message was not accepted: {why}");
                self.reject("ledger", Reply::new(451, 3, 0, text))
            }
        }
    }

    fn leave_unanswered(&mut self, id: MessageId, why: &str) {
        tracing::warn!(
            msg = %id,
            client = %self.client,
            "closing without an answer, the sender will try again: {why}"
        );
        if let Some(received) = self.received.take() {
            self.shared.cluster.note(TraceEvent {
                kind: "unanswered".into(),
                ..received
            });
        }
        let reason = "no_answer";
        self.shared
            .counters
            .refused
            .get_or_create(&Reason { reason })
            .inc();
    }
}
