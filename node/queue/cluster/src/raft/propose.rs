//! Proposes commands. They wait here until a batch takes them, and each gets its own reply.

use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use bytes::Bytes;
use holdfast_ledger::{Command, Repeat, Reply};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;

/// Why a proposal has no reply.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ProposeError {
    /// The command did not enter a log, so it will have no effect.
    #[error("{0}")]
    NotProposed(String),
    /// The command may have entered a log, and may still be committed.
    #[error("{0}")]
    Unknown(String),
}

/// The longest command, bytes: several times the longest envelope that SMTP accepts. Even with an entry of this
/// length, a message to a follower is shorter than `MESSAGE_BYTES_MAX`.
pub(super) const COMMAND_BYTES_MAX: usize = 4 << 20;

/// Commands that may wait here. If there are more, `submit` waits.
const QUEUE_COMMANDS_MAX: usize = 4096;

/// The time for one attempt at one leader. After it the result is unknown, and the batch is tried again.
pub(super) const TRY_TIME_MAX: Duration = Duration::from_secs(8);

pub(super) const QUEUED: u8 = 0;
pub(super) const TAKEN: u8 = 1;
const WITHDRAWN: u8 = 2;

/// Commands that wait for their replies. They enter the log in one entry. Most callers have only one.
pub(crate) struct Waiting {
    pub(super) commands: Vec<Bytes>,
    pub(super) repeat: Repeat,
    /// Whether the command needs a batch of its own.
    pub(super) alone: bool,
    pub(super) deadline: Instant,
    /// QUEUED until a batch takes the command. WITHDRAWN if the caller stopped waiting before that.
    pub(super) stage: Arc<AtomicU8>,
    pub(super) reply: oneshot::Sender<Result<Vec<Reply>, ProposeError>>,
    /// An attempt ended, and it is unknown whether the command entered a log.
    pub(super) ambiguous: bool,
}

pub(crate) fn queue() -> (mpsc::Sender<Waiting>, mpsc::Receiver<Waiting>) {
    mpsc::channel(QUEUE_COMMANDS_MAX)
}

/// Passes `commands` to the batches and waits for their replies.
pub(crate) async fn submit(
    queue: &mpsc::Sender<Waiting>,
    commands: &[Command],
    deadline: Instant,
) -> Result<Vec<Reply>, ProposeError> {
    let (reply, answer) = oneshot::channel();
    let waiting = Waiting::new(commands, deadline, reply);
    if waiting.bytes() > COMMAND_BYTES_MAX {
        return Err(ProposeError::NotProposed(format!(
            "the command is {} bytes long, and {COMMAND_BYTES_MAX} are the most: make it smaller",
            waiting.bytes()
        )));
    }
    let stage = Arc::clone(&waiting.stage);
    let stopped = || ProposeError::NotProposed("this node is stopping".into());
    match tokio::time::timeout_at(deadline, queue.send(waiting)).await {
        Ok(sent) => sent.map_err(|_| stopped())?,
        Err(_) => {
            return Err(ProposeError::NotProposed(
                "too many commands wait already".into(),
            ));
        }
    }
    // The command gets an answer at the deadline. The additional time is for a busy machine.
    match tokio::time::timeout_at(deadline + TRY_TIME_MAX * 2, answer).await {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(_)) | Err(_) => {
            let withdrawn = stage
                .compare_exchange(QUEUED, WITHDRAWN, Ordering::AcqRel, Ordering::Acquire)
                .is_ok();
            Err(if withdrawn {
                stopped()
            } else {
                ProposeError::Unknown("the node stopped while the command was under way".into())
            })
        }
    }
}

impl Waiting {
    pub(super) fn new(
        commands: &[Command],
        deadline: Instant,
        reply: oneshot::Sender<Result<Vec<Reply>, ProposeError>>,
    ) -> Self {
        Self {
            commands: commands.iter().map(|it| it.encode().into()).collect(),
            repeat: (commands.iter().map(Command::repeat)).fold(Repeat::Safe, Repeat::max),
            alone: commands.iter().any(needs_own_entry),
            deadline,
            stage: Arc::new(AtomicU8::new(QUEUED)),
            reply,
            ambiguous: false,
        }
    }

