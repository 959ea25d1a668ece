//! Reads the DNS of every domain: once a day, after the nodes' names have changed, and more often while it is wrong.
//!
//! Each domain ranks the nodes, and the first one checks its zone. If that node does not report in time, the next one
//! does. A good zone has its own time of day, at which its primary is also asked whether it denies relaying. So a server
//! with thousands of domains gets these sessions spread over the day.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt as _, stream};
use holdfast_context::Cluster;
use holdfast_context::rank::rank;
use holdfast_context::service::members_hash;
use holdfast_ledger::customers::notice::DOMAINS_PER_COMMAND_MAX;
use holdfast_ledger::members::drill::DRILL_DOMAIN;
use holdfast_ledger::{
    Command, KvError, KvRead, ServerPlace, Zone, ZoneCheck, ZoneRecord, level, query,
};
use holdfast_mail::checkup::{
    Evidence, MxOrder, Sts, fault_of_hosts, hosts_before_nodes, mx_order, protection,
};
use holdfast_mail::routing::sts::Mode;
use holdfast_mail::{Domain, NodeId, Timestamp};
use holdfast_net::dns::Resolver;
use holdfast_system::ticker::Ticker;
use holdfast_transport::primary::zone_requests::{CheckResult, ZoneRequests};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::PROPOSAL_TIME_MAX;
use crate::domains::check::relay_denial::{self, RelayAnswer};
use crate::domains::explain::primary_of;
use crate::domains::setup::restored;
use crate::domains::{check, moved};

const CHECK_GOOD_EVERY: Duration = Duration::from_secs(86_400);

/// A zone that is wrong or unreadable is checked again after a quarter of the age of that state, within these limits. A
/// new customer is probably editing it.
const RECHECK_MIN: Duration = Duration::from_secs(60);
const RECHECK_MAX: Duration = Duration::from_secs(6 * 3600);

/// A domain that has moved, or whose primary denies relaying, is checked again after this time.
const RECHECK_PRIMARY: Duration = Duration::from_secs(3600);

/// The time between the beginnings of two checks. Three nodes read 100,000 zones in half an hour.
const CHECK_EVERY: Duration = Duration::from_millis(50);
const CONCURRENT_CHECKS_MAX: usize = 64;
const CHECK_TIME_MAX: Duration = Duration::from_secs(30);

const BATCH_MAX: usize = 1_000;

/// In a batch of up to so many zones, the primaries are asked at any time of day.
const FEW_ZONES: usize = 16;

/// Each node waits this much longer than the node that ranks before it.
const RANK_DELAY: Duration = Duration::from_secs(60);

/// The search for due zones reads all domains. If it finds none, the next one waits this many times its duration,
/// within the limits below.
const SEARCH_DELAY_FACTOR: u32 = 50;
const SEARCH_DELAY_MIN: Duration = Duration::from_secs(2);
const SEARCH_DELAY_MAX: Duration = Duration::from_secs(60);

/// A node whose name servers are silent for so long leaves the checks to the others, and waits.
const RESOLVER_TIME_MAX: Duration = Duration::from_secs(5);
const RESOLVER_DELAY: Duration = Duration::from_secs(15);

/// A hash of the nodes' names, and the time when this node first saw it.
#[derive(Clone, Copy, Debug)]
struct Names {
    hash: u64,
    since: Timestamp,
}

pub fn run(
    cluster: Cluster,
    resolver: Arc<Resolver>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let watching = async {
            let mut known: Option<Names> = None;
            let mut ticker = Ticker::for_task("zones");
            loop {
                let hash = members_hash(&cluster.members());
                let since = cluster.time();
                let names = known
                    .filter(|it| it.hash == hash)
                    .unwrap_or(Names { hash, since });
                known = Some(names);
                let delay = check_due_zones(&cluster, &resolver, names).await;
                let delay = delay.clamp(SEARCH_DELAY_MIN, SEARCH_DELAY_MAX);
                ticker.after(sleep(delay)).await;
            }
        };
        let both = futures::future::join(watching, serve_requests(&cluster));
        stop.run_until_cancelled(both).await;
    })
}

