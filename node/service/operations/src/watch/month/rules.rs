//! What must be true in an ordinary month.
//!
//! - **No alarm without a cause.** Without a trouble, the domain is green. A trouble raises only its own alarms, once.
//! - **No cause without an alarm.** Each trouble shows in the state, and makes its notice. Refusals of a backlog are
//!   reported within the hour.
//! - **Real mail arrives**: within half an hour if a node could deliver it, and in any case in the end. A first MX may
//!   bounce a little before it can tell that its server is broken.
//! - **A sender who mistyped is told** within 90 minutes. No other sender gets a delay notice, unless it is
//!   authenticated and its recipient is refused.
//! - **Spam costs little**: ten offers and 48 hours at most, unless the server's refusals cannot be trusted.
//! - **No backscatter**: a sender that is not authenticated gets no bounce for the filter's refusal.
//! - **No digest of spam**: a digest needs undelivered mail of an authenticated sender.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use holdfast_fixtures::ledger::{TestState, domain};
use holdfast_ledger::customers::notice::Event;
use holdfast_ledger::{AttemptStatus, query};
use holdfast_mail::{MessageId, Proof, Timestamp, dsn};

use super::mail::{Kind, Letter};
use super::trouble::Trouble;
use super::{HOUR, MINUTE, NAME};
use crate::domains::state::{self, DomainState};
use crate::notices::event_type;

/// The notices of an outage's end come within this time.
const NOTICES_AFTER_HOURS: u32 = 2;

/// From so many authenticated senders on, a backlog of refused spam looks like one that a broken server refuses.
const AUTHENTICATED_SPAM_LOOKS_REAL: usize = 5;

struct Tracked {
    letter: Letter,
    offers: u32,
    first_offer: Option<Timestamp>,
    first_refusal: Option<Timestamp>,
    last_status: Option<AttemptStatus>,
    is_recipient_refused: bool,
    /// The cluster has a reason to retry it until it expires.
    may_be_kept: bool,
    /// The cluster cannot know yet that the server is broken.
    may_bounce: bool,
}

struct Episode {
    trouble: Trouble,
    /// The words of the states, and the types of the notices.
    alarms: BTreeSet<&'static str>,
    authenticated_spam: usize,
    is_stalled: bool,
    back_at: Timestamp,
    fixed_at: Option<Timestamp>,
}

#[derive(Default)]
pub(super) struct Rules {
    is_first_mx: bool,
    open: BTreeMap<MessageId, Tracked>,
    episode: Option<Episode>,
    /// Until then a refused backlog of authenticated spam may keep the domain yellow.
    spam_looks_real_until: Timestamp,
    restarted_at: Timestamp,
    /// Authenticated messages of an earlier backlog that have expired while the server deferred everything.
    expired_in_stalls: BTreeSet<MessageId>,
    /// Mail of an authenticated sender has ended undelivered since the last digest.
    is_digest_due: bool,
    /// The first breach of each rule.
    broken: BTreeMap<&'static str, String>,
}

impl Rules {
    pub(super) fn new(is_first_mx: bool) -> Self {
        Self {
            is_first_mx,
            ..Self::default()
        }
    }

    pub(super) fn letter(&self, id: MessageId) -> &Letter {
        &self.open[&id].letter
    }

    pub(super) fn received(&mut self, id: MessageId, letter: Letter, is_in_outage: bool) {
        let mut may_be_kept = id.at() < self.spam_looks_real_until;
        let mut may_bounce = false;
        if let Some(episode) = &mut self.episode {
            let trouble = episode.trouble;
            let is_only_spam = is_in_outage && trouble == Trouble::OnlySpamWaits;
            episode.authenticated_spam +=
                usize::from(is_only_spam && letter.proof == Proof::Authenticated);
            may_be_kept |= is_only_spam || trouble.refuses_real_mail();
            may_bounce =
                !is_in_outage && trouble.refuses_real_mail() && !episode.alarms.contains("refused");
        }
        let mail = Tracked {
            letter,
            offers: 0,
            first_offer: None,
            first_refusal: None,
            last_status: None,
            is_recipient_refused: false,
            may_be_kept,
            may_bounce,
        };
        self.open.insert(id, mail);
    }

    pub(super) fn offered(&mut self, id: MessageId, status: AttemptStatus, now: Timestamp) {
        // A stall ends with the first delivery. What was refused before that gets a new round.
        if let Some(episode) = &mut self.episode
            && status.is_delivered()
            && std::mem::take(&mut episode.is_stalled)
        {
            self.open.values_mut().for_each(|mail| mail.offers = 0);
        }
        let mail = self.open.get_mut(&id).unwrap();
        if status == AttemptStatus::Deferred {
            return;
        }
        // The count begins anew if a mailbox is back, and the filter sees the message for the first time.
        if status == AttemptStatus::Refused && mail.is_recipient_refused {
            mail.offers = 0;
        }
        mail.offers += 1;
        mail.first_offer.get_or_insert(now);
        if status.is_refused() {
            mail.first_refusal.get_or_insert(now);
        }
        mail.is_recipient_refused |= status.is_refused() && status != AttemptStatus::Refused;
        mail.last_status = Some(status);
    }

