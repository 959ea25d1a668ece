//! The events for the beginning and the end of a domain's problems: their kinds and texts.

use std::mem::discriminant;
use std::time::Duration;

use holdfast_ledger::customers::allowance::Bound;
use holdfast_ledger::members::drill::DRILL_DOMAIN;
use holdfast_mail::readable::span;
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::domains::explain::demand_fix;
use holdfast_operations::domains::state::backlog::COUNTED_MAX;
use holdfast_operations::domains::state::{Audience, Kind, Obstacle, Problem};
use holdfast_operations::watch::{self, Change};

use super::{Events, kinds, messages};

/// A domain's DNS is reported as unchecked only after this time, because every new domain begins unchecked.
const UNCHECKED_LONG: Duration = Duration::from_secs(3600);

/// Identifies a problem from one pass to the next. Events come in the order of these variants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Topic {
    Down,
    Expiring,
    RefusesNodes,
    /// The event has this kind, and the problem's usual text.
    Other(kinds::Kind),
    /// This and the next variant have the time of the mistaken change, so that a second such change is reported too.
    Shortened(Timestamp),
    LostRecipients(Option<Timestamp>),
    OnHold,
    Full,
    Refused,
}

impl Topic {
    fn from_problem(problem: &Problem) -> Option<Self> {
        Some(match problem.kind {
            Kind::Down { .. } => Self::Down,
            Kind::Expiring(_) => Self::Expiring,
            Kind::RefusesNodes { .. } => Self::RefusesNodes,
            Kind::Shortened { grace, .. } => Self::Shortened(grace.since),
            Kind::LostRecipients { .. } => Self::LostRecipients(problem.since),
            Kind::OnHold => Self::OnHold,
            Kind::Full { .. } => Self::Full,
            Kind::Refused { .. } => Self::Refused,
            Kind::Unprotected { .. } => Self::Other(kinds::UNPROTECTED),
            Kind::Unchecked { .. } => Self::Other(kinds::ZONE_UNCHECKED),
            Kind::SourceFailed { .. } => Self::Other(kinds::SOURCE_FAILED),
            Kind::ListOutdated { .. } => Self::Other(kinds::LIST_OUTDATED),
            Kind::AddressesWait { .. } => Self::Other(kinds::ADDRESSES_WAIT),
            Kind::FeedFailed { .. } => Self::Other(kinds::FEED_FAILED),
            Kind::IssuerFailed { .. } => Self::Other(kinds::ISSUER_FAILED),
            Kind::IssuerUnused => Self::Other(kinds::ISSUER_UNUSED),
            Kind::Paused { .. } => Self::Other(kinds::DELIVERY_PAUSED),
            Kind::ServerChange { .. } => Self::Other(kinds::SERVER_CHANGE),
            Kind::DnsFault { .. } => Self::Other(kinds::DNS_FAULT),
            Kind::Moved { .. } => Self::Other(kinds::PRIMARY_MOVED),
            Kind::QuotaTiny => Self::Other(kinds::QUOTA_TINY),
            Kind::QuotaSmall { .. } => Self::Other(kinds::QUOTA_SMALL),
            Kind::QuotaHigh { .. } => Self::Other(kinds::QUOTA_HIGH),
            Kind::RecipientsUnknown => Self::Other(kinds::RECIPIENTS_UNKNOWN),
            Kind::Stalled { .. } => Self::Other(kinds::DELIVERY_STALLED),
            Kind::HostWaiting { .. } => Self::Other(kinds::MAIL_OF_HOST_HELD),
            Kind::SentWaiting { .. } => Self::Other(kinds::SENT_MAIL_WAITS),
            Kind::TargetGone { .. } => Self::Other(kinds::TARGET_GONE),
            Kind::Expired { .. } => Self::Other(kinds::MAIL_EXPIRED),
            Kind::NotAccepting(Obstacle::LargeUser) => Self::Other(kinds::LARGE_USER_STOPPED),
            Kind::BoundReached(bound) => Self::Other(match bound {
                Bound::SentInHour => kinds::SENDING_LIMIT_NEAR,
                Bound::SentMail => kinds::SENT_MAIL_FULL,
                Bound::FinishedMail => kinds::FINISHED_MAIL_FULL,
                Bound::Bounces(_) => kinds::BOUNCES_WAIT,
                Bound::Notices => kinds::NOTICES_LIMITED,
            }),
            // An operator or a billing system has caused these, and needs no event.
            Kind::Unproven(_)
            | Kind::AwaitsFormerMail(_)
            | Kind::Cancelled(_)
            | Kind::Suspended => return None,
            // Every new primary begins so. If its check fails, that is the event.
            Kind::PrimaryUnchecked => return None,
            // Other events report these: those of the cluster, of expired mail and of the queue.
            Kind::NotAccepting(_) | Kind::Missed { .. } | Kind::Waiting { .. } => return None,
        })
    }

