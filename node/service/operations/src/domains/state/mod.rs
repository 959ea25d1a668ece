//! The one state of a domain, for `status`, `domain list`, `top`, `events`, metrics, notices, portal and API.
//!
//! The state is a list of problems. What is not known is a problem too, so a domain is green only if the cluster has
//! evidence for all of this: senders find a node that takes mail, the log commits, the primary answers, a usual message
//! fits, queued mail moves, nothing waits for a person, and nothing has expired unseen.
//!
//! No interface decides a colour, a problem, or which MX records are missing (`../mx_coverage.rs`).

pub mod backlog;
mod mx_hosts;
pub mod outages;
mod preparation;
mod problem;
mod queue;
pub mod quota;
pub(crate) mod stall;
#[cfg(test)]
pub(crate) mod tests;

use std::time::Duration;

pub use holdfast_context::service::{Obstacle, Service};
use holdfast_ledger::customers::allowance::{self, Allowance};
use holdfast_ledger::customers::notice::shown_address;
use holdfast_ledger::customers::server_change;
use holdfast_ledger::query::{self, Hosts, Reach};
use holdfast_ledger::{Command, KvError, KvRead, Member, Order, Pause, Policy, ZoneRecord};
use holdfast_mail::checkup::Leaves;
use holdfast_mail::readable::span;
use holdfast_mail::{Domain, Timestamp, mutant};
use holdfast_transport::primary::health;
use holdfast_transport::primary::real_mail::RefusedShare;

use super::check::relay_denial;
use super::contract::proof;
use super::feeds::silence;
use super::mx_coverage::MxCoverage;
use super::setup::restored;
use super::{explain, moved};
use crate::mail_search::Tally;
use backlog::{COUNTED_MAX, Expiring};
pub use mx_hosts::{HostService, ServerListing};
pub(crate) use problem::addresses_wait;
pub use problem::{Audience, Colour, Kind, Problem};

/// The word for a domain without a problem.
pub const PROTECTED: &str = "protected";

/// Mail counts as waiting from this age on. Younger mail may just be passing through the cluster.
pub const QUEUED_AFTER: Duration = Duration::from_secs(15);

/// Delivery is stalled if the primary is up and accepts nothing for this long. Greylisting ends sooner.
const STALLED_AFTER: Duration = Duration::from_secs(15 * 60);

/// A zone is read every day. If that fails for so long, what it said no longer counts.
const ZONE_TRUSTED_FOR: Duration = Duration::from_secs(3 * 86_400);

/// From this use of the quota on, its owner is warned.
const QUOTA_HIGH_PERCENT: u64 = 80;

/// The most rows of one table that a check reads.
const PAGE: usize = 256;

/// The rows of outgoing mail that are read to find the oldest one that is not on hold.
const SENT_ROWS_MAX: usize = 16;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DomainState {
    /// The gravest first.
    pub problems: Vec<Problem>,
    /// A missing host is no problem: one node is enough for the state `protected`.
    pub mx: MxCoverage,
    pub queued: u64,
    /// When the oldest queued message arrived.
    pub oldest: Option<Timestamp>,
    /// The same, without the mail that a working primary refuses or defers as a matter of routine.
    pub oldest_at_risk: Option<Timestamp>,
    /// The evidence that the primary is refusing real mail.
    pub refused_share: Option<RefusedShare>,
    /// The commands that keep the refused mail of the domain and of its hosts.
    pub keep_commands: Vec<Command>,
    /// The primary has accepted mail a moment ago.
    pub is_moving: bool,
    /// How far the delivery of an outage's backlog is, while it runs.
    pub progress: Option<Progress>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// When the primary came back.
    pub since: Timestamp,
    pub delivered: u64,
    pub all: u64,
}

/// Reads the states of domains from one view.
pub struct States<'a> {
    view: &'a dyn KvRead,
    service: &'a Service,
    now: Timestamp,
    hosts: Hosts,
    /// They are read when the first domain needs them.
    members: Vec<Member>,
}

impl<'a> States<'a> {
    pub fn new(view: &'a dyn KvRead, service: &'a Service, now: Timestamp) -> Self {
        let hosts = Hosts::default();
        Self {
            view,
            service,
            now,
            hosts,
            members: Vec::new(),
        }
    }

