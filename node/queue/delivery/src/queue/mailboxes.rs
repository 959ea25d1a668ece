//! Rate limits and back-offs for each mailbox, so that one mailbox never delays the mail of another.
//!
//! Pure. A mailbox's mail is delayed by a slow transaction for that mailbox, and by a rate. The rate is what the
//! provider publishes ([`Limits`]). A reply that names a rate limit starts a back-off, and lowers the rate.
//!
//! Rates use GCRA: each message moves the mailbox's theoretical arrival time, which may be one burst ahead of the
//! clock. A message that has to wait gets a *reservation*: its time within the rate.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use holdfast_ledger::Seq;
use holdfast_mail::Envelope;
use tokio::time::Instant;

use super::order::Line;

/// A transaction without a reply for this long counts as slow.
pub(crate) const SLOW: Duration = Duration::from_secs(3);

/// Mail that waits behind slow transactions is looked at again after this time at most.
const SLOW_WAIT_MAX: Duration = Duration::from_secs(20);

/// The first and the longest back-off of a mailbox after a rate-limit reply.
const BACKOFF_MIN: Duration = Duration::from_secs(60);
const BACKOFF_MAX: Duration = Duration::from_secs(3600);

/// The back-off of a mailbox after a broken connection, and of one sender after a deferral before the content.
const SHORT_BACKOFF_MIN: Duration = Duration::from_secs(2);
const SHORT_BACKOFF_MAX: Duration = Duration::from_secs(60);

/// After this many messages in a row that a mailbox does not accept, its retries back off. A message that was never
/// tried does not wait for that, because the answers may be about the other messages.
const DEFERRED_IN_A_ROW_MAX: u32 = 20;
const DEFERRED_BACKOFF: Duration = Duration::from_secs(10);

/// Replaces [`DEFERRED_BACKOFF`] if the replies seem to be about the server, which has its own back-off.
const SERVER_BACKOFF: Duration = Duration::from_secs(1);

/// When a mailbox's retries back off, its new mail waits this long too, so that other mailboxes get a turn.
const NEW_MAIL_DELAY: Duration = Duration::from_millis(200);

/// The rate of a mailbox after a rate-limit reply: 50 a minute.
const THROTTLED_PACE: Pace = Pace {
    interval: Duration::from_millis(1200),
    burst: 5,
};

/// Mailboxes whose rate is remembered. Those without a wait are forgotten first.
const KNOWN_MAX: usize = 16_384;

const RESERVATIONS_MAX: usize = 1 << 18;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Pace {
    pub(crate) interval: Duration,
    /// Messages that may come at once.
    pub(crate) burst: u32,
}

/// What a primary accepts, as its provider publishes it or an operator configured it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Limits {
    /// Connections from one address at a time.
    pub(crate) connections: Option<usize>,
    /// For one mailbox.
    pub(crate) mailbox: Option<Pace>,
    /// From one sender for one mailbox.
    pub(crate) sender: Option<Pace>,
}

/// A provider with published limits. One of its names stands for many servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Provider {
    Google,
    Microsoft,
}

impl Provider {
    pub(crate) fn recognise(host: &str, greeting: &str) -> Option<Self> {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let greeting = greeting.to_ascii_lowercase();
        let is_in = |name: &&str| host.ends_with(name) || greeting.contains(name);
        [
            (Self::Google, [".google.com", ".googlemail.com"]),
            (
                Self::Microsoft,
                [".protection.outlook.com", ".mx.microsoft"],
            ),
        ]
        .into_iter()
        .find_map(|(provider, names)| names.iter().any(is_in).then_some(provider))
    }
}

impl Limits {
    /// A limit of `number` messages a minute for each mailbox. A tenth of them may come at once.
    pub(crate) fn per_minute(number: u32) -> Self {
        Self {
            connections: None,
            mailbox: Some(Pace {
                interval: Duration::from_secs(60) / number,
                burst: number / 10,
            }),
            sender: None,
        }
    }

    /// The rate for one mailbox. `is_throttled`: the primary has named a rate limit for it.
    fn pace(self, is_throttled: bool) -> Option<Pace> {
        match self.mailbox {
            Some(pace) if !is_throttled || pace.interval > THROTTLED_PACE.interval => Some(pace),
            _ => is_throttled.then_some(THROTTLED_PACE),
        }
    }

