//! Sends notices. Each target gets its own in order, from a task of its own, so one that hangs delays no other.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use holdfast_cluster_proto::send_reply::Outcome;
use holdfast_cluster_proto::send_request::{Notices, What};
use holdfast_ledger::customers::notice::{
    Event, EventKind, NOTICE_KEPT, Target, TargetKind, shown_address,
};
use holdfast_ledger::query::{self, QueuedNotice};
use holdfast_ledger::{Command, KvError, KvRead, ReportFate, ReportOutcome};
use holdfast_mail::{Address, BodyRef, Domain, Envelope, MessageId, Recipient, Timestamp};
use holdfast_net::dns::ascii;
use holdfast_operations::notices::message::Letter;
use holdfast_operations::notices::{event_type, webhook};
use holdfast_operations::provider::brand::Branding;
use tokio::time::{Instant, timeout};

use super::other_nodes::{Item, Sent};
use super::send::{self, Outgoing};
use super::turns::Attempted;
use super::{Context, route};
use crate::lease::Lease;

/// Targets that get notices at a time. Those that have failed before leave half of the places to the others.
const TARGETS_MAX: usize = 256;

/// Targets that one search looks at.
const SEARCHED_MAX: usize = 2_048;

/// Notices that one task sends.
const PER_TASK_MAX: usize = 500;

/// A task records its outcomes after this time. If the node fails, the unrecorded notices arrive twice.
const RECORD_AFTER: Duration = Duration::from_secs(1);

/// If more notices wait for a person, they go as one summary. A server that is down can have thousands of domains.
const SEPARATE_MAX: usize = 5;

/// For one mail, with the connection.
const MAIL_TIME_MAX: Duration = Duration::from_secs(120);

/// The owner of a target, and its id.
pub(super) type Lane = (Option<Domain>, u32);

/// The first notices of the targets that are due, and where the next search goes on.
#[derive(Debug, Default)]
pub(super) struct Found {
    pub(super) due: Vec<QueuedNotice>,
    pub(super) next: Option<QueuedNotice>,
}

pub(super) fn search(
    view: &dyn KvRead,
    mut after: Option<QueuedNotice>,
    busy: &BTreeSet<Lane>,
    now: Timestamp,
) -> Result<Found, KvError> {
    let mut found = Found::default();
    // A store may have to step over every deleted row.
    if query::queued_notices(view)? == 0 {
        return Ok(found);
    }
    // The operator hears of a mass outage, however many customers wait for a place.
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
        let has_place = first.attempts == 0 || running < TARGETS_MAX / 2;
        let is_taken =
            busy.contains(&(first.owner.clone(), first.target)) || is_found(&found.due, first);
        if first.next_at <= now && has_place && !is_taken {
            found.due.push(first.clone());
        }
    }
    found.next = after;
    Ok(found)
}

