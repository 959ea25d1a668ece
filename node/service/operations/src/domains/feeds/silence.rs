//! Notices a recipient list that its feed no longer updates. In an outage, each newer mailbox would get 451.

use std::time::Duration;

use holdfast_ledger::customers::feed::{FEED_RUNS_KEPT, FedListRow, FeedRow};
use holdfast_ledger::query::{self, DomainRecord};
use holdfast_ledger::{KvError, KvRead, Policy};
use holdfast_mail::{Domain, Timestamp};

use crate::domains::explain::primary_text;
use crate::domains::state::{Kind, Problem};

const DAY: Duration = Duration::from_secs(86_400);

/// The longest interval between two runs of a regular feed. It is eight days, so that a weekly feed counts as regular.
const INTERVAL_MAX: Duration = Duration::from_secs(8 * 86_400);

/// How often the time of an unchanged list is recorded.
const RECORD_EVERY: Duration = Duration::from_secs(3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum FeedState {
    Regular,
    /// The feed has not run often enough to expect it again.
    Irregular,
    Silent,
    Ended,
}

/// Why no feed updates a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FeedGap {
    /// The whole feed has stopped. Operators get one notice for all of its domains.
    Silent { is_announced: bool },
    /// The domain has another primary now, or the feed goes on without it.
    LeftFeed,
}

impl FeedGap {
    /// What an operator can do, without the final full stop.
    pub(crate) fn advice(self, server: &str, name: &str) -> String {
        match self {
            Self::Silent { .. } => format!(
                "Check the cron job on {server}. If its feed has ended: `holdfast domain feeds --end {server}`"
            ),
            Self::LeftFeed => format!(
                "Give it a feed or a source, or turn the list off: `holdfast domain set {name} --recipients any`. To keep \
                 the list as it is: `holdfast domain feeds --end-for {name}`"
            ),
        }
    }
}

impl FeedState {
    pub fn of(feed: &FeedRow, now: Timestamp) -> Self {
        match silent_after(feed) {
            _ if feed.runs_ms.is_empty() => Self::Ended,
            None => Self::Irregular,
            Some(limit) if now.since(Timestamp(feed.last_ms)) >= limit => Self::Silent,
            Some(_) => Self::Regular,
        }
    }
}

/// A day, or two intervals if that is longer. `None`: the feed is not regular.
fn silent_after(feed: &FeedRow) -> Option<Duration> {
    let intervals = feed.runs_ms.windows(2);
    let longest = (intervals.map(|it| Timestamp(it[1]).since(Timestamp(it[0])))).max()?;
    (feed.runs_ms.len() >= FEED_RUNS_KEPT && longest <= INTERVAL_MAX).then(|| DAY.max(longest * 2))
}

/// The feed that is expected to update the domain's list, if that list is in force.
pub(crate) fn expected_feed(
    view: &dyn KvRead,
    domain: &Domain,
    policy: &Policy,
) -> Result<Option<(FedListRow, FeedRow)>, KvError> {
    if !policy.listed_only || policy.suspended.is_some() {
        return Ok(None);
    }
    let Some(list) = query::fed_list(view, domain)? else {
        return Ok(None);
    };
    let has_source = query::source(view, domain)?.is_some();
    let feed = query::feed(view, &list.server)?;
    let feed = feed.filter(|it| it.ended_ms < list.at_ms && !has_source);
    Ok(feed.map(|feed| (list, feed)))
}

pub(crate) fn problem(
    view: &dyn KvRead,
    record: &DomainRecord,
    policy: &Policy,
    now: Timestamp,
) -> Result<Option<Problem>, KvError> {
    let Some((list, feed)) = expected_feed(view, &record.name, policy)? else {
        return Ok(None);
    };
    let (fed_at, last_run) = (Timestamp(list.at_ms), Timestamp(feed.last_ms));
    let by_mx = query::route(view, &record.name)?.by_mx;
    let has_moved = by_mx != list.by_mx || !by_mx && primary_text(&record.primary) != list.server;
    let (since, limit, gap) = if has_moved {
        let limit = silent_after(&feed).unwrap_or(DAY);
        (fed_at, Some(limit), FeedGap::LeftFeed)
    } else if last_run.since(fed_at) > RECORD_EVERY * 2 {
        (fed_at, silent_after(&feed), FeedGap::LeftFeed)
    } else {
        let is_announced = feed.is_announced;
        let since = last_run.max(fed_at);
        (since, silent_after(&feed), FeedGap::Silent { is_announced })
    };
    let server = list.server;
    let is_due = limit.is_some_and(|limit| now.since(since) >= limit);
    Ok(is_due.then_some(Problem {
        since: Some(since),
        kind: Kind::ListOutdated { server, gap },
    }))
}

