//! Sends notices to their targets: mailboxes and webhooks. Each target has its own task, which keeps the order.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster_proto::send_reply::Outcome;
use holdfast_cluster_proto::send_request::{Notices, What};
use holdfast_context::Cluster;
use holdfast_ledger::customers::notice::by_server::is_grouped_by_server;
use holdfast_ledger::customers::notice::{
    Event, EventKind, NOTICE_KEPT, Target, TargetKind, shown_address,
};
use holdfast_ledger::query::{self, QueuedNotice};
use holdfast_ledger::{Command, KvError, KvRead, ReportFate, ReportOutcome};
use holdfast_mail::{Address, BodyRef, Domain, Envelope, MessageId, Recipient, Timestamp};
use tokio::time::{Instant, timeout};

use super::other_nodes::{Item, Sent, Server};
use super::repeats::{NoticeBatch, SentNews};
use super::send::{self, Outgoing};
use super::turns::Attempted;
use super::{Context, route};
use crate::lease::Lease;

/// Targets that get notices at a time. Targets that have failed before may use only half of these slots.
const TARGETS_MAX: usize = 256;

/// Targets that one search looks at.
const SEARCHED_MAX: usize = 2_048;

/// Notices that one task sends.
pub(super) const PER_TASK_MAX: usize = 500;

/// A task records its outcomes after this time. If the node fails, the unrecorded notices arrive twice.
const RECORD_AFTER: Duration = Duration::from_secs(1);

/// If more notices wait for a person, they go as one summary. A server that is down can have thousands of domains.
const SEPARATE_MAX: usize = 5;

/// The reply that the log shows for an event that needed no notice of its own.
const COUNTED: &str = "included in an earlier notice about its server";

/// The time limit for one mail, including the connection.
const MAIL_TIME_MAX: Duration = Duration::from_secs(120);

/// Events that go to one target in one mail or request.
#[derive(Clone, Copy)]
pub struct Notice<'a> {
    /// The domain that owns the target. `None`: the target is the operators'.
    pub owner: Option<&'a Domain>,
    pub target: &'a Target,
    /// Never empty.
    pub events: &'a [Event],
}

/// Renders notices as mail, and posts them to webhooks. The node passes an implementation in. It must not own a
/// [`Cluster`]: the replica keeps it for requests of other nodes, and would never be dropped.
pub trait Notifier: Send + Sync {
    /// The name of the event's kind, for the log.
    fn event_type(&self, event: &Event) -> &'static str;

    /// The notice as a whole message.
    fn write_mail<'a>(
        &'a self,
        cluster: &'a Cluster,
        notice: Notice<'a>,
    ) -> BoxFuture<'a, Result<Vec<u8>, KvError>>;

    /// Sends the notice to its webhook, and returns the outcome with the reply.
    fn post<'a>(
        &'a self,
        cluster: &'a Cluster,
        notice: Notice<'a>,
    ) -> BoxFuture<'a, Result<(Outcome, String), KvError>>;
}

/// The owner of a target, and its id.
pub(super) type Lane = (Option<Domain>, u32);

/// The first notices of the targets that are due, and where the next search resumes.
#[derive(Debug, Default)]
pub(super) struct DueNotices {
    pub(super) due: Vec<QueuedNotice>,
    pub(super) next: Option<QueuedNotice>,
}

pub(super) fn search(
    view: &dyn KvRead,
    mut after: Option<QueuedNotice>,
    busy: &BTreeSet<Lane>,
    now: Timestamp,
) -> Result<DueNotices, KvError> {
    let mut found = DueNotices::default();
    // A scan of an empty table may have to step over many deleted rows.
    if query::queued_notices(view)? == 0 {
        return Ok(found);
    }
    // The operators' targets come first, so that they hear of a mass outage however many customers wait.
    for target in query::targets(view, None)? {
        let first = query::notices(view, None, target.id, 1)?.pop();
        found
            .due
            .extend(first.filter(|it| it.next_at <= now && !busy.contains(&(None, target.id))));
    }
    let is_found =
        |due: &[QueuedNotice], first: &QueuedNotice| due.iter().any(|it| it.number == first.number);
    for _ in 0..SEARCHED_MAX {
        let running = busy.len() + found.due.len();
        if running >= TARGETS_MAX {
            break;
        }
        after = query::next_notice(view, after.as_ref())?;
        let Some(first) = &after else { break };
        let has_room = first.attempts == 0 || running < TARGETS_MAX / 2;
        let is_taken =
            busy.contains(&(first.owner.clone(), first.target)) || is_found(&found.due, first);
        if first.next_at <= now && has_room && !is_taken {
            found.due.push(first.clone());
        }
    }
    found.next = after;
    Ok(found)
}

