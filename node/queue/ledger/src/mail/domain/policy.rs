//! The policy of a domain: what its customer wants to happen with the mail.

use std::time::Duration;

use holdfast_mail::Timestamp;
use holdfast_proto::ledger as proto;
use prost::Message;

use crate::customers::account::SEND_RECIPIENTS_DEFAULT;
use crate::customers::inbox::Reading;
use crate::{CANCELLATION_TIME, Grace, Pause, Stop};

/// How long mail is queued by default. RFC 5321 section 4.5.4.1 asks every sender for "at least 4-5 days".
pub(crate) const LIFETIME_DEFAULT: Duration = Duration::from_secs(5 * 24 * 3600);

/// How long the content of mail that was not delivered is kept, by default. A week has a working day for everyone.
pub(crate) const KEEP_FINISHED_DEFAULT: Duration = Duration::from_secs(7 * 24 * 3600);

/// How long mail is kept by default that has expired unanswered, and whose sender cannot be told.
const KEEP_UNANSWERED_DEFAULT: Duration = Duration::from_secs(30 * 24 * 3600);

/// For so long after a change of the primary, delivered mail is kept for so long. The new primary may be the wrong one.
const RECOVERY_TIME: Duration = Duration::from_secs(24 * 3600);

/// How long a primary must have accepted mail before its refusals count, by default. An operator who restores a
/// server has enough time to notice that it refuses mail, and the sender of a mistyped address is told soon.
pub(crate) const PROBATION_DEFAULT: Duration = Duration::from_secs(10 * 60);

/// How long address verification caches a positive result, by default. Mailboxes exist for years.
pub(crate) const YES_DEFAULT: Duration = Duration::from_secs(24 * 3600);

/// How long it caches a negative result, by default. This is short, so that a new mailbox gets mail soon.
pub(crate) const NO_DEFAULT: Duration = Duration::from_secs(30 * 60);

/// How often a primary is checked, by default. Earlier backup services used the same value.
pub(crate) const PROBE_DEFAULT: Duration = Duration::from_secs(5 * 60);

/// The shortest time between two checks. The next constant is the longest.
const PROBE_MIN: Duration = Duration::from_secs(10);
const PROBE_MAX: Duration = Duration::from_secs(24 * 3600);

