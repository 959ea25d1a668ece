//! Senders. They hand their messages to the acceptor, as port 25 does, and retry at another node until they are
//! accepted.

use std::time::Duration;

use holdfast_ledger::{Command, Reply};
use holdfast_mail::{Address, BodyRef, Envelope, MessageId, NodeId, Recipient};
use holdfast_system::{random, spawn};
use tokio::time::{Instant, sleep};

use super::history::{Answer, Shared};
use crate::acceptor::{Draft, Outcome, Sender, fingerprint};
use crate::{ProposeError, Replica};

/// The domain whose mail the rules follow.
pub const DOMAIN: &str = "b.example";

/// The number of mailboxes that senders write to.
pub const MAILBOXES: u64 = 8;

/// How long an answer takes to the sender. A node that dies in this time has accepted a message that its sender will
/// repeat.
const ANSWER_TIME: Duration = Duration::from_millis(100);

/// The mailbox of a message whose first attempt had this id.
pub fn mailbox(id: MessageId) -> u64 {
    (id.0 % u128::from(MAILBOXES)) as u64
}

/// A message with a Message-ID, as its sender has it.
#[derive(Clone, Debug)]
pub(super) struct Mail {
    pub(super) to: Address,
    pub(super) content: Vec<u8>,
}

impl Mail {
    /// A new message. `id` is that of its first attempt.
    pub(super) fn new(id: MessageId) -> Self {
        let to = format!("m{}@{DOMAIN}", mailbox(id));
        Self {
            to: Address::parse(&to, false).unwrap(),
            content: format!("Message-ID: <{id}@a.example>\r\n\r\nHello.\r\n").into_bytes(),
        }
    }

    /// ENVID tells the primary which message it gets.
    pub(super) fn envelope(&self, body: BodyRef) -> Envelope {
        Envelope {
            envid: Some(body.id.to_string()),
            ..Envelope::new(body, vec![Recipient::new(self.to.clone())])
        }
    }

    fn hash(&self) -> [u8; 32] {
        *blake3::hash(&self.content).as_bytes()
    }

    pub(super) fn sender(&self) -> Sender {
        Sender {
            content_hash: Some(self.hash()),
            ..Sender::default()
        }
    }

    /// The ledger remembers one message in each row, and no longer recognises the one that was there before.
    pub(super) fn row(&self) -> [u8; 2] {
        let no_body = BodyRef {
            id: MessageId(0),
            len: 0,
            digest: [0; 32],
        };
        let [first, second, ..] = fingerprint(&self.envelope(no_body), &self.hash());
        [first, second]
    }

    /// Hands the message to the acceptor.
    pub(super) async fn offer(&self, mut draft: Draft) -> Outcome {
        draft.write(self.content.clone().into()).unwrap();
        let envelope = |body| self.envelope(body);
        draft.commit(self.sender(), envelope).await
    }
}

/// The senders at one node, one after the other.
pub(super) async fn send(replica: Replica, history: Shared) {
    spawn(replica.acceptor().report_unanswered());
    let me = replica.me().id;
    loop {
        let [pause] = random();
        sleep(Duration::from_millis(200 + u64::from(pause) * 4)).await;
        // The last messages need time for their delivery.
        if history.lock().calm {
            return;
        }
        let draft = replica.acceptor().begin();
        let retry = history.lock().retry_at(me);
        let mail = retry.unwrap_or_else(|| Mail::new(draft.id()));
        attempt(&history, me, mail, draft).await;
    }
}

/// A sender's connection. It also ends when its node dies.
struct Connection<'a> {
    history: &'a Shared,
    node: NodeId,
    id: MessageId,
    mail: &'a Mail,
    answer: Answer,
}

impl Drop for Connection<'_> {
    fn drop(&mut self) {
        let mut history = self.history.lock();
        history.answered(self.id, self.mail.content.clone(), self.answer);
        if !matches!(self.answer, Answer::Accepted) {
            history.retries.push((self.node, self.mail.clone()));
        }
    }
}

/// Returns whether the sender heard that the message is accepted.
async fn attempt(history: &Shared, node: NodeId, mail: Mail, draft: Draft) -> bool {
    history.lock().offered(&mail);
    let mut connection = Connection {
        history,
        node,
        id: draft.id(),
        mail: &mail,
        answer: Answer::None,
    };
    match mail.offer(draft).await {
        Outcome::Accepted(receipt) => {
            sleep(ANSWER_TIME).await;
            // Some connections break first.
            if random::<1>() < [8] {
                return false;
            }
            connection.id = receipt.message();
            connection.answer = Answer::Accepted;
            receipt.heard().await;
            return true;
        }
        Outcome::Refused(_) => connection.answer = Answer::Refused,
        Outcome::Unknown(_) => {}
    }
    false
}

/// Two proposals that come late, as the network can make them: one after its `Cancel`, and one again after its
/// delivery.
pub(super) async fn send_late(replica: Replica, history: Shared) {
    let mut draft = replica.acceptor().begin();
    let id = draft.id();
    let mail = Mail::new(draft.id());
    draft.write(mail.content.clone().into()).unwrap();
    let finished = draft.finish(mail.sender(), |body| mail.envelope(body));
    if let Ok(message) = finished.await {
        let cancelled = propose(&replica, Command::Cancel { message: id }).await;
        if matches!(cancelled, Ok(Reply::Cancelled)) {
            history
                .lock()
                .answered(id, mail.content.clone(), Answer::Refused);
        }
        let _unheard = message.commit().await;
    }

    let draft = replica.acceptor().begin();
    let id = draft.id();
    let mail = Mail::new(draft.id());
    let envelope = mail.envelope(BodyRef {
        id,
        len: mail.content.len() as u64,
        digest: mail.hash(),
    });
    if attempt(&history, replica.me().id, mail, draft).await {
        while !history.lock().settled.contains(&id) {
            sleep(Duration::from_millis(100)).await;
        }
        let _unheard = propose(&replica, Command::Accept { envelope }).await;
    }
}

pub(super) async fn propose(replica: &Replica, command: Command) -> Result<Reply, ProposeError> {
    replica
        .propose(command, Instant::now() + Duration::from_secs(10))
        .await
}