    pub(super) fn bytes(&self) -> usize {
        self.commands.iter().map(Bytes::len).sum()
    }

    /// The meaning of the reply to the last of several attempts. An earlier attempt may still enter the log. If the
    /// sender were told of a refusal and the message were accepted later, it would be delivered although its sender
    /// keeps it. So the result counts as unknown, and the caller cancels the message first.
    pub(super) fn judged(&self, reply: Reply) -> Result<Reply, ProposeError> {
        match reply {
            Reply::Refused(why) if self.ambiguous && self.repeat == Repeat::SafeIfAccepted => Err(
                ProposeError::Unknown(format!("{why}, and an earlier try may be committed yet")),
            ),
            // Only this form of `Equal` is undecided. With the other, the ledger never accepts this message.
            Reply::Equal {
                client_may_be_gone: true,
                ..
            } if self.ambiguous => Err(ProposeError::Unknown(
                "there is an equal message, and an earlier try may be committed yet".into(),
            )),
            reply => Ok(reply),
        }
    }
}

/// A node id is the index of a log entry, so the command that allocates it needs an entry of its own.
fn needs_own_entry(command: &Command) -> bool {
    matches!(command, Command::Redeem { .. })
}

#[cfg(test)]
pub(super) mod tests {
    use holdfast_mail::{Domain, MessageId};

    use super::*;

    pub(in crate::raft) fn waiting(command: &Command) -> Waiting {
        let (reply, _) = oneshot::channel();
        Waiting::new(std::slice::from_ref(command), Instant::now(), reply)
    }

    pub(in crate::raft) fn long(bytes: usize) -> Command {
        Command::SetDomain {
            domain: Domain::parse("example.org").unwrap(),
            primary: holdfast_ledger::Primary {
                host: "h".repeat(bytes),
                port: 25,
            },
            must_be_new: false,
            must_exist: false,
        }
    }

    #[tokio::test]
    async fn a_command_that_is_too_long_is_not_proposed() {
        let (queue, _receiver) = queue();
        let refused = submit(&queue, &[long(COMMAND_BYTES_MAX)], Instant::now()).await;
        assert!(
            matches!(refused, Err(ProposeError::NotProposed(_))),
            "{refused:?}"
        );
    }

    #[tokio::test]
    async fn mail_that_was_refused_after_a_try_in_doubt_is_in_doubt() {
        let full = || Reply::Refused(holdfast_ledger::Refusal::FullForNow);
        let (mut message, other) = (waiting(&long(1)), waiting(&long(1)));
        message.repeat = Repeat::SafeIfAccepted;
        assert_eq!(message.judged(full()).ok(), Some(full()));
        message.ambiguous = true;
        let judged = message.judged(full());
        assert!(
            matches!(judged, Err(ProposeError::Unknown(_))),
            "{judged:?}"
        );
        assert_eq!(message.judged(Reply::Done).ok(), Some(Reply::Done));
        assert!(other.repeat == Repeat::Safe && other.judged(full()).is_ok());
    }

    /// Otherwise its sender would get `451`, and send the message a third time.
    #[tokio::test]
    async fn a_repeated_message_gets_the_answer_to_the_first_one_also_after_a_try_in_doubt() {
        let mut message = waiting(&long(1));
        message.repeat = Repeat::SafeIfAccepted;
        message.ambiguous = true;
        let equal = |client_may_be_gone| Reply::Equal {
            message: MessageId(7),
            client_may_be_gone,
        };
        assert_eq!(message.judged(equal(false)).ok(), Some(equal(false)));
        let judged = message.judged(equal(true));
        assert!(
            matches!(judged, Err(ProposeError::Unknown(_))),
            "{judged:?}"
        );
    }
}
