//! Repeats sender checks that failed in the DNS when the mail arrived. Notifications wait for the result.
//!
//! Each sender domain has its own task, so a silent name server delays neither other domains nor the outbox.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use holdfast_cluster_proto::TraceEvent;
use holdfast_context::history;
use holdfast_ledger::{Command, Reply, query};
use holdfast_mail::{Domain, MessageId, Proof, Timestamp};
use holdfast_transport::sender_check;
use tokio::task::{Id, JoinSet};
use tokio::time::Instant;
use tokio_util::task::TaskTracker;

use super::Context;
use super::pending::Unchecked;

/// How long a notification waits for the DNS. After that, its sender counts as unknown.
const WAIT_MAX: Duration = Duration::from_secs(3600);

/// Domains that are checked at a time.
const DOMAINS_MAX: usize = 64;

/// Messages that one task decides.
const MESSAGES_MAX: usize = 256;

/// A task begins no further check after this time, so that a slow domain frees its slot.
const TASK_TIME_MAX: Duration = Duration::from_secs(10);

/// The back-off after a failure. It doubles with each further one.
const BACKOFF_MIN: Duration = Duration::from_secs(2);
const BACKOFF_MAX: Duration = Duration::from_secs(30);

/// How long a failure is remembered after its back-off.
const FAILURE_KEPT: Duration = Duration::from_secs(600);

#[derive(Default)]
pub(super) struct Rechecker {
    /// Each task returns whether it has decided a message.
    tasks: JoinSet<bool>,
    /// The tasks that have not ended.
    running: TaskTracker,
    busy: BTreeMap<Id, Domain>,
    failures: BTreeMap<Domain, Failures>,
}

#[derive(Clone, Copy, Default)]
struct Failures {
    count: u32,
    backoff_until: Timestamp,
}

impl Rechecker {
    pub(super) fn is_busy(&self) -> bool {
        !self.running.is_empty()
    }

    /// Starts checks for the domains that are neither busy nor in a back-off.
    pub(super) fn start(&mut self, context: &Arc<Context>, unchecked: Unchecked) {
        let now = context.cluster.time();
        self.collect(now);
        let mut due = Vec::new();
        for (domain, messages) in unchecked {
            let failures = self.failures.get(&domain).copied().unwrap_or_default();
            if failures.backoff_until <= now && !self.busy.values().any(|busy| *busy == domain) {
                due.push((failures, domain, messages));
            }
        }
        // Domains that have not failed yet come first, then those that have waited longest.
        due.sort_by_key(|(failures, ..)| failures.backoff_until);
        due.truncate(DOMAINS_MAX.saturating_sub(self.busy.len()));
        for (failures, domain, messages) in due {
            let mut messages: Vec<_> = messages.into_iter().collect();
            messages.sort_by_key(|(_, since)| *since);
            messages.truncate(MESSAGES_MAX);
            // The look-up may fail for one client address only, so start with a different message each time.
            let first = (failures.count as usize).checked_rem(messages.len());
            messages.rotate_left(first.unwrap_or(0));
            let checking = check(Arc::clone(context), messages);
            let task = self.tasks.spawn(self.running.track_future(checking));
            self.busy.insert(task.id(), domain);
        }
    }

    fn collect(&mut self, now: Timestamp) {
        while let Some(ended) = self.tasks.try_join_next_with_id() {
            let (task, has_decided) = ended.unwrap_or_else(|error| {
                tracing::error!(%error, "checking senders again failed");
                (error.id(), false)
            });
            let Some(domain) = self.busy.remove(&task) else {
                continue;
            };
            if has_decided {
                self.failures.remove(&domain);
            } else {
                let failures = self.failures.entry(domain).or_default();
                let backoff = BACKOFF_MIN.saturating_mul(2_u32.saturating_pow(failures.count));
                failures.backoff_until = now.plus(backoff.min(BACKOFF_MAX));
                failures.count = failures.count.saturating_add(1);
            }
        }
        self.failures
            .retain(|_, it| it.backoff_until.plus(FAILURE_KEPT) > now);
    }
}

/// Checks messages of one sender domain, each with the time since which it waits. Returns whether any is decided.
async fn check(context: Arc<Context>, messages: Vec<(MessageId, Timestamp)>) -> bool {
    let cluster = &context.cluster;
    let begin = Instant::now();
    let mut decided = Vec::new();
    let mut is_failing = false;
    for (message, since) in messages {
        // After one failure the domain's DNS is not asked again.
        if !is_failing {
            if begin.elapsed() > TASK_TIME_MAX {
                break;
            }
            let envelope = match query::envelope(&cluster.view(), message) {
                Ok(Some(envelope)) if envelope.proof() == Proof::DnsFailed => envelope,
                Ok(_) => continue,
                Err(error) => {
                    tracing::error!(msg = %message, %error, "an envelope cannot be read");
                    continue;
                }
            };
            match sender_check::check_again(&context.settings.resolver, &envelope).await {
                Proof::DnsFailed => is_failing = true,
                proof => decided.push((message, proof)),
            }
        }
        if is_failing && since.plus(WAIT_MAX) <= cluster.time() {
            decided.push((message, Proof::DnsFailed));
        }
    }
    let recorded = (decided.into_iter()).map(|(message, found)| record(&context, message, found));
    join_all(recorded).await.contains(&true)
}

/// Returns whether the result was committed. If not, a later search finds the message again.
async fn record(context: &Context, message: MessageId, found: Proof) -> bool {
    let (proof, text) = match found {
        Proof::Authenticated => (found, "the sender is proven"),
        Proof::Unknown => (found, "the sender is not proven"),
        Proof::Forged => (found, "the sender looks forged"),
        Proof::DnsFailed => (
            Proof::Unknown,
            "the DNS has failed for an hour, so the sender is not proven",
        ),
    };
    let at = context.cluster.time();
    match context.propose(Command::Recheck { message, proof }).await {
        Ok(Reply::Done) => {}
        other => {
            tracing::debug!(msg = %message, ?other, "the check of a sender was not recorded");
            return false;
        }
    }
    context.cluster.note(TraceEvent {
        at_ms: at.0,
        text: format!("again before a notification: {text}"),
        ..history::about("checked", message)
    });
    let is_shown = context.await_view(|view| {
        let envelope = query::envelope(view, message)?;
        Ok(envelope.is_none_or(|it| it.proof() != Proof::DnsFailed))
    });
    is_shown.await
}
