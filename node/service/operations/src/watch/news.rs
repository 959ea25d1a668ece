//! Decides which changes of a domain's state become events for its customer.
//!
//! The ledger remembers what was announced, so another leader goes on where this one stops. Only the time for which
//! a problem has lasted is kept here. A new leader waits that time again.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use holdfast_cluster::random_id;
use holdfast_ledger::customers::inbox::Reading;
use holdfast_ledger::customers::notice::{Announced, Announcement, Event, EventKind};
use holdfast_ledger::{Command, KvError, KvRead, REPEAT_FACTOR, query};
use holdfast_mail::{Domain, MessageId, Timestamp, mutant};

use super::unanswered_mail::UnansweredMail;
use super::{Change, changes, outage_events};
use crate::domains::feeds::silence::FeedGap;
use crate::domains::state::{Audience, DomainState, Kind, Obstacle, Problem, stall};

const GIVE_INBOXES: &str =
    "Your users can read and answer their mail meanwhile. Give them their inboxes in the portal.";

/// A problem must last this long before it is announced.
const CONFIRMED_AFTER: Duration = Duration::from_secs(10);

/// Undelivered mail makes one event in this time at most.
const DIGEST_EVERY: Duration = Duration::from_secs(86_400);

/// Refused messages that an event counts.
const REFUSED_COUNTED_MAX: usize = 1_000;

/// The events about problems that last. Each is made once, until its problem is over.
const LASTING: [EventKind; 13] = [
    EventKind::Unprotected,
    EventKind::QuotaFull,
    EventKind::QuotaHigh,
    EventKind::ServerRefuses,
    EventKind::DeliveryStalled,
    EventKind::MailExpiring,
    EventKind::SourceFailed,
    EventKind::AddressesWait,
    EventKind::FeedFailed,
    EventKind::IssuerFailed,
    EventKind::IssuerUnused,
    EventKind::ServerMoved,
    EventKind::ListOutdated,
];

type Differences = HashMap<(Domain, EventKind), Timestamp>;

#[derive(Debug, Default)]
pub(super) struct News {
    /// Since when each problem has differed from what was announced. `before` is from the previous survey, and
    /// `differences` from the current one.
    before: Differences,
    differences: Differences,
    found: Vec<Announcement>,
    unanswered_mail: UnansweredMail,
    /// The servers whose silent feeds the current survey has found.
    silent_feeds: HashSet<String>,
    /// Pauses, changes of a primary and stalls whose time has come, refused mail to keep, and mail to queue again.
    pub(super) due: Vec<Command>,
}

impl News {
    /// Ends a survey, and returns what it has found to announce.
    pub(super) fn take(&mut self) -> Vec<Announcement> {
        self.before = std::mem::take(&mut self.differences);
        self.silent_feeds.clear();
        std::mem::take(&mut self.found)
    }

    pub(super) fn look_at(
        &mut self,
        view: &dyn KvRead,
        domain: &Domain,
        state: &DomainState,
        now: Timestamp,
    ) -> Result<(), KvError> {
        self.due
            .extend(crate::self_service::due(view, domain, state, now)?);
        self.due.extend(stall_to_record(view, domain, state, now)?);
        self.due.extend(state.keep_commands.iter().cloned());
        self.due
            .extend(self.unanswered_mail.due(view, domain, now)?);
        self.note_silent_feed(domain, state);
        let known = query::announced(view, domain)?;
        let mut new = Announcement {
            domain: domain.clone(),
            version: known.version,
            raised: known.raised().collect(),
            events: Vec::new(),
        };
        // A domain at version 0 has never had an outage, so its outages need not be read.
        if known.version > 0 {
            for outage in query::outages(view, domain)? {
                new.events
                    .extend(outage_events::due(view, domain, &outage, now)?);
            }
            let is_down = |it: &&mut Event| it.kind() == EventKind::ServerDown && it.until_ms == 0;
            if let Some(down) = new.events.iter_mut().find(is_down)
                && query::policy(view, domain)?.inboxes != Reading::Forbidden
            {
                GIVE_INBOXES.clone_into(&mut down.fix);
            }
        }
        if !state.problems.is_empty() || !new.raised.is_empty() || known.undelivered > 0 {
            let notify_after = query::policy(view, domain)?.notify_after;
            if refuses_another_backlog(state, &known) {
                new.raised.retain(|kind| *kind != EventKind::ServerRefuses);
            }
            self.of_problems(view, state, notify_after, now, &mut new)?;
            new.events.extend(digest(&known, notify_after, now));
        }
        if !new.events.is_empty() || !known.raised().eq(new.raised.iter().copied()) {
            for event in &mut new.events {
                event.id = MessageId::new(now, random_id()).to_bytes().to_vec().into();
            }
            self.found.push(new);
        }
        Ok(())
    }

