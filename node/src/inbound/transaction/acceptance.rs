//! The end of the content: the node answers `250` once a quorum has the message on disk.
//!
//! If the outcome of `Accept` is unknown, `Cancel` is committed before the client gets `451`. If that fails too, the
//! connection is closed without an answer.

use std::io;
use std::sync::atomic::Ordering;
use std::time::Duration;

use holdfast_cluster::{ProposeError, now};
use holdfast_ledger::{Command, Origin, Refusal, Reply as LedgerReply, level};
use holdfast_mail::trace::hops;
use holdfast_mail::{Authentication, BodyType, Envelope, MessageId, ReversePath, mutant};
use holdfast_proto::cluster::Happening;
use holdfast_smtp::reply::Reply;
use holdfast_smtp::server::Session;
use holdfast_smtp::smtputf8;
use holdfast_system::failpoint;
use tokio::time::Instant;

use super::content::{Content, message_id};
use super::submission::not_own_domain;
use super::{Transaction, disk_low, mail_loop, quota_exceeded};
use crate::history;
use crate::inbound::metrics::Reason;
use crate::inbound::unanswered;

/// How long a message may wait for a quorum. This is enough for several elections with the slowest `wan_profile`. A
/// client waits ten minutes for the reply to the final dot (RFC 5321 section 4.5.3.2.6), but another mail exchanger
/// could have its message much sooner.
const ACCEPT_TIME_MAX: Duration = Duration::from_secs(60);

/// How long a message waits while it is unknown whether the sender of an equal message got its answer, and how often
/// the ledger is asked in this time.
const DOUBT_TIME_MAX: Duration = Duration::from_secs(5);
const DOUBT_POLL: Duration = Duration::from_millis(200);

/// How long `Cancel` may take before the connection is closed without an answer.
const CANCEL_TIME_MAX: Duration = Duration::from_secs(20);

/// A complete message. Its body is durable.
pub(super) struct Message {
    pub(super) envelope: Envelope,
    /// Equal for equal messages of one sender to the same recipients.
    pub(super) fingerprint: [u8; 16],
    /// The primary may have the message already.
    pub(super) is_in_doubt: bool,
}

/// The answer that a message is accepted, until it is written.
pub(super) struct PendingAnswer {
    fingerprint: [u8; 16],
    /// The id that the message got in this transaction, even if it repeats another message.
    message: MessageId,
    /// The ledger knows that the client may have disconnected.
    was_doubtful: bool,
}