    /// Whether the problem explains why mail is queued, and so is reported before the events of the queue.
    pub(super) fn is_cause(self) -> bool {
        self == Self::Down
    }
}

pub(super) fn causes_event(name: &Domain, problem: &Problem, at: Timestamp) -> bool {
    match problem.kind {
        // The test domain of a drill has no MX records.
        Kind::Unprotected { .. } => name.as_str() != DRILL_DOMAIN,
        Kind::Unchecked { .. } => problem
            .since
            .is_some_and(|it| at.since(it) >= UNCHECKED_LONG),
        _ => Topic::from_problem(problem).is_some(),
    }
}

pub(super) fn changes<'a>(was: &[Problem], is: &'a [Problem]) -> Vec<(Topic, Change<'a>)> {
    let mut changes = watch::changes(
        was.iter().filter_map(Topic::from_problem),
        is,
        Topic::from_problem,
    );
    // If a mistaken change is followed by another of the same kind, the problem goes on. So report no end for the
    // first.
    let lasts = |topic: &Topic| {
        is.iter()
            .filter_map(Topic::from_problem)
            .any(|it| discriminant(&it) == discriminant(topic))
    };
    changes.retain(|(topic, change)| {
        *change != Change::Ended || matches!(topic, Topic::Other(_)) || !lasts(topic)
    });
    changes
}