    /// A feed that has stopped makes one notice, however many domains it had.
    fn note_silent_feed(&mut self, domain: &Domain, state: &DomainState) {
        for problem in &state.problems {
            if let Kind::ListOutdated { server, gap } = &problem.kind
                && *gap
                    == (FeedGap::Silent {
                        is_announced: false,
                    })
                && self.silent_feeds.insert(server.clone())
            {
                self.due.push(Command::AnnounceSilentFeed {
                    server: server.clone(),
                    domain: domain.clone(),
                });
            }
        }
    }

    fn of_problems(
        &mut self,
        view: &dyn KvRead,
        state: &DomainState,
        notify_after: Duration,
        now: Timestamp,
        new: &mut Announcement,
    ) -> Result<(), KvError> {
        let topic_of = |problem: &Problem| {
            LASTING
                .iter()
                .position(|kind| event_of(&problem.kind) == Some(*kind))
        };
        // A primary that is down is not stalled. If that restarted the wait, a flapping one would get no notice.
        let stall = (new.domain.clone(), EventKind::DeliveryStalled);
        if let Some(since) = self.before.get(&stall).filter(|_| state.down().is_some()) {
            self.differences.insert(stall, *since);
        }
        let known = (0..LASTING.len()).filter(|at| new.raised.contains(&LASTING[*at]));
        for (at, change) in changes(known, &state.problems, topic_of) {
            let kind = LASTING[at];
            let problem = match change {
                Change::Began(problem) => Some(problem),
                Change::Ended if may_be_masked(kind, state) => continue,
                Change::Ended => None,
            };
            let key = (new.domain.clone(), kind);
            let since = self.before.get(&key).copied().unwrap_or(now);
            self.differences.insert(key, since);
            let wait_max = match (kind, problem) {
                // A node may only be restarting.
                (EventKind::Unprotected, _) => notify_after,
                // When a source works again, its people follow a little later.
                (EventKind::FeedFailed, Some(_)) => notify_after,
                // Addresses wait again only when another account leaves, and that is news.
                (_, Some(_)) | (EventKind::AddressesWait, None) => {
                    CONFIRMED_AFTER.min(notify_after)
                }
                // A problem that comes and goes makes one event.
                (_, None) => notify_after * REPEAT_FACTOR,
            };
            if now.since(since) < wait_max {
                continue;
            }
            new.raised.retain(|raised| *raised != kind);
            match problem {
                Some(problem) => {
                    new.raised.push(kind);
                    let event = of_problem(view, &new.domain, state, problem, since)?;
                    new.events.push(Event {
                        kind: kind.into(),
                        ..event
                    });
                }
                None if kind == EventKind::Unprotected => new.events.push(Event {
                    kind: EventKind::Protected.into(),
                    since_ms: since.0,
                    ..Event::default()
                }),
                None => {}
            }
        }
        Ok(())
    }
}

fn event_of(problem: &Kind) -> Option<EventKind> {
    Some(match problem {
        // A new customer knows that the zone is not ready.
        Kind::Unprotected {
            was_protected: true,
            ..
        }
        | Kind::NotAccepting(Obstacle::NoRoom | Obstacle::LargeUser) => EventKind::Unprotected,
        Kind::Full { .. } | Kind::QuotaTiny => EventKind::QuotaFull,
        Kind::QuotaHigh { .. } => EventKind::QuotaHigh,
        Kind::RefusesNodes { .. } | Kind::Refused { is_retried: true } => EventKind::ServerRefuses,
        Kind::Stalled { .. } => EventKind::DeliveryStalled,
        Kind::Expiring(_) => EventKind::MailExpiring,
        Kind::SourceFailed { .. } => EventKind::SourceFailed,
        Kind::AddressesWait { .. } => EventKind::AddressesWait,
        Kind::FeedFailed { .. } => EventKind::FeedFailed,
        Kind::IssuerFailed { .. } => EventKind::IssuerFailed,
        Kind::IssuerUnused => EventKind::IssuerUnused,
        Kind::Moved { .. } => EventKind::ServerMoved,
        Kind::ListOutdated {
            gap: FeedGap::LeftFeed,
            ..
        } => EventKind::ListOutdated,
        _ => return None,
    })
}

/// An earlier alarm, perhaps a false one, must not hide that the server refuses the mail of a later outage.
fn refuses_another_backlog(state: &DomainState, known: &Announced) -> bool {
    let ended_at = state
        .refused_share
        .as_ref()
        .and_then(|it| it.backlog_ended_at);
    let mut causes = state.problems.iter().map(|it| &it.kind);
    let cause = causes.find(|kind| event_of(kind) == Some(EventKind::ServerRefuses));
    matches!(cause, Some(Kind::Refused { .. }))
        && ended_at > Some(Timestamp(known.refusals_told_ms))
}