    /// The state of a domain. A host below a domain, or an external domain, can only have problems of its queue.
    pub fn for_domain(&mut self, domain: &Domain) -> Result<DomainState, KvError> {
        let view = self.view;
        let policy = query::policy(view, domain)?;
        // A customer who fetches the mail need not be reachable.
        let is_delivered = health::leaves(&policy) == Leaves::Delivered;
        let reach = query::reach(view, domain)?;
        let down_since = reach
            .as_ref()
            .and_then(|it| it.down.is_some().then_some(it.since));
        let reach = reach.filter(|_| is_delivered);
        let mut state = DomainState::default();
        if let Some(record) = query::domain(view, domain)? {
            if let Some(obstacle) = self.service.obstacle {
                state.add(None, Kind::NotAccepting(obstacle));
            } else if let Some(share) = self.service.disk_share
                && allowance::stored(view, domain)? > share
            {
                state.add(None, Kind::NotAccepting(Obstacle::LargeUser));
            }
            for bound in Allowance::read(view, domain)?.reached(&policy, self.now) {
                state.add(None, Kind::BoundReached(bound));
            }
            let checked = query::zone(view, domain)?;
            let last_read = checked.as_ref().and_then(|it| it.zone.as_ref());
            if let Some(kind) = moved::problem(view, &record, last_read)? {
                state.add(None, kind);
            }
            if let Some(zone) = last_read {
                if self.members.is_empty() {
                    self.members = query::members(view)?;
                }
                state.mx = MxCoverage::read(view, domain, &self.members, &zone.nodes)?;
                if let Some(kind) = mx_hosts::problem(view, &record, zone)? {
                    state.add(None, kind);
                }
            }
            let denial = relay_denial::problem(view, &record, checked.as_ref())?;
            let mut zone = self.zone(checked)?.or(denial.filter(|_| is_delivered));
            if zone.is_some() && restored::leaves_zone_alone(view, &record, self.now)? {
                let why = restored::WHY.to_owned();
                zone = Some(Problem {
                    since: None,
                    kind: Kind::Unchecked { why },
                });
            }
            match zone {
                Some(problem) => state.problems.push(problem),
                // A change of the primary or of its route deletes the last result.
                None if is_delivered && reach.is_none() => state.add(None, Kind::PrimaryUnchecked),
                None => {}
            }
            self.sent_mail(domain, &mut state)?;
            self.expired_mail(domain, &mut state)?;
            self.mistaken_changes(domain, &policy, &mut state)?;
            (state.problems).extend(silence::problem(view, &record, &policy, self.now)?);
            self.preparation(domain, &policy, &mut state)?;
            if policy.suspended.is_some() {
                state.add(
                    policy.cancelled.or(policy.suspended),
                    policy.cancelled.map_or(Kind::Suspended, Kind::Cancelled),
                );
            }
            if let Some(gone) = query::targets(view, Some(domain))?
                .iter()
                .find(|it| it.gone_at_ms != 0)
            {
                let address = shown_address(gone);
                state.add(
                    Some(Timestamp(gone.gone_at_ms)),
                    Kind::TargetGone { address },
                );
            }
            if let Some(change) = server_change::waiting(view, domain)? {
                let kind = Kind::ServerChange {
                    to: explain::primary_text(&change.to),
                    account: change.account,
                    due_at: change.due_at,
                };
                state.add(Some(change.asked_at), kind);
            }
        } else if let Some(order) = query::order(view, domain)? {
            state = DomainState::of_order(view, &order)?;
        }
        if let Some(Pause { since, until, .. }) = policy.pause() {
            state.add(Some(since), Kind::Paused { until });
        }
        if let Some(Reach {
            down: Some(why),
            how,
            since,
            ..
        }) = &reach
        {
            let why = holdfast_mail::own_sentences::down_reason(why).cause;
            state.add(Some(*since), Kind::Down { how: *how, why });
        }
        let cannot_verify = down_since.is_some() || policy.signed_in_only;
        if policy.verify
            && policy.stop.is_none()
            && cannot_verify
            && !self.knows_a_recipient(domain)?
        {
            state.add(down_since, Kind::RecipientsUnknown);
        }
        self.quota(domain, &policy, &mut state)?;
        if query::counts(view, domain)?.messages > 0 {
            self.open_mail(domain, &policy, reach.as_ref(), &mut state)?;
        }
        if policy.pause().is_none() {
            self.mail_of_hosts(domain, &policy, &mut state)?;
        }
        if mutant("outage-is-green") {
            let is_outage = |kind: &Kind| matches!(kind, Kind::Down { .. } | Kind::Waiting { .. });
            state.problems.retain(|problem| !is_outage(&problem.kind));
        }
        state.problems.sort_by_key(|it| it.kind.rank());
        Ok(state)
    }