/// The operators' targets whose notices all wait, because they repeat news about a server.
pub(super) fn with_only_repeats(
    view: &dyn KvRead,
    sent_news: &SentNews,
    now: Timestamp,
) -> Result<Vec<Lane>, KvError> {
    let mut waiting = Vec::new();
    if query::queued_notices(view)? == 0 {
        return Ok(waiting);
    }
    for target in query::targets(view, None)? {
        let first = query::notices(view, None, target.id, 1)?.pop();
        if first.is_some_and(|it| it.next_at <= now) && is_grouped_by_server(None, &target) {
            let queued = query::notices(view, None, target.id, PER_TASK_MAX)?;
            let batch = sent_news.next_batch(view, &queued, 1, now)?;
            waiting.extend(batch.is_none().then_some((None, target.id)));
        }
    }
    Ok(waiting)
}

/// Sends the first notices of one target, until one is deferred.
pub(super) async fn send(
    context: &Context,
    lease: &Lease,
    (owner, id): &Lane,
) -> Result<(), KvError> {
    let owner = owner.as_ref();
    let cluster = &context.cluster;
    let target = query::targets(&cluster.view(), owner)?
        .into_iter()
        .find(|it| it.id == *id);
    let queued = query::notices(&cluster.view(), owner, *id, PER_TASK_MAX)?;
    let Some(first) = queued.first().map(|it| (it.number, it.attempts)) else {
        return Ok(());
    };
    let drop_all = |why| {
        let dropped = |notice| outcome(notice, ReportFate::Dropped, why);
        queued.iter().map(dropped).collect()
    };
    let outcomes = match target {
        Some(target) if target.gone_at_ms == 0 => {
            attempts(context, lease, &target, &queued).await?
        }
        Some(_) => drop_all("not sent: the target has answered 410 Gone"),
        None => drop_all("the target was removed"),
    };
    if outcomes.is_empty() {
        return Ok(());
    }
    context.settings.counters.count_notices(&outcomes);
    let command = Command::SettleNotices {
        node: cluster.me().id,
        epoch: lease.epoch,
        domain: owner.cloned(),
        target: *id,
        outcomes,
    };
    let is_shown = |view: &dyn KvRead| {
        let now = query::notices(view, owner, *id, 1)?.pop();
        Ok(now.is_none_or(|now| (now.number, now.attempts) != first))
    };
    context.record(lease, command, is_shown).await;
    Ok(())
}

fn outcome(notice: &QueuedNotice, fate: ReportFate, reply: &str) -> ReportOutcome {
    ReportOutcome {
        seq: notice.number,
        fate,
        reply: reply.to_owned(),
    }
}