    /// The provider's limits. Gmail and Google Workspace accept 60 messages a minute for a mailbox, 3,600 an hour and
    /// 86,400 a day, and lock a mailbox that gets more for a day. Exchange Online accepts 3,600 an hour for a mailbox,
    /// 1,200 of them from one sender. Both accept five connections from one address.
    pub(crate) fn for_server(host: &str, greeting: &str) -> Self {
        let provider = Provider::recognise(host, greeting);
        if provider == Some(Provider::Google) {
            Self {
                connections: Some(5),
                mailbox: Some(Pace {
                    interval: Duration::from_millis(1200),
                    burst: 7,
                }),
                sender: None,
            }
        } else if provider == Some(Provider::Microsoft) {
            Self {
                connections: Some(5),
                mailbox: Some(Pace {
                    interval: Duration::from_millis(1200),
                    burst: 200,
                }),
                sender: Some(Pace {
                    interval: Duration::from_millis(3600),
                    burst: 50,
                }),
            }
        } else {
            Self::default()
        }
    }
}

/// One recipient of a message, with the hashes under which its rate limits are kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RecipientKeys {
    /// Index in the envelope.
    pub(crate) recipient: u32,
    mailbox: Key,
    /// The hash of sender and mailbox.
    pair: Key,
    pub(crate) sender: Key,
}

pub(crate) type Key = u64;

#[derive(Debug, Default)]
pub(crate) struct Mailboxes {
    limits: Limits,
    rates: BTreeMap<Key, Rate>,
    /// The reserved time, by message and recipient.
    reservations: BTreeMap<(Seq, u32), Instant>,
    /// Mailboxes with a session under way, and since when.
    under_way: HashMap<Key, Vec<Instant>>,
    /// Mailboxes whose last session was slow, because of a filter for example.
    slow: HashSet<Key>,
    /// Sessions that all slow mailboxes may have together. Zero counts as one.
    slow_max: usize,
}

#[derive(Clone, Copy, Debug)]
struct Rate {
    /// GCRA's theoretical arrival time, with the sent messages and the reservations.
    reserved_until: Instant,
    /// The same time without the reservations.
    sent: Instant,
    /// The mailbox gets no mail before this.
    not_before: Instant,
    no_retries_until: Instant,
    /// The length of the last back-off. It doubles each time.
    backoff: Duration,
    /// The primary has named a rate limit, so mail goes more slowly than the provider's limit allows.
    is_throttled: bool,
    /// Messages deferred since the last accepted one.
    deferred: u32,
}

impl Rate {
    /// Counts a deferral. Each [`DEFERRED_IN_A_ROW_MAX`] of them start a back-off.
    fn defer(&mut self, now: Instant, backoff: Duration) {
        self.deferred += 1;
        if self.deferred.is_multiple_of(DEFERRED_IN_A_ROW_MAX) {
            self.not_before = self.not_before.max(now + NEW_MAIL_DELAY);
            self.no_retries_until = now + backoff;
        }
    }

    /// Starts a doubled back-off, unless one is running. So replies to concurrent messages count as one.
    fn back_off(&mut self, now: Instant, min: Duration, max: Duration) {
        if self.not_before <= now {
            self.backoff = (self.backoff * 2).clamp(min, max);
            self.not_before = now + self.backoff;
            self.reserved_until = self.reserved_until.max(self.not_before);
        }
    }
}

/// The recipients that can get a message now.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Admitted {
    pub(crate) now: Vec<RecipientKeys>,
    /// When the next of the other recipients can get it.
    pub(crate) later: Option<Instant>,
}

impl RecipientKeys {
    /// For the recipients in `pending`, which are indices in the envelope.
    pub(crate) fn for_recipients(envelope: &Envelope, pending: &[u32]) -> Vec<Self> {
        let from = envelope.reverse_path.as_str().to_lowercase();
        let rcpt = |index: &u32| {
            let to = envelope.recipients.get(*index as usize)?;
            let to = to.address.as_str().to_lowercase();
            Some(Self {
                recipient: *index,
                mailbox: key(&to),
                pair: key(&(&from, &to)),
                sender: key(&(&from, "")),
            })
        };
        pending.iter().filter_map(rcpt).collect()
    }

    pub(crate) fn line(self) -> Line {
        Line(self.pair)
    }

    /// From the sender with this number, for the mailbox with that one.
    #[cfg(test)]
    pub(crate) fn test(sender: u32, mailbox: u32) -> Self {
        Self {
            recipient: mailbox,
            mailbox: mailbox.into(),
            pair: Key::from(mailbox) + ((Key::from(sender) + 1) << 32),
            sender: Key::MAX - Key::from(sender),
        }
    }
}

/// Two names with the same key share a rate, which does little harm.
fn key(of: &impl Hash) -> Key {
    let mut hasher = DefaultHasher::new();
    of.hash(&mut hasher);
    hasher.finish()
}

impl Mailboxes {
    pub(crate) fn set_slow_max(&mut self, slow_max: usize) {
        self.slow_max = slow_max;
    }

