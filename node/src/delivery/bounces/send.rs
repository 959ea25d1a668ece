//! Sends notifications to one domain, over one connection.
//!
//! The outcome of each is recorded before the next is sent. So only one of them may arrive twice if this node fails.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use holdfast_ledger::query::{self, QueuedDsn};
use holdfast_ledger::{Command, Reply, ReportFate, ReportOutcome, Seq};
use holdfast_mail::{Domain, Envelope};
use holdfast_proto::cluster::Happening;
use holdfast_smtp::client::{Fate, Mail, Outcome};
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::{BounceContext, route};
use crate::delivery::content::LeasedContent;
use crate::delivery::lease::Lease;
use crate::history;
use crate::primary::dial::SESSIONS_MAX;
use crate::smtp_io::client::Connection;

/// How long to try to record an outcome, even without the lease: no other node may have it yet, and a notification
/// with a recorded outcome does not arrive twice.
const RECORD_TIME_MAX: Duration = Duration::from_secs(15);
const RECORD_INTERVAL: Duration = Duration::from_millis(200);

/// A notification to be sent.
pub(super) struct OutgoingReport {
    pub(super) report: QueuedDsn,
    pub(super) envelope: Arc<Envelope>,
}

impl OutgoingReport {
    /// The outcome of an attempt. It is logged, and noted in the history of messages.
    fn outcome(
        &self,
        context: &BounceContext,
        domain: &Domain,
        fate: ReportFate,
        reply: &str,
    ) -> ReportOutcome {
        let message = self.report.message;
        let kind = match fate {
            ReportFate::Delivered => "delivered",
            ReportFate::Deferred => "deferred",
            ReportFate::Dropped => "dropped",
        };
        context.cluster.note(Happening {
            from: Some(String::new()),
            to: self
                .envelope
                .recipients
                .iter()
                .map(|to| to.address.to_string())
                .collect(),
            text: reply.to_owned(),
            domain: domain.to_string(),
            ..history::about(kind, message)
        });
        match fate {
            ReportFate::Delivered => {
                tracing::info!(msg = %message, %domain, reply, "a notification was delivered");
            }
            ReportFate::Deferred => {
                tracing::info!(msg = %message, %domain, reply, "a notification is tried again later");
            }
            ReportFate::Dropped => tracing::warn!(
                msg = %message, %domain, reply,
                "a notification was dropped: no server accepts it, and it has no sender to return it to"
            ),
        }
        ReportOutcome {
            seq: self.report.seq,
            fate,
            reply: reply.to_owned(),
        }
    }

    /// The outcome where the notification may still be delivered later: it is dropped only if its time is over.
    fn deferred(&self, context: &BounceContext, domain: &Domain, reply: &str) -> ReportOutcome {
        let fate = if self.report.give_up_at <= context.cluster.time() {
            ReportFate::Dropped
        } else {
            ReportFate::Deferred
        };
        self.outcome(context, domain, fate, reply)
    }
}

pub(super) async fn send(
    context: &BounceContext,
    lease: &Lease,
    domain: &Domain,
    reports: Vec<OutgoingReport>,
) {
    let why = match route::open(context, domain, &[]).await {
        Ok(mut connection) => {
            for report in &reports {
                // The next turn opens another connection for the others.
                if !lease.is_live() || !connection.is_ready() {
                    return;
                }
                let Some(outcome) = send_one(context, lease, domain, report, &mut connection).await
                else {
                    return;
                };
                record(context, lease, vec![outcome]).await;
            }
            connection.quit().await;
            return;
        }
        Err(why) => why,
    };
    let reply = why.to_string();
    let outcomes = reports.iter().map(|report| {
        if why.is_final() {
            report.outcome(context, domain, ReportFate::Dropped, &reply)
        } else {
            report.deferred(context, domain, &reply)
        }
    });
    record(context, lease, outcomes.collect()).await;
}

