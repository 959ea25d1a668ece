//! Senders: short loops that follow the rules of `node/src/inbound`.

use std::time::Duration;

use holdfast_ledger::{Command, Refusal, Reply};
use holdfast_mail::{Address, BodyRef, Envelope, MessageId, Recipient};
use tokio::time::{Instant, sleep};

use super::history::{Answer, Shared};
use super::lock;
use crate::{Cluster, ProposeError};

pub(super) const DOMAIN: &str = "b.example";

/// The number of mailboxes that senders write to.
pub const MAILBOXES: u64 = 8;

/// The mailbox of a message.
pub fn mailbox(id: MessageId) -> u64 {
    (id.0 % u128::from(MAILBOXES)) as u64
}

/// A sender: one message after the other, with the rules of `node/src/inbound`.
pub(super) async fn send(cluster: Cluster, history: Shared) {
    for count in 0u64.. {
        sleep(Duration::from_millis(
            200 + u64::from(holdfast_system::random::<1>()[0]) * 4,
        ))
        .await;
        // The last messages need time for their delivery.
        if lock(&history).calm {
            return;
        }
        if let Some((body, content)) = receive(&cluster, count).await {
            let answer = commit(&cluster, body).await;
            lock(&history).answered(body.id, content, answer);
        }
    }
}

/// Two messages whose `Accept` comes late: one after its `Cancel`, and one again after its delivery.
pub(super) async fn send_late(cluster: Cluster, history: Shared) {
    if let Some((body, content)) = receive(&cluster, 0).await {
        let answer = cancel(&cluster, body.id).await;
        lock(&history).answered(body.id, content, answer);
        let _unheard = propose(&cluster, accept(body)).await;
    }
    if let Some((body, content)) = receive(&cluster, 1).await {
        let answer = commit(&cluster, body).await;
        lock(&history).answered(body.id, content, answer);
        while !lock(&history).settled.contains(&body.id) {
            sleep(Duration::from_millis(100)).await;
        }
        let _unheard = propose(&cluster, accept(body)).await;
    }
}

/// Stores the content of a new message.
async fn receive(cluster: &Cluster, count: u64) -> Option<(BodyRef, Vec<u8>)> {
    let id = MessageId::new(crate::now(), crate::random_id());
    let content = format!("{count} from {}\r\n{id}\r\n", cluster.me().id).into_bytes();
    let mut writer = cluster.bodies().begin(id);
    writer.write(content.clone().into()).await.ok()?;
    Some((writer.finish().await.ok()?, content))
}

async fn commit(cluster: &Cluster, body: BodyRef) -> Answer {
    match propose(cluster, accept(body)).await {
        Ok(Reply::Accepted { .. }) => Answer::Accepted,
        Ok(_) | Err(ProposeError::NotProposed(_)) => {
            cluster.discard(body.id);
            Answer::Refused
        }
        Err(ProposeError::Unknown(_)) => cancel(cluster, body.id).await,
    }
}

async fn cancel(cluster: &Cluster, message: MessageId) -> Answer {
    match propose(cluster, Command::Cancel { message }).await {
        Ok(Reply::Cancelled | Reply::Refused(Refusal::Cancelled)) => Answer::Refused,
        Ok(Reply::AlreadyAccepted) => Answer::Accepted,
        _ => Answer::None,
    }
}

pub(super) fn accept(body: BodyRef) -> Command {
    let to = format!("m{}@{DOMAIN}", mailbox(body.id));
    let to = Address::parse(&to, false).unwrap();
    Command::Accept {
        envelope: Envelope::new(body, vec![Recipient::new(to)]),
    }
}

pub(super) async fn propose(cluster: &Cluster, command: Command) -> Result<Reply, ProposeError> {
    cluster
        .propose(command, Instant::now() + Duration::from_secs(10))
        .await
}
