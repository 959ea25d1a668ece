//! Submits a message that a person has written in an inbox, under the same rules as SMTP submission.

use std::net::IpAddr;
use std::time::Duration;

use axum::body::Bytes;
use holdfast_cluster::acceptor::{NotAccepted, Outcome, Sender};
use holdfast_cluster::now;
use holdfast_cluster_proto::TraceEvent;
use holdfast_context::{Cluster, history};
use holdfast_inbound::submission::{self, Authorized, HEADER_BYTES_MAX, Rejected, signer};
use holdfast_inbound::{Options, is_invalid, names_another_host};
use holdfast_ledger::customers::account::Account;
use holdfast_ledger::migration::mail::names;
use holdfast_ledger::{KvError, RecipientStatus, query};
use holdfast_mail::content::trace::{Arrival, received};
use holdfast_mail::{
    Address, Authentication, Envelope, MessageId, Notify, Recipient, ReversePath, Writer,
};
use holdfast_message::Summarizer;
use holdfast_system::spawn;

use super::draft::DraftKey;

/// How long a person waits for the commit, apart from a second for each megabyte. The commit goes on afterwards.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// The size of the pieces in which the content is stored, as a client would send it.
const PIECE_BYTES: usize = 64 << 10;

pub(super) struct Written {
    /// The message counts for this account's limits.
    pub(super) account: Account,
    pub(super) inbox: Address,
    /// The sender, who gets a copy.
    pub(super) from: Address,
    /// Other inboxes read the mail for `from`.
    pub(super) is_from_shared: bool,
    /// The addresses in To and Cc.
    pub(super) disclosed: Vec<Address>,
    pub(super) blind: Vec<Address>,
    /// The message has only 7-bit lines, apart from international addresses and attached messages.
    pub(super) content: Bytes,
    /// Only one message with this key is accepted.
    pub(super) key: DraftKey,
    pub(super) client: IpAddr,
}

pub(super) enum Submitted {
    Now,
    /// Nothing was sent, because the draft has already become this message.
    Before(MessageId),
}