/// Whether the problem of this event may still exist, hidden behind another problem.
fn may_be_masked(kind: EventKind, state: &DomainState) -> bool {
    match kind {
        EventKind::Unprotected => state.has(|problem| {
            matches!(
                problem,
                Kind::Unchecked { .. } | Kind::Unprotected { .. } | Kind::NotAccepting(_)
            )
        }),
        EventKind::QuotaHigh => state.is_full(),
        EventKind::FeedFailed => state.has(|it| matches!(it, Kind::SourceFailed { .. })),
        EventKind::IssuerUnused => state.has(|it| matches!(it, Kind::IssuerFailed { .. })),
        _ => false,
    }
}

fn of_problem(
    view: &dyn KvRead,
    domain: &Domain,
    state: &DomainState,
    problem: &Problem,
    seen: Timestamp,
) -> Result<Event, KvError> {
    let mut event = Event {
        since_ms: problem.since.unwrap_or(seen).0,
        queued: state.queued,
        fix: problem.kind.fix(domain, Audience::Customer),
        ..Event::default()
    };
    match &problem.kind {
        Kind::SourceFailed { why } if query::people_feeder(view, domain)?.is_some() => {
            event.reason.clone_from(why);
            event.fix += " Until then, users who leave keep their sign-in links.";
        }
        Kind::Unprotected { why, .. }
        | Kind::SourceFailed { why }
        | Kind::FeedFailed { why }
        | Kind::IssuerFailed { why } => event.reason.clone_from(why),
        Kind::AddressesWait { people } => event.people = *people,
        Kind::IssuerUnused => {}
        // Only an operator can act, and a customer can pass the command on.
        Kind::Moved { .. } | Kind::ListOutdated { .. } => {
            event.reason = problem.kind.what(seen).to_string();
            event.fix = problem.kind.fix(domain, Audience::Operator);
        }
        Kind::NotAccepting(why) => event.reason = why.to_string(),
        Kind::RefusesNodes { reply, .. } | Kind::Stalled { reply } => {
            event.reason.clone_from(reply)
        }
        Kind::QuotaHigh { percent } => event.percent = *percent,
        Kind::Expiring(soon) => (event.queued, event.until_ms) = (soon.messages, soon.first.0),
        Kind::Refused { .. } => {
            let refused = query::refused(view, domain, REFUSED_COUNTED_MAX)?;
            event.refused = refused.len().max(1) as u64;
            if let Some(share) = &state.refused_share {
                event.refused = event.refused.max(share.refused as u64);
                event.refused_senders = share.refused as u64;
                event.accepted_senders = share.accepted as u64;
            }
        }
        _ => event.percent = 100,
    }
    Ok(event)
}

/// The command that begins the outage of a primary that greets and accepts no mail.
fn stall_to_record(
    view: &dyn KvRead,
    domain: &Domain,
    state: &DomainState,
    now: Timestamp,
) -> Result<Option<Command>, KvError> {
    let stalled = state
        .problems
        .iter()
        .find_map(|problem| match &problem.kind {
            Kind::Stalled { reply } => Some((problem.since?, reply)),
            _ => None,
        });
    let Some((since, reply)) = stalled else {
        return Ok(None);
    };
    let is_due = query::domain(view, domain)?.is_some()
        && query::running_outage(view, domain)?.is_none()
        && stall::is_outage(view, domain, since, now)?
        && !mutant("stall-is-no-outage");
    Ok(is_due.then(|| Command::RecordStall {
        domain: domain.clone(),
        since_ms: since.0,
        reply: reply.clone(),
    }))
}

/// The event that sums up undelivered mail. Expired mail is announced soon. Refusals are ordinary, and wait for a day.
fn digest(known: &Announced, notify_after: Duration, now: Timestamp) -> Option<Event> {
    let wait_max = if known.expired > 0 {
        notify_after.min(DIGEST_EVERY)
    } else {
        DIGEST_EVERY
    };
    let is_due = known.undelivered > 0
        && now.since(Timestamp(known.first_undelivered_ms)) >= wait_max
        && now.since(Timestamp(known.digest_at_ms)) >= DIGEST_EVERY;
    is_due.then(|| Event {
        kind: EventKind::MailUndelivered.into(),
        since_ms: known.first_undelivered_ms,
        undelivered: known.undelivered,
        expired: known.expired,
        ..Event::default()
    })
}

#[cfg(test)]
mod tests;