    /// All kept mail is a backlog now, of which the server may accept nothing.
    pub(super) fn server_restarts(&mut self, now: Timestamp) {
        self.restarted_at = now;
        self.open.values_mut().for_each(|it| it.may_be_kept = true);
    }

    pub(super) fn trouble_begins(&mut self, trouble: Trouble, now: Timestamp) {
        // Spam that is still kept becomes a part of the backlog.
        for mail in self.open.values_mut() {
            (mail.offers, mail.first_offer) = (0, None);
            mail.may_bounce |= matches!(trouble, Trouble::BrokenFilter | Trouble::UsersVanish);
            mail.may_be_kept |= trouble.refuses_real_mail() || trouble == Trouble::OnlySpamWaits;
        }
        let is_recent_and_authenticated = |(id, mail): &(&MessageId, &Tracked)| {
            now.since(id.at()) <= HOUR && mail.letter.proof == Proof::Authenticated
        };
        self.episode = Some(Episode {
            trouble,
            alarms: BTreeSet::new(),
            authenticated_spam: self.open.iter().filter(is_recent_and_authenticated).count(),
            is_stalled: trouble == Trouble::DiskFull,
            back_at: now,
            fixed_at: None,
        });
    }

    pub(super) fn server_is_back(&mut self, now: Timestamp) {
        let episode = self.episode.as_mut().unwrap();
        episode.back_at = now;
        if episode.trouble == Trouble::OnlySpamWaits
            && episode.authenticated_spam >= AUTHENTICATED_SPAM_LOOKS_REAL
        {
            self.spam_looks_real_until = now.plus(HOUR * (6 * 24 + 1));
        }
    }

    /// The server is well. Its trouble counts as a cause for some hours more, until its kept mail was tried.
    pub(super) fn trouble_is_over(&mut self, ledger: &TestState) {
        let Some(episode) = &mut self.episode else {
            return;
        };
        let lingers = NOTICES_AFTER_HOURS + 4 * u32::from(episode.trouble.refuses_real_mail());
        let fixed_at = *episode.fixed_at.get_or_insert(ledger.now);
        if ledger.now.since(fixed_at) < HOUR * lingers {
            return;
        }
        let Episode {
            trouble, alarms, ..
        } = self.episode.take().unwrap();
        let due = trouble.alarms(self.is_first_mx);
        if let Some(missing) = due.iter().find(|it| !alarms.contains(*it)) {
            let how = format!("{trouble:?} has no {missing}");
            self.breach("no cause without an alarm", ledger, how);
        }
    }

    pub(super) fn seen(&mut self, ledger: &TestState, state: &DomainState) {
        let expired = self.authenticated_in_stall(ledger, HOUR * 120);
        self.expired_in_stalls.extend(expired);
        for problem in &state.problems {
            match problem.kind {
                state::Kind::Expired { messages } | state::Kind::Missed { messages }
                    if messages <= self.expired_in_stalls.len() as u64 => {}
                _ => self.alarm(ledger, problem.kind.word()),
            }
        }
    }

