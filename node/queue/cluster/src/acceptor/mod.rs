//! The only entry point for messages into the cluster. Port 25, submission, test messages and the simulation use it.
//!
//! 1. [`Acceptor::begin`] makes the id. The content goes to this disk and to the other members while it arrives.
//! 2. [`Draft::finish`] flushes the body. The [`Message`] may be passed through to its primary now, or be dropped.
//! 3. [`Message::commit`] proposes it. If the outcome is unknown, `Cancel` is committed before the sender is answered.
//!    The earlier of the two in the log wins, so a rejected message is never delivered. If `Cancel` fails too, the
//!    sender must get no answer.
//! 4. The caller answers the sender, and says with the [`Receipt`] whether the sender heard it.
//!
//! A sender without an answer sends its message again, to any node, and then gets the answer to the first one. Only a
//! message with a Message-ID can be such a repeat: equal alarms of a device are different messages.
//!
//! | file | |
//! |---|---|
//! | `commit.rs` | proposal and cancel, and what an equal message in the ledger means |
//! | `answers.rs`, `answers_file.rs` | which senders got this node's answer, also after a restart |
//! | `passed.rs` | messages that go to a primary without the queue, and their repeats |
//! | `self_test.rs` | the proof that this node can accept mail, also when none comes |

mod answers;
mod answers_file;
mod commit;
mod passed;
pub(crate) mod self_test;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_ledger::{Member, Refusal};
use holdfast_mail::{BodyRef, Envelope, MessageId, Timestamp};
use holdfast_system::failpoint;

use crate::{BodyWriter, Replica};
use answers::{Answers, PendingAnswer};
pub use passed::Earlier;
use passed::{Pass, Passes};
use self_test::SelfTest;

/// A hash of sender, recipients and content. Messages with the same fingerprint are *equal*.
type Fingerprint = [u8; 16];

/// Accepts messages on this node. Clones are cheap.
#[derive(Clone)]
pub struct Acceptor {
    replica: Replica,
}

/// What a node knows of the answers to its senders, and of its self-test.
pub(crate) struct Memory {
    answers: Arc<Answers>,
    passes: Arc<Passes>,
    self_test: SelfTest,
}

impl Memory {
    pub(crate) fn open(data_dir: &Path, now: Timestamp) -> Self {
        Self {
            answers: Arc::new(Answers::open(data_dir, now)),
            passes: Arc::default(),
            self_test: SelfTest::new(),
        }
    }
}

/// Answers the questions of other nodes about senders from now on.
pub(crate) fn answer_peers(replica: &Replica) {
    let Memory {
        answers, passes, ..
    } = &replica.0.acceptor;
    answers.clone().answer_peers(replica);
    passes.clone().answer_peers(replica);
}

impl Replica {
    pub fn acceptor(&self) -> Acceptor {
        Acceptor {
            replica: self.clone(),
        }
    }
}

impl Acceptor {
    /// Begins a message. Its body goes to every member.
    pub fn begin(&self) -> Draft {
        self.begin_with(self.replica.members())
    }

    /// Like [`Self::begin`], for a caller that has already read the members for [`Draft::members`].
    pub fn begin_with(&self, members: Vec<Member>) -> Draft {
        let id = self.replica.new_id();
        Draft {
            writer: self.replica.bodies().begin(id),
            replica: self.replica.clone(),
            id,
            level: self.replica.level(),
            members,
        }
    }

    /// Tells the ledger which senders got no answer from this node, before its start and from now on. Never returns.
    pub fn report_unanswered(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.replica.0.acceptor.answers.report(&self.replica).await;
        })
    }
}

/// A message whose content is arriving. Dropping it deletes the content.
pub struct Draft {
    replica: Replica,
    id: MessageId,
    writer: BodyWriter,
    /// The feature level when the message began. The level never falls, so an envelope that fits it stays valid.
    level: u32,
    members: Vec<Member>,
}

/// What is known of a message's sender. The default is a sender that never repeats its message.
#[derive(Clone, Default)]
pub struct Sender {
    /// A hash of the content as it was sent, if that has a Message-ID.
    pub content_hash: Option<[u8; 32]>,
    /// Set when the client closes its side of the connection. The client may then not read the answer.
    pub may_be_gone: Arc<AtomicBool>,
}

impl Draft {
    pub fn id(&self) -> MessageId {
        self.id
    }

    /// The members when the message began, or its session.
    pub fn members(&self) -> &[Member] {
        &self.members
    }

    pub fn write(&mut self, piece: Bytes) -> io::Result<()> {
        self.writer.write(piece)
    }