/// Records outcomes, and waits until the local state has them.
async fn record(context: &BounceContext, lease: &Lease, outcomes: Vec<ReportOutcome>) {
    let Some(last) = outcomes.last().map(|outcome| outcome.seq) else {
        return;
    };
    for outcome in &outcomes {
        match outcome.fate {
            ReportFate::Delivered => context.counters.reports_delivered.inc(),
            ReportFate::Deferred => context.counters.reports_deferred.inc(),
            ReportFate::Dropped => context.counters.reports_dropped.inc(),
        };
    }
    let command = Command::SettleReports {
        node: context.cluster.me().id,
        epoch: lease.epoch,
        outcomes,
    };
    let begin = Instant::now();
    loop {
        let why = match context.propose(command.clone()).await {
            Ok(Reply::Done) => break,
            Ok(reply) => format!("{reply:?}"),
            Err(_) if begin.elapsed() < RECORD_TIME_MAX => {
                sleep(RECORD_INTERVAL).await;
                continue;
            }
            Err(why) => why,
        };
        tracing::warn!(
            why,
            "the outcome of a notification was not recorded; it may arrive twice"
        );
        lease.lose();
        return;
    }
    let is_shown = context.await_view(|view| {
        let before = last.0.checked_sub(1).map(Seq);
        let now = context.cluster.time();
        Ok(!query::reports(view, before, 1)?
            .iter()
            .any(|report| report.seq == last && report.next_at <= now))
    });
    if !is_shown.await {
        // The next turn would find it due, and send it again.
        lease.lose();
    }
}

/// `None`: the session ended before it was tried. A notification that is deferred goes to the next host, and so do
/// those after it.
async fn send_one(
    context: &BounceContext,
    lease: &Lease,
    domain: &Domain,
    report: &OutgoingReport,
    connection: &mut Connection,
) -> Option<ReportOutcome> {
    let (mut tried, mut deferral) = (Vec::new(), None);
    let outcome = loop {
        let outcome = match offer(context, lease, report, connection).await {
            Ok(outcome) => outcome,
            Err(why) => return Some(report.deferred(context, domain, why.as_str())),
        };
        // A server that limits the rate is not asked again at once.
        if outcome.is_untried && !outcome.is_too_much() {
            return None;
        }
        tried.push(connection.address());
        let outcome = counting(deferral.take(), outcome);
        let is_deferred = outcome.results.iter().all(|it| it.fate == Fate::Deferred);
        let goes_on = is_deferred && !outcome.in_doubt && connection.has_others;
        if !goes_on || tried.len() == SESSIONS_MAX || !lease.is_live() {
            break outcome;
        }
        match route::open(context, domain, &tried).await {
            Ok(next) => drop(tokio::spawn(std::mem::replace(connection, next).quit())),
            Err(_) => break outcome,
        }
        deferral = Some(outcome);
    };
    let result = outcome.results.into_iter().next()?;
    Some(match result.fate {
        Fate::Delivered => report.outcome(context, domain, ReportFate::Delivered, &result.reply),
        Fate::Refused => report.outcome(context, domain, ReportFate::Dropped, &result.reply),
        Fate::Deferred | Fate::Known => report.deferred(context, domain, &result.reply),
    })
}

/// The node refuses what does not fit a host's extensions, without asking it. A better host that has only deferred the
/// notification may still accept it.
fn counting(deferral: Option<Outcome>, next: Outcome) -> Outcome {
    deferral.filter(|_| !next.asked).unwrap_or(next)
}

/// # Errors
/// Why nothing was sent.
async fn offer(
    context: &BounceContext,
    lease: &Lease,
    report: &OutgoingReport,
    connection: &mut Connection,
) -> Result<Outcome, String> {
    let body = context.cluster.bodies().read(&report.envelope.body).await;
    let body = body.map_err(|error| format!("its body cannot be read: {error}"))?;
    let mail = Mail {
        envelope: Arc::clone(&report.envelope),
        recipients: vec![0],
        only_ask: false,
    };
    let mut content = LeasedContent {
        before: Bytes::new(),
        body,
        lease,
        is_begun: &AtomicBool::new(false),
        moves: &Notify::new(),
    };
    let outcome = connection.deliver(mail, &mut content).await;
    let outcome = outcome.filter(|outcome| !outcome.results.is_empty());
    outcome.ok_or_else(|| "the server accepted no message".to_owned())
}

#[cfg(test)]
mod tests {
    use holdfast_smtp::client::RecipientResult;

    use super::*;

    fn outcome(fate: Fate, asked: bool) -> Outcome {
        let result = RecipientResult {
            recipient: 0,
            fate,
            about: None,
            reply: String::new(),
        };
        Outcome {
            results: vec![result],
            in_doubt: false,
            connection_failed: false,
            asked,
            is_untried: false,
        }
    }

    #[test]
    fn a_deferred_notification_is_not_dropped_because_it_does_not_fit_a_worse_host() {
        let deferred = outcome(Fate::Deferred, true);
        let (unfit, refused) = (outcome(Fate::Refused, false), outcome(Fate::Refused, true));
        assert_eq!(counting(Some(deferred.clone()), unfit.clone()), deferred);
        assert_eq!(counting(Some(deferred), refused.clone()), refused);
        assert_eq!(counting(None, unfit.clone()), unfit);
    }
}
