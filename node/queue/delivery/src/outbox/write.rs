//! Writes a notification as a message of the cluster.

use bytes::Bytes;
use holdfast_cluster::{BodyError, BodyWriter, random_id};
use holdfast_cluster_proto::TraceEvent;
use holdfast_context::history;
use holdfast_ledger::query::PendingDsn;
use holdfast_ledger::{Command, KvError, KvRead, query};
use holdfast_mail::dsn::merged::{self, Merged, Original};
use holdfast_mail::dsn::{self, Kind, Report, Reported, Returned, Written};
use holdfast_mail::{Address, Envelope, MessageId, Recipient, ReversePath, Timestamp};
use holdfast_message::Header;

use super::Context;
use super::pending::Notification;

/// A notification whose body is durable.
pub(super) struct Prepared {
    /// `Report`, which accepts the notification, or `WithholdReports` if the sender must not be notified.
    pub(super) command: Command,
    /// One event of the history for each original message.
    pub(super) events: Vec<TraceEvent>,
}

/// A message that its sender is to be notified about.
pub(super) struct Dsn {
    pub(super) pending: PendingDsn,
    original: Envelope,
    /// The sender's domain or address has a new owner, who must learn nothing of the message.
    is_withheld: bool,
}

/// The messages of the notification that are still pending, and due.
pub(super) fn dsns(
    view: &dyn KvRead,
    notification: &Notification,
    now: Timestamp,
) -> Result<Vec<Dsn>, KvError> {
    let mut all = Vec::new();
    for message in &notification.about {
        let pending = query::pending_dsn(view, *message, notification.kind)?;
        let pending = pending.filter(|it| it.not_before <= now);
        if let Some((pending, original)) = pending.zip(query::envelope(view, *message)?) {
            let is_withheld = query::is_from_former_owner(view, &original)?;
            all.push(Dsn {
                pending,
                original,
                is_withheld,
            });
        }
    }
    Ok(all)
}

impl Dsn {
    fn reported(&self) -> Vec<Reported<'_>> {
        let recipients = self.pending.recipients.iter();
        let reported = recipients.filter_map(|who| {
            Some(Reported {
                recipient: self.original.recipients.get(who.recipient as usize)?,
                why: who.why,
                reply: &who.reply,
                remote: (!who.remote.is_empty()).then_some(who.remote.as_str()),
                last_attempt: who.last_attempt,
                will_retry_until: self.pending.until,
            })
        });
        reported.collect()
    }

    /// Calls [`read`], with one retry. `None`: the notification goes without the original's header.
    async fn beginning(&self, context: &Context, whole: bool) -> Option<(Vec<u8>, bool)> {
        let read = match read(context, &self.original, whole).await {
            // The node has noted its bad copy, and fetches a good one for the next reader.
            Err(BodyError::Damaged(_) | BodyError::Io(_)) => {
                read(context, &self.original, whole).await
            }
            read => read,
        };
        read.inspect_err(|why| {
            tracing::warn!(
                msg = %self.pending.about, %why,
                "the message cannot be read; its sender is notified without its header"
            );
        })
        .ok()
    }
}

/// Writes one notification about `first` and `others`, which have the same sender and kind.
pub(super) async fn write(
    context: &Context,
    first: &Dsn,
    others: &[Dsn],
    epoch: u64,
) -> Result<Prepared, String> {
    let cluster = &context.cluster;
    let ReversePath::Mailbox(to) = &first.original.reverse_path else {
        return Err("the message has no sender".to_owned());
    };
    let all = || [first].into_iter().chain(others);
    let withheld = all().filter(|dsn| dsn.is_withheld);
    let messages: Vec<MessageId> = withheld.map(|dsn| dsn.pending.about).collect();
    if !messages.is_empty() {
        tracing::info!(
            msg = %first.pending.about,
            "no notification is written: the sender has left, or its domain has a new owner"
        );
        // The other messages stay pending, and the next search finds them.
        return Ok(Prepared {
            command: Command::WithholdReports { messages },
            events: Vec::new(),
        });
    }
    let now = cluster.time();
    let heading = Heading {
        kind: first.pending.kind,
        id: MessageId::new(now, random_id()),
        at: now,
        reporting: &cluster.me().smtp_name,
        to,
    };
    let (written, is_whole) = if others.is_empty() {
        single(context, heading, first).await
    } else {
        (several(context, heading, all().collect()).await, false)
    };
    let mut body = cluster.bodies().begin(heading.id);
    let put = async {
        body.write(Bytes::from(written.head))?;
        if is_whole {
            copy(context, &first.original, &mut body).await?;
        }
        body.write(Bytes::from(written.tail))?;
        body.finish().await
    };
    let body = put.await.map_err(|error| error.to_string())?;
    let version = |it: &Dsn| (it.pending.about, it.pending.version);
    Ok(Prepared {
        events: all().map(|it| event(heading, it, body.len)).collect(),
        command: Command::Report {
            node: cluster.me().id,
            epoch,
            about: first.pending.about,
            kind: heading.kind,
            version: first.pending.version,
            merged: others.iter().map(version).collect(),
            envelope: Envelope {
                body_type: written.body_type,
                smtputf8: written.smtputf8,
                helo: heading.reporting.to_owned(),
                ..Envelope::new(body, vec![Recipient::new(to.clone())])
            },
        },
    })
}