    fn zone(&self, record: Option<ZoneRecord>) -> Result<Option<Problem>, KvError> {
        let unchecked = |since, why: &str| {
            let kind = Kind::Unchecked {
                why: why.to_owned(),
            };
            Ok(Some(Problem { since, kind }))
        };
        let Some(record) = record else {
            return unchecked(None, "they were not checked yet");
        };
        let why = record
            .error
            .as_deref()
            .unwrap_or("they were not checked lately");
        let Some(zone) = record.zone else {
            return unchecked(Some(record.since), why);
        };
        let was_protected = record.was_protected;
        let unprotected = |since, why, fix| {
            let kind = Kind::Unprotected {
                why,
                fix,
                was_protected,
            };
            Ok(Some(Problem { since, kind }))
        };
        if !zone.fault.is_empty() {
            return unprotected(Some(record.since), zone.fault, zone.fix);
        }
        if self.now.since(record.read_at) > ZONE_TRUSTED_FOR {
            return unchecked(Some(record.read_at), why);
        }
        let Some(live) = &self.service.live else {
            return unchecked(None, "this server has just started");
        };
        // A node that is cut off cannot tell whether the others accept mail.
        let is_cut_off = self.service.obstacle == Some(Obstacle::NoQuorum);
        if is_cut_off || zone.nodes.iter().any(|node| live.contains(node)) {
            return Ok(None);
        }
        let why = format!(
            "{} cannot accept mail now, and the MX records name no other node",
            zone.nodes.join(" and ")
        );
        let fix = "name more nodes in the zone, as `domain dns` shows, or have the operator bring the node back";
        unprotected(None, why, fix.to_owned())
    }

    fn knows_a_recipient(&self, domain: &Domain) -> Result<bool, KvError> {
        if query::cached_answer(self.view, domain, "")?.is_some_and(|anyone| anyone.takes) {
            return Ok(true);
        }
        let first = query::cached_answers(self.view, domain, None, PAGE)?;
        Ok(first.len() == PAGE || first.iter().any(|(_, answer)| answer.takes))
    }

    fn quota(
        &self,
        domain: &Domain,
        policy: &Policy,
        state: &mut DomainState,
    ) -> Result<(), KvError> {
        if policy.quota_bytes.or(policy.quota_messages).is_none() {
            return Ok(());
        }
        let used = query::quota_used(self.view, domain)?;
        let percent = quota::percent(policy, used).unwrap_or(0);
        if quota::is_full(policy, used) {
            let for_good = policy.full_for_good;
            state.add(None, Kind::Full { for_good });
        } else if quota::is_tiny(policy) {
            state.add(None, Kind::QuotaTiny);
        } else if percent >= QUOTA_HIGH_PERCENT {
            state.add(None, Kind::QuotaHigh { percent });
        }
        if let Some(bytes) = policy.quota_bytes
            && quota::is_small(bytes)
            && !quota::is_tiny(policy)
        {
            state.add(
                None,
                Kind::QuotaSmall {
                    bytes,
                    for_good: policy.full_for_good,
                },
            );
        }
        Ok(())
    }

    fn sent_mail(&self, domain: &Domain, state: &mut DomainState) -> Result<(), KvError> {
        let oldest = query::waiting_outside(self.view, domain, SENT_ROWS_MAX)?
            .into_iter()
            .next();
        if let Some(late) =
            oldest.filter(|it| self.now.since(it.envelope.received_at) >= query::SENT_LATE_AFTER)
        {
            let kind = Kind::SentWaiting { to: late.to };
            state.add(Some(late.envelope.received_at), kind);
        }
        Ok(())
    }

    fn expired_mail(&self, domain: &Domain, state: &mut DomainState) -> Result<(), KvError> {
        let finished = query::finished_counts(self.view, domain)?;
        if finished.missed > 0 {
            let messages = finished.missed;
            state.add(None, Kind::Missed { messages });
        }
        if finished.expired > 0 {
            let messages = finished.expired;
            state.add(None, Kind::Expired { messages });
        }
        Ok(())
    }

    fn mistaken_changes(
        &mut self,
        domain: &Domain,
        policy: &Policy,
        state: &mut DomainState,
    ) -> Result<(), KvError> {
        if let Some(loss) = query::loss(self.view, domain)? {
            state.add(Some(loss.at), Kind::LostRecipients { names: loss.names });
        }
        let source = query::source(self.view, domain)?;
        if let Some((since, why)) = source.and_then(|it| it.fault(self.now)) {
            state.add(Some(since), Kind::SourceFailed { why });
        }
        if let (Some(grace), Some(lifetime)) = (policy.grace, policy.lifetime) {
            let mail = query::shortened(self.view, domain, &mut self.hosts, self.now, COUNTED_MAX)?;
            if mail.messages > 0 {
                state.add(
                    Some(grace.since),
                    Kind::Shortened {
                        grace,
                        lifetime,
                        mail,
                    },
                );
            }
        }
        Ok(())
    }
}

