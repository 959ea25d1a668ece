//! `holdfast mail list`.

use holdfast_admin_proto as wire;
use holdfast_cluster::{NodeReport, now};
use holdfast_context::Cluster;
use holdfast_ledger::{Content, Ended, Fate, KvError, KvRead, Policy, Silence, query};
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::Error;
use holdfast_operations::mail_search::{MailRow, Stage, State, Walk};
use holdfast_operations::whereabouts::{FailedTries, why_queued};
use holdfast_reports::ResultStream;
use holdfast_system::spawn;
use tokio::sync::mpsc;

use super::{PAGE, selection};
use crate::{Call, mail};

/// A search reports its progress after so many messages.
const PROGRESS_EVERY: u64 = 10_000;

/// What a list has besides the envelopes and the states.
#[derive(Clone, Copy)]
struct Extras {
    progress: bool,
    subjects: bool,
}

/// The selected mail of one domain or of all. In each domain, the oldest comes first.
pub(crate) async fn list(
    call: &Call,
    request: &wire::MailListRequest,
) -> Result<ResultStream<wire::Mail>, Error> {
    let cluster = call.cluster()?;
    let selected = selection::select(call, request).await?;
    let limit = match request.limit {
        0 => usize::MAX,
        limit => usize::try_from(limit).unwrap_or(usize::MAX),
    };
    let extras = Extras {
        progress: request.with_progress,
        subjects: selected.filter.with_subject,
    };
    let walk = selected.walk();
    let (out, mails) = mpsc::channel(64);
    spawn(async move {
        if let Err(error) = send(&cluster, walk, limit, extras, &out).await {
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
    extras: Extras,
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
        let mut silent_nodes = Vec::new();
        if reports.is_none() && page.iter().any(is_queued) {
            let all = reports.insert(cluster.reports_with_tries().await);
            let silent = all.iter().filter(|report| report.status.is_err());
            silent_nodes.extend(silent.map(|it| it.member.name.clone()));
        }
        let rows = &page[..page.len().min(limit)];
        limit -= rows.len();
        for rows in rows.chunk_by(|a, b| a.domain == b.domain) {
            let reports = reports.as_deref().unwrap_or_default();
            let queue = Queue::read(&cluster.view(), &rows[0].domain, reports, cluster.time())?;
            for row in rows {
                let mut mail = row_to_wire(row, &queue);
                mail.subject = extras.subjects.then(|| row.summary().subject.clone());
                if is_queued(row) {
                    mail.silent_nodes = std::mem::take(&mut silent_nodes);
                }
                if out.send(Ok(mail)).await.is_err() {
                    return Ok(());
                }
            }
        }
        if extras.progress && walk.searched() >= reported + PROGRESS_EVERY {
            reported = walk.searched();
            let (messages, all) = walk.progress(&cluster.view())?;
            let progress = wire::Mail {
                progress: Some(wire::MailSearched { messages, all }),
                ..wire::Mail::default()
            };
            let _gone = out.send(Ok(progress)).await;
        }
    }
    Ok(())
}

fn is_queued(row: &MailRow) -> bool {
    row.state == State::Queued && row.queue_entry().is_some()
}

/// What all open rows of a domain share.
struct Queue {
    policy: Policy,
    tried: FailedTries,
    why: String,
}

impl Queue {
    fn read(
        view: &dyn KvRead,
        domain: &Domain,
        reports: &[NodeReport],
        now: Timestamp,
    ) -> Result<Self, KvError> {
        let tried = FailedTries::at_domain(reports, domain);
        Ok(Self {
            policy: query::policy(view, domain)?,
            why: why_queued(view, domain, &tried, now)?,
            tried,
        })
    }
}

fn row_to_wire(row: &MailRow, queue: &Queue) -> wire::Mail {
    let mut mail = wire::Mail {
        id: row.id.to_string(),
        domain: row.domain.to_string(),
        reverse_path: row.sender.clone(),
        author: row.author_line(),
        recipients: row.addresses().map(str::to_owned).collect(),
        bytes: row.bytes,
        received_at_ms: row.received_at.0,
        now_ms: now().0,
        state: mail::state_to_wire(row.state),
        expires_at_ms: row.expires_at(&queue.policy).map_or(0, |at| at.0),
        unnotified: row.unnotified().map(unnotified).collect(),
        fates: row.fates().map(fate).collect(),
        ..wire::Mail::default()
    };
    match &row.stage {
        Stage::Open(entry) => {
            mail.attempts = entry.attempts;
            mail.last_reply.clone_from(&entry.last_reply);
            mail.retry_at_ms = entry.retry_at.map_or(0, |at| at.0);
            mail.discard_at_ms = entry.discard_at.map_or(0, |at| at.0);
        }
        Stage::Notification(report) => {
            mail.state = "notification".into();
            mail.attempts = report.attempts;
            mail.last_reply.clone_from(&report.last_reply);
            mail.retry_at_ms = report.next_at.0;
        }
        Stage::Finished {
            content,
            listed_until,
        } => {
            let last = row.fates().max_by_key(|to| to.at);
            mail.last_reply = last.map(|to| to.reply.clone()).unwrap_or_default();
            mail.kept = Some(kept(*content, *listed_until));
        }
    }
    if is_queued(row) {
        mail.tries = queue.tried.failed;
        mail.next_try_ms = queue.tried.next_ms;
        mail.why.clone_from(&queue.why);
    }
    mail
}

pub(crate) fn unnotified((address, why): (&str, Silence)) -> wire::MailUnnotified {
    wire::MailUnnotified {
        address: address.to_owned(),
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

pub(crate) fn kept(content: Content, listed_until: Timestamp) -> wire::MailKept {
    let (content, content_until_ms) = match content {
        Content::Kept { until } => ("kept", until.0),
        Content::Removed => ("removed", 0),
        Content::Evicted => ("gave_way", 0),
    };
    wire::MailKept {
        content: content.into(),
        content_until_ms,
        listed_until_ms: listed_until.0,
    }
}
