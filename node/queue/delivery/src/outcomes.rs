//! Writes the fates of messages to the history, the counters and the log.
//!
//! The ledger announces undelivered mail and changed fates as `Effect::Ended`. Every node notes it, so any node can
//! answer a trace. Only the leader counts it, so a sum over all nodes has each message once.

use holdfast_cluster_proto::TraceEvent;
use holdfast_context::observe::activity::Bounced;
use holdfast_context::{Cluster, history};
use holdfast_ledger::query::{self, QueueEntry};
use holdfast_ledger::{
    Cause, Effect, Ended, Fate, Finished, KvError, KvRead, Seq, Silence, is_due_for_retry,
};
use holdfast_mail::{Domain, MessageId, Timestamp};
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;

use super::Counters;

pub(super) async fn follow(cluster: Cluster, counters: Counters, mut effects: Receiver<Effect>) {
    loop {
        match effects.recv().await {
            Ok(Effect::Ended { domain, mail }) => ended(&cluster, &counters, &domain, &mail),
            Ok(_) => {}
            Err(RecvError::Lagged(effects)) => tracing::warn!(
                effects,
                "this node's history and counters may lack ends of messages; `holdfast mail list --finished` has all"
            ),
            Err(RecvError::Closed) => return,
        }
    }
}

fn ended(cluster: &Cluster, counters: &Counters, domain: &Domain, mail: &Finished) {
    if let Some(missed) = mail.recipients.iter().find(|to| to.is_missed()) {
        tracing::warn!(
            msg = %mail.message, %domain, fate = %missed.fate,
            "a message expired, and its sender does not know"
        );
    }
    let is_leader = cluster.leader() == Some(cluster.me().id);
    for end in history::ends(domain, mail) {
        if is_leader {
            // This also exports a span.
            cluster.note(end);
        } else if let Some(history) = cluster.history() {
            history.note(end);
        }
    }
    if is_leader {
        count(cluster, counters, domain, &mail.recipients);
    }
}

/// The counters are of messages, however many recipients end together.
fn count(cluster: &Cluster, counters: &Counters, domain: &Domain, recipients: &[Ended]) {
    let fates = || recipients.iter().map(|to| &to.fate);
    for (of, why) in [
        (Cause::Expired, Bounced::Expired),
        (Cause::Refused, Bounced::Refused),
        (Cause::ByHand, Bounced::ByHand),
    ] {
        if fates().any(|fate| matches!(fate, Fate::Bounced { cause, .. } if *cause == of)) {
            cluster.activity().count_bounced(domain, 1, why);
        }
    }
    let may_be_forged = |why: &Silence| matches!(why, Silence::Forged | Silence::Spam);
    if fates().any(|fate| matches!(fate, Fate::Dropped { why, .. } if may_be_forged(why))) {
        counters.forged_dropped.inc();
    }
}

/// Notes recorded attempts: each message with its refused recipients. The local state must have them already.
pub(super) fn note_tried(cluster: &Cluster, domain: &Domain, tried: Vec<(MessageId, Vec<u32>)>) {
    let view = cluster.view();
    for (message, refused) in tried {
        match after_attempt(&view, domain, message, &refused) {
            Ok(Some(trace_event)) => cluster.note(trace_event),
            Ok(None) => {}
            Err(error) => {
                tracing::debug!(msg = %message, %error, "an attempt is missing from the history");
            }
        }
    }
}

/// The event after an attempt: the message is completed, or its refused recipients are kept.
fn after_attempt(
    view: &dyn KvRead,
    domain: &Domain,
    message: MessageId,
    refused: &[u32],
) -> Result<Option<TraceEvent>, KvError> {
    if !query::is_open(view, message)? {
        return Ok(Some(history::about("completed", message)));
    }
    if refused.is_empty() {
        return Ok(None);
    }
    let Some((seq, envelope)) = query::message(view, message)? else {
        return Ok(None);
    };
    let Some(row) = row_at(seq, |after| query::refused_after(view, domain, after, 1))? else {
        return Ok(None);
    };
    let kept = refused.iter().filter(|it| row.pending.contains(it));
    let kept = kept.filter_map(|it| envelope.recipients.get(*it as usize));
    let to: Vec<String> = kept.map(|to| to.address.to_string()).collect();
    let text = "the refusal does not count yet: the message is tried again, or an operator decides";
    Ok((!to.is_empty()).then(|| TraceEvent {
        to,
        domain: domain.to_string(),
        text: text.into(),
        ..history::about("kept", message)
    }))
}

/// The events of a review for those of its messages that do not end: they are tried again, or are late.
pub(super) fn of_review(
    view: &dyn KvRead,
    domain: &Domain,
    seqs: &[Seq],
    now: Timestamp,
) -> Result<Vec<TraceEvent>, KvError> {
    let policy = query::policy(view, domain)?;
    let delay = query::delay_notice(view, domain, &policy)?;
    let mut events = Vec::new();
    for seq in seqs {
        let refused = row_at(*seq, |after| query::refused_after(view, domain, after, 1))?;
        let queued = row_at(*seq, |after| query::queued(view, domain, after, 1))?;
        let Some(message) = refused.as_ref().or(queued.as_ref()).map(|row| row.message) else {
            continue;
        };
        let Some(envelope) = query::envelope(view, message)? else {
            continue;
        };
        let at = envelope.received_at;
        let is_late = delay.is_some_and(|delay| at.plus(delay) <= now);
        let again = refused.filter(|it| is_due_for_retry(policy.probation, it.retry_at, now));
        let late = queued.filter(|row| is_late && !row.delay_notified);
        for (row, kind, text) in [
            (again, "requeued", "the refused message is tried again"),
            (late, "delayed", "it is late"),
        ] {
            let goes_on =
                |row: &QueueEntry| row.expires_at(&policy, at).is_none_or(|end| end > now);
            let Some(row) = row.filter(goes_on) else {
                continue;
            };
            let to = row.pending.iter();
            let to = to.filter_map(|it| envelope.recipients.get(*it as usize));
            events.push(TraceEvent {
                at_ms: now.0,
                from: Some(envelope.reverse_path.as_str().to_owned()),
                to: to.map(|to| to.address.to_string()).collect(),
                domain: domain.to_string(),
                text: text.into(),
                ..history::about(kind, message)
            });
        }
    }
    Ok(events)
}

/// The row at `seq` in a table that `read` reads after a position.
fn row_at(
    seq: Seq,
    read: impl Fn(Option<Seq>) -> Result<Vec<QueueEntry>, KvError>,
) -> Result<Option<QueueEntry>, KvError> {
    let rows = read(seq.0.checked_sub(1).map(Seq))?;
    Ok(rows.into_iter().find(|row| row.seq == seq))
}