    pub(crate) fn limit(&mut self, limits: Limits) {
        self.limits = limits;
    }

    /// Decides which recipients can get the message now. The others get a reservation if `may_wait` is set.
    pub(crate) fn admit(
        &mut self,
        seq: Seq,
        rcpts: &[RecipientKeys],
        may_wait: bool,
        now: Instant,
    ) -> Admitted {
        let mut admitted = Admitted::default();
        for rcpt in rcpts {
            let at = self.slow_until(rcpt.mailbox, now);
            let at = at.unwrap_or_else(|| self.reserve(seq, *rcpt, may_wait, now));
            if at <= now {
                admitted.now.push(*rcpt);
            } else {
                admitted.later = Some(admitted.later.map_or(at, |known| known.min(at)));
            }
        }
        admitted
    }

    pub(crate) fn no_retries_until(&self, rcpt: RecipientKeys, now: Instant) -> Option<Instant> {
        Some(self.rates.get(&rcpt.mailbox)?.no_retries_until).filter(|at| *at > now)
    }

    /// The primary was asked about the recipient. Another attempt needs a new reservation.
    pub(crate) fn use_reservation(&mut self, seq: Seq, rcpt: RecipientKeys) {
        self.reservations.remove(&(seq, rcpt.recipient));
    }

    /// Cancels the message's reservations.
    pub(crate) fn forget(&mut self, seq: Seq) {
        while let Some((&id, _)) = self.reservations.range((seq, 0)..=(seq, u32::MAX)).next() {
            self.reservations.remove(&id);
        }
    }

    pub(crate) fn begin(&mut self, rcpts: &[RecipientKeys], now: Instant) {
        for rcpt in rcpts {
            for (key, pace) in self.paces(*rcpt) {
                let rate = self.rate(key, now);
                rate.sent = rate.sent.max(now) + pace.interval;
            }
            self.under_way.entry(rcpt.mailbox).or_default().push(now);
        }
    }

    pub(crate) fn end(&mut self, rcpts: &[RecipientKeys], began: Instant, now: Instant) {
        let was_slow = now.saturating_duration_since(began) >= SLOW;
        for rcpt in rcpts {
            if !was_slow {
                self.slow.remove(&rcpt.mailbox);
            } else if self.slow.len() < KNOWN_MAX {
                self.slow.insert(rcpt.mailbox);
            }
            let Some(sessions) = self.under_way.get_mut(&rcpt.mailbox) else {
                continue;
            };
            if let Some(at) = sessions.iter().position(|at| *at == began) {
                sessions.swap_remove(at);
            }
            if sessions.is_empty() {
                self.under_way.remove(&rcpt.mailbox);
            }
        }
    }

    pub(crate) fn on_rate_limit(&mut self, rcpt: RecipientKeys, now: Instant) {
        let rate = self.rate(rcpt.mailbox, now);
        rate.back_off(now, BACKOFF_MIN, BACKOFF_MAX);
        rate.is_throttled = true;
    }

    pub(crate) fn back_off(&mut self, rcpt: RecipientKeys, now: Instant) {
        let rate = self.rate(rcpt.mailbox, now);
        rate.back_off(now, SHORT_BACKOFF_MIN, SHORT_BACKOFF_MAX);
    }

    /// The primary deferred a message before its content, for a reason of its own. It has seen only the sender and the
    /// mailbox, so other senders go on.
    pub(crate) fn back_off_pair(&mut self, rcpt: RecipientKeys, now: Instant) {
        let rate = self.rate(rcpt.pair, now);
        rate.back_off(now, SHORT_BACKOFF_MIN, SHORT_BACKOFF_MAX);
        self.rate(rcpt.mailbox, now).defer(now, SERVER_BACKOFF);
    }

    /// The primary named a rate limit before the content. It may be the sender's own.
    pub(crate) fn throttle_sender(&mut self, rcpt: RecipientKeys, now: Instant) {
        let rate = self.rate(rcpt.sender, now);
        rate.back_off(now, SHORT_BACKOFF_MIN, SHORT_BACKOFF_MAX);
    }

    /// A message for the mailbox was deferred. The reason may be the message.
    pub(crate) fn deferred(&mut self, rcpt: RecipientKeys, now: Instant) {
        self.rate(rcpt.mailbox, now).defer(now, DEFERRED_BACKOFF);
    }

    pub(crate) fn accepted(&mut self, rcpt: RecipientKeys) {
        for key in [rcpt.mailbox, rcpt.pair, rcpt.sender] {
            if let Some(rate) = self.rates.get_mut(&key) {
                rate.backoff = Duration::ZERO;
                rate.deferred = 0;
            }
        }
    }