async fn attempts(
    context: &Context,
    lease: &Lease,
    target: &Target,
    queued: &[QueuedNotice],
) -> Result<Vec<ReportOutcome>, KvError> {
    let owner = queued[0].owner.as_ref();
    let cluster = &context.cluster;
    let mut rest = queued;
    let mut outcomes = Vec::new();
    let began = Instant::now();
    while !rest.is_empty() && lease.is_live() && began.elapsed() < RECORD_AFTER {
        let written_at = cluster.time();
        let Some(NoticeBatch { len, events, news }) = next_batch(context, target, rest)? else {
            break;
        };
        let (part, later) = rest.split_at(len);
        if events.is_empty() {
            let counted = |it| outcome(it, ReportFate::Delivered, COUNTED);
            outcomes.extend(part.iter().map(counted));
            rest = later;
            continue;
        }
        let is_old =
            |it: &&QueuedNotice| Timestamp(it.event.at_ms).plus(NOTICE_KEPT) <= cluster.time();
        let old = rest.iter().take_while(is_old).count();
        let item = Item {
            destination: destination(target),
            server: match mailbox(&target.address).filter(|_| target.kind() == TargetKind::Mail) {
                Some((domain, _)) => context.server_of(&domain),
                None => Server::Named(target.address.clone()),
            },
            what: What::Notices(Notices {
                owner: owner.map(Domain::to_string),
                target: target.id,
                first: part[0].number.0,
                count: part.len() as u32,
            }),
            attempts: part[0].attempts,
            is_last: old > 0,
        };
        let notice = Notice {
            owner,
            target,
            events: &events,
        };
        let here = attempt(context, lease, notice);
        let Attempted { sent, may_end, .. } = context.by_any_node(lease, item, here).await;
        let old = if may_end { old } else { 0 };
        let Some(fate) = sent.fate() else { break };
        let reply = for_owner(context, target, fate, sent.reply);
        let to = shown_address(target);
        let notifier = context.settings.notifier.as_ref();
        let event = notifier.map(|it| it.event_type(&events[0]));
        tracing::info!(to, event, events = events.len(), outcome = ?fate, reply, "a notice was tried");
        let outcome = |notice, fate| outcome(notice, fate, &reply);
        if fate == ReportFate::Deferred {
            outcomes.extend(
                rest[..old]
                    .iter()
                    .map(|it| outcome(it, ReportFate::Dropped)),
            );
            outcomes.extend(rest.get(old).map(|it| outcome(it, fate)));
            break;
        }
        outcomes.extend(part.iter().map(|it| outcome(it, fate)));
        // A webhook may have answered 410 Gone, which applies to the later notices too.
        if fate == ReportFate::Dropped {
            break;
        }
        context.sent_news.lock().record(target.id, news, written_at);
        rest = later;
    }
    Ok(outcomes)
}

/// The first notices of `queued` that go as one message. `None`: they wait.
fn next_batch(
    context: &Context,
    target: &Target,
    queued: &[QueuedNotice],
) -> Result<Option<NoticeBatch>, KvError> {
    let len = batch_len(target, queued);
    if is_grouped_by_server(queued[0].owner.as_ref(), target) {
        let (view, now) = (context.cluster.view(), context.cluster.time());
        return context.sent_news.lock().next_batch(&view, queued, len, now);
    }
    Ok(Some(NoticeBatch {
        len,
        events: queued[..len].iter().map(|it| it.event.clone()).collect(),
        news: Vec::new(),
    }))
}

/// Tries notices for the node that has the lease. `None`: they are not queued.
pub(super) async fn for_holder(
    context: &Context,
    lease: &Lease,
    which: &Notices,
) -> Result<Option<Sent>, KvError> {
    let owner = which.owner.as_deref().map(Domain::from_stored).transpose();
    let owner = owner.map_err(|error| KvError(error.to_string()))?;
    let owner = owner.as_ref();
    let cluster = &context.cluster;
    let targets = query::targets(&cluster.view(), owner)?;
    let queued = query::notices(&cluster.view(), owner, which.target, PER_TASK_MAX)?;
    let part = queued
        .into_iter()
        .skip_while(|it| it.number.0 != which.first);
    let events: Vec<Event> = part.take(which.count as usize).map(|it| it.event).collect();
    Ok(match targets.iter().find(|it| it.id == which.target) {
        Some(target) if !events.is_empty() => {
            let notice = Notice {
                owner,
                target,
                events: &events,
            };
            Some(attempt(context, lease, notice).await)
        }
        _ => None,
    })
}

/// The domain or host that the target's notices go to.
fn destination(target: &Target) -> String {
    let found = if target.kind() == TargetKind::Mail {
        mailbox(&target.address).map(|(domain, _)| domain.to_string())
    } else {
        let url = target.address.parse::<axum::http::Uri>().ok();
        url.and_then(|url| Some(url.host()?.to_owned()))
    };
    found.unwrap_or_default()
}

fn mailbox(address: &str) -> Option<(Domain, Address)> {
    let address = Address::from_stored(address).ok()?;
    Some((address.domain()?.clone(), address))
}

