//! What must be true in an ordinary month.
//!
//! - **No alarm without a cause.** Without a trouble, the domain is green, and its only notice is the digest.
//! - **No cause without an alarm.** Each trouble shows in the state, and makes its notice.
//! - **Real mail arrives**: within 15 minutes if a node could deliver it, and in any case in the end.
//! - **A sender who mistyped is told** within 90 minutes. No other sender gets a delay notice, unless it is proven and
//!   its recipient is refused.
//! - **Spam costs little**: ten offers and 48 hours at most, unless the server is in doubt.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_fixtures::ledger::{TestState, domain};
use holdfast_ledger::{AttemptStatus, query};
use holdfast_mail::{MessageId, Proof, Timestamp, dsn};

use super::world::{Kind, Letter, Server, Trouble};
use super::{HOUR, MINUTE, NAME};
use crate::domains::state::DomainState;

/// The notices of an outage's end come within this time.
const NOTICES_AFTER_HOURS: u32 = 2;

struct Tracked {
    letter: Letter,
    offers: u32,
    first_offer: Option<Timestamp>,
    first_refusal: Option<Timestamp>,
    is_recipient_refused: bool,
    lacks_mailbox: bool,
    is_delivered: bool,
    /// The server is right to be in doubt about it.
    is_in_doubt: bool,
}

struct Episode {
    trouble: Trouble,
    /// The words of the states, and the types of the notices.
    alarms: BTreeSet<&'static str>,
    mended_at: Option<Timestamp>,
}

#[derive(Default)]
pub(super) struct Rules {
    open: BTreeMap<MessageId, Tracked>,
    episode: Option<Episode>,
    /// The first breach of each rule.
    broken: BTreeMap<&'static str, String>,
}

impl Trouble {
    fn alarms(self) -> &'static [&'static str] {
        match self {
            Self::DiskFull => &["stalled", "delivery.stalled", "server.down", "server.back"],
            Self::LostUsers => &["down", "server.down", "refused", "server.refuses"],
            _ => &["down", "server.down", "server.back"],
        }
    }

    /// Whether the server may be in doubt for a good reason.
    fn may_cause_doubt(self) -> bool {
        matches!(self, Self::LostUsers | Self::OnlySpamWaits)
    }
}

impl Rules {
    pub(super) fn letter(&self, id: MessageId) -> &Letter {
        &self.open[&id].letter
    }

    pub(super) fn received(&mut self, id: MessageId, letter: Letter, is_in_outage: bool) {
        let trouble = self.episode.as_ref().map(|it| it.trouble);
        let is_in_doubt = trouble
            .is_some_and(|it| it == Trouble::LostUsers || is_in_outage && it.may_cause_doubt());
        self.open.insert(
            id,
            Tracked {
                letter,
                offers: 0,
                first_offer: None,
                first_refusal: None,
                is_recipient_refused: false,
                lacks_mailbox: false,
                is_delivered: false,
                is_in_doubt,
            },
        );
    }

    pub(super) fn offered(&mut self, id: MessageId, verdict: AttemptStatus, now: Timestamp) {
        let mail = self.open.get_mut(&id).unwrap();
        // The count begins anew if a mailbox is back, and the filter sees the message for the first time.
        if verdict == AttemptStatus::RefusedAsSpam && mail.lacks_mailbox {
            mail.offers = 0;
        }
        mail.lacks_mailbox = verdict == AttemptStatus::RefusedForAll;
        if verdict != AttemptStatus::Deferred {
            mail.offers += 1;
            mail.first_offer.get_or_insert(now);
        }
        if verdict.is_refused() {
            mail.first_refusal.get_or_insert(now);
        }
        mail.is_recipient_refused |= matches!(
            verdict,
            AttemptStatus::RefusedForAll | AttemptStatus::RefusedRecipient
        );
        mail.is_delivered = verdict.is_delivered();
    }

    pub(super) fn trouble_begins(&mut self, trouble: Trouble) {
        // Spam that is still kept becomes a part of the backlog.
        for mail in self.open.values_mut() {
            (mail.offers, mail.first_offer) = (0, None);
            mail.is_in_doubt |= trouble.may_cause_doubt();
        }
        self.episode = Some(Episode {
            trouble,
            alarms: BTreeSet::new(),
            mended_at: None,
        });
    }

