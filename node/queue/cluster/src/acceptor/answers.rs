//! Tracks which senders have received this node's `250`, so that a sender's retry is not queued twice.
//!
//! The ledger assumes that each sender has its answer (`ledger/src/mail/accept/repeated_message.rs`), so a message
//! costs another log entry only if its sender got no answer. A node that receives an equal message asks this node
//! first, because this node may have died before it could tell the ledger.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster_proto as wire;
use holdfast_ledger::{Command, query};
use holdfast_mail::{MessageId, NodeId, Timestamp};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::Fingerprint;
use super::answers_file::{AnswersFile, Note};
use crate::{PeerRequest, Replica};

const RECORD_TIME_MAX: Duration = Duration::from_secs(20);

const RECORD_DELAY: Duration = Duration::from_secs(1);

const RECORDED_AT_ONCE: usize = 256;

/// How long a proposal may wait at the leader's gate, with a margin.
const LATE_PROPOSAL_MAX: Duration = Duration::from_secs(20);

/// A power cut loses only the notes that are younger than this. Linux writes a file out within about 35 seconds.
const LOST_NOTES_SPAN: Duration = Duration::from_secs(60);

/// Whether a sender got the `250`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SenderAnswered {
    Yes,
    No,
    /// The sender is still waiting for the answer.
    NotYet,
}

pub(super) struct Answers {
    state: Mutex<State>,
    file: Arc<Mutex<AnswersFile>>,
    started: Timestamp,
    sender_left: Notify,
}

struct State {
    /// The messages whose senders wait for the answer.
    waiting: BTreeMap<MessageId, Fingerprint>,
    /// The messages whose senders got no answer, until the ledger knows that.
    unanswered: BTreeMap<MessageId, Fingerprint>,
    /// The notes in the file, kept until `recover_unanswered` has added the messages from before the start to
    /// `unanswered`.
    notes: Option<BTreeMap<MessageId, Note>>,
}

impl Answers {
    pub(super) fn open(data_dir: &Path, started: Timestamp) -> Self {
        let file = AnswersFile::open(data_dir);
        let notes = file.notes().unwrap_or_else(|error| {
            tracing::warn!("the answers to senders from before the start cannot be read: {error}");
            BTreeMap::new()
        });
        Self {
            state: Mutex::new(State {
                waiting: BTreeMap::new(),
                unanswered: BTreeMap::new(),
                notes: Some(notes),
            }),
            file: Arc::new(Mutex::new(file)),
            started,
            sender_left: Notify::new(),
        }
    }

    fn heard(&self, message: MessageId) -> SenderAnswered {
        let state = self.state.lock();
        let lacks_note = |notes: &BTreeMap<_, _>| notes.get(&message) != Some(&Note::Answered);
        if state.waiting.contains_key(&message) {
            SenderAnswered::NotYet
        } else if state.unanswered.contains_key(&message)
            || state.notes.as_ref().is_some_and(lacks_note)
        {
            SenderAnswered::No
        } else {
            SenderAnswered::Yes
        }
    }

    pub(super) fn answer_peers(self: Arc<Self>, replica: &Replica) {
        replica.answer::<AskHeard, _>(move |_, request| {
            let heard = MessageId::from_bytes(&request.message).map(|id| match self.heard(id) {
                SenderAnswered::Yes => Some(true),
                SenderAnswered::No => Some(false),
                SenderAnswered::NotYet => None,
            });
            let reply = heard.map(|heard| wire::HeardReply { heard });
            std::future::ready(reply.ok_or_else(|| "not the id of a message".to_owned()))
        });
    }

    /// The file is not synced, so a direct write costs less than a switch to a blocking thread. Only one task at a time
    /// writes directly, so a disk that hangs blocks only one thread of the runtime.
    async fn note(&self, note: Note, messages: Vec<MessageId>) {
        if let Some(notes) = &mut self.state.lock().notes {
            notes.extend(messages.iter().map(|message| (*message, note)));
        }
        let write =
            move |file: &mut AnswersFile| messages.iter().try_for_each(|id| file.add(note, *id));
        let at_once = self.file.try_lock().map(|mut file| write(&mut file));
        let written = match at_once {
            Some(written) => written,
            None => {
                let file = self.file.clone();
                let write = move || write(&mut file.lock());
                holdfast_system::blocking(write).await.flatten()
            }
        };
        if let Err(error) = written {
            tracing::warn!("answers to senders cannot be noted, so mail may arrive twice: {error}");
        }
    }