/// Checks the zones whose records a delivery has found changed.
async fn serve_requests(cluster: &Cluster) {
    let requests = cluster.cache::<ZoneRequests>();
    loop {
        let waiting = stream::iter(requests.next().await);
        let serving =
            waiting.for_each_concurrent(CONCURRENT_CHECKS_MAX, |(domain, sessions)| async move {
                let checked =
                    check(cluster, cluster.resolver(), domain, &RelayAnswer::Unknown).await;
                let failure = checked.zone.as_ref().err().cloned();
                let result: CheckResult = match record(cluster, vec![checked]).await {
                    Ok(()) => failure.map_or(Ok(()), Err),
                    unrecorded => unrecorded,
                };
                for session in sessions {
                    // The session may have stopped waiting.
                    let _gone = session.send(result.clone());
                }
            });
        serving.await;
    }
}

/// Checks the domain now, because a person has asked. The error says why its state does not have the result.
pub(crate) async fn check_now(cluster: &Cluster, domain: &Domain) -> (RelayAnswer, CheckResult) {
    let is_judged = || -> Result<bool, KvError> {
        let view = cluster.view();
        let Some(record) = query::domain(&view, domain)? else {
            return Ok(false);
        };
        restored::leaves_zone_alone(&view, &record, cluster.time()).map(|is_left| !is_left)
    };
    if !matches!(is_judged(), Ok(true)) || !cluster.resolver().answers(RESOLVER_TIME_MAX).await {
        return (RelayAnswer::Unknown, Ok(()));
    }
    if !can_record(cluster) {
        let why = "this node has no quorum, or is behind the others".to_owned();
        return (RelayAnswer::Unknown, Err(why));
    }
    let answer = relay_denial::ask(cluster, domain).await;
    let checked = check(cluster, cluster.resolver(), domain.clone(), &answer).await;
    (answer, record(cluster, vec![checked]).await)
}

fn can_record(cluster: &Cluster) -> bool {
    cluster.has_quorum() && cluster.is_current()
}

/// Checks the zones that are due. Returns the delay until the next batch.
async fn check_due_zones(cluster: &Cluster, resolver: &Resolver, names: Names) -> Duration {
    if !can_record(cluster) {
        return Duration::ZERO;
    }
    let began = Instant::now();
    let me = cluster.me().id;
    let members = cluster.on_duty();
    let now = cluster.time();
    let due = cluster
        .read_long(move |view| due(view, me, &members, names, now))
        .await;
    let due = due.unwrap_or_else(|error| {
        tracing::error!(%error, "the zones that are due for a check cannot be read");
        Vec::new()
    });
    if due.is_empty() {
        return began.elapsed() * SEARCH_DELAY_FACTOR;
    }
    if !cluster.resolver().answers(RESOLVER_TIME_MAX).await {
        tracing::debug!("no zone is checked, because the name servers do not answer");
        return RESOLVER_DELAY;
    }
    let are_few = due.len() <= FEW_ZONES;
    let paced = stream::iter(due).then(|domain| async {
        sleep(CHECK_EVERY).await;
        domain
    });
    let checks = paced.map(|domain| periodic_check(cluster, resolver, domain, are_few));
    let mut checks = Box::pin(checks.buffer_unordered(CONCURRENT_CHECKS_MAX));
    let mut is_done = false;
    while !is_done && can_record(cluster) {
        // Results share a command, and none waits long for the others.
        let mut part = Vec::new();
        let collecting = async {
            while part.len() < DOMAINS_PER_COMMAND_MAX {
                let Some(check) = checks.next().await else {
                    return true;
                };
                part.push(check);
            }
            false
        };
        is_done = timeout(SEARCH_DELAY_MIN, collecting).await.unwrap_or(false);
        if let Err(error) = record(cluster, part).await {
            tracing::debug!(%error, "the checks of zones were not recorded");
        }
    }
    Duration::ZERO
}

async fn periodic_check(
    cluster: &Cluster,
    resolver: &Resolver,
    domain: Domain,
    are_few: bool,
) -> ZoneCheck {
    let last = query::zone(&cluster.view(), &domain).ok().flatten();
    let is_its_time = last.is_some_and(|it| daily_time(&domain, it.checked_at) <= cluster.time());
    let mut checked = check(cluster, resolver, domain, &RelayAnswer::Unknown).await;
    // The primary is asked about relaying only if the zone is right, because the domain is unprotected otherwise.
    if let Ok(zone) = &mut checked.zone
        && zone.fault.is_empty()
        && (are_few || is_its_time)
        && cluster.level() >= level::ZONE_FACTS
        && let Ok(Some(primary)) = primary_now(&cluster.view(), &checked.domain)
    {
        let answer = relay_denial::ask(cluster, &checked.domain).await;
        answer.record(primary, &zone.clone(), zone);
    }
    checked
}