/// How long a primary is down before that is an event, by default. A restart takes less.
const NOTIFY_AFTER_DEFAULT: Duration = Duration::from_secs(5 * 60);
const NOTIFY_AFTER_MIN: Duration = Duration::from_secs(1);
const NOTIFY_AFTER_MAX: Duration = Duration::from_secs(24 * 3600);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    /// The queue lifetime, after which a message expires. `None`: unlimited. It is unrelated to mail on hold.
    pub lifetime: Option<Duration>,
    /// After how long the sender gets a delay notice. `None`: never.
    pub delay: Option<Duration>,
    pub probation: Probation,
    /// The limit for queued mail, bytes. `None`: no limit.
    pub quota_bytes: Option<u64>,
    /// The limit for queued mail, messages. `None`: no limit.
    pub quota_messages: Option<u64>,
    /// Whether a full domain rejects mail permanently (552) instead of deferring it (452).
    pub full_for_good: bool,
    /// Whether only the listed recipients get mail.
    pub listed_only: bool,
    /// Whether a recipient who is not listed gets 451 instead of 550.
    pub defer_unlisted: bool,
    /// Whether a primary that answers is asked about a recipient who is on no list.
    pub ask_primary: bool,
    /// The recipient delimiter, as in `joe+lists`. `None`: there are no address extensions.
    pub delimiter: Option<char>,
    /// Whether recipients are verified at the primary (address verification).
    pub verify: bool,
    /// After this time, a positive result of verification is refreshed.
    pub yes: Duration,
    /// After this time, a negative result of verification expires.
    pub no: Duration,
    /// Whether mail is delivered only during a receive session (`mail/pickup/receive_session.rs`).
    pub signed_in_only: bool,
    /// During a receive session, mail goes to the configured primary instead. This is for customers behind a proxy.
    pub at_host: bool,
    /// How often the primary is checked while no mail is queued.
    pub probe: Duration,
    pub while_up: WhileUp,
    /// Whether an unreachable primary is pinged, to show whether its mail server is down, or its machine or
    /// network. Nothing else depends on this.
    pub ping: bool,
    /// Whether a customer who logs in may get the mail over that connection (RFC 2645). Off by default, because
    /// then a password is enough to get the mail.
    pub atrn: bool,
    /// What becomes of mail whose sender is forged.
    pub sender_check: SenderCheck,
    /// What becomes of mail that the node's filters suspect.
    pub filter: Filter,
    /// The most connections that deliver queued mail at a time. `None`: only the node's own limit counts.
    pub connections: Option<u64>,
    /// The outside recipients that an account may send to in an hour, unless it has a limit of its own. `None`: any.
    pub send_recipients: Option<u64>,
    /// How long mail that ends undelivered can be redelivered. A change applies to mail that ends later.
    pub keep_finished: Duration,
    /// How long mail is kept that expires without a bounce before the primary has answered it. It is derived from
    /// `keep_finished`.
    pub keep_unanswered: Duration,
    /// How long delivered mail can be redelivered. Zero: its content is not kept.
    pub keep_delivered: Duration,
    /// Whether delivered mail stays readable while inboxes are on.
    pub keep_readable: bool,
    /// How long delivered mail stays readable in inboxes. Derived from `keep_readable` and `reading`.
    pub readable_for: Duration,
    /// Whether the nodes are meant to be the domain's best MX hosts. Then they accept mail while the primary is up.
    pub first_mx: bool,
    /// A shorter outage makes no event.
    pub notify_after: Duration,
    /// Whether the domain's people may read its mail. Only an account with that right changes this.
    pub inboxes: Reading,
    /// How long a customer's change of the primary waits. `None`: customers cannot change it.
    pub server_change: Option<Duration>,
    /// The last time that `hold` became shorter. This is state, not a setting.
    pub grace: Option<Grace>,
    /// Since when the domain is suspended: it gets no new mail, and its mail does not expire. This is state, not a
    /// setting.
    pub suspended: Option<Timestamp>,
    /// Since when the domain is cancelled. It is suspended then, but its mail expires. This is state, not a setting.
    pub cancelled: Option<Timestamp>,
    /// No mail is delivered, and none expires. This is state, not a setting.
    pub stop: Option<Stop>,
    /// When the last suspension, pause or move ended. The lifetime of queued mail restarted then.
    pub resumed_at: Timestamp,
    /// The last change of the primary. This is state, not a setting.
    pub primary_changed_at: Option<Timestamp>,
    /// When the domain got its first primary, unless `keep_delivered` is set. This is state, not a setting.
    pub first_primary_at: Option<Timestamp>,
}

/// What becomes of mail that arrives while the primary is up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WhileUp {
    /// It is accepted, and delivered at once.
    Relay,
    /// The sender is asked to use a host that the zone lists before the nodes, if one answers.
    Defer,
    /// The sender's session is passed through to the primary, which answers itself.
    Pass,
}

/// When a primary's refusals count.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Probation {
    /// After it has accepted mail for this time.
    For(Duration),
    /// Never. Refused mail is kept until it expires, or until an operator or customer decides.
    Endless,
}

/// A change to a policy. Only the given fields change. `ledger.proto` describes the units and the defaults.
pub use proto::{Filter, Policy as PolicyChange, SenderCheck};

impl Default for Policy {
    fn default() -> Self {
        Self::from_proto(&proto::Policy::default())
    }
}