impl Events {
    pub(super) fn of_problems(&mut self, name: &str, changes: Vec<(Topic, Change<'_>)>) {
        for (topic, change) in changes {
            match change {
                Change::Began(problem) => self.began(name, topic, problem),
                Change::Ended => self.ended(name, topic),
            }
        }
    }

    fn began(&mut self, name: &str, topic: Topic, problem: &Problem) {
        let (kind, text) = match (&problem.kind, topic) {
            (Kind::Down { why, .. }, _) => (
                kinds::PRIMARY_DOWN,
                format!("the primary of {name} cannot be reached: {why}"),
            ),
            (Kind::Expiring(soon), _) => {
                let then = match soon.unnotified {
                    0 => "the senders are notified then".to_owned(),
                    unnotified => format!("for {unnotified} of them, no sender is notified"),
                };
                let text = format!(
                    "{}{} of {name} queued: the first expires in {} unless the primary accepts mail before then; \
                     {then}; longer: `holdfast domain set {name} --lifetime {}d`",
                    messages(soon.messages),
                    soon.or_more(),
                    span(soon.first.since(self.at)),
                    soon.age.as_secs().div_ceil(86_400) + 5
                );
                (kinds::MAIL_EXPIRES, text)
            }
            (Kind::RefusesNodes { demand, reply }, _) => {
                let meaning = demand.meaning();
                let fix = demand_fix(*demand, name, Audience::Operator);
                let text = format!(
                    "mail of {name} waits: the primary {meaning}. To have it delivered, {fix}. Its answer: {reply}"
                );
                (kinds::PRIMARY_DEMANDS, text)
            }
            (
                Kind::Shortened {
                    grace,
                    lifetime,
                    mail,
                },
                _,
            ) => {
                let or_more = if mail.messages >= COUNTED_MAX {
                    " or more"
                } else {
                    ""
                };
                let ends = match mail.in_grace {
                    0 => "none of them expires before its new queue lifetime is over".to_owned(),
                    in_grace => format!(
                        "{in_grace}{or_more} of them will expire in {} at the latest, when the grace period ends",
                        span(grace.until().since(self.at))
                    ),
                };
                let text = format!(
                    "the queue lifetime of {name} was shortened to {}, with {}{or_more} queued: {ends}. To undo it: \
                     `holdfast domain set {name} --lifetime {}`, or the same for its plan. To end the grace period \
                     now: `holdfast domain set {name} --expire-now`",
                    span(*lifetime),
                    messages(mail.messages),
                    grace.lifetime.map_or_else(|| "quota".to_owned(), span)
                );
                (kinds::LIFETIME_SHORTENED, text)
            }
            (Kind::LostRecipients { names }, _) => {
                let text = format!(
                    "the list of recipients of {name} has lost most of its names at once. Mail for the {names} lost names is \
                     still accepted: `holdfast domain recipients {name} --lost`. If that is a mistake, load the whole \
                     list again. If not: `holdfast domain recipients {name} --confirm-removal`"
                );
                (kinds::RECIPIENTS_LOST, text)
            }
            (Kind::OnHold, _) => {
                let text = format!(
                    "mail of {name} is on hold, and is not delivered until a person releases it: `holdfast mail list \
                     --domain {name} --on-hold`"
                );
                (kinds::MAIL_ON_HOLD, text)
            }
            (Kind::Full { .. }, _) => (
                kinds::QUOTA_FULL,
                format!("{name} accepts no more mail: its quota is full"),
            ),
            (Kind::Refused { .. }, _) => {
                let text = format!(
                    "the primary of {name} refuses mail, which is kept: `holdfast mail list --domain {name} --refused`"
                );
                (kinds::MAIL_REFUSED, text)
            }
            (other, topic) => {
                let (Topic::Other(kind), Ok(domain)) = (topic, Domain::from_stored(name)) else {
                    return;
                };
                let text = format!(
                    "{name}: {} {}",
                    other.what(self.at),
                    other.fix(&domain, Audience::Operator)
                );
                (kind, text)
            }
        };
        let since = problem
            .since
            .filter(|_| matches!(topic, Topic::Down | Topic::Other(_)));
        let at = since.unwrap_or(self.at);
        let colour = problem.kind.colour();
        let event = self.add(kinds::Kind { colour, ..kind }, false, text);
        event.at_ms = at.0;
        if let Kind::Unprotected {
            was_protected: false,
            ..
        } = problem.kind
        {
            event.alert.clear();
        }
    }

    fn ended(&mut self, name: &str, topic: Topic) {
        let (kind, text) = match topic {
            Topic::Down => (
                kinds::PRIMARY_DOWN,
                format!("the primary of {name} can be reached again"),
            ),
            // The events of the queue tell what has become of the mail.
            Topic::Expiring => return,
            Topic::RefusesNodes => (
                kinds::PRIMARY_DEMANDS,
                format!(
                    "the primary of {name} no longer has an unmet requirement for this cluster"
                ),
            ),
            Topic::Other(kind) => (
                kind,
                format!(
                    "{name}: the problem \"{}\" is over",
                    kind.name.replace('_', " ")
                ),
            ),
            Topic::Shortened(_) => (
                kinds::LIFETIME_SHORTENED,
                format!(
                    "no mail of {name} is in the grace period of a shorter queue lifetime any more"
                ),
            ),
            Topic::LostRecipients(_) => (
                kinds::RECIPIENTS_LOST,
                format!(
                    "the lost recipients of {name} are back on its list, or their removal is confirmed"
                ),
            ),
            Topic::OnHold => (
                kinds::MAIL_ON_HOLD,
                format!("no mail of {name} is on hold any more"),
            ),
            Topic::Full => (
                kinds::QUOTA_FULL,
                format!("{name} is below its quota again"),
            ),
            Topic::Refused => (
                kinds::MAIL_REFUSED,
                format!("no refused mail of {name} is kept any more"),
            ),
        };
        self.end(kind, text);
    }
}
