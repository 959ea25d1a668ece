//! A *callout* asks a server whether it accepts a recipient, and sends no content. Its sender is this node's postmaster.

use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster::{now, random_id};
use holdfast_context::Cluster;
use holdfast_mail::answer::{DeferralCause, Subject};
use holdfast_mail::{Address, BodyRef, Domain, Envelope, MessageId, Recipient, ReversePath};
use holdfast_smtp::client::{RecipientResult, SmtpResult};
use holdfast_system::spawn;

use super::target::{Destination, Purpose};
use crate::smtp_io::client::Connection;

/// The primary's answers about `address` and `also`.
pub fn ask(
    destination: &Destination,
    address: Address,
    also: Option<Address>,
    opening_wait_max: Duration,
) -> BoxFuture<'_, Result<(RecipientResult, Option<RecipientResult>), String>> {
    Box::pin(async move {
        let opened = destination.open(opening_wait_max).await;
        let connection = opened.map_err(|why| why.to_string())?;
        let addresses = [address].into_iter().chain(also).collect();
        let outcome = ask_over(connection, &destination.cluster, addresses).await?;
        let mut answers = outcome.results.into_iter();
        let first = answers.next().ok_or("the primary was not asked")?;
        Ok((first, answers.next()))
    })
}

/// The primary's answer about the domain's postmaster.
pub fn ask_for_postmaster(
    destination: &Destination,
    opening_wait_max: Duration,
) -> BoxFuture<'_, Result<RecipientResult, String>> {
    Box::pin(async move {
        let addresses = vec![postmaster(destination.domain.as_str())?];
        let opened = destination.open_for(Purpose::of_server(opening_wait_max));
        let connection = opened.await.map_err(|why| why.to_string())?;
        let mut outcome = ask_over(connection, &destination.cluster, addresses).await?;
        let answer = outcome.results.pop().filter(|_| outcome.is_sender_accepted);
        answer.ok_or_else(|| "the primary did not accept MAIL".to_owned())
    })
}

/// Whether the server accepts MAIL, and replies to RCPT for the domain's postmaster without reporting a failure of its
/// own. A proxy reports one if the server behind it is down.
pub(super) async fn is_answered(
    connection: Connection,
    cluster: &Cluster,
    domain: &Domain,
) -> bool {
    let Ok(address) = postmaster(domain.as_str()) else {
        return false;
    };
    let outcome = ask_over(connection, cluster, vec![address]).await;
    // For a reply that explains nothing, such as some greylisting, `about` is only a guess.
    let has_failed = |result: &RecipientResult| {
        result.about == Some(Subject::Server)
            && DeferralCause::classify(&result.reply) == DeferralCause::Server
    };
    outcome.is_ok_and(|it| it.is_sender_accepted && !it.results.iter().any(has_failed))
}

/// Asks about the addresses, and ends the session.
async fn ask_over(
    mut connection: Connection,
    cluster: &Cluster,
    addresses: Vec<Address>,
) -> Result<SmtpResult, String> {
    let sender = ReversePath::Mailbox(postmaster(&cluster.me().smtp_name)?);
    let recipients = addresses.into_iter().map(Recipient::new).collect();
    let outcome = connection.ask(callout_envelope(sender, recipients)).await;
    spawn(connection.quit());
    let outcome = outcome.ok_or("it ended the session")?;
    if outcome.connection_failed {
        return Err("the connection was lost".to_owned());
    }
    Ok(outcome)
}

fn postmaster(host: &str) -> Result<Address, String> {
    Address::parse(&format!("postmaster@{host}"), false).map_err(|error| error.to_string())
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