impl Policy {
    pub fn from_proto(policy: &proto::Policy) -> Self {
        let span = |ms: u64| (ms > 0).then(|| Duration::from_millis(ms));
        let limit = |number: Option<u64>| number.filter(|number| *number > 0);
        Self {
            lifetime: policy.lifetime_ms.map_or(Some(LIFETIME_DEFAULT), span),
            delay: policy.delay_ms.and_then(span),
            probation: match policy.probation_ms {
                None => Probation::For(PROBATION_DEFAULT),
                Some(u64::MAX) => Probation::Endless,
                Some(ms) => Probation::For(Duration::from_millis(ms)),
            },
            quota_bytes: limit(policy.quota_bytes),
            quota_messages: limit(policy.quota_messages),
            full_for_good: policy.full_for_good.unwrap_or(false),
            listed_only: policy.listed_only.unwrap_or(false),
            defer_unlisted: policy.defer_unlisted.unwrap_or(true),
            // An operator who has chosen to accept any recipient gets that.
            ask_primary: (policy.ask_primary)
                .unwrap_or(policy.listed_only != Some(false) || policy.verify()),
            signed_in_only: policy.signed_in_only.unwrap_or(false),
            at_host: policy.at_host.unwrap_or(false),
            delimiter: policy.delimiter.map_or(Some('+'), |point| {
                char::from_u32(point).filter(|c| *c != '\0')
            }),
            verify: policy.verify.unwrap_or(false),
            yes: policy.yes_ms.map_or(YES_DEFAULT, Duration::from_millis),
            no: policy.no_ms.map_or(NO_DEFAULT, Duration::from_millis),
            probe: policy
                .probe_ms
                .map_or(PROBE_DEFAULT, Duration::from_millis)
                .clamp(PROBE_MIN, PROBE_MAX),
            while_up: match (policy.pass, policy.defer) {
                (Some(true), _) => WhileUp::Pass,
                (_, Some(true)) => WhileUp::Defer,
                (_, None) if !policy.first_mx() => WhileUp::Defer,
                _ => WhileUp::Relay,
            },
            ping: policy.ping.unwrap_or(false),
            first_mx: policy.first_mx.unwrap_or(false),
            notify_after: (policy.notify_after_ms)
                .map_or(NOTIFY_AFTER_DEFAULT, Duration::from_millis)
                .clamp(NOTIFY_AFTER_MIN, NOTIFY_AFTER_MAX),
            atrn: policy.atrn.unwrap_or(false),
            sender_check: policy.sender_check(),
            filter: policy.filter(),
            connections: limit(policy.connections),
            send_recipients: limit(policy.send_recipients.or(Some(SEND_RECIPIENTS_DEFAULT))),
            keep_finished: (policy.keep_finished_ms)
                .map_or(KEEP_FINISHED_DEFAULT, Duration::from_millis),
            keep_unanswered: (policy.keep_finished_ms)
                .map_or(KEEP_UNANSWERED_DEFAULT, Duration::from_millis),
            keep_delivered: Duration::from_millis(policy.keep_delivered_ms.unwrap_or(0)),
            keep_readable: policy.keep_readable.unwrap_or(true),
            readable_for: Duration::ZERO,
            inboxes: Reading::Off,
            server_change: policy.server_change_ms.and_then(span),
            grace: None,
            suspended: None,
            cancelled: None,
            stop: None,
            resumed_at: Timestamp(0),
            primary_changed_at: None,
            first_primary_at: None,
        }
    }

    /// A change that names every setting.
    pub fn complete(&self) -> PolicyChange {
        let ms = |span: Option<Duration>| {
            Some(span.map_or(0, |span| {
                u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
            }))
        };
        PolicyChange {
            lifetime_ms: ms(self.lifetime),
            delay_ms: ms(self.delay),
            probation_ms: match self.probation {
                Probation::For(span) => ms(Some(span)),
                Probation::Endless => Some(u64::MAX),
            },
            quota_bytes: Some(self.quota_bytes.unwrap_or(0)),
            quota_messages: Some(self.quota_messages.unwrap_or(0)),
            full_for_good: Some(self.full_for_good),
            listed_only: Some(self.listed_only),
            defer_unlisted: Some(self.defer_unlisted),
            defer_unlisted_by_default: None,
            ask_primary: Some(self.ask_primary),
            delimiter: Some(self.delimiter.map_or(0, u32::from)),
            verify: Some(self.verify),
            yes_ms: ms(Some(self.yes)),
            no_ms: ms(Some(self.no)),
            signed_in_only: Some(self.signed_in_only),
            probe_ms: ms(Some(self.probe)),
            defer: Some(self.while_up == WhileUp::Defer),
            pass: Some(self.while_up == WhileUp::Pass),
            ping: Some(self.ping),
            first_mx: Some(self.first_mx),
            notify_after_ms: ms(Some(self.notify_after)),
            server_change_ms: ms(self.server_change),
            atrn: Some(self.atrn),
            at_host: Some(self.at_host),
            sender_check: Some(self.sender_check.into()),
            filter: Some(self.filter.into()),
            connections: Some(self.connections.unwrap_or(0)),
            send_recipients: Some(self.send_recipients.unwrap_or(0)),
            keep_finished_ms: ms(Some(self.keep_finished)),
            keep_delivered_ms: ms(Some(self.keep_delivered)),
            keep_readable: Some(self.keep_readable),
        }
    }