/// Those of the domains whose record does not say already that `server` has fed them lately.
pub(super) fn to_record(
    view: &dyn KvRead,
    server: &str,
    domains: Vec<Domain>,
    now: Timestamp,
) -> Result<Vec<Domain>, KvError> {
    let ended_ms = query::feed(view, server)?.map_or(0, |it| it.ended_ms);
    let mut due = Vec::new();
    for domain in domains {
        let by_mx = query::route(view, &domain)?.by_mx;
        let is_recorded = query::fed_list(view, &domain)?.is_some_and(|it| {
            (it.server.as_str(), it.by_mx) == (server, by_mx)
                && it.at_ms > ended_ms
                && now.since(Timestamp(it.at_ms)) < RECORD_EVERY
        });
        due.extend((!is_recorded).then_some(domain));
    }
    Ok(due)
}

#[cfg(test)]
mod tests {
    use holdfast_fixtures::ledger::{TestState, domain};
    use holdfast_ledger::{Command, Route, level};

    use super::*;
    use crate::domains::recipients::Mode;

    const NAME: &str = "example.org";

    /// Plays steps: `N runs MINUTES apart`, with `without` for runs that lack the domain; `+HOURS`; `moves`; `ends`.
    fn gap_after(steps: &str) -> Option<FeedGap> {
        let mut ledger = TestState::at_level(level::NEWEST);
        ledger.add(NAME);
        ledger.set(NAME, Mode::Listed.change());
        let record = query::domain(&ledger.kv, &domain(NAME)).unwrap().unwrap();
        let server = || primary_text(&record.primary);
        let minutes = |text: &str| Duration::from_secs(60 * text.parse::<u64>().unwrap());
        for step in steps.split(", ") {
            match Vec::from_iter(step.split(' '))[..] {
                [runs, "runs", apart, "apart", ref without @ ..] => {
                    for _ in 0..runs.parse().unwrap() {
                        ledger.pass(minutes(apart));
                        let fed = Vec::from_iter(without.is_empty().then(|| domain(NAME)));
                        let domains = to_record(&ledger.kv, &server(), fed, ledger.now).unwrap();
                        ledger.enter(Command::RecordFedLists {
                            server: server(),
                            domains,
                        });
                        ledger.enter(Command::RecordFeedRun { server: server() });
                    }
                }
                ["moves"] => {
                    let route = Route {
                        by_mx: true,
                        ..Route::default()
                    };
                    let domain = domain(NAME);
                    ledger.enter(Command::SetRoute { domain, route });
                }
                ["ends"] => {
                    ledger.enter(Command::EndFeed { server: server() });
                }
                _ => ledger.pass(minutes(step) * 60),
            }
        }
        let policy = query::policy(&ledger.kv, &record.name).unwrap();
        let found = problem(&ledger.kv, &record, &policy, ledger.now).unwrap()?;
        match found.kind {
            Kind::ListOutdated { gap, .. } => Some(gap),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_list_is_outdated_a_day_after_its_regular_feed_has_stopped_or_its_domain_has_moved() {
        let is_announced = false;
        let (silent, left) = (FeedGap::Silent { is_announced }, FeedGap::LeftFeed);
        for (steps, expected) in [
            ("99 runs 15 apart, +23", None),
            ("99 runs 15 apart, +24", Some(silent)),
            ("3 runs 15 apart, +24", Some(silent)),
            ("20 runs 1 apart, +24", Some(silent)),
            ("99 runs 15 apart, +72, 1 runs 15 apart", None),
            // A person tries the feed, or runs it now and then.
            ("3 runs 1 apart, +999", None),
            ("5 runs 43200 apart, +9999", None),
            // A daily feed may miss one run.
            ("5 runs 1440 apart, 1 runs 5 apart, +47", None),
            ("5 runs 1440 apart, +48", Some(silent)),
            ("9 runs 15 apart, 80 runs 15 apart without", None),
            ("9 runs 15 apart, 96 runs 15 apart without", Some(left)),
            ("1 runs 15 apart, moves, +23", None),
            ("1 runs 15 apart, moves, +24", Some(left)),
            ("9 runs 15 apart, moves, 200 runs 15 apart", None),
            ("9 runs 15 apart, +24, ends", None),
            ("9 runs 15 apart, moves, ends, +24", None),
            ("9 runs 15 apart, ends, 3 runs 15 apart, +24", Some(silent)),
        ] {
            assert_eq!(gap_after(steps), expected, "{steps}");
        }
    }
}