async fn check(
    cluster: &Cluster,
    resolver: &Resolver,
    domain: Domain,
    answer: &RelayAnswer,
) -> ZoneCheck {
    let members = members_hash(&cluster.members());
    let evidence = timeout(
        CHECK_TIME_MAX,
        check::zone_evidence(cluster, resolver, &domain),
    )
    .await;
    let evidence = evidence.unwrap_or_else(|_| Err("the DNS does not answer in time".to_owned()));
    let zone =
        evidence.and_then(|evidence| zone_of(&cluster.view(), &evidence, answer, cluster.time()));
    ZoneCheck {
        domain,
        zone,
        members,
    }
}

/// What the cluster records about a zone.
pub(super) fn zone_of(
    view: &dyn KvRead,
    evidence: &Evidence,
    answer: &RelayAnswer,
    now: Timestamp,
) -> Result<Zone, String> {
    let found = protection(evidence)?;
    let (fault, fix) = found.fault.map(|it| (it.what, it.fix)).unwrap_or_default();
    Ok(Zone {
        nodes: found.nodes,
        fault,
        fix,
        ..further_facts(view, evidence, answer, now).map_err(|error| error.to_string())?
    })
}

/// A zone with only the facts that depend on the last check.
fn further_facts(
    view: &dyn KvRead,
    evidence: &Evidence,
    answer: &RelayAnswer,
    now: Timestamp,
) -> Result<Zone, KvError> {
    let Some(record) = query::domain(view, &evidence.domain)? else {
        return Ok(Zone::default());
    };
    let mut zone = moved::observe(evidence, query::zone_of_primary(view, &record)?);
    if query::level(view)? >= level::ZONE_FACTS {
        let before = query::zone(view, &record.name)?.and_then(|it| it.zone);
        let before = before.unwrap_or_default();
        zone.first_mx = hosts_before_nodes(evidence);
        zone.set_server_place(match mx_order(evidence) {
            MxOrder::ServerFirst => ServerPlace::BeforeNodes,
            MxOrder::NodesFirst => ServerPlace::NotBeforeNodes,
            MxOrder::NoServer => ServerPlace::Missing,
        });
        if let Some(fault) = fault_of_hosts(evidence) {
            (zone.host_fault, zone.host_fix) = (fault.what, fault.fix);
        }
        answer.record(primary_of(view, &record)?, &before, &mut zone);
        match &evidence.mta_sts {
            Sts::Policy(policy) if policy.mode == Mode::Enforce => {
                (zone.sts_hosts, zone.sts_until_ms) =
                    (policy.mx.clone(), now.plus(policy.max_age).0);
            }
            // RFC 8461 section 5.1: a cached policy applies until it expires, even if its record is gone.
            Sts::None | Sts::Unknown(_) | Sts::Unusable(_) if now.0 < before.sts_until_ms => {
                (zone.sts_hosts, zone.sts_until_ms) = (before.sts_hosts, before.sts_until_ms);
            }
            _ => {}
        }
    }
    Ok(zone)
}

fn primary_now(view: &dyn KvRead, domain: &Domain) -> Result<Option<String>, KvError> {
    let record = query::domain(view, domain)?;
    record.map(|record| primary_of(view, &record)).transpose()
}

/// The first time after `after` at which the clock shows the domain's own time of day.
fn daily_time(domain: &Domain, after: Timestamp) -> Timestamp {
    let day = CHECK_GOOD_EVERY.as_millis() as u64;
    let mut hash = [0; 8];
    let mut hasher = blake3::Hasher::new();
    hasher
        .update(domain.as_str().as_bytes())
        .finalize_xof()
        .fill(&mut hash);
    let of_day = u64::from_be_bytes(hash) % day;
    Timestamp(after.0 + day - (after.0 + day - of_day) % day)
}

async fn record(cluster: &Cluster, checks: Vec<ZoneCheck>) -> Result<(), String> {
    if checks.is_empty() {
        return Ok(());
    }
    let deadline = Instant::now() + PROPOSAL_TIME_MAX;
    let recorded = cluster.propose(Command::RecordZones { checks }, deadline);
    recorded.await.map_err(|error| error.to_string())?;
    cluster.read_barrier().await;
    Ok(())
}

