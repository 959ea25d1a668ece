//! Writes a notification as a message of the cluster.

use bytes::Bytes;
use holdfast_cluster::{BodyWriter, random_id};
use holdfast_ledger::query::PendingDsn;
use holdfast_ledger::{Command, query};
use holdfast_mail::dsn::{self, Report, Reported, Returned};
use holdfast_mail::{Envelope, MessageId, Recipient, ReversePath};

use super::BounceContext;

/// The command that accepts the notification. `None`: the notification is no longer pending.
pub(super) async fn write(
    context: &BounceContext,
    pending: &PendingDsn,
    epoch: u64,
) -> Result<Option<Command>, String> {
    let cluster = &context.cluster;
    let view = cluster.view();
    let Some(original) = query::envelope(&view, pending.about).map_err(|e| e.to_string())? else {
        return Ok(None);
    };
    let ReversePath::Mailbox(to) = &original.reverse_path else {
        return Ok(None);
    };
    let told: Vec<Reported<'_>> = pending
        .recipients
        .iter()
        .filter_map(|who| {
            Some(Reported {
                recipient: original.recipients.get(who.recipient as usize)?,
                why: who.why,
                reply: &who.reply,
                remote: (!who.remote.is_empty()).then_some(who.remote.as_str()),
                last_attempt: who.last_attempt,
                will_retry_until: pending.until,
            })
        })
        .collect();
    // A notification without the original's header is better than none.
    let wants_whole = dsn::returns_whole(pending.kind, &original);
    let beginning = match read(context, &original, wants_whole).await {
        Ok(beginning) => Some(beginning),
        Err(why) => {
            tracing::warn!(
                msg = %pending.about, %why,
                "the message cannot be read; its sender is notified without its header"
            );
            None
        }
    };
    let now = cluster.time();
    let id = MessageId::new(now, random_id());
    let reporting = &cluster.me().smtp_name;
    let report = Report {
        kind: pending.kind,
        id,
        at: now,
        reporting,
        to,
        original: &original,
        told: &told,
    };
    let whole = wants_whole && beginning.is_some();
    let returned = match &beginning {
        Some((_, is_ascii)) if whole => Returned::Whole {
            is_ascii: *is_ascii,
        },
        Some((header, _)) => Returned::Header(header),
        None => Returned::Header(&[]),
    };
    let written = dsn::write(&report, returned);
    let mut body = cluster.bodies().begin(id);
    let put = async {
        body.write(Bytes::from(written.head)).await?;
        if whole {
            copy(context, &original, &mut body).await?;
        }
        body.write(Bytes::from(written.tail)).await?;
        body.finish().await
    };
    let body = put.await.map_err(|error| error.to_string())?;
    Ok(Some(Command::Report {
        node: cluster.me().id,
        epoch,
        about: pending.about,
        kind: pending.kind,
        version: pending.version,
        envelope: Envelope {
            body_type: written.body_type,
            smtputf8: written.smtputf8,
            helo: reporting.clone(),
            ..Envelope::new(body, vec![Recipient::new(to.clone())])
        },
        merged: Vec::new(),
    }))
}

/// The beginning of the original, with its header section, and whether what was read is ASCII: of a message
/// that is returned whole, all of it.
async fn read(
    context: &BounceContext,
    original: &Envelope,
    whole: bool,
) -> Result<(Vec<u8>, bool), String> {
    let mut reader = context
        .cluster
        .bodies()
        .read(&original.body)
        .await
        .map_err(|error| error.to_string())?;
    let (mut header, mut is_ascii) = (Vec::new(), true);
    while whole || header.len() < dsn::HEADER_OCTETS_MAX {
        let Some(chunk) = reader.next().await.map_err(|error| error.to_string())? else {
            break;
        };
        is_ascii &= chunk.is_ascii();
        let room = dsn::HEADER_OCTETS_MAX - header.len();
        header.extend_from_slice(&chunk[..chunk.len().min(room)]);
    }
    Ok((header, is_ascii))
}

async fn copy(
    context: &BounceContext,
    original: &Envelope,
    to: &mut BodyWriter,
) -> std::io::Result<()> {
    let read = context.cluster.bodies().read(&original.body).await;
    let mut reader = read.map_err(std::io::Error::other)?;
    while let Some(chunk) = reader.next().await.map_err(std::io::Error::other)? {
        to.write(chunk).await?;
    }
    Ok(())
}
