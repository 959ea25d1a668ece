//! Sends notifications (DSNs: bounces and delay warnings) to one domain, over one connection. `Report` in a name and
//! `QueuedDsn` both mean such a notification.
//!
//! The outcome of each is recorded before the next is sent. So only one of them may arrive twice if this node fails.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use bytes::Bytes;
use holdfast_cluster_proto::TraceEvent;
use holdfast_cluster_proto::send_reply::Outcome as Ended;
use holdfast_cluster_proto::send_request::What;
use holdfast_context::history;
use holdfast_ledger::migration::mail::names;
use holdfast_ledger::query::{self, QueuedDsn};
use holdfast_ledger::{Command, KvError, KvRead, ReportFate, ReportOutcome, Seq};
use holdfast_mail::answer::Subject;
use holdfast_mail::{Domain, Envelope, Timestamp};
use holdfast_smtp::client::{Mail, RcptStatus, SmtpResult};
use holdfast_system::spawn;
use holdfast_transport::primary::dial::SESSIONS_MAX;
use holdfast_transport::smtp_io::client::Connection;
use tokio::sync::Notify;

use super::other_nodes::{Item, Sent};
use super::receivers::Answer;
use super::turns::Attempted;
use super::{Context, route};
use crate::attempt::content::LeasedContent;
use crate::attempt::is_for_all_nodes;
use crate::lease::Lease;

const PAGE: usize = 256;

/// The number of domains that get notifications at the same time. The limit is high, because a silent server occupies a
/// task for minutes.
const DOMAINS_MAX: usize = 64;

/// The maximum number of notifications that are sent over one connection.
const PER_CONNECTION_MAX: usize = 20;

/// The maximum number of due notifications that one search reads.
const SEARCHED_MAX: usize = 4 * PAGE;

/// Notifications that are to be sent now, and where the next search resumes.
#[derive(Default)]
pub(super) struct Due {
    pub(super) by_domain: BTreeMap<Domain, Vec<OutgoingReport>>,
    pub(super) next: Option<Seq>,
}

/// Reads a part of the table from `after` on, so the notifications of a `busy` domain cannot starve the others.
pub(super) fn due(
    view: &dyn KvRead,
    after: Option<Seq>,
    busy: &BTreeSet<Domain>,
    now: Timestamp,
) -> Result<Due, KvError> {
    let mut found = BTreeMap::<_, Vec<_>>::new();
    let mut next = after;
    let mut searched = 0;
    while busy.len() + found.len() < DOMAINS_MAX && searched < SEARCHED_MAX {
        let page = query::reports(view, next, PAGE)?;
        next = page.get(PAGE - 1).map(|report| report.seq);
        // A row that is not due counts as a sixteenth towards the limit of the search. Such rows are cheap to skip, but
        // one domain may have very many.
        searched += page.len() / 16;
        for report in page.into_iter().filter(|report| report.next_at <= now) {
            searched += 1;
            let Some(envelope) = query::envelope(view, report.message)? else {
                continue;
            };
            let to = envelope
                .recipients
                .first()
                .and_then(|to| to.address.domain());
            let has_room = |to| found.contains_key(to) || busy.len() + found.len() < DOMAINS_MAX;
            let Some(domain) = to.filter(|to| !busy.contains(*to) && has_room(*to)) else {
                continue;
            };
            let reports = found.entry(domain.clone()).or_default();
            if reports.len() < PER_CONNECTION_MAX {
                let mail = Outgoing {
                    envelope: Arc::new(envelope),
                    content: None,
                };
                reports.push(OutgoingReport { report, mail });
            }
        }
        if next.is_none() {
            break;
        }
    }
    Ok(Due {
        by_domain: found,
        next,
    })
}

/// A message that the cluster has written, for one recipient.
pub(super) struct Outgoing {
    pub(super) envelope: Arc<Envelope>,
    /// `None`: the content is in the body store.
    pub(super) content: Option<Bytes>,
}

pub(super) struct OutgoingReport {
    report: QueuedDsn,
    mail: Outgoing,
}

