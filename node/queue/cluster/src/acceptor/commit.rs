//! Proposes a message, and cancels it if the outcome is unknown.

use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_ledger::{Command, Origin, Reply, level, query};
use holdfast_mail::{MessageId, NodeId, mutant};
use holdfast_system::{failpoint, random};
use tokio::time::{Instant, sleep, timeout_at};

use super::answers::{self, PendingAnswer, SenderAnswered};
use super::{Fingerprint, Message, NotAccepted, OpenAnswer, Outcome, Receipt};
use crate::{ProposeError, Replica};

/// How long a message may wait for a quorum. This is enough for several elections with the slowest `wan_profile`. A
/// client waits ten minutes for the reply to the final dot (RFC 5321 section 4.5.3.2.6), but another mail exchanger
/// could have its message much sooner.
const ACCEPT_TIME_MAX: Duration = Duration::from_secs(60);

/// How long a message waits while it is unknown whether the sender of an equal message got its answer, and how often
/// the ledger is asked in this time.
const REPEAT_CHECK_TIME_MAX: Duration = Duration::from_secs(5);
const REPEAT_CHECK_POLL: Duration = Duration::from_millis(200);

/// How often the node that accepted the equal message is asked meanwhile.
const CONFIRMATION_POLL: Duration = Duration::from_millis(25);

/// How long `Cancel` may take before the outcome stays unknown.
const CANCEL_TIME_MAX: Duration = Duration::from_secs(20);

const REHEARSAL: &str = "this cluster is a rehearsal of a restore, and accepts no mail";

struct Proposal<'a> {
    message: &'a Message,
    replica: &'a Replica,
    deadline: Instant,
    /// The answer to a sender that may repeat the message.
    open_answer: Option<PendingAnswer>,
    /// The ledger left a proposal undecided, and a delayed copy of it may still enter the log. So a refusal needs a
    /// `Cancel` first.
    may_commit_late: bool,
}

impl Message {
    /// Proposes the message, and waits until the cluster has decided.
    pub fn commit(mut self) -> BoxFuture<'static, Outcome> {
        Box::pin(async move {
            match query::is_rehearsal(&self.body.replica.view()) {
                Ok(false) => {}
                Ok(true) => {
                    return Outcome::Refused(NotAccepted::NotProposed(REHEARSAL.to_owned()));
                }
                Err(error) => return Outcome::Refused(NotAccepted::NotProposed(error.to_string())),
            }
            // From now on only the ledger releases the body.
            self.body.id = None;
            let account = self.envelope.account.clone();
            level::fit(&mut self.envelope, self.level);
            let command = || {
                let envelope = self.envelope.clone();
                match account.clone() {
                    None => Command::Accept { envelope },
                    Some(account) => Command::Submit { account, envelope },
                }
            };
            let mut proposal = Proposal {
                message: &self,
                replica: &self.body.replica,
                deadline: Instant::now() + failpoint::limit(ACCEPT_TIME_MAX),
                open_answer: None,
                may_commit_late: false,
            };
            let replied = proposal.propose(command).await;
            proposal.conclude(replied).await
        })
    }
}

