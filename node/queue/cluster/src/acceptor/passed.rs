//! Pass-through: messages that go to their primary while the sender waits, and not into the queue.
//!
//! The ledger knows nothing of them. So each node remembers those that it is passing through, and those whose senders
//! did not get the primary's `250`. A node asks all members before it passes or queues another message for such a
//! domain.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::future::join_all;
use holdfast_cluster_proto as wire;
use holdfast_ledger::{TOMBSTONE_KEPT, query};
use holdfast_mail::{MessageId, mutant};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::answers::{self, SenderAnswered};
use super::{Fingerprint, Message, OpenAnswer, Receipt};
use crate::{PeerRequest, Replica, now};

/// How many messages a node remembers, some 100 bytes each.
const REMEMBERED_MAX: usize = 10_000;

/// How long a message waits while an equal one is on its way to the primary, and how often the members are asked in
/// this time.
const WAIT_MAX: Duration = Duration::from_secs(60);
const WAIT_POLL: Duration = Duration::from_millis(100);

/// What became of an equal message that was passed through.
pub enum Earlier {
    /// There is none, or its sender got the answer.
    None,
    /// The primary has the message, but the sender did not get the answer. The receipt is for answering it now.
    Delivered(Receipt),
    /// The primary has not answered yet. The sender should try again later.
    Undecided,
}

impl Message {
    /// Asks all members whether this message repeats one that was passed through.
    pub fn earlier_pass(&self) -> BoxFuture<'_, Earlier> {
        Box::pin(async move {
            let Some(fingerprint) = self.fingerprint else {
                return Earlier::None;
            };
            let replica = &self.body.replica;
            let until = Instant::now() + WAIT_MAX;
            loop {
                let replies = ask_all(replica, fingerprint).await;
                let mut delivered = replies.iter().map(|it| MessageId::from_bytes(&it.message));
                if let Some(message) = delivered.find_map(|message| message) {
                    let pass = Pass::begin(replica, fingerprint, message);
                    return Earlier::Delivered(Receipt {
                        message,
                        is_repeat: true,
                        open_answer: Some(pass.delivered()),
                    });
                }
                if !replies.iter().any(|reply| reply.passing) {
                    return Earlier::None;
                }
                if Instant::now() >= until {
                    return Earlier::Undecided;
                }
                sleep(WAIT_POLL).await;
            }
        })
    }

    /// Whether the message may go to its primary without the risk of a duplicate. If so, equal messages
    /// wait for it from now on, and this node's state has all mail that was accepted before.
    pub fn begin_pass(&mut self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let replica = &self.body.replica;
            let begin = |fingerprint| Pass::begin(replica, fingerprint, self.envelope.id);
            self.pass = self.fingerprint.map(begin);
            replica.read_barrier().await
                && !self.may_repeat_a_queued_one().await
                // A disconnected sender retries, and the ledger recognises a retry more reliably than this node.
                && !self.client_may_be_gone()
        })
    }

    async fn may_repeat_a_queued_one(&self) -> bool {
        let replica = &self.body.replica;
        let last = |fingerprint| query::last_attempt(&replica.view(), &fingerprint);
        match self.fingerprint.map_or(Ok(None), last) {
            Ok(None) => false,
            Ok(Some(last)) => {
                last.is_unanswered
                    || answers::ask(replica, last.node, last.attempt).await != SenderAnswered::Yes
            }
            Err(_) => true,
        }
    }

    /// The primary has accepted the message for all recipients.
    pub fn passed(self) -> Receipt {
        Receipt {
            message: self.envelope.id,
            is_repeat: false,
            open_answer: self.pass.map(Pass::delivered),
        }
    }

    /// The primary has accepted the message for all recipients but those at the indices `left`. With
    /// `primary_may_have_it`, the outcome for those is unknown. If the message may have reached a mailbox, no quota
    /// refuses the rest, because the sender's retry would reach that mailbox again.
    pub fn passed_except(&mut self, left: &[u32], primary_may_have_it: bool) {
        let all = std::mem::take(&mut self.envelope.recipients);
        self.has_reached_a_mailbox = primary_may_have_it || left.len() < all.len();
        self.primary_may_have_it = primary_may_have_it;
        let rest = (0..).zip(all).filter(|(index, _)| left.contains(index));
        self.envelope.recipients = rest.map(|(_, to)| to).collect();
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The sender's session is open.
    Passing,
    /// The primary has the message, and the sender does not know it.
    Unanswered,
}

#[derive(Default)]
pub(super) struct Passes(Mutex<BTreeMap<(Fingerprint, MessageId), Stage>>);