#[derive(Debug, thiserror::Error)]
pub(super) enum NotSent {
    #[error("{} cannot get mail: {why}", .to.to_unicode())]
    Recipient { to: Address, why: &'static str },
    #[error("{0}")]
    Rejected(#[from] Rejected),
    #[error("this server has no room for mail")]
    NoRoom,
    #[error("{0}")]
    NotSigned(signer::NotSigned),
    #[error("{0}")]
    NotAccepted(NotAccepted),
    /// The message may or may not be accepted.
    #[error("{0}")]
    Unknown(String),
    #[error("{0}")]
    Unreadable(#[from] KvError),
}

/// Returns when a quorum has the message on disk.
///
/// # Errors
/// The message is not sent, unless the error is [`NotSent::Unknown`].
pub(super) async fn submit(
    cluster: &Cluster,
    options: &Options,
    written: Written,
) -> Result<Submitted, NotSent> {
    let size = written.content.len() as u64;
    if size > options.message_bytes_max {
        return Err(Rejected::TooLarge.into());
    }
    let sender = ReversePath::Mailbox(written.from.clone());
    let authorized = Authorized::new(cluster, &written.account, &sender, Some(size))?;
    let recipients = recipients(cluster, &authorized, &written).await?;
    authorized.fits_in_an_hour(cluster, &recipients)?;
    let disclosed = recipients
        .iter()
        .take_while(|to| written.disclosed.contains(&to.address));
    let writer = Writer {
        inbox: written.inbox.clone(),
        disclosed: disclosed.count() as u32,
    };
    let Written {
        account,
        from,
        content,
        key,
        client,
        ..
    } = written;
    if !cluster.has_room() {
        return Err(NotSent::NoRoom);
    }
    // Fail at once without a quorum. An SMTP client can wait for an election, but a person would rather retry.
    if !cluster.commits() {
        return Err(NotSent::NotAccepted(NotAccepted::NotProposed(
            "no quorum of the nodes answers".to_owned(),
        )));
    }
    let mut draft = cluster.acceptor().begin();
    let beginning = &content[..content.len().min(HEADER_BYTES_MAX)];
    let end = memchr::memmem::find(beginning, b"\r\n\r\n").ok_or(Rejected::HeaderTooLong)? + 4;
    let node_names = submission::node_names(&draft, &options.name);
    // The author is always the inbox.
    let (header, _) = authorized.header(&cluster.view(), &node_names, &content[..end])?;
    let content = if header == content[..end] {
        content
    } else {
        [&header, &content[end..]].concat().into()
    };
    let signature = signer::sign(cluster, &account, content.clone()).await;
    let signature = signature.map_err(NotSent::NotSigned)?;
    let mut summarizer = Summarizer::default();
    summarizer.read(&content);

    let id = draft.id();
    let client = client.to_string();
    let line = received(&Arrival {
        client_name: None,
        helo: &options.name,
        client: &client,
        by: &options.name,
        with: "HTTPS",
        id,
        at: now(),
        only_recipient: None,
    });
    let pieces = content
        .chunks(PIECE_BYTES)
        .map(|piece| content.slice_ref(piece));
    let stored = std::iter::once(Bytes::from(line))
        .chain(pieces)
        .try_for_each(|piece| draft.write(piece));
    stored.map_err(|error| NotSent::NotAccepted(NotAccepted::NotStored(error)))?;
    let accepted = TraceEvent {
        from: Some(from.to_string()),
        to: recipients.iter().map(|to| to.address.to_string()).collect(),
        client: client.clone(),
        bytes: content.len() as u64,
        text: format!("written in the portal, in the inbox of {}", writer.inbox),
        ..history::about("accepted", id)
    };
    let has_eight_bits = !content.is_ascii();
    let is_international =
        !header.is_ascii() || recipients.iter().any(|to| !to.address.as_str().is_ascii());
    let helo = options.name.clone();
    let envelope = move |body| Envelope {
        reverse_path: ReversePath::Mailbox(from),
        received_at: now(),
        smtputf8: is_international,
        body_type: if is_international || has_eight_bits {
            holdfast_mail::BodyType::EightBitMime
        } else {
            holdfast_mail::BodyType::SevenBit
        },
        helo,
        client,
        account: Some(account.name),
        authentication: Some(Authentication::by_login()),
        summary: Some(Box::new(summarizer.finish())),
        signature,
        writer: Some(Box::new(writer)),
        ..Envelope::new(body, recipients)
    };
    // A separate task finishes the commit even if the browser disconnects, or the wait ends.
    let cluster = cluster.clone();
    let committed = spawn(async move {
        let message = draft.finish(Sender::default(), envelope).await;
        let message = message.map_err(|it| NotSent::NotAccepted(NotAccepted::NotStored(it)))?;
        match message.with_fingerprint(key.0).commit().await {
            // The receipt is never confirmed: a browser may not have got its answer, and may send the form again.
            Outcome::Accepted(receipt) if receipt.is_repeat() => {
                Ok(Submitted::Before(receipt.message()))
            }
            Outcome::Accepted(_) => {
                cluster.activity().accepted();
                cluster.note(accepted);
                Ok(Submitted::Now)
            }
            Outcome::Refused(why) => Err(NotSent::NotAccepted(why)),
            Outcome::Unknown(why) => Err(NotSent::Unknown(why)),
        }
    });
    let waited = tokio::time::timeout(WAIT_MAX + Duration::from_secs(size >> 20), committed).await;
    waited
        .map_err(|late| NotSent::Unknown(late.to_string()))?
        .map_err(|error| NotSent::Unknown(error.to_string()))?
}

/// Each address once: To and Cc, then Bcc, and then the sender for the copy.
async fn recipients(
    cluster: &Cluster,
    authorized: &Authorized,
    written: &Written,
) -> Result<Vec<Recipient>, NotSent> {
    let copy = Recipient {
        notify: Some(Notify::default()),
        ..Recipient::new(written.from.clone())
    };
    // A bounce would name a blind copy to all who share the sender's address. The writer's lists show the failure.
    let mut wanted = Vec::from_iter(written.disclosed.iter().cloned().map(Recipient::new));
    wanted.extend(written.blind.iter().map(|to| Recipient {
        notify: (written.is_from_shared && *to != written.from).then(Notify::default),
        ..Recipient::new(to.clone())
    }));
    wanted.push(copy);
    let mut all: Vec<Recipient> = Vec::new();
    for to in wanted {
        if let Some(why) = rejection(
            cluster,
            authorized,
            &to.address,
            written.content.len() as u64,
        )
        .await?
        {
            return Err(NotSent::Recipient {
                to: to.address,
                why,
            });
        }
        let address = to.address.as_str();
        let is_same = |other: &Recipient| other.address.as_str().eq_ignore_ascii_case(address);
        if !all.iter().any(is_same) {
            all.push(to);
        }
    }
    Ok(all)
}

/// Why RCPT would reject `to`, without a callout. If a server refuses the address later, the writer gets a bounce.
async fn rejection(
    cluster: &Cluster,
    authorized: &Authorized,
    to: &Address,
    size: u64,
) -> Result<Option<&'static str>, KvError> {
    let Some(domain) = to.domain().filter(|it| !is_invalid(it)) else {
        return Ok(Some("there is no such domain"));
    };
    let view = cluster.view();
    let domain = names::stored(&view, domain)?;
    let Some(record) = query::accepting_domain(&view, &domain)? else {
        return Ok(None);
    };
    if query::policy(&view, &record.name)?.suspended.is_some() {
        return Ok(Some("its domain accepts no mail at the moment"));
    }
    let is_listed = query::takes_mail_for(&view, &domain, to.local())?;
    if !is_listed && query::defers_unlisted(&view, &domain, now())? {
        return Ok(Some("it is not in its domain's list of recipients"));
    }
    // As at port 25, a cached refusal counts only with `--unlisted reject`.
    let is_refused = !query::policy(&view, &domain)?.defer_unlisted
        && query::recipient_status(&view, &domain, to.local(), now())? == RecipientStatus::Refused;
    let is_known = !names_another_host(to) && is_listed && !is_refused;
    if !is_known {
        return Ok(Some("there is no such mailbox"));
    }
    let no_room = submission::no_room(cluster, Some(authorized), &record.name, &domain, size).await;
    Ok(no_room.map(|_| "its domain has no room for it at present"))
}