impl Transaction<'_> {
    /// The content is complete: accepts the message, or refuses it.
    pub(super) async fn message(&mut self, session: &Session) -> Option<Reply> {
        let begin = Instant::now();
        self.write_header().await;
        let authenticated = match self.unusable() {
            Some(refusal) => Err(refusal),
            None => self.authenticate(session).await,
        };
        let filtered = match authenticated {
            Ok(authentication) => self.filter_message(session, authentication).await,
            Err(refusal) => Err(refusal),
        };
        let completed = match filtered {
            Ok(authentication) => self.complete(session, authentication).await,
            Err(refusal) => Err(refusal),
        };
        let mut message = match completed {
            Ok(message) => message,
            Err(refusal) => return Some(refusal),
        };
        if let Some(answer) = self.pass(&mut message).await {
            return Some(answer);
        }
        let (bytes, recipients) = (message.envelope.body.len, message.envelope.recipients.len());
        let reply = self.accept(message).await;
        let seconds = begin.elapsed().as_secs_f64();
        // A repeated message was counted when it came first.
        if let Some(reply) = reply.as_ref().filter(|reply| reply.is_positive())
            && let Some(id) = self.message.take()
        {
            self.shared.counters.accepted.inc();
            self.shared.cluster.activity().accepted();
            self.shared.counters.accepted_bytes.inc_by(bytes);
            self.shared.counters.accept_seconds.observe(seconds);
            tracing::info!(msg = %id, client = %self.client, bytes, recipients, seconds, "accepted");
            if let Some(received) = self.received.take() {
                let accepted = Happening {
                    text: reply.to_string(),
                    ..received
                };
                self.shared.cluster.note_lasting(accepted, begin.elapsed());
            }
        }
        reply
    }

    /// The refusal if the content cannot be accepted.
    fn unusable(&mut self) -> Option<Reply> {
        let content = self.content.as_ref()?;
        if let Some(error) = &content.failed {
            if error.kind() == io::ErrorKind::StorageFull {
                return Some(self.refuse("disk_low", disk_low()));
            }
            tracing::warn!(
                msg = self.message.map(tracing::field::display),
                "the body was not stored: {error}"
            );
            return Some(self.refuse("body", not_stored()));
        }
        let refusal = mail_loop::refusal(hops(&content.header, &content.our_names))?;
        Some(self.refuse("loop", refusal))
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
            return Err(self.refuse("sequence", Reply::new(503, 5, 1, "no transaction")));
        };
        let Content {
            writer,
            header,
            hash,
            is_eight_bit,
            ..
        } = content;
        failpoint::reach("content-received");
        let body = match writer.finish().await {
            Ok(body) => body,
            Err(error) => {
                // Nothing was proposed, so 4xx is safe.
                tracing::warn!(msg = %id, "the body was not stored: {error}");
                return Err(self.refuse("body", not_stored()));
            }
        };
        failpoint::reach("body-stored");
        let recipients = std::mem::take(&mut self.recipients);
        let from = match &mail.reverse_path {
            ReversePath::Null => None,
            ReversePath::Mailbox(address) => Some(address),
        };
        let mut addresses = from
            .into_iter()
            .chain(recipients.iter().map(|to| &to.address));
        let needs_smtputf8 = smtputf8::has_ascii_header(&header) == Some(false)
            || addresses.any(|address| smtputf8::ascii(address).is_none());
        let has_accounts = self.shared.cluster.level() >= level::SENDING_ACCOUNTS;
        let account = self.account.as_ref().filter(|_| has_accounts);
        let envelope = Envelope {
            id,
            reverse_path: mail.reverse_path,
            recipients,
            body,
            received_at: now(),
            // Many clients announce extensions that the message does not need. A primary without the extension can
            // get such a message (RFC 6152 section 3, RFC 6531 section 3.1).
            body_type: match is_eight_bit {
                true => mail.body_type,
                false => BodyType::SevenBit,
            },
            smtputf8: mail.smtputf8 && needs_smtputf8,
            ret: mail.ret,
            envid: mail.envid,
            helo: session.helo().to_owned(),
            client: self.client.to_string(),
            account: account.map(|account| account.name.clone()),
            authentication,
        };
        self.received = Some(Happening {
            from: Some(envelope.reverse_path.as_str().to_owned()),
            to: envelope
                .recipients
                .iter()
                .map(|to| to.address.to_string())
                .collect(),
            client: envelope.client.clone(),
            bytes: envelope.body.len,
            header_id: message_id(&header),
            ..history::about("accepted", id)
        });
        Ok(Message {
            fingerprint: fingerprint(&envelope, &hash),
            envelope,
            is_in_doubt: false,
        })
    }

    /// Has the message accepted by the cluster. `None`: the outcome is unknown, and the client gets no answer.
    async fn accept(&mut self, message: Message) -> Option<Reply> {
        let Message {
            envelope,
            fingerprint,
            is_in_doubt,
        } = message;
        let id = envelope.id;
        let command = match &self.account {
            None => Command::Accept { envelope },
            Some(account) => Command::Submit {
                account: account.name.clone(),
                envelope,
            },
        };
        match self.propose(id, command, (fingerprint, is_in_doubt)).await {
            Ok(LedgerReply::Accepted { .. }) => {
                failpoint::reach("before-reply");
                Some(self.accepted(id, id).await)
            }
            Ok(LedgerReply::Equal { message, .. }) => Some(self.repeated(id, message).await),
            Ok(LedgerReply::Refused(why)) => {
                self.abandon_body(id);
                Some(self.refused_by_ledger(why))
            }
            Ok(other) => {
                tracing::error!(msg = %id, "an unexpected reply to accept: {other:?}");
                self.cancel(id).await
            }
            Err(ProposeError::NotProposed(why)) => {
                self.abandon_body(id);
                let text = format!("not accepted: {why}; please try again");
                Some(self.refuse("no_quorum", Reply::new(451, 3, 2, text)))
            }
            Err(ProposeError::Unknown(why)) => {
                tracing::warn!(msg = %id, "the outcome of accept is unknown, cancelling: {why}");
                self.cancel(id).await
            }
        }
    }

    /// Deletes the body of a message that is never accepted. Otherwise each node would keep it for a day, and a sender
    /// that tries again and again would fill the disks.
    fn abandon_body(&self, id: MessageId) {
        self.shared.cluster.discard(id);
    }

    fn refused_by_ledger(&mut self, why: Refusal) -> Reply {
        match why {
            Refusal::FullForNow => self.refuse("quota", quota_exceeded(false)),
            Refusal::FullForGood => self.refuse("quota", quota_exceeded(true)),
            Refusal::NotYourDomain => self.refuse("not_theirs", not_own_domain()),
            Refusal::TooMuchSent => self.refuse("too_much", Reply::new(451, 7, 1, why.to_string())),
            why => {
                let text = format!("the message was not accepted: {why}");
                self.refuse("ledger", Reply::new(451, 3, 0, text))
            }
        }
    }

    /// Proposes the message. The reply is [`LedgerReply::Equal`] if the message repeats another one, whose sender did
    /// not get its answer.
    async fn propose(
        &mut self,
        id: MessageId,
        command: Command,
        (fingerprint, is_in_doubt): ([u8; 16], bool),
    ) -> Result<LedgerReply, ProposeError> {
        let cluster = &self.shared.cluster;
        let begin = Instant::now();
        if cluster.level() < level::FINGERPRINTS {
            return cluster.propose(command, begin + ACCEPT_TIME_MAX).await;
        }
        self.shared.answers.owe(id).await;
        let mut besides = None;
        loop {
            let origin = Origin {
                fingerprint,
                node: cluster.me().id,
                is_doubtful: self.is_silent.load(Ordering::Relaxed),
                besides,
                is_in_doubt,
                is_beyond_quota: false,
            };
            let command = Box::new(command.clone());
            let receive = Command::Receive { origin, command };
            // Set before the outcome is known. If it stays unknown, the message may still be accepted.
            self.answer = Some(PendingAnswer {
                fingerprint,
                message: id,
                was_doubtful: origin.is_doubtful,
            });
            match cluster.propose(receive, begin + ACCEPT_TIME_MAX).await? {
                LedgerReply::Equal {
                    message,
                    is_doubtful: true,
                } => {
                    if begin.elapsed() < DOUBT_TIME_MAX {
                        tokio::time::sleep(DOUBT_POLL).await;
                    } else {
                        besides = Some(message);
                    }
                }
                reply => return Ok(reply),
            }
        }
    }

    /// The answer that the message `queued` is accepted. `id` is the message of this transaction: the same one, or one
    /// that repeats it.
    async fn accepted(&self, id: MessageId, queued: MessageId) -> Reply {
        self.shared.answers.note(id).await;
        let copies = self.shared.cluster.durable_copies(queued);
        let text = format!(
            "Ok: {queued} held on {} of {} nodes",
            copies.holders, copies.voters
        );
        Reply::new(250, 0, 0, text)
    }

    /// The sender did not get the answer to the message `first`, and has repeated it as `id`.
    async fn repeated(&mut self, id: MessageId, first: MessageId) -> Reply {
        tracing::info!(msg = %first, client = %self.client, "the sender repeated the message, and gets the answer now");
        (self.message, self.received) = (None, None);
        self.accepted(id, first).await
    }

    /// RFC 5321 section 4.2.5: after a 4yz reply the server "MUST NOT make a subsequent attempt to deliver that
    /// message". So the message is cancelled in the log before the client gets 451.
    async fn cancel(&mut self, id: MessageId) -> Option<Reply> {
        if mutant("451-without-cancel") {
            return Some(Reply::new(451, 3, 2, "not accepted in time"));
        }
        let cluster = &self.shared.cluster;
        let deadline = Instant::now() + CANCEL_TIME_MAX;
        let cancel = Command::Cancel { message: id };
        match cluster.propose(cancel, deadline).await {
            Ok(LedgerReply::Cancelled) => {
                failpoint::reach("cancelled");
                cluster.note(history::about("cancelled", id));
                let text = "not accepted in time; please try again";
                Some(self.refuse("no_quorum", Reply::new(451, 3, 2, text)))
            }
            Ok(LedgerReply::AlreadyAccepted) => Some(self.accepted(id, id).await),
            Ok(LedgerReply::Equal { message, .. }) => Some(self.repeated(id, message).await),
            other => {
                tracing::warn!(
                    msg = %id,
                    client = %self.client,
                    "closing without an answer, the sender will try again: {other:?}"
                );
                self.leave_unanswered();
                None
            }
        }
    }

    /// The client gets no answer, because the outcome is unknown. The ledger is told when there is a quorum again.
    fn leave_unanswered(&mut self) {
        if let Some(answer) = self.answer.take() {
            let cluster = self.shared.cluster.clone();
            tokio::spawn(unanswered::tell_until_known(
                cluster,
                answer.fingerprint,
                answer.message,
            ));
        }
        if let Some(received) = self.received.take() {
            self.shared.cluster.note(Happening {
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

    /// The answer that the message is accepted was written, or could not be. `heard`: as far as that can be known, the
    /// client reads it.
    pub(super) async fn answer_written(&mut self, heard: bool) {
        let Some(answer) = self.answer.take() else {
            return;
        };
        if !heard {
            tracing::info!(msg = %answer.message, client = %self.client, "the client left before it was answered");
        }
        if answer.was_doubtful || !heard {
            let cluster = &self.shared.cluster;
            let (fingerprint, message) = (answer.fingerprint, answer.message);
            let is_known = unanswered::tell(cluster, fingerprint, message, heard).await;
            if !is_known && !heard {
                let told = unanswered::tell_until_known(cluster.clone(), fingerprint, message);
                tokio::spawn(told);
            }
        }
    }
}

fn not_stored() -> Reply {
    let text = "the message could not be stored; please try again";
    Reply::new(451, 3, 0, text)
}

fn fingerprint(envelope: &Envelope, content: &blake3::Hasher) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new();
    hasher.update(content.finalize().as_bytes());
    let recipients = envelope.recipients.iter().map(|to| to.address.as_str());
    for path in std::iter::once(envelope.reverse_path.as_str()).chain(recipients) {
        hasher.update(path.as_bytes());
        // No address contains a line end.
        hasher.update(b"\n");
    }
    let mut fingerprint = [0; 16];
    hasher.finalize_xof().fill(&mut fingerprint);
    fingerprint
}