    /// When a message that was received at this time expires. A message that was released or redelivered may stay
    /// longer: see [`QueueEntry::expires_at`](crate::query::QueueEntry::expires_at).
    pub fn expires_at(&self, received_at: Timestamp) -> Option<Timestamp> {
        let end = self.lifetime_ends_at(received_at)?;
        let begin = received_at.max(self.resumed_at);
        let graced = self
            .grace
            .and_then(|grace| grace.keeps_until(received_at, begin));
        Some(graced.map_or(end, |graced| graced.max(end)))
    }

    /// No message that was received at this time or later expires earlier.
    pub fn lifetime_ends_at(&self, received_at: Timestamp) -> Option<Timestamp> {
        let lifetime = self.lifetime.filter(|_| !self.is_expiry_stopped())?;
        Some(received_at.max(self.resumed_at).plus(lifetime))
    }

    /// How long the content of delivered mail is kept, for redelivery or for inboxes.
    pub fn delivered_kept_for(&self) -> Duration {
        self.keep_delivered.max(self.readable_for)
    }

    /// How long mail is kept for the primary's return, if it has expired without a reply or a bounce.
    pub fn unanswered_kept_for(&self, feature_level: u32) -> Duration {
        if feature_level < crate::level::UNANSWERED_MAIL {
            self.keep_unanswered.min(self.keep_finished)
        } else {
            self.keep_unanswered
        }
    }

    /// How long mail that is delivered at this time can be redelivered.
    pub fn keep_delivered_at(&self, now: Timestamp) -> Duration {
        match self.primary_changed_at.max(self.first_primary_at) {
            Some(at) if now.since(at) < RECOVERY_TIME => self.keep_delivered.max(RECOVERY_TIME),
            _ => self.keep_delivered,
        }
    }

    /// For display only. `query::may_leave` decides whether mail is delivered.
    pub fn pause(&self) -> Option<Pause> {
        match self.stop? {
            Stop::Paused(pause) => Some(pause),
            Stop::Moved { .. } => None,
        }
    }

    pub(crate) fn is_expiry_stopped(&self) -> bool {
        self.cancelled.is_none() && (self.suspended.is_some() || self.stop.is_some())
    }

    /// All mail has the same time left after a cancellation.
    pub(crate) fn cancelled_at(self, at: Option<Timestamp>) -> Self {
        at.map_or(self, |at| Self {
            cancelled: Some(at),
            lifetime: Some(CANCELLATION_TIME),
            resumed_at: at,
            grace: None,
            ..self
        })
    }

    /// Whether a message of `len` bytes is larger than the whole quota.
    pub fn is_too_large(&self, len: u64) -> bool {
        self.quota_bytes.is_some_and(|quota| len > quota)
    }

    pub(crate) fn has_quota(&self) -> bool {
        self.quota_messages.is_some() || self.quota_bytes.is_some()
    }

    /// Whether a message of `len` bytes fits into the rest of the quota.
    pub fn has_room(&self, messages: u64, bytes: u64, len: u64) -> bool {
        self.quota_messages
            .is_none_or(|quota| messages.saturating_add(1) <= quota)
            && self
                .quota_bytes
                .is_none_or(|quota| bytes.saturating_add(len) <= quota)
    }
}

/// The stored policy or plan with the change.
pub(crate) fn changed<M: Message>(mut row: M, change: &M) -> M {
    // A protobuf merge: each given field replaces the old one. Decoding cannot fail, because the value was just
    // encoded.
    let merged = row.merge(&change.encode_to_vec()[..]);
    debug_assert!(merged.is_ok());
    row
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mail_of_who_is_signed_in_goes_to_where_they_are_unless_the_host_is_meant() {
        let policy = |signed_in_only, at_host| {
            let policy = Policy::from_proto(&proto::Policy {
                signed_in_only,
                at_host,
                ..proto::Policy::default()
            });
            (policy.signed_in_only, policy.at_host)
        };
        assert_eq!(policy(None, None), (false, false));
        assert_eq!(policy(Some(true), None), (true, false));
        assert_eq!(policy(Some(true), Some(true)), (true, true));
    }

    #[test]
    fn a_quota_is_full_with_the_last_message_that_fits() {
        let policy = Policy {
            quota_bytes: Some(100),
            quota_messages: Some(2),
            ..Policy::default()
        };
        assert!(policy.has_room(1, 60, 40));
        assert!(!policy.has_room(1, 61, 40));
        assert!(!policy.has_room(2, 0, 1));
        assert!(Policy::default().has_room(u64::MAX, u64::MAX, u64::MAX));
    }
}