impl OutgoingReport {
    /// The outcome of an attempt. It is logged, and noted in the history of messages.
    fn outcome(
        &self,
        context: &Context,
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
        context.cluster.note(TraceEvent {
            from: Some(String::new()),
            to: self
                .mail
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
}

pub(super) async fn send(
    context: &Context,
    lease: &Lease,
    domain: &Domain,
    reports: Vec<OutgoingReport>,
) {
    let now = context.cluster.time();
    let is_old = |outgoing: &OutgoingReport| outgoing.report.expires_at <= now;
    let mut connection = None;
    for (done, report) in reports.iter().enumerate() {
        let item = Item {
            destination: domain.to_string(),
            what: What::Report(report.report.seq.0),
            attempts: report.report.attempts,
            server: context.server_of(domain),
            is_last: reports[done..].iter().any(is_old),
        };
        let here = send_here(context, lease, domain, &report.mail, &mut connection);
        let attempted = context.by_any_node(lease, item, here).await;
        let answer = Answer::from_attempt(context, report.report.seq, domain, &attempted);
        let Attempted { sent, may_end, .. } = attempted;
        // The session has ended. The next pass opens a new connection for the remaining notifications.
        let Some(fate) = sent.fate() else { return };
        let is_about_all = sent.outcome == Ended::Unreached;
        let concerned = &reports[done..if is_about_all {
            reports.len()
        } else {
            done + 1
        }];
        let outcomes = concerned.iter();
        let outcomes = outcomes.map(|outgoing| {
            let is_expired = fate == ReportFate::Deferred && may_end && is_old(outgoing);
            outgoing.outcome(
                context,
                domain,
                if is_expired {
                    ReportFate::Dropped
                } else {
                    fate
                },
                &sent.reply,
            )
        });
        record(context, lease, outcomes.collect()).await;
        match answer {
            Ok(Some(answer)) => answer.record(context).await,
            Ok(None) => {}
            Err(error) => tracing::error!(%error, "the answers to bounces cannot be read"),
        }
        if is_about_all {
            return;
        }
    }
    if let Some(connection) = connection {
        connection.quit().await;
    }
}

/// Tries one notification for the node that has the lease. `None`: there is no such notification.
pub(super) async fn for_holder(
    context: &Context,
    lease: &Lease,
    seq: Seq,
) -> Result<Option<Sent>, KvError> {
    let envelope = {
        let view = context.cluster.view();
        let report = query::reports(&view, seq.0.checked_sub(1).map(Seq), 1)?.pop();
        match report.filter(|it| it.seq == seq) {
            Some(report) => query::envelope(&view, report.message)?,
            None => None,
        }
    };
    let domain = |it: &Envelope| it.recipients.first()?.address.domain().cloned();
    let Some((domain, envelope)) = envelope.as_ref().and_then(domain).zip(envelope) else {
        return Ok(None);
    };
    let mail = Outgoing {
        envelope: Arc::new(envelope),
        content: None,
    };
    Ok(Some(send_alone(context, lease, &domain, &mail).await))
}

/// Sends one mail over a connection of its own.
pub(super) async fn send_alone(
    context: &Context,
    lease: &Lease,
    domain: &Domain,
    mail: &Outgoing,
) -> Sent {
    let mut connection = None;
    let sent = send_here(context, lease, domain, mail, &mut connection).await;
    if let Some(connection) = connection {
        spawn(connection.quit());
    }
    match sent.fate() {
        Some(_) => sent,
        None => Sent::new(Ended::Unreached, "its server closed the connection"),
    }
}

/// Sends one mail from this node. It opens a connection if there is none yet.
async fn send_here(
    context: &Context,
    lease: &Lease,
    domain: &Domain,
    mail: &Outgoing,
    connection: &mut Option<Connection>,
) -> Sent {
    match query::is_for_former_owner(&context.cluster.view(), &mail.envelope) {
        Ok(false) => {}
        Ok(true) => return Sent::new(Ended::Dropped, "the domain has a new owner"),
        Err(error) => return Sent::new(Ended::Deferred, error),
    }
    let connection = match connection {
        Some(connection) => connection,
        None => match route::open(context, domain, &[]).await {
            Ok(opened) => connection.insert(opened),
            Err(why) => return Sent::new(why.outcome(), why),
        },
    };
    let sent = if connection.is_ready() {
        send_one(context, lease, domain, mail, connection).await
    } else {
        None
    };
    sent.unwrap_or_else(|| Sent::new(Ended::NotTried, ""))
}

/// Records outcomes, and waits until the local state has them.
async fn record(context: &Context, lease: &Lease, outcomes: Vec<ReportOutcome>) {
    let Some(last) = outcomes.last().map(|outcome| outcome.seq) else {
        return;
    };
    for outcome in &outcomes {
        match outcome.fate {
            ReportFate::Delivered => context.settings.counters.reports_delivered.inc(),
            ReportFate::Deferred => context.settings.counters.reports_deferred.inc(),
            ReportFate::Dropped => context.settings.counters.reports_dropped.inc(),
        };
    }
    let command = Command::SettleReports {
        node: context.cluster.me().id,
        epoch: lease.epoch,
        outcomes,
    };
    let is_shown = |view: &dyn KvRead| {
        let first = query::reports(view, last.0.checked_sub(1).map(Seq), 1)?.pop();
        Ok(first.is_none_or(|it| it.seq != last || it.next_at > context.cluster.time()))
    };
    context.record(lease, command, is_shown).await;
}

/// `None`: the session ended first. After a deferral, `connection` is replaced by one to the next host.
async fn send_one(
    context: &Context,
    lease: &Lease,
    domain: &Domain,
    mail: &Outgoing,
    connection: &mut Connection,
) -> Option<Sent> {
    let mut tried = Vec::new();
    let mut deferral = None;
    let outcome = loop {
        let outcome = match offer(context, lease, domain, mail, connection).await {
            Ok(outcome) => outcome,
            Err(why) => return Some(Sent::new(Ended::Deferred, why)),
        };
        // A server that limits the rate is not asked again at once.
        if outcome.is_untried && !outcome.is_rate_limited() {
            return None;
        }
        tried.push(connection.address());
        let outcome = effective_outcome(deferral.take(), outcome);
        let is_deferred = outcome
            .results
            .iter()
            .all(|it| it.fate == RcptStatus::Deferred);
        let goes_on = is_deferred && !outcome.in_doubt && connection.has_others;
        if !goes_on || tried.len() == SESSIONS_MAX || !lease.is_live() {
            break outcome;
        }
        match route::open(context, domain, &tried).await {
            Ok(next) => drop(spawn(std::mem::replace(connection, next).quit())),
            Err(_) => break outcome,
        }
        deferral = Some(outcome);
    };
    let result = outcome.results.into_iter().next()?;
    let ended = match (result.fate, result.about) {
        (RcptStatus::Delivered, _) => Ended::Delivered,
        (RcptStatus::Refused, _) if is_for_all_nodes(&result) => Ended::Dropped,
        (RcptStatus::Refused, _) => Ended::Refused,
        _ if outcome.in_doubt => Ended::InDoubt,
        (_, Some(Subject::Us(_))) => Ended::RefusedNode,
        (_, Some(Subject::Server | Subject::Rate)) if result.reply.starts_with('5') => {
            Ended::RefusedNode
        }
        (_, None) if outcome.connection_failed => Ended::Cut,
        (RcptStatus::Deferred | RcptStatus::Known, _) => Ended::Deferred,
    };
    Some(Sent::new(ended, result.reply))
}

/// The outcome that counts. A deferral by the preferred host wins if the next host was not even asked, as when it lacks
/// an extension.
fn effective_outcome(deferral: Option<SmtpResult>, next: SmtpResult) -> SmtpResult {
    deferral.filter(|_| !next.asked).unwrap_or(next)
}

/// Runs one SMTP transaction. The error says why nothing was sent.
async fn offer(
    context: &Context,
    lease: &Lease,
    domain: &Domain,
    mail: &Outgoing,
    connection: &mut Connection,
) -> Result<SmtpResult, String> {
    let stored = names::stored(&context.cluster.view(), domain);
    let leaving = stored.and_then(|domain| context.cluster.may_leave(&domain));
    let clearance = leaving.map_err(|error| error.to_string())?.clearance();
    let clearance = clearance.ok_or("no mail goes to this domain now")?;
    let Outgoing { envelope, content } = mail;
    let mail = Mail {
        envelope: Arc::clone(envelope),
        recipients: vec![0],
        only_ask: false,
    };
    // The outbox does not remember whether an earlier session ended without a reply to this message. So it never sends
    // the content together with the commands, which could cause a duplicate at each attempt.
    connection.avoid_one_flight();
    let outcome = if content.is_some() {
        connection
            .deliver(clearance, mail, &mut content.clone())
            .await
    } else {
        let body = context.cluster.bodies().read(&envelope.body).await;
        let mut content = LeasedContent {
            before: Bytes::new(),
            body: body.map_err(|error| format!("its body cannot be read: {error}"))?,
            lease,
            is_wanted: &|| true,
            is_withdrawn: false,
            is_begun: &AtomicBool::new(false),
            progressed: &Notify::new(),
        };
        connection.deliver(clearance, mail, &mut content).await
    };
    let outcome = outcome.filter(|outcome| !outcome.results.is_empty());
    outcome.ok_or_else(|| "the server accepted no message".to_owned())
}

#[cfg(test)]
mod tests {
    use holdfast_smtp::client::RecipientResult;

    use super::*;

    fn outcome(fate: RcptStatus, asked: bool) -> SmtpResult {
        let result = RecipientResult {
            recipient: 0,
            fate,
            about: None,
            reply: String::new(),
            is_for_content: false,
        };
        SmtpResult {
            results: vec![result],
            in_doubt: false,
            connection_failed: false,
            asked,
            is_untried: false,
            is_sender_accepted: false,
        }
    }

    #[test]
    fn a_deferred_notification_is_not_dropped_because_it_does_not_fit_a_worse_host() {
        let deferred = outcome(RcptStatus::Deferred, true);
        let unfit = outcome(RcptStatus::Refused, false);
        let refused = outcome(RcptStatus::Refused, true);
        assert_eq!(
            effective_outcome(Some(deferred.clone()), unfit.clone()),
            deferred
        );
        assert_eq!(effective_outcome(Some(deferred), refused.clone()), refused);
        assert_eq!(effective_outcome(None, unfit.clone()), unfit);
    }
}