impl Proposal<'_> {
    fn id(&self) -> MessageId {
        self.message.envelope.id
    }

    /// The reply is [`Reply::Equal`] if the message repeats another one, whose sender did not get its answer.
    async fn propose(&mut self, command: impl Fn() -> Command) -> Result<Reply, ProposeError> {
        let message = self.message;
        let needs_origin = message.fingerprint.is_some() || message.has_reached_a_mailbox;
        if !needs_origin {
            return self.replica.propose(command(), self.deadline).await;
        }
        if let Some(fingerprint) = message.fingerprint {
            let noted = PendingAnswer::new(self.replica, self.id(), fingerprint);
            let hangs = |_| ProposeError::NotProposed("this node's disk does not answer".into());
            self.open_answer = Some(timeout_at(self.deadline, noted).await.map_err(hangs)?);
        }
        let mut origin = Origin {
            fingerprint: message.fingerprint.unwrap_or_else(random),
            node: self.replica.me().id,
            client_may_be_gone: false,
            besides: None,
            primary_may_have_it: message.primary_may_have_it,
            is_beyond_quota: message.has_reached_a_mailbox,
            wants_confirmation: true,
        };
        let mut check_deadline = None;
        loop {
            if let Some(open_answer) = self
                .open_answer
                .as_mut()
                .filter(|_| message.client_may_be_gone())
            {
                origin.client_may_be_gone = true;
                open_answer.reported_as_gone = true;
            }
            let command = Box::new(command());
            let receive = Command::Receive { origin, command };
            let reply = self.replica.propose(receive, self.deadline).await?;
            let check_deadline =
                *check_deadline.get_or_insert_with(|| Instant::now() + REPEAT_CHECK_TIME_MAX);
            match reply {
                Reply::Unconfirmed { attempt, node } => {
                    self.may_commit_late = true;
                    // This step is rare, and its future is large.
                    Box::pin(self.confirm(origin.fingerprint, attempt, node, check_deadline))
                        .await?;
                    // A third attempt may get its answer first, and the ledger would then accept this one as new.
                    origin.wants_confirmation = message.is_named;
                }
                Reply::Equal {
                    message,
                    client_may_be_gone: true,
                } => {
                    if Instant::now() < check_deadline {
                        sleep(REPEAT_CHECK_POLL).await;
                    } else {
                        origin.besides = Some(message);
                    }
                }
                reply => return Ok(reply),
            }
        }
    }

    /// Asks `node` whether the sender of an equal message got its answer, and tells the ledger if not. If that sender
    /// is still connected there at `until`, this message is not its retry.
    async fn confirm(
        &self,
        fingerprint: Fingerprint,
        attempt: MessageId,
        node: NodeId,
        until: Instant,
    ) -> Result<(), ProposeError> {
        loop {
            let answered = if self.message.is_named {
                SenderAnswered::No
            } else {
                answers::ask(self.replica, node, attempt).await
            };
            match answered {
                SenderAnswered::NotYet if Instant::now() < until => sleep(CONFIRMATION_POLL).await,
                SenderAnswered::NotYet | SenderAnswered::Yes => return Ok(()),
                SenderAnswered::No => {
                    let answered = Command::Answered {
                        fingerprint,
                        message: attempt,
                        heard: false,
                    };
                    let recorded = self.replica.propose(answered, self.deadline).await;
                    return recorded.map(drop);
                }
            }
        }
    }

    async fn conclude(self, replied: Result<Reply, ProposeError>) -> Outcome {
        let id = self.id();
        let why = match replied {
            Ok(Reply::Accepted { .. }) => {
                failpoint::reach("before-reply");
                self.replica.0.acceptor.self_test.note_accepted_message();
                return self.accepted(id);
            }
            Ok(Reply::Equal { message, .. }) => return self.accepted(message),
            Ok(Reply::Refused(why)) => NotAccepted::ByLedger(why),
            Err(ProposeError::NotProposed(why)) => NotAccepted::NotProposed(why),
            Ok(other) => {
                tracing::error!(msg = %id, "an unexpected reply to accept: {other:?}");
                return self.cancel(NotAccepted::Cancelled).await;
            }
            Err(ProposeError::Unknown(why)) => {
                tracing::warn!(msg = %id, "the outcome of accept is unknown, cancelling: {why}");
                return self.cancel(NotAccepted::Cancelled).await;
            }
        };
        if self.may_commit_late {
            return self.cancel(why).await;
        }
        // Otherwise each node would keep the body for a day, and a sender that tries again and again would fill the
        // disks.
        self.replica.discard(id);
        self.refused(why)
    }

    /// RFC 5321 section 4.2.5: after a 4yz reply the server "MUST NOT make a subsequent attempt to deliver that
    /// message". So the message is cancelled in the log before it is refused.
    async fn cancel(self, why: NotAccepted) -> Outcome {
        if mutant("451-without-cancel") {
            return self.refused(why);
        }
        let id = self.id();
        let deadline = Instant::now() + failpoint::limit(CANCEL_TIME_MAX);
        let cancel = Command::Cancel { message: id };
        match self.replica.propose(cancel, deadline).await {
            Ok(Reply::Cancelled) => {
                failpoint::reach("cancelled");
                self.refused(why)
            }
            Ok(Reply::AlreadyAccepted) => self.accepted(id),
            Ok(Reply::Equal { message, .. }) => self.accepted(message),
            Ok(other) => Outcome::Unknown(format!("an unexpected reply to cancel: {other:?}")),
            Err(error) => Outcome::Unknown(error.to_string()),
        }
    }

    /// `message` is this one, or the one that it repeats.
    fn accepted(self, message: MessageId) -> Outcome {
        // The entry may have passed the gates without its body, as that of a damaged message. So the sender must keep
        // the message.
        if self.replica.bodies().lacks(message) && !mutant("lost-body-is-acknowledged") {
            return Outcome::Unknown("its body is lost on this node".to_owned());
        }
        Outcome::Accepted(Receipt {
            message,
            is_repeat: message != self.id(),
            open_answer: self.open_answer.map(OpenAnswer::Queued),
        })
    }

    fn refused(self, why: NotAccepted) -> Outcome {
        if let Some(open_answer) = self.open_answer {
            open_answer.withdraw();
        }
        Outcome::Refused(why)
    }
}