    /// Ends the content, and makes it durable here. An envelope that names an account may have any recipients.
    ///
    /// # Errors
    /// The body was not stored. Nothing was proposed.
    pub async fn finish(
        self,
        sender: Sender,
        envelope: impl FnOnce(BodyRef) -> Envelope,
    ) -> io::Result<Message> {
        failpoint::reach("content-received");
        let envelope = envelope(self.writer.finish().await?);
        failpoint::reach("body-stored");
        Ok(Message {
            fingerprint: (sender.content_hash).map(|hash| fingerprint(&envelope, &hash)),
            body: UnproposedBody {
                replica: self.replica,
                id: Some(self.id),
            },
            envelope,
            level: self.level,
            is_named: false,
            client_may_be_gone: sender.may_be_gone,
            primary_may_have_it: false,
            has_reached_a_mailbox: false,
            pass: None,
        })
    }

    /// [`Self::finish`] and [`Message::commit`] in one step.
    pub async fn commit(
        self,
        sender: Sender,
        envelope: impl FnOnce(BodyRef) -> Envelope,
    ) -> Outcome {
        match self.finish(sender, envelope).await {
            Ok(message) => message.commit().await,
            Err(error) => Outcome::Refused(NotAccepted::NotStored(error)),
        }
    }
}

/// A complete message whose body is durable on this node. Dropping it deletes the body.
pub struct Message {
    body: UnproposedBody,
    envelope: Envelope,
    level: u32,
    /// `None`: the message has no Message-ID, so it never counts as a repeat.
    fingerprint: Option<Fingerprint>,
    /// The sender has chosen the fingerprint. So an equal message is a repeat, even if its sender got the answer.
    is_named: bool,
    client_may_be_gone: Arc<AtomicBool>,
    /// The primary got the message for the recipients in the envelope, and did not answer.
    primary_may_have_it: bool,
    /// The primary has the message, or may have it, for some of the sender's recipients.
    has_reached_a_mailbox: bool,
    pass: Option<Pass>,
}

impl Message {
    pub fn envelope(&self) -> &Envelope {
        &self.envelope
    }

    /// For a sender that names its message itself. Only one message with this fingerprint is accepted, whatever
    /// the recipients and contents of the others are.
    #[must_use]
    pub fn with_fingerprint(mut self, fingerprint: [u8; 16]) -> Self {
        self.fingerprint = Some(fingerprint);
        self.is_named = true;
        self
    }

    fn client_may_be_gone(&self) -> bool {
        self.client_may_be_gone.load(Ordering::Relaxed)
    }
}

/// Deletes a body when it is dropped, unless its message was proposed.
struct UnproposedBody {
    replica: Replica,
    id: Option<MessageId>,
}

impl Drop for UnproposedBody {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            self.replica.bodies().abandon(id);
        }
    }
}

/// What the sender is told.
#[must_use]
pub enum Outcome {
    /// A quorum has the message on disk.
    Accepted(Receipt),
    /// The cluster never delivers the message.
    Refused(NotAccepted),
    /// The message may be accepted or not. The sender must get no answer.
    Unknown(String),
}

#[derive(Debug, thiserror::Error)]
pub enum NotAccepted {
    #[error("the message could not be stored: {0}")]
    NotStored(io::Error),
    #[error("{0}")]
    ByLedger(Refusal),
    #[error("{0}")]
    NotProposed(String),
    #[error("no quorum of the nodes answered in time")]
    Cancelled,
}

/// A `250` that is yet to be sent. Dropping it without [`Self::heard`] records the sender as unanswered.
#[must_use]
pub struct Receipt {
    message: MessageId,
    is_repeat: bool,
    /// `None`: a repeat could not be recognised anyway.
    open_answer: Option<OpenAnswer>,
}

enum OpenAnswer {
    Queued(PendingAnswer),
    Passed(Pass),
}

impl Receipt {
    /// The accepted message. For a repeat, this is the first one.
    pub fn message(&self) -> MessageId {
        self.message
    }

    /// Whether the sender has sent the message before, and did not get the answer.
    pub fn is_repeat(&self) -> bool {
        self.is_repeat
    }

    /// The sender has the answer, as far as that can be known. So its next equal message is a new one.
    pub async fn heard(self) {
        match self.open_answer {
            Some(OpenAnswer::Queued(answer)) => answer.heard().await,
            Some(OpenAnswer::Passed(pass)) => pass.heard(),
            None => {}
        }
    }
}

pub(crate) fn fingerprint(envelope: &Envelope, content_hash: &[u8; 32]) -> Fingerprint {
    let mut hasher = blake3::Hasher::new();
    hasher.update(content_hash);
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
