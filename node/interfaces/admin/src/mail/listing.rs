//! `holdfast mail list`.

use holdfast_admin_proto as wire;
use holdfast_cluster::{NodeReport, now};
use holdfast_context::Cluster;
use holdfast_ledger::{Content, Ended, Fate, Finished, KvError, Silence, level, query};
use holdfast_mail::{Domain, Envelope};
use holdfast_operations::mail_search::{Found, Listed, State, Walk};
use holdfast_operations::{Error, mail_action};
use holdfast_reports::{ResultStream, status};
use holdfast_system::spawn;
use tokio::sync::mpsc;

use super::PAGE;
use crate::mail;

/// A search reports its progress after so many messages.
const PROGRESS_EVERY: u64 = 10_000;

/// The selected mail of one domain or of all. In each domain, the oldest comes first.
pub(crate) async fn list(
    cluster: Cluster,
    request: &wire::MailListRequest,
) -> Result<ResultStream<wire::Mail>, Error> {
    let only = mail::domain_filter(&cluster, &request.domain).await?;
    let limit = match request.limit {
        0 => usize::MAX,
        limit => usize::try_from(limit).unwrap_or(usize::MAX),
    };
    let wanted = mail::wanted(request)?;
    if wanted.has_finished_states() && cluster.level() < level::FATES {
        return Err(mail_action::needs_upgrade());
    }
    let walk = Walk::new(wanted, only);
    let with_progress = request.with_progress;
    let (out, mails) = mpsc::channel(64);
    spawn(async move {
        if let Err(error) = send(&cluster, walk, limit, with_progress, &out).await {
            let _gone = out.send(Err(error.into())).await;
        }
    });
    Ok(mails)
}

/// Sends up to `limit` messages. Ends when the client disconnects.
async fn send(
    cluster: &Cluster,
    mut walk: Walk,
    mut limit: usize,
    with_progress: bool,
    out: &mpsc::Sender<Result<wire::Mail, Error>>,
) -> Result<(), KvError> {
    let mut reported = 0;
    // The other nodes are asked for their delivery attempts only once, and only if a queued message is listed.
    let mut reports = None;
    // Each page has its own view, so that a slow reader keeps no old state alive.
    while limit > 0
        && !out.is_closed()
        && let Some(page) = walk.next_in(cluster, PAGE.min(limit)).await?
    {
        for found in page.into_iter().take(limit) {
            limit -= 1;
            let mut mail = found_to_wire(&found);
            if let Found::Mail {
                domain,
                mail: listed,
            } = &found
            {
                if listed.state == State::Queued && reports.is_none() {
                    let all = reports.insert(cluster.reports_with_tries().await);
                    let silent = all.iter().filter(|report| report.status.is_err());
                    mail.silent_nodes = silent.map(|it| it.member.name.clone()).collect();
                }
                let read =
                    add_retry_and_expiry(cluster, reports.as_deref(), domain, listed, &mut mail);
                if let Err(error) = read {
                    tracing::error!(%domain, "why mail waits cannot be read: {}", error.0);
                }
            }
            if out.send(Ok(mail)).await.is_err() {
                return Ok(());
            }
        }
        let (messages, all) = walk.progress(&cluster.view())?;
        if with_progress && messages >= reported + PROGRESS_EVERY {
            reported = messages;
            let progress = wire::Mail {
                progress: Some(wire::MailSearched { messages, all }),
                ..wire::Mail::default()
            };
            let _gone = out.send(Ok(progress)).await;
        }
    }
    Ok(())
}

/// Adds why a message is queued, how its primary was tried, and when the message expires.
fn add_retry_and_expiry(
    cluster: &Cluster,
    reports: Option<&[NodeReport]>,
    domain: &Domain,
    listed: &Listed,
    mail: &mut wire::Mail,
) -> Result<(), KvError> {
    let view = cluster.view();
    let end = listed.expires_at(&query::policy(&view, domain)?);
    mail.expires_at_ms = end.map_or(0, |at| at.0);
    if listed.state != State::Queued {
        return Ok(());
    }
    let tried = status::Tried::of(reports.unwrap_or_default(), domain);
    mail.tries = tried.failed;
    mail.next_try_ms = tried.next_ms;
    mail.why = tried.why;
    let reach = query::reach(&view, domain)?;
    if let Some(why) = reach.and_then(|reach| reach.down) {
        mail.why = holdfast_mail::released::down_reason(&why).cause;
    }
    Ok(())
}