/// Sends the first notices of one target, until one is deferred.
pub(super) async fn send(
    context: &Context,
    lease: &Lease,
    (owner, id): &Lane,
) -> Result<(), KvError> {
    let (owner, cluster) = (owner.as_ref(), &context.cluster);
    let target = query::targets(&cluster.view(), owner)?
        .into_iter()
        .find(|it| it.id == *id);
    let queued = query::notices(&cluster.view(), owner, *id, PER_TASK_MAX)?;
    let Some(first) = queued.first().map(|it| (it.number, it.attempts)) else {
        return Ok(());
    };
    let outcomes = match target {
        Some(target) if target.gone_at_ms == 0 => attempts(context, lease, &target, &queued).await,
        Some(_) => queued
            .iter()
            .map(|it| {
                outcome(
                    it,
                    ReportFate::Dropped,
                    "not sent: the target has answered 410 Gone",
                )
            })
            .collect(),
        None => queued
            .iter()
            .map(|it| outcome(it, ReportFate::Dropped, "the target was removed"))
            .collect(),
    };
    if outcomes.is_empty() {
        return Ok(());
    }
    context.ways.counters.count_notices(&outcomes);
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
) -> Vec<ReportOutcome> {
    let (owner, cluster) = (queued[0].owner.as_ref(), &context.cluster);
    let (mut rest, mut outcomes, began) = (queued, Vec::new(), Instant::now());
    while !rest.is_empty() && lease.is_live() && began.elapsed() < RECORD_AFTER {
        let (part, later) = rest.split_at(together(target, rest));
        let events: Vec<Event> = part.iter().map(|it| it.event.clone()).collect();
        let is_old =
            |it: &&QueuedNotice| Timestamp(it.event.at_ms).plus(NOTICE_KEPT) <= cluster.time();
        let old = rest.iter().take_while(is_old).count();
        let item = Item {
            destination: destination(target),
            server: match mailbox(&target.address).filter(|_| target.kind() == TargetKind::Mail) {
                Some((domain, _)) => context.server_of(&domain),
                None => target.address.clone(),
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
        let here = attempt(context, lease, owner, target, &events);
        let Attempted { sent, may_end } = context.by_any_node(lease, item, here).await;
        let old = if may_end { old } else { 0 };
        let Some(fate) = sent.fate() else { break };
        let reply = for_owner(context, target, fate, sent.reply);
        let (to, event) = (shown_address(target), event_type(&events[0]));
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
        // The target may be gone now.
        if fate == ReportFate::Dropped {
            break;
        }
        rest = later;
    }
    outcomes
}

/// Tries notices for the node that has the lease. `None`: they are not queued.
pub(super) async fn for_holder(
    context: &Context,
    lease: &Lease,
    which: &Notices,
) -> Result<Option<Sent>, KvError> {
    let owner = which.owner.as_deref().map(Domain::from_stored).transpose();
    let owner = owner.map_err(|error| KvError(error.to_string()))?;
    let (owner, cluster) = (owner.as_ref(), &context.cluster);
    let targets = query::targets(&cluster.view(), owner)?;
    let queued = query::notices(&cluster.view(), owner, which.target, PER_TASK_MAX)?;
    let part = queued
        .into_iter()
        .skip_while(|it| it.number.0 != which.first);
    let events: Vec<Event> = part.take(which.count as usize).map(|it| it.event).collect();
    Ok(match targets.iter().find(|it| it.id == which.target) {
        Some(target) if !events.is_empty() => {
            Some(attempt(context, lease, owner, target, &events).await)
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

/// How many of the first notices go as one message. Programs get each by itself.
fn together(target: &Target, queued: &[QueuedNotice]) -> usize {
    let is_news =
        |it: &&QueuedNotice| !matches!(it.event.kind(), EventKind::Test | EventKind::Confirm);
    match queued.iter().take_while(is_news).count() {
        many if many > SEPARATE_MAX && target.kind() != TargetKind::Json => many,
        _ => 1,
    }
}

async fn attempt(
    context: &Context,
    lease: &Lease,
    owner: Option<&Domain>,
    target: &Target,
    events: &[Event],
) -> Sent {
    let (cluster, portal) = (&context.cluster, context.ways.portal.as_deref());
    let head = match Branding::read(&cluster.view()) {
        Ok(head) => head,
        Err(error) => return Sent::new(Outcome::Deferred, error),
    };
    if target.kind() != TargetKind::Mail {
        let (outcome, reply) = webhook::send(
            cluster,
            &context.ways.resolver,
            (owner, target),
            events,
            (portal, &head.brand),
        )
        .await;
        return Sent { outcome, reply };
    }
    let first = cluster.members().into_iter().min_by_key(|it| it.id);
    let letter = Letter {
        events,
        owner,
        target,
        node: &ascii(&cluster.me().smtp_name),
        cluster: &ascii(&first.as_ref().unwrap_or(cluster.me()).smtp_name),
        portal,
        head: &head,
    };
    let sent = timeout(
        MAIL_TIME_MAX,
        mail(context, lease, &target.address, letter.write()),
    )
    .await;
    sent.unwrap_or_else(|_| Sent::new(Outcome::InDoubt, "its server does not answer in time"))
}

/// From the null sender, so that nothing comes back.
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
            let (domain, event) = (Some(domain(name)), MessageId::new(state.now, 0));
            state.enter(Command::AddTarget {
                domain: domain.clone(),
                target,
                event,
            });
            for number in 0..notices {
                let (domain, event) = (domain.clone(), MessageId::new(state.now, number));
                state.enter(Command::TestTarget {
                    domain,
                    target: 0,
                    event,
                });
            }
        }
        let (view, busy) = (
            Counting::new(&state.kv),
            BTreeSet::from([(Some(domain("a.example")), 0)]),
        );
        let found = search(&view, None, &busy, state.now).unwrap();
        let owners: Vec<_> = found.due.iter().map(|it| it.owner.clone()).collect();
        assert_eq!(owners, [Some(domain("b.example"))]);
        assert!(view.rows.get() <= 4 && found.next.is_none());
    }
}