    /// Tells the ledger of each sender that got no answer, however long there is no quorum.
    pub(super) async fn report(&self, replica: &Replica) {
        let recover_unanswered = async {
            self.recover_unanswered(replica).await;
            // The leader may still wait for the body of a proposal from before the start.
            sleep(LATE_PROPOSAL_MAX).await;
            self.recover_unanswered(replica).await;
            self.state.lock().notes = None;
        };
        futures::join!(recover_unanswered, self.record_unanswered(replica));
    }

    async fn record_unanswered(&self, replica: &Replica) {
        loop {
            let batch: Vec<(MessageId, Fingerprint)> = {
                let state = self.state.lock();
                let batch = state.unanswered.iter().take(RECORDED_AT_ONCE);
                batch.map(|(id, fingerprint)| (*id, *fingerprint)).collect()
            };
            if batch.is_empty() {
                self.sender_left.notified().await;
                continue;
            }
            let recording = batch.iter().map(|(id, fingerprint)| async move {
                record_answer(replica, *fingerprint, *id, false)
                    .await
                    .then_some(*id)
            });
            let recorded: Vec<MessageId> =
                join_all(recording).await.into_iter().flatten().collect();
            // Note that the ledger knows, so that a restart does not report these senders again.
            self.note(Note::Answered, recorded.clone()).await;
            for id in &recorded {
                self.state.lock().unanswered.remove(id);
            }
            if recorded.len() < batch.len() {
                sleep(RECORD_DELAY).await;
            }
        }
    }

    /// Finds the senders that got no answer before this node's restart.
    async fn recover_unanswered(&self, replica: &Replica) {
        // The last message may be in the log, but not in this node's state yet. So commit an empty command behind it,
        // and wait until that is applied.
        let deadline = || Instant::now() + RECORD_TIME_MAX;
        while replica.propose(Command::Note, deadline()).await.is_err()
            || !replica.read_barrier().await
        {
            sleep(RECORD_DELAY).await;
        }
        let view = replica.view();
        let me = replica.me().id;
        let read = move || query::taken_by(&view, me).map_err(io::Error::other);
        let taken = holdfast_system::blocking(read).await.flatten();
        let taken = taken.unwrap_or_else(|error| {
            tracing::error!("the messages that this node has accepted cannot be read: {error}");
            Vec::new()
        });
        let state = &mut *self.state.lock();
        let Some(notes) = &state.notes else {
            return;
        };
        self.sender_left.notify_one();
        for (fingerprint, id) in unanswered(taken, notes, self.started) {
            if !state.waiting.contains_key(&id) {
                tracing::info!(msg = %id, "the sender may have got no answer, and may send the message again");
                state.unanswered.insert(id, fingerprint);
            }
        }
    }
}

/// The accepted messages (`taken`) whose senders may have got no answer. A message without a note counts only if it is
/// recent enough for a power cut to have lost the note. The notes of older messages were rotated out.
fn unanswered(
    mut taken: Vec<(Fingerprint, MessageId)>,
    notes: &BTreeMap<MessageId, Note>,
    started: Timestamp,
) -> Vec<(Fingerprint, MessageId)> {
    let times = taken.iter().map(|(_, id)| id.at());
    let last = times.filter(|at| *at < started).max();
    taken.retain(|(_, id)| match notes.get(id) {
        Some(note) => *note == Note::Proposed,
        None => last.is_none_or(|last| id.at().plus(LOST_NOTES_SPAN) >= last),
    });
    taken
}

/// The answer to a sender that may repeat its message. Dropping this records the sender as unanswered.
pub(super) struct PendingAnswer {
    replica: Replica,
    message: MessageId,
    fingerprint: Fingerprint,
    /// The ledger was told that the client may have disconnected.
    pub(super) reported_as_gone: bool,
}