fn found_to_wire(found: &Found) -> wire::Mail {
    match found {
        Found::Mail { domain, mail } => {
            let row = &mail.row;
            wire::Mail {
                recipients: mail.recipients().collect(),
                attempts: row.attempts,
                last_reply: row.last_reply.clone(),
                state: mail.state.as_str().into(),
                retry_at_ms: row.retry_at.map_or(0, |at| at.0),
                discard_at_ms: row.discard_at.map_or(0, |at| at.0),
                unnotified: mail.unnotified.iter().map(unnotified).collect(),
                ..envelope_to_wire(domain, &mail.envelope)
            }
        }
        Found::Notification {
            domain,
            report,
            envelope,
        } => wire::Mail {
            attempts: report.attempts,
            last_reply: report.last_reply.clone(),
            state: "notification".into(),
            retry_at_ms: report.next_at.0,
            ..envelope_to_wire(domain, envelope)
        },
        Found::Finished {
            domain,
            mail: listed,
        } => {
            let mail = &listed.mail;
            let all = || listed.mail.recipients.iter();
            let last = all().max_by_key(|to| to.at);
            wire::Mail {
                id: mail.message.to_string(),
                domain: domain.to_string(),
                reverse_path: mail.reverse_path.clone(),
                recipients: all().map(|to| to.address.clone()).collect(),
                bytes: mail.len,
                received_at_ms: mail.received_at.0,
                now_ms: now().0,
                last_reply: last.map(|to| to.reply.clone()).unwrap_or_default(),
                state: listed.state.as_str().into(),
                fates: all().map(fate).collect(),
                kept: Some(kept(mail)),
                ..wire::Mail::default()
            }
        }
    }
}

fn envelope_to_wire(domain: &Domain, envelope: &Envelope) -> wire::Mail {
    wire::Mail {
        id: envelope.id.to_string(),
        domain: domain.to_string(),
        reverse_path: envelope.reverse_path.as_str().into(),
        recipients: envelope
            .recipients
            .iter()
            .map(|to| to.address.to_string())
            .collect(),
        bytes: envelope.body.len,
        received_at_ms: envelope.received_at.0,
        now_ms: now().0,
        ..wire::Mail::default()
    }
}

pub(crate) fn unnotified((address, why): &(String, Silence)) -> wire::MailUnnotified {
    wire::MailUnnotified {
        address: address.clone(),
        silence: why.word().into(),
        says: why.to_string(),
    }
}

pub(crate) fn fate(to: &Ended) -> wire::MailFate {
    let mut shown = wire::MailFate {
        address: to.address.clone(),
        fate: to.fate.state().word().into(),
        missed: to.is_missed(),
        at_ms: to.at.0,
        reply: to.reply.clone(),
        says: to.fate.to_string(),
        reason: Some(to.fate.reason()),
        ..wire::MailFate::default()
    };
    match &to.fate {
        Fate::Delivered => {}
        Fate::Bounced { cause, is_notified } => {
            (shown.cause, shown.is_notified) = (cause.word().into(), *is_notified)
        }
        Fate::Dropped { cause, why } => {
            shown.cause = cause.word().into();
            shown.silence = why.word().into();
        }
        Fate::Discarded { by } => shown.by.clone_from(by),
    }
    shown
}

pub(crate) fn kept(mail: &Finished) -> wire::MailKept {
    let (content, content_until_ms) = match mail.content {
        Content::Kept { until } => ("kept", until.0),
        Content::Removed => ("removed", 0),
        Content::Evicted => ("gave_way", 0),
    };
    wire::MailKept {
        content: content.into(),
        content_until_ms,
        listed_until_ms: mail.listed_until.0,
    }
}