/// The first domains that the node `me` checks now: its own before those of other nodes.
fn due(
    view: &dyn KvRead,
    me: NodeId,
    members: &[NodeId],
    names: Names,
    now: Timestamp,
) -> Result<Vec<Domain>, KvError> {
    let mut found = Vec::new();
    for record in query::all_domains(view) {
        let record = record?;
        if restored::leaves_zone_alone(view, &record, now)? {
            continue;
        }
        let zone = query::zone(view, &record.name)?;
        let at = match zone {
            // The check that has found the move was below feature level 11, so the mail is not kept yet.
            Some(zone) if is_unheeded_move(view, &record, &zone)? => {
                zone.checked_at.plus(SEARCH_DELAY_MIN)
            }
            Some(zone) => next_check(&record.name, &zone, names),
            None => record.created_at,
        };
        if at > now || record.name.as_str() == DRILL_DOMAIN {
            continue;
        }
        let rank = rank(&record.name, me, members).and_then(|it| u32::try_from(it).ok());
        if let Some(rank) = rank.filter(|rank| at.plus(RANK_DELAY * *rank) <= now) {
            // Within a rank, domains that were never checked come first.
            found.push((rank, at != record.created_at, at, record.name));
        }
    }
    found.sort_unstable();
    Ok(found.into_iter().take(BATCH_MAX).map(|it| it.3).collect())
}

fn is_unheeded_move(
    view: &dyn KvRead,
    record: &query::DomainRecord,
    checked: &ZoneRecord,
) -> Result<bool, KvError> {
    Ok(
        (checked.zone.as_ref()).is_some_and(|zone| !zone.moved_to.is_empty())
            && query::level(view)? >= level::ZONE_FACTS
            && query::moved_to(view, record)?.is_some()
            && query::policy(view, &record.name)?.stop.is_none(),
    )
}

fn next_check(domain: &Domain, record: &ZoneRecord, names: Names) -> Timestamp {
    let zone = record.zone.as_ref();
    let is_good = zone.is_some_and(|zone| zone.fault.is_empty());
    let daily = daily_time(domain, record.checked_at);
    let regular = if !is_good || record.error.is_some() {
        let since = if is_good {
            record.read_at
        } else {
            record.since
        };
        let delay = (record.checked_at.since(since) / 4).clamp(RECHECK_MIN, RECHECK_MAX);
        record.checked_at.plus(delay)
    } else if zone.is_some_and(|zone| !zone.moved_to.is_empty() || !zone.relay_denial.is_empty()) {
        daily.min(record.checked_at.plus(RECHECK_PRIMARY))
    } else {
        daily
    };
    if record.members == names.hash || record.error.is_some() {
        regular
    } else {
        regular.min(names.since)
    }
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::{TestState, domain};

    use super::*;

    const ME: NodeId = NodeId(1);

    #[test]
    fn a_zone_is_checked_daily_after_a_change_of_names_and_often_while_it_is_wrong() {
        let mut state = TestState::at_level(level::NEWEST);
        let start = state.now;
        let due_after = |state: &TestState, minutes: u64, hash| {
            let names = Names { hash, since: start };
            let now = start.plus(Duration::from_secs(minutes * 60));
            let due = due(&state.kv, ME, &[ME], names, now).unwrap();
            due.iter()
                .map(Domain::to_string)
                .collect::<Vec<_>>()
                .join(" ")
        };
        let wrong = Zone {
            fault: "no node".to_owned(),
            ..Zone::default()
        };
        for (name, zone) in [
            ("good", Ok(Zone::default())),
            ("silent", Err("timeout".to_owned())),
            ("wrong", Ok(wrong)),
        ] {
            state.add(name);
            assert_eq!(due_after(&state, 0, 7), name);
            let checks = vec![ZoneCheck {
                domain: domain(name),
                zone,
                members: 7,
            }];
            state.enter(Command::RecordZones { checks });
        }
        assert_eq!(due_after(&state, 1, 7), "silent wrong");
        assert_eq!(due_after(&state, 24 * 60, 7), "silent wrong good");
        assert_eq!(due_after(&state, 0, 8), "good wrong");
    }

    #[test]
    fn a_node_checks_its_own_domains_first_and_those_of_a_silent_node_a_minute_later() {
        let mut state = TestState::at_level(level::NEWEST);
        (0..600).for_each(|number| state.add(&format!("d{number}.example")));
        let members = [ME, NodeId(2)];
        let names = Names {
            hash: 0,
            since: state.now,
        };
        let due_at = |now| due(&state.kv, ME, &members, names, now).unwrap();
        let own = due_at(state.now);
        let all = due_at(state.now.plus(RANK_DELAY));
        assert!((200..400).contains(&own.len()));
        assert!(all.len() == 600 && all.starts_with(&own));
    }
}