impl PendingAnswer {
    /// Call this just before the message is proposed.
    pub(super) async fn new(
        replica: &Replica,
        message: MessageId,
        fingerprint: Fingerprint,
    ) -> Self {
        let open_answer = Self {
            replica: replica.clone(),
            message,
            fingerprint,
            reported_as_gone: false,
        };
        let answers = open_answer.answers();
        answers.state.lock().waiting.insert(message, fingerprint);
        answers.note(Note::Proposed, vec![message]).await;
        open_answer
    }

    fn answers(&self) -> &Answers {
        &self.replica.0.acceptor.answers
    }

    pub(super) async fn heard(self) {
        let answers = self.answers();
        answers.note(Note::Answered, vec![self.message]).await;
        answers.state.lock().waiting.remove(&self.message);
        if self.reported_as_gone {
            record_answer(&self.replica, self.fingerprint, self.message, true).await;
        }
    }

    /// The message is refused, so the ledger has nothing to compare another one with.
    pub(super) fn withdraw(self) {
        self.answers().state.lock().waiting.remove(&self.message);
    }
}

impl Drop for PendingAnswer {
    fn drop(&mut self) {
        let answers = self.answers();
        let mut state = answers.state.lock();
        if let Some(fingerprint) = state.waiting.remove(&self.message) {
            state.unanswered.insert(self.message, fingerprint);
            answers.sender_left.notify_one();
        }
    }
}

/// Tells the ledger whether the sender heard that the message was accepted. Returns whether the ledger knows it now.
async fn record_answer(
    replica: &Replica,
    fingerprint: Fingerprint,
    message: MessageId,
    heard: bool,
) -> bool {
    let answered = Command::Answered {
        fingerprint,
        message,
        heard,
    };
    let recorded = replica.propose(answered, Instant::now() + RECORD_TIME_MAX);
    let recorded = recorded.await.inspect_err(|why| {
        tracing::debug!(msg = %message, "the ledger does not know whether the sender got its answer: {why}");
    });
    recorded.is_ok()
}

/// Whether the sender of a message got the answer of `node`. A silent node counts as "no": it has probably died, which
/// is why the sender is trying here.
pub(super) async fn ask(replica: &Replica, node: NodeId, message: MessageId) -> SenderAnswered {
    if node == replica.me().id {
        return replica.0.acceptor.answers.heard(message);
    }
    let request = wire::HeardRequest {
        envelope: None,
        message: message.to_bytes().to_vec().into(),
    };
    let reply = replica.ask::<AskHeard>(node, request).await;
    match reply.map(|reply| reply.heard) {
        Ok(Some(true)) => SenderAnswered::Yes,
        Ok(Some(false)) => SenderAnswered::No,
        Ok(None) => SenderAnswered::NotYet,
        Err(why) => {
            tracing::info!(msg = %message, %node, "the node that accepted the message is silent, so an equal message counts as its repeat: {why}");
            SenderAnswered::No
        }
    }
}

struct AskHeard;

impl PeerRequest for AskHeard {
    type Message = wire::HeardRequest;
    type Reply = wire::HeardReply;
    const METHOD: &'static str = "Heard";
    const TIME_MAX: Duration = Duration::from_secs(5);

    fn envelope(message: &mut Self::Message) -> &mut Option<wire::Envelope> {
        &mut message.envelope
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_last_messages_before_a_start_can_have_lost_their_notes() {
        let at = |seconds: u64| MessageId::new(Timestamp(seconds * 1000), 0);
        let notes = BTreeMap::from([
            (at(20), Note::Proposed),
            (at(980), Note::Answered),
            (at(5_001), Note::Answered),
        ]);
        let taken = [10, 20, 900, 970, 980, 1_000, 5_001].map(|seconds| ([0; 16], at(seconds)));
        let found = unanswered(taken.to_vec(), &notes, Timestamp(5_000_000));
        let found: Vec<MessageId> = found.into_iter().map(|(_, id)| id).collect();
        assert_eq!(found, [20, 970, 1_000].map(at));
    }
}
