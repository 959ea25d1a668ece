//! Senders, and the people who stop mail.

use std::time::Duration;

use holdfast_cluster::Replica;
use holdfast_cluster::acceptor::{Outcome, Sender};
use holdfast_fixtures::ledger::local_primary;
use holdfast_ledger::{Command, Disposal, Reply};
use holdfast_mail::{Address, Domain, Envelope, MessageId, Recipient};
use tokio::time::{Instant, sleep};

use super::{Mailbox, now, world};

/// The port of the server that domains move to.
pub(super) const NEW_PORT: u16 = u16::MAX;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stop {
    Pause,
    Hold,
    Delete,
    /// The domain gets another primary.
    Move,
}

pub(super) const STOPS: [Stop; 4] = [Stop::Pause, Stop::Hold, Stop::Delete, Stop::Move];

/// A command that a person has given.
#[derive(Clone, Debug)]
pub(super) struct Instruction {
    pub(super) stop: Stop,
    pub(super) domain: Domain,
    /// The messages of the domain that were accepted by then. A hold and a deletion name them.
    pub(super) messages: Vec<MessageId>,
    pub(super) confirmed_at: Option<u64>,
    /// When the person began to undo the command.
    pub(super) revoked_at: Option<u64>,
    /// The undoing was confirmed too.
    pub(super) is_over: bool,
}

impl Instruction {
    fn command(&self, cluster: &Replica) -> Command {
        let domain = self.domain.clone();
        match self.stop {
            Stop::Pause => Command::PauseDelivery {
                domain,
                until: cluster.time().plus(Duration::from_secs(3600)),
            },
            Stop::Hold => self.dispose(Disposal::Hold),
            Stop::Delete => self.dispose(Disposal::Delete),
            Stop::Move => local_primary(domain, NEW_PORT),
        }
    }

    fn revocation(&self) -> Option<Command> {
        let domain = self.domain.clone();
        match self.stop {
            Stop::Pause => Some(Command::EndPause { domain }),
            Stop::Hold => Some(self.dispose(Disposal::Release)),
            Stop::Delete | Stop::Move => None,
        }
    }

    fn dispose(&self, how: Disposal) -> Command {
        Command::Dispose {
            domain: self.domain.clone(),
            how,
            // An empty list would mean all mail.
            messages: [&self.messages[..], &[MessageId(1)]].concat(),
            queued: false,
            by: "ann".to_owned(),
            states: Vec::new(),
        }
    }
}

/// Returns whether the command is confirmed. Otherwise it may take effect at any time.
async fn propose(cluster: &Replica, command: Command) -> bool {
    let reply = cluster
        .propose(command, Instant::now() + Duration::from_secs(20))
        .await;
    assert!(!matches!(reply, Ok(Reply::Refused(_))), "{reply:?}");
    reply.is_ok()
}

pub(super) async fn add_domain(cluster: Replica, domain: Domain, port: u16) {
    propose(&cluster, local_primary(domain, port)).await;
}

/// Gives a command, and takes it back after `lasts_ms` if that is possible.
pub(super) async fn order(cluster: Replica, stop: Stop, domain: Domain, lasts_ms: Option<u64>) {
    let (number, order) = world(|world| {
        let messages = world.accepted.iter().filter(|(_, to)| to.1 == domain);
        let order = Instruction {
            stop,
            messages: messages.map(|(id, _)| *id).collect(),
            domain,
            confirmed_at: None,
            revoked_at: None,
            is_over: false,
        };
        world.orders.push(order.clone());
        (world.orders.len() - 1, order)
    });
    if !propose(&cluster, order.command(&cluster)).await {
        return;
    }
    world(|it| it.orders[number].confirmed_at = Some(now()));
    if let Some((ms, revocation)) = lasts_ms.zip(order.revocation()) {
        sleep(Duration::from_millis(ms)).await;
        world(|it| it.orders[number].revoked_at = Some(now()));
        let is_over = propose(&cluster, revocation).await;
        world(|it| it.orders[number].is_over = is_over);
    }
}

/// Hands a message of about this size to the acceptor, as port 25 does.
pub(super) async fn send(cluster: Replica, to: Mailbox, bytes: usize) {
    if !cluster.has_room() {
        return;
    }
    let mut draft = cluster.acceptor().begin();
    let id = draft.id();
    let text = format!("{:x<98}\r\n", "").repeat(bytes / 100);
    let content = format!("Message-ID: <{id}@a.example>\r\n\r\nHello.\r\n{text}");
    draft.write(content.into()).unwrap();
    let address = Address::parse(&format!("{}@{}", to.0, to.1), false).unwrap();
    let envelope = |body| Envelope {
        // It tells the server which message it gets.
        envid: Some(id.to_string()),
        ..Envelope::new(body, vec![Recipient::new(address)])
    };
    if let Outcome::Accepted(_) = draft.commit(Sender::default(), envelope).await {
        world(|it| it.accepted.insert(id, to));
    }
}