impl DomainState {
    /// The state of an order. It ignores the mail that other customers have sent to the ordered name.
    pub fn of_order(view: &dyn KvRead, order: &Order) -> Result<Self, KvError> {
        let mut state = Self::default();
        let kind = if proof::awaits_former_mail(view, &order.name)? {
            Kind::AwaitsFormerMail
        } else {
            Kind::Unproven
        };
        state.add(Some(order.ordered_at), kind(proof::record(order)));
        if order.suspended.is_some() {
            state.add(order.suspended, Kind::Suspended);
        }
        Ok(state)
    }

    fn add(&mut self, since: Option<Timestamp>, kind: Kind) {
        self.problems.push(Problem { since, kind });
    }

    pub fn colour(&self) -> Colour {
        self.problems
            .first()
            .map_or(Colour::Green, |it| it.kind.colour())
    }

    /// The word of the gravest problem.
    pub fn word(&self) -> &'static str {
        self.problems.first().map_or(PROTECTED, |it| it.kind.word())
    }

    /// Whether this is the domain's colour, or the word of one of its problems.
    pub fn matches(&self, word: &str) -> bool {
        [self.colour().word(), self.word()].contains(&word) || self.has(|kind| kind.word() == word)
    }

    pub fn has(&self, is_it: impl Fn(&Kind) -> bool) -> bool {
        self.problems.iter().any(|it| is_it(&it.kind))
    }

    pub fn is_full(&self) -> bool {
        self.has(|kind| matches!(kind, Kind::Full { .. }))
    }

    /// Whether new mail would not be queued: it is not accepted, or the MX records list no node.
    pub fn gets_no_mail(&self) -> bool {
        self.has(|kind| match kind {
            Kind::NotAccepting(_) | Kind::Cancelled(_) | Kind::Suspended => true,
            Kind::Unprotected { .. } => self.mx.listed.is_empty(),
            _ => false,
        })
    }

    /// Since when the primary is down, and why.
    pub fn down(&self) -> Option<(Timestamp, &str)> {
        self.problems
            .iter()
            .find_map(|problem| match &problem.kind {
                Kind::Down { why, .. } => Some((problem.since?, why.as_str())),
                _ => None,
            })
    }

    pub fn expiring(&self) -> Option<Expiring> {
        self.problems.iter().find_map(|problem| match problem.kind {
            Kind::Expiring(soon) => Some(soon),
            _ => None,
        })
    }

    /// A one-line summary for a table. The reason comes last, because tables cut long lines.
    pub fn brief(&self, tally: &Tally, now: Timestamp) -> String {
        let mut says = Vec::new();
        let mut reason = "";
        if let Some((since, why)) = self.down() {
            says.push(format!("down {}", span(now.since(since))));
            reason = why;
        }
        if let Some(Progress {
            since,
            delivered,
            all,
        }) = self.progress
        {
            says.push(format!(
                "back {}, delivering: {delivered} of {all}",
                span(now.since(since))
            ));
        }
        for problem in &self.problems {
            let age = span(now.since(problem.since.unwrap_or(now)));
            let (text, why) = match &problem.kind {
                // First, because the reason at the end is never about this.
                Kind::Unprotected { .. } => {
                    says.insert(0, "not protected".to_owned());
                    continue;
                }
                Kind::Full { .. } => ("full".to_owned(), ""),
                Kind::Paused { until } => {
                    (format!("paused for {} more", span(until.since(now))), "")
                }
                Kind::Expiring(soon) => (soon.brief(now), ""),
                Kind::Stalled { reply } => (format!("stalled {age}"), reply.as_str()),
                Kind::RefusesNodes { reply, .. } => {
                    ("refuses the nodes".to_owned(), reply.as_str())
                }
                _ => continue,
            };
            says.push(text);
            if reason.is_empty() {
                reason = why;
            }
        }
        says.extend((tally.refused > 0).then(|| format!("{} refused", tally.refused)));
        says.extend((tally.on_hold > 0).then(|| format!("{} on hold", tally.on_hold)));
        match reason {
            "" => says.join(", "),
            reason => format!("{}: {reason}", says.join(", ")),
        }
    }
}