/// The reply as the target's owner may read it. One customer must not learn how another one's server is reached, or
/// which users it has.
fn for_owner(context: &Context, target: &Target, fate: ReportFate, reply: String) -> String {
    let to = mailbox(&target.address).filter(|_| target.kind() == TargetKind::Mail);
    let is_external =
        |to| route::customer(&context.cluster.view(), to).is_ok_and(|it| it.is_none());
    let Some((domain, _)) = to.as_ref().filter(|(domain, _)| !is_external(domain)) else {
        return reply;
    };
    tracing::info!(%domain, reply, "a notice was tried at a customer's server");
    let verb = if fate == ReportFate::Delivered {
        "has"
    } else {
        "has not"
    };
    format!("its server {verb} accepted it")
}

/// How many of the first notices go as one message. A JSON webhook gets each notice separately.
fn batch_len(target: &Target, queued: &[QueuedNotice]) -> usize {
    let is_summarizable =
        |it: &&QueuedNotice| !matches!(it.event.kind(), EventKind::Test | EventKind::Confirm);
    match queued.iter().take_while(is_summarizable).count() {
        many if many > SEPARATE_MAX && target.kind() != TargetKind::Json => many,
        _ => 1,
    }
}

async fn attempt(context: &Context, lease: &Lease, notice: Notice<'_>) -> Sent {
    let Some(notifier) = &context.settings.notifier else {
        return Sent::new(Outcome::Deferred, "this node sends no notices");
    };
    if notice.target.kind() != TargetKind::Mail {
        return match notifier.post(&context.cluster, notice).await {
            Ok((outcome, reply)) => Sent { outcome, reply },
            Err(error) => Sent::new(Outcome::Deferred, error),
        };
    }
    let sending = match notifier.write_mail(&context.cluster, notice).await {
        Ok(content) => mail(context, lease, &notice.target.address, content),
        Err(error) => return Sent::new(Outcome::Deferred, error),
    };
    let sent = timeout(MAIL_TIME_MAX, sending).await;
    sent.unwrap_or_else(|_| Sent::new(Outcome::InDoubt, "its server does not answer in time"))
}

/// Sends with the null sender, so that no bounce comes back.
async fn mail(context: &Context, lease: &Lease, to: &str, content: Vec<u8>) -> Sent {
    let Some((domain, to)) = mailbox(to) else {
        return Sent::new(Outcome::Dropped, "the address is not valid");
    };
    let body = BodyRef {
        id: MessageId::new(context.cluster.time(), 0),
        len: content.len() as u64,
        digest: blake3::hash(&content).into(),
    };
    let outgoing = Outgoing {
        envelope: Arc::new(Envelope::new(body, vec![Recipient::new(to)])),
        content: Some(content.into()),
    };
    send::send_alone(context, lease, &domain, &outgoing).await
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::{Counting, TestState, domain};
    use holdfast_ledger::level;

    use super::*;

    #[test]
    fn the_backlog_of_a_busy_target_costs_the_others_nothing() {
        let mut state = TestState::at_level(level::NEWEST);
        for (name, notices) in [("a.example", 20), ("b.example", 1)] {
            state.add(name);
            let target = Target {
                kind: TargetKind::Json.into(),
                ..Target::default()
            };
            let domain = Some(domain(name));
            let event = MessageId::new(state.now, 0);
            state.enter(Command::AddTarget {
                domain: domain.clone(),
                target,
                event,
            });
            for number in 0..notices {
                let domain = domain.clone();
                let event = MessageId::new(state.now, number);
                state.enter(Command::TestTarget {
                    domain,
                    target: 0,
                    event,
                });
            }
        }
        let view = Counting::new(&state.kv);
        let busy = BTreeSet::from([(Some(domain("a.example")), 0)]);
        let found = search(&view, None, &busy, state.now).unwrap();
        let owners: Vec<_> = found.due.iter().map(|it| it.owner.clone()).collect();
        assert_eq!(owners, [Some(domain("b.example"))]);
        assert!(view.rows.get() <= 4 && found.next.is_none());
    }
}