/// The fields that single and merged notifications share.
#[derive(Clone, Copy)]
struct Heading<'a> {
    kind: Kind,
    id: MessageId,
    at: Timestamp,
    reporting: &'a str,
    to: &'a Address,
}

/// Also returns whether the whole message belongs between head and tail.
async fn single(context: &Context, heading: Heading<'_>, about: &Dsn) -> (Written, bool) {
    let wants_whole = dsn::returns_whole(heading.kind, &about.original);
    let beginning = about.beginning(context, wants_whole).await;
    let returned = match &beginning {
        Some((_, is_ascii)) if wants_whole => Returned::Whole {
            is_ascii: *is_ascii,
        },
        Some((header, _)) => Returned::Header(header),
        None => Returned::Header(&[]),
    };
    let report = Report {
        kind: heading.kind,
        id: heading.id,
        at: heading.at,
        reporting: heading.reporting,
        to: heading.to,
        original: &about.original,
        recipients: &about.reported(),
    };
    let is_whole = matches!(returned, Returned::Whole { .. });
    (dsn::write(&report, returned), is_whole)
}

async fn several(context: &Context, heading: Heading<'_>, all: Vec<&Dsn>) -> Written {
    let mut names = Vec::new();
    for about in &all {
        let (header, _) = about.beginning(context, false).await.unwrap_or_default();
        let header = Header::read(&header);
        names.push((
            Some(header.subject).filter(|it| !it.is_empty()),
            header.message_id,
        ));
        // There may be hundreds of long headers, and reading a body from this disk never waits.
        tokio::task::yield_now().await;
    }
    let messages = all
        .iter()
        .zip(&names)
        .map(|(about, (subject, id))| Original {
            received_at: about.original.received_at,
            subject: subject.as_deref(),
            message_id: id.as_deref(),
            recipients: about.reported(),
        });
    merged::write(&Merged {
        kind: heading.kind,
        id: heading.id,
        at: heading.at,
        reporting: heading.reporting,
        to: heading.to,
        messages: &messages.collect::<Vec<_>>(),
    })
}

fn event(heading: Heading<'_>, about: &Dsn, bytes: u64) -> TraceEvent {
    TraceEvent {
        from: Some(ReversePath::Null.as_str().to_owned()),
        to: vec![heading.to.to_string()],
        text: match heading.kind {
            Kind::Failed => "it was not delivered",
            Kind::Delayed => "it is late",
            Kind::Relayed => "it was relayed",
        }
        .into(),
        other: about.pending.about.to_bytes().to_vec().into(),
        bytes,
        ..history::about("notified", heading.id)
    }
}

/// Returns the start of the original, and whether the bytes read are ASCII. With `whole`, all bytes are checked.
async fn read(
    context: &Context,
    original: &Envelope,
    whole: bool,
) -> Result<(Vec<u8>, bool), BodyError> {
    let mut reader = context.cluster.bodies().read(&original.body).await?;
    let mut header = Vec::new();
    let mut is_ascii = true;
    while whole || header.len() < dsn::HEADER_BYTES_MAX {
        let Some(chunk) = reader.next().await? else {
            break;
        };
        is_ascii &= chunk.is_ascii();
        let room = dsn::HEADER_BYTES_MAX - header.len();
        header.extend_from_slice(&chunk[..chunk.len().min(room)]);
    }
    Ok((header, is_ascii))
}

async fn copy(context: &Context, original: &Envelope, to: &mut BodyWriter) -> std::io::Result<()> {
    let read = context.cluster.bodies().read(&original.body).await;
    let mut reader = read.map_err(std::io::Error::other)?;
    while let Some(chunk) = reader.next().await.map_err(std::io::Error::other)? {
        to.write(chunk)?;
    }
    Ok(())
}