    /// Cancels all reservations, and lets a mailbox in a back-off get one message at once. The rates stay.
    pub(crate) fn flush(&mut self, now: Instant) {
        self.reservations.clear();
        let limits = self.limits;
        for rate in self.rates.values_mut() {
            rate.reserved_until = rate.sent;
            rate.no_retries_until = now;
            if rate.not_before > now {
                rate.not_before = now;
                // If that message is refused, the next back-off is as long as this one.
                rate.backoff /= 2;
                if let Some(pace) = limits.pace(rate.is_throttled) {
                    rate.reserved_until = now + pace.interval * pace.burst;
                }
            }
        }
    }

    /// Until when a slow mailbox gets no further transaction. The first session might just be stuck, so a second starts
    /// after twice [`SLOW`], a third after four times, and so on. All slow mailboxes share `slow_max` connections.
    fn slow_until(&self, mailbox: Key, now: Instant) -> Option<Instant> {
        if !self.is_slow(mailbox, now) {
            return None;
        }
        let slow = self
            .under_way
            .iter()
            .filter(|(key, _)| self.is_slow(**key, now));
        if slow.map(|(_, sessions)| sessions.len()).sum::<usize>() >= self.slow_max.max(1) {
            return Some(now + SLOW);
        }
        let sessions = self.under_way.get(&mailbox)?;
        let doublings = sessions.len().min(16) as u32;
        let next = *sessions.iter().min()? + SLOW * (1 << doublings);
        (next > now).then(|| next.min(now + SLOW_WAIT_MAX))
    }

    /// Whether the mailbox has a slow transaction, or has accepted nothing since a back-off began.
    fn is_slow(&self, mailbox: Key, now: Instant) -> bool {
        let is_slow = |since: &Instant| now.saturating_duration_since(*since) >= SLOW;
        let under_way = self.under_way.get(&mailbox);
        let backing_off = self.rates.get(&mailbox);
        self.slow.contains(&mailbox)
            || backing_off.is_some_and(|rate| !rate.backoff.is_zero())
            || under_way.is_some_and(|them| them.iter().any(is_slow))
    }

    /// When the recipient may get the message, by its back-offs and rates.
    fn reserve(&mut self, seq: Seq, rcpt: RecipientKeys, may_wait: bool, now: Instant) -> Instant {
        let known = [rcpt.mailbox, rcpt.pair, rcpt.sender].map(|key| self.rates.get(&key));
        let backing_off = known.iter().flatten().map(|rate| rate.not_before).max();
        let backing_off = backing_off.filter(|at| *at > now);
        let id = (seq, rcpt.recipient);
        if let Some(at) = self.reservations.get(&id).filter(|_| backing_off.is_none()) {
            return *at;
        }
        let paces = self.paces(rcpt);
        let at = |rate: &Rate, pace: &Pace| {
            let ahead = pace.interval * pace.burst;
            rate.reserved_until
                .checked_sub(ahead)
                .unwrap_or(now)
                .max(rate.not_before)
        };
        let free = paces
            .iter()
            .map(|(key, pace)| self.rates.get(key).map_or(now, |rate| at(rate, pace)));
        let free = free.chain(backing_off).max().unwrap_or(now).max(now);
        if free <= now || may_wait && self.reservations.len() < RESERVATIONS_MAX {
            for (key, pace) in paces {
                self.reservations.insert(id, free);
                let rate = self.rate(key, now);
                rate.reserved_until = rate.reserved_until.max(now) + pace.interval;
            }
        }
        free
    }

    /// The rate of the mailbox, and that of the sender for it.
    fn paces(&self, rcpt: RecipientKeys) -> Vec<(Key, Pace)> {
        let known = self.rates.get(&rcpt.mailbox);
        let of_mailbox = self
            .limits
            .pace(known.is_some_and(|rate| rate.is_throttled));
        let paces = [(rcpt.mailbox, of_mailbox), (rcpt.pair, self.limits.sender)];
        let paces = paces
            .into_iter()
            .filter_map(|(key, pace)| Some((key, pace?)));
        paces.collect()
    }

    fn rate(&mut self, key: Key, now: Instant) -> &mut Rate {
        if self.rates.len() >= KNOWN_MAX && !self.rates.contains_key(&key) {
            self.rates
                .retain(|_, rate| rate.reserved_until > now || rate.not_before > now);
        }
        self.rates.entry(key).or_insert(Rate {
            reserved_until: now,
            sent: now,
            not_before: now,
            no_retries_until: now,
            backoff: Duration::ZERO,
            is_throttled: false,
            deferred: 0,
        })
    }
}