    /// The server is well. Its trouble counts as a cause for some hours more, until its kept mail was tried.
    pub(super) fn trouble_is_over(&mut self, ledger: &TestState) {
        let Some(episode) = &mut self.episode else {
            return;
        };
        let lingers = match episode.trouble {
            Trouble::LostUsers => 4 + NOTICES_AFTER_HOURS,
            _ => NOTICES_AFTER_HOURS,
        };
        if ledger
            .now
            .since(*episode.mended_at.get_or_insert(ledger.now))
            < HOUR * lingers
        {
            return;
        }
        let Episode {
            trouble, alarms, ..
        } = self.episode.take().unwrap();
        if let Some(missing) = trouble.alarms().iter().find(|it| !alarms.contains(*it)) {
            self.breach(
                "no cause without an alarm",
                ledger,
                format!("{trouble:?} has no {missing}"),
            );
        }
        // A node that is shut out is refused familiar mail, until the next node has tried.
        let is_needless = |word| word != "refused" || trouble != Trouble::ShutsOutNode;
        let needless = ["refused", "server.refuses", "expiring", "missed"];
        if let Some(alarm) = needless
            .iter()
            .find(|it| trouble != Trouble::LostUsers && is_needless(**it) && alarms.contains(*it))
        {
            self.breach(
                "no alarm without a cause",
                ledger,
                format!("{trouble:?} makes {alarm}"),
            );
        }
    }

    pub(super) fn seen(&mut self, ledger: &TestState, state: &DomainState) {
        for problem in &state.problems {
            self.alarm(ledger, problem.kind.word());
        }
    }

    pub(super) fn surveyed(
        &mut self,
        ledger: &TestState,
        state: &DomainState,
        notices: impl Iterator<Item = &'static str>,
    ) {
        self.seen(ledger, state);
        for notice in notices.filter(|it| *it != "mail.undelivered") {
            self.alarm(ledger, notice);
        }
        let kv = &ledger.kv;
        let rows = [
            query::queued(kv, &domain(NAME), None, usize::MAX),
            query::refused(kv, &domain(NAME), usize::MAX),
        ];
        let kept = BTreeSet::from_iter(
            rows.into_iter()
                .flat_map(Result::unwrap)
                .map(|row| row.message),
        );
        for (id, mail) in std::mem::take(&mut self.open) {
            if let Some(rule) = mail.broken_rule(ledger, id, kept.contains(&id)) {
                self.breach(
                    rule,
                    ledger,
                    format!("{:?} after {} offers", mail.letter, mail.offers),
                );
            }
            self.open.extend(kept.contains(&id).then_some((id, mail)));
        }
    }

    pub(super) fn end(mut self, ledger: &TestState) -> Vec<String> {
        if self
            .open
            .values()
            .any(|mail| mail.letter.kind == Kind::Real)
        {
            self.breach("real mail arrives", ledger, "it still waits".to_owned());
        }
        self.broken
            .iter()
            .map(|(rule, how)| format!("{rule}: {how}"))
            .collect()
    }

    fn alarm(&mut self, ledger: &TestState, word: &'static str) {
        match &mut self.episode {
            Some(episode) => drop(episode.alarms.insert(word)),
            None => self.breach("no alarm without a cause", ledger, word.to_owned()),
        }
    }

    fn breach(&mut self, rule: &'static str, ledger: &TestState, how: String) {
        self.broken
            .entry(rule)
            .or_insert_with(|| format!("{how}, at {}", ledger.now.minute()));
    }
}

impl Tracked {
    fn broken_rule(
        &self,
        ledger: &TestState,
        id: MessageId,
        is_kept: bool,
    ) -> Option<&'static str> {
        let age = |since: Option<Timestamp>| ledger.now.since(since.unwrap_or(ledger.now));
        let has = |kind| query::pending_dsn(&ledger.kv, id, kind).unwrap().is_some();
        let may_be_told = self.letter.proof == Proof::Proven && self.is_recipient_refused;
        let is_late = match self.letter.kind {
            _ if self.is_in_doubt => false,
            _ if self.is_recipient_refused => {
                age(self.first_offer) > Server::RETRY_MAX + MINUTE * 15
            }
            _ => age(self.first_offer) > MINUTE * 15,
        };
        match self.letter.kind {
            _ if has(dsn::Kind::Delayed) && !may_be_told => {
                Some("only a proven sender hears of a refused recipient")
            }
            Kind::Real if !self.is_delivered && (!is_kept || is_late) => Some("real mail arrives"),
            Kind::Typo
                if age(self.first_refusal) > MINUTE * 90
                    && !has(dsn::Kind::Delayed)
                    && !has(dsn::Kind::Failed) =>
            {
                Some("a sender who mistyped is told")
            }
            Kind::Spam
                if !self.is_in_doubt && (self.offers > 10 || age(self.first_offer) > HOUR * 48) =>
            {
                Some("spam costs little")
            }
            _ => None,
        }
    }
}