    pub(super) fn surveyed<'a>(
        &mut self,
        ledger: &TestState,
        state: &DomainState,
        notices: impl Iterator<Item = &'a Event>,
    ) {
        self.seen(ledger, state);
        self.judge_mail(ledger);
        for notice in notices.map(event_type) {
            let episode = self.episode.as_ref();
            if notice == "mail.undelivered" {
                if !std::mem::take(&mut self.is_digest_due) {
                    self.breach("no digest of spam", ledger, "one was sent".to_owned());
                }
            } else if episode.is_some_and(|it| it.alarms.contains(notice)) {
                self.breach(
                    "no alarm without a cause",
                    ledger,
                    format!("a second {notice}"),
                );
            } else {
                self.alarm(ledger, notice);
            }
        }
        if let Some(episode) = &self.episode
            && matches!(
                episode.trouble,
                Trouble::LostUsers | Trouble::OneMailboxLeft
            )
            && episode.alarms.contains("server.back")
            && !episode.alarms.contains("server.refuses")
            && ledger.now.since(episode.back_at) > HOUR
        {
            let how = format!("{:?} has no notice after an hour", episode.trouble);
            self.breach("no cause without an alarm", ledger, how);
        }
    }

    fn judge_mail(&mut self, ledger: &TestState) {
        let rows = [
            query::queued(&ledger.kv, &domain(NAME), None, usize::MAX),
            query::refused(&ledger.kv, &domain(NAME), usize::MAX),
        ];
        let rows = rows.into_iter().flat_map(Result::unwrap);
        let kept = BTreeSet::from_iter(rows.map(|row| row.message));
        for (id, mail) in std::mem::take(&mut self.open) {
            let is_kept = kept.contains(&id);
            if let Some(rule) = mail.broken_rule(ledger, id, is_kept) {
                let how = format!("{:?} after {} offers", mail.letter, mail.offers);
                self.breach(rule, ledger, how);
            }
            self.is_digest_due |=
                !is_kept && !mail.is_delivered() && mail.letter.proof == Proof::Authenticated;
            self.open.extend(is_kept.then_some((id, mail)));
        }
    }

    pub(super) fn end(mut self, ledger: &TestState) -> Vec<String> {
        let is_stuck = |(id, mail): (&MessageId, &Tracked)| {
            mail.letter.kind == Kind::Real && ledger.now.since(id.at()) > HOUR
        };
        if self.open.iter().any(is_stuck) {
            self.breach("real mail arrives", ledger, "it still waits".to_owned());
        }
        self.broken
            .iter()
            .map(|(rule, how)| format!("{rule}: {how}"))
            .collect()
    }

    /// Authenticated spam of an earlier backlog counts as real mail. So it raises alarms if its last day falls into a
    /// stall.
    fn authenticated_in_stall(&self, ledger: &TestState, age_min: Duration) -> Vec<MessageId> {
        let is_stall = self
            .episode
            .as_ref()
            .is_some_and(|it| it.trouble == Trouble::DiskFull);
        let old = self.open.iter().filter(|(id, mail)| {
            is_stall
                && mail.letter.proof == Proof::Authenticated
                && ledger.now.since(id.at()) >= age_min
        });
        old.map(|(id, _)| *id).collect()
    }

    fn alarm(&mut self, ledger: &TestState, word: &'static str) {
        let mut has_cause =
            ledger.now < self.spam_looks_real_until && matches!(word, "refused" | "server.refuses");
        has_cause |= word == "waiting" && ledger.now.since(self.restarted_at) < MINUTE * 5;
        has_cause |= matches!(word, "expiring" | "mail.expiring")
            && !self.authenticated_in_stall(ledger, HOUR * 96).is_empty();
        let mut trouble = None;
        if let Some(episode) = &mut self.episode {
            episode.alarms.insert(word);
            let due = episode.trouble.alarms(self.is_first_mx);
            // A backlog waits for a moment, or for greylisting.
            has_cause |= due.contains(&word) || word == "waiting" && due.contains(&"server.down");
            trouble = Some(episode.trouble);
        }
        if !has_cause {
            let how = format!("{word} in {trouble:?}");
            self.breach("no alarm without a cause", ledger, how);
        }
    }

    fn breach(&mut self, rule: &'static str, ledger: &TestState, how: String) {
        self.broken
            .entry(rule)
            .or_insert_with(|| format!("{how}, at {}", ledger.now.minute()));
    }
}

impl Tracked {
    fn is_delivered(&self) -> bool {
        self.last_status == Some(AttemptStatus::Delivered)
    }

    fn broken_rule(
        &self,
        ledger: &TestState,
        id: MessageId,
        is_kept: bool,
    ) -> Option<&'static str> {
        let age = |since: Option<Timestamp>| ledger.now.since(since.unwrap_or(ledger.now));
        let has = |kind| query::pending_dsn(&ledger.kv, id, kind).unwrap().is_some();
        let is_proven = self.letter.proof == Proof::Authenticated;
        let is_late = match self.letter.kind {
            _ if self.may_be_kept => false,
            // Mail for a lost mailbox is tried last a day after the return.
            _ if self.is_recipient_refused => age(self.first_offer) > HOUR * 24 + MINUTE * 30,
            _ => age(self.first_offer) > MINUTE * 30,
        };
        let is_filtered = self.last_status == Some(AttemptStatus::Refused);
        match self.letter.kind {
            _ if has(dsn::Kind::Delayed) && !(is_proven && self.is_recipient_refused) => {
                Some("only a proven sender hears of a refused recipient")
            }
            _ if is_filtered && !is_proven && has(dsn::Kind::Failed) => Some("no backscatter"),
            Kind::Real if !self.is_delivered() && (!is_kept && !self.may_bounce || is_late) => {
                Some("real mail arrives")
            }
            Kind::Typo
                if age(self.first_refusal) > MINUTE * 90
                    && !has(dsn::Kind::Delayed)
                    && !has(dsn::Kind::Failed) =>
            {
                Some("a sender who mistyped is told")
            }
            Kind::Spam
                if !self.may_be_kept && (self.offers > 10 || age(self.first_offer) > HOUR * 48) =>
            {
                Some("spam costs little")
            }
            _ => None,
        }
    }
}