impl Passes {
    /// What this node knows of equal messages. This node forgets the message in the reply, because the asking node
    /// answers the sender now.
    fn hand_over(&self, fingerprint: Fingerprint) -> wire::PassedReply {
        let mut passes = self.0.lock();
        let equal = (fingerprint, MessageId(0))..=(fingerprint, MessageId(u128::MAX));
        let equal: Vec<_> = (passes.range(equal))
            .map(|((_, id), stage)| (*id, *stage))
            .collect();
        let mut reply = wire::PassedReply::default();
        for (id, stage) in equal {
            if stage == Stage::Passing {
                reply.passing = true;
                continue;
            }
            passes.remove(&(fingerprint, id));
            if now().since(id.at()) < TOMBSTONE_KEPT {
                reply.message = id.to_bytes().to_vec().into();
                break;
            }
        }
        reply
    }

    fn remember(&self, key: (Fingerprint, MessageId)) {
        let mut passes = self.0.lock();
        passes.insert(key, Stage::Unanswered);
        if passes.len() > REMEMBERED_MAX {
            let unanswered = passes.iter().filter(|(_, it)| **it == Stage::Unanswered);
            if let Some(oldest) = unanswered.map(|(key, _)| *key).min_by_key(|(_, id)| *id) {
                passes.remove(&oldest);
            }
        }
    }

    pub(super) fn answer_peers(self: Arc<Self>, replica: &Replica) {
        replica.answer::<AskPassed, _>(move |_, request| {
            let fingerprint = Fingerprint::try_from(&request.fingerprint[..]);
            let reply = fingerprint.map(|fingerprint| self.hand_over(fingerprint));
            std::future::ready(reply.map_err(|_| "not a fingerprint".to_owned()))
        });
    }
}

/// A message on its way to the primary, until its sender has an answer.
pub(super) struct Pass {
    passes: Arc<Passes>,
    key: (Fingerprint, MessageId),
    /// The primary has the message, and the sender does not know it yet.
    is_unanswered: bool,
}

impl Pass {
    fn begin(replica: &Replica, fingerprint: Fingerprint, message: MessageId) -> Self {
        let passes = replica.0.acceptor.passes.clone();
        let key = (fingerprint, message);
        passes.0.lock().insert(key, Stage::Passing);
        Self {
            passes,
            key,
            is_unanswered: false,
        }
    }

    fn delivered(mut self) -> OpenAnswer {
        self.is_unanswered = true;
        OpenAnswer::Passed(self)
    }

    pub(super) fn heard(mut self) {
        self.is_unanswered = false;
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        if self.is_unanswered && !mutant("passed-mail-is-forgotten") {
            self.passes.remember(self.key);
        } else {
            self.passes.0.lock().remove(&self.key);
        }
    }
}

/// The replies of this node, and of the members that answer.
async fn ask_all(replica: &Replica, fingerprint: Fingerprint) -> Vec<wire::PassedReply> {
    let asking = replica.members().into_iter().map(|member| async move {
        if member.id == replica.me().id {
            return Some(replica.0.acceptor.passes.hand_over(fingerprint));
        }
        let request = wire::PassedRequest {
            envelope: None,
            fingerprint: fingerprint.to_vec().into(),
        };
        replica.ask::<AskPassed>(member.id, request).await.ok()
    });
    join_all(asking).await.into_iter().flatten().collect()
}

struct AskPassed;

impl PeerRequest for AskPassed {
    type Message = wire::PassedRequest;
    type Reply = wire::PassedReply;
    const METHOD: &'static str = "Passed";
    /// Each passed message waits this long while a member is unreachable.
    const TIME_MAX: Duration = Duration::from_secs(1);

    fn envelope(message: &mut Self::Message) -> &mut Option<wire::Envelope> {
        &mut message.envelope
    }
}

#[cfg(test)]
mod tests {
    use holdfast_mail::Timestamp;

    use super::*;

    #[test]
    fn a_node_forgets_old_messages_and_the_oldest_of_too_many() {
        let passes = Passes::default();
        let is_known = |number: u128| !passes.hand_over(number.to_be_bytes()).message.is_empty();
        let today = now();
        for number in 0..=REMEMBERED_MAX as u128 {
            passes.remember((number.to_be_bytes(), MessageId::new(today, number)));
        }
        assert!(!is_known(0));
        assert!(is_known(1));
        assert!(!is_known(1), "the node that asked answers the sender now");
        passes.remember((1u128.to_be_bytes(), MessageId::new(Timestamp(1), 0)));
        assert!(!is_known(1));
    }
}
