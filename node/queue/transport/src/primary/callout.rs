//! A *callout* asks a primary whether it accepts a recipient, and sends no content.

use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster::{now, random_id};
use holdfast_mail::{Address, BodyRef, Envelope, MessageId, Recipient, ReversePath};
use holdfast_smtp::client::RecipientResult;
use holdfast_system::spawn;

use super::target::Destination;

/// The primary's answers about `address` and `also`. The sender is this node's postmaster.
pub fn ask(
    destination: &Destination,
    address: Address,
    also: Option<Address>,
    opening_wait_max: Duration,
) -> BoxFuture<'_, Result<(RecipientResult, Option<RecipientResult>), String>> {
    Box::pin(async move {
        let opened = destination.open(opening_wait_max).await;
        let mut connection = opened.map_err(|why| why.to_string())?;
        let recipients = [address].into_iter().chain(also).map(Recipient::new);
        let sender = format!("postmaster@{}", destination.cluster.me().smtp_name);
        let sender = Address::parse(&sender, false).map_err(|error| error.to_string())?;
        let callout = callout_envelope(ReversePath::Mailbox(sender), recipients.collect());
        let outcome = connection.ask(callout).await;
        spawn(connection.quit());
        let outcome = outcome.ok_or("it ended the session")?;
        if outcome.connection_failed {
            return Err("the connection was lost".to_owned());
        }
        let mut answers = outcome.results.into_iter();
        let first = answers.next().ok_or("the primary was not asked")?;
        Ok((first, answers.next()))
    })
}

pub fn callout_envelope(reverse_path: ReversePath, recipients: Vec<Recipient>) -> Envelope {
    let body = BodyRef {
        id: MessageId::new(now(), random_id()),
        len: 0,
        digest: [0; 32],
    };
    Envelope {
        reverse_path,
        ..Envelope::new(body, recipients)
    }
}
