//! The acceptance history distinguishes a primary that has begun to refuse everything from one that gets a run of spam
//! and unknown names.
//!
//! Both refuse many messages in a row. But only the first one refuses *familiar* mail:
//!
//! - it does not know a mailbox that it has accepted mail for, or
//! - it refuses the content of a sender that it has accepted mail from. An authenticated sender counts with its whole
//!   domain.
//!
//! One closed mailbox, or one sender who has begun to send spam, does not count as refusing everything.
//!
//! A primary that refuses everything is *doubted* until it accepts mail like that which it refused: for a refused
//! mailbox, or, after a refusal of content, from the same sender to the same mailbox. Its owner may also have closed
//! these mailboxes. So the doubt ends too when the primary has accepted other mail for a day. An outage does not end
//! it.
//!
//! A primary is also in doubt while it has accepted none of an outage's mail. That doubt keeps only this *backlog*.
//!
//! Levels 7 to 9 use it, so none of this may change.

use std::time::Duration;

use holdfast_mail::{Address, MessageId, Proof, ReversePath, Timestamp};
use holdfast_proto::ledger as proto;

use crate::Seq;
use crate::mail::probation::{is_postmaster, name_hash as hash};

/// This many refusals of familiar mail, with no accepted message in between, begin a doubt.
pub(crate) const REFUSED_IN_A_ROW: u32 = 5;

/// Two accepted messages of any kind end a doubt, if they are so far apart.
const OTHER_MAIL_FOR: Duration = Duration::from_secs(24 * 3600);

/// How many mailboxes are remembered, how many senders, and how many kinds of refused mail.
const NAMES_MAX: usize = 128;

/// The mail that a primary usually accepts, and what it has refused since it last accepted any.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct AcceptanceHistory(pub(crate) proto::Habits);

/// The refusal of a message for one recipient.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Refused<'a> {
    pub(crate) to: &'a Address,
    pub(crate) reply: &'a str,
    pub(crate) is_spam: bool,
}

impl AcceptanceHistory {
    pub(crate) fn from_field(habits: Option<proto::Habits>) -> Self {
        Self(habits.unwrap_or_default())
    }

    pub(crate) fn into_field(self) -> Option<proto::Habits> {
        (self != Self::default()).then_some(self.0)
    }

    /// The primary has accepted a message for this recipient.
    pub(crate) fn accepted(
        &mut self,
        from: &ReversePath,
        proof: Proof,
        to: &Address,
        now: Timestamp,
    ) {
        self.accepted_names(sender(from, proof), hash(to.local()), now);
    }

    pub(crate) fn accepted_message(&mut self, message: MessageId, now: Timestamp) {
        self.0.newest_accepted_ms = self.0.newest_accepted_ms.max(message.at().min(now).0);
    }

    /// The primary has accepted mail that has waited in an outage.
    pub(crate) fn accepted_backlog(&mut self, to: &Address, now: Timestamp) {
        if !is_postmaster(to) {
            self.0.backlog_accepted_ms = now.0;
            (self.0.backlog_refused, self.0.backlog_refused_real) = (0, 0);
        }
    }

    pub(crate) fn has_accepted_backlog_since(&self, time: Timestamp) -> bool {
        self.0.backlog_accepted_ms >= time.0
    }

    /// The primary has refused this message of a backlog, and has accepted none. `is_real`: it does not look like spam.
    pub(crate) fn refused_backlog(&mut self, message: Seq, is_real: bool) {
        self.0.backlog_refused = message.0;
        if is_real {
            self.0.backlog_refused_real = message.0;
        }
    }

    fn accepted_names(&mut self, sender: Option<u32>, mailbox: u32, now: Timestamp) {
        if self.doubted_since().is_some() {
            let history = &mut self.0;
            if history.other_mail_since_ms == 0 {
                history.other_mail_since_ms = now.0;
            }
            let kinds = [mailbox, content_kind(sender, mailbox)];
            let is_repaired = kinds.iter().any(|kind| history.refused_mail.contains(kind));
            if is_repaired || now.since(Timestamp(history.other_mail_since_ms)) >= OTHER_MAIL_FOR {
                (history.doubted_since_ms, history.other_mail_since_ms) = (0, 0);
            }
        }
        self.end_streak();
        remember(&mut self.0.mailboxes, mailbox);
        if let Some(sender) = sender {
            remember(&mut self.0.senders, sender);
        }
    }

    /// The primary has refused a message for the first time, for these recipients.
    pub(crate) fn refused(&mut self, from: &ReversePath, proof: Proof, refusals: &[Refused<'_>]) {
        let is_known_sender = self.knows_sender(from, proof);
        let history = &mut self.0;
        history.refused = history.refused.saturating_add(1);
        let mut is_familiar = false;
        for refusal in refusals {
            let mailbox = hash(refusal.to.local());
            let (is_known, name, known) = if refusal.is_about_content() {
                (is_known_sender, hash(from.as_str()), &history.senders)
            } else {
                (
                    history.mailboxes.contains(&mailbox),
                    mailbox,
                    &history.mailboxes,
                )
            };
            if !is_known {
                continue;
            }
            if history.familiar == 0 && !is_familiar {
                history.first_name = name;
            }
            history.is_general |= name != history.first_name || known.len() == 1;
            is_familiar = true;
        }
        history.familiar = history.familiar.saturating_add(is_familiar.into());
    }

    /// After [`Self::refused`]: notes which mail must be accepted to end a doubt. Without this, any mail ends it.
    pub(crate) fn await_mail_like(
        &mut self,
        from: &ReversePath,
        proof: Proof,
        refusals: &[Refused<'_>],
        now: Timestamp,
    ) {
        for refusal in refusals.iter().filter(|it| !is_postmaster(it.to)) {
            let mailbox = hash(refusal.to.local());
            let (kind, is_familiar) = if refusal.is_about_content() {
                (
                    content_kind(sender(from, proof), mailbox),
                    self.knows_sender(from, proof),
                )
            } else {
                (mailbox, self.knows_mailbox(refusal.to))
            };
            // Spam must not push familiar mail out.
            if is_familiar || self.0.refused_mail.len() < NAMES_MAX / 2 {
                remember(&mut self.0.refused_mail, kind);
            }
        }
        if self.refuses_all() && self.doubted_since().is_none() {
            self.0.doubted_since_ms = now.0;
        }
    }

    /// Whether the primary is doubted, because it refuses also mail like that which it used to accept.
    pub(crate) fn refuses_all(&self) -> bool {
        self.doubted_since().is_some() || self.0.familiar >= REFUSED_IN_A_ROW && self.0.is_general
    }

    pub(crate) fn doubted_since(&self) -> Option<Timestamp> {
        (self.0.doubted_since_ms != 0).then_some(Timestamp(self.0.doubted_since_ms))
    }

    pub(crate) fn knows_sender(&self, from: &ReversePath, proof: Proof) -> bool {
        sender(from, proof).is_some_and(|sender| self.0.senders.contains(&sender))
    }

    pub(crate) fn knows_mailbox(&self, to: &Address) -> bool {
        self.0.mailboxes.contains(&hash(to.local()))
    }

    /// Forgets the streak of refusals, but neither what the primary usually accepts nor a doubt.
    pub(crate) fn end_streak(&mut self) {
        if self.doubted_since().is_none() {
            self.0.refused_mail.clear();
        }
        self.0 = proto::Habits {
            refused: 0,
            familiar: 0,
            first_name: 0,
            is_general: false,
            first_refused: Vec::new(),
            ..std::mem::take(&mut self.0)
        };
    }
}

impl Refused<'_> {
    /// Tests for the enhanced status codes of content and policy (RFC 3463). `holdfast_mail::answer` is more exact, but
    /// changes between versions, and replicas must agree.
    fn is_about_content(&self) -> bool {
        let text = self.reply.get(4..).unwrap_or_default();
        self.is_spam || text.starts_with("5.6.") || text.starts_with("5.7.")
    }
}

fn sender(from: &ReversePath, proof: Proof) -> Option<u32> {
    let ReversePath::Mailbox(address) = from else {
        return None;
    };
    match proof {
        Proof::Authenticated => address.domain().map(|domain| hash(domain.as_str())),
        Proof::Unknown | Proof::DnsFailed => Some(hash(address.as_str())),
        Proof::Forged => None,
    }
}

/// One hash for the mail of a sender to a mailbox. It differs from the mailbox's own, also without a sender.
fn content_kind(sender: Option<u32>, mailbox: u32) -> u32 {
    sender.unwrap_or(0) ^ !mailbox
}

fn remember(names: &mut Vec<u32>, name: u32) {
    names.retain(|it| *it != name);
    names.push(name);
    names.drain(..names.len().saturating_sub(NAMES_MAX));
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNKNOWN: &str = "550 5.1.1 no such user";
    const POLICY: &str = "554 5.7.1 rejected";

    /// `FROM TO`. A sender with `!` is authenticated.
    fn mail(text: &str) -> (ReversePath, Proof, Address) {
        let (from, to) = text.split_once(' ').unwrap();
        let address = |text: &str| Address::parse(text, false).unwrap();
        let proof = if from.starts_with('!') {
            Proof::Authenticated
        } else {
            Proof::Unknown
        };
        let from = ReversePath::Mailbox(address(from.trim_start_matches('!')));
        (from, proof, address(&format!("{to}@example.org")))
    }

    #[test]
    fn only_refusals_of_familiar_mail_show_that_a_primary_refuses_everything() {
        let usual = ["a@x.test ann", "b@x.test bob", "!c@proven.test ann"];
        for (accepted, refused, reply, expected) in [
            (
                &usual[..],
                ["s@spam.test ann", "s@spam.test bob"],
                UNKNOWN,
                true,
            ),
            (&usual, ["a@x.test ann", "b@x.test ann"], POLICY, true),
            (
                &usual,
                ["!d@proven.test ann", "!e@proven.test ann"],
                POLICY,
                true,
            ),
            (&usual[..1], ["a@x.test ann", "a@x.test ann"], UNKNOWN, true),
            // Unknown names, and spam of strangers, authenticated or not.
            (&usual, ["a@x.test eve", "b@x.test joe"], UNKNOWN, false),
            (&usual, ["s@x.test ann", "!t@spam.test bob"], POLICY, false),
            (
                &usual,
                ["d@proven.test ann", "e@proven.test bob"],
                POLICY,
                false,
            ),
            // One closed mailbox, and one sender of spam.
            (&usual, ["a@x.test ann", "b@x.test ann"], UNKNOWN, false),
            (&usual, ["a@x.test ann", "a@x.test bob"], POLICY, false),
        ] {
            let mut history = AcceptanceHistory::default();
            for (from, proof, to) in accepted.iter().copied().map(mail) {
                history.accepted(&from, proof, &to, hour(0));
            }
            for (count, text) in (1..20).zip(refused.iter().cycle()) {
                let (from, proof, to) = mail(text);
                let to = &to;
                let is_spam = false;
                history.refused(&from, proof, &[Refused { to, reply, is_spam }]);
                let expected = expected && count >= REFUSED_IN_A_ROW;
                assert_eq!(
                    history.refuses_all(),
                    expected,
                    "{count} of {refused:?}: {reply}"
                );
            }
            let (from, proof, to) = mail(usual[0]);
            history.accepted(&from, proof, &to, hour(0));
            assert!(!history.refuses_all());
        }
    }

    #[test]
    fn only_the_last_names_are_remembered() {
        let mut history = AcceptanceHistory::default();
        for number in 0..1_000 {
            let (from, proof, to) = mail(&format!("s{number}@x.test u{number}"));
            history.accepted(&from, proof, &to, hour(0));
        }
        assert_eq!(
            (history.0.mailboxes.len(), history.0.senders.len()),
            (NAMES_MAX, NAMES_MAX)
        );
        assert_eq!(history.0.mailboxes.last(), Some(&hash("U999")));
    }

    fn hour(hours: u64) -> Timestamp {
        Timestamp(1_800_000_000_000 + hours * 3_600_000)
    }

    #[test]
    fn a_doubt_ends_with_mail_like_the_refused_or_after_a_day_of_other_mail() {
        let usual = ["a@x.test ann", "b@x.test bob", "a@x.test postmaster"];
        let test = "a@x.test postmaster";
        for (reply, accepted, is_doubted) in [
            (UNKNOWN, &[(1, test)][..], true),
            (POLICY, &[(1, test)], true),
            (UNKNOWN, &[(99, test)], true),
            (UNKNOWN, &[(1, test), (2, "new@y.test bob")], false),
            (POLICY, &[(1, "new@y.test bob")], true),
            (POLICY, &[(1, test), (2, "b@x.test bob")], false),
            (UNKNOWN, &[(1, "a@x.test eve"), (24, "a@x.test eve")], true),
            (UNKNOWN, &[(1, "a@x.test eve"), (25, "a@x.test eve")], false),
        ] {
            let mut history = AcceptanceHistory::default();
            for (from, proof, to) in usual.map(mail) {
                history.accepted(&from, proof, &to, hour(0));
            }
            let spam = (0..1_000).map(|number| mail(&format!("s@spam.test u{number}")));
            for (from, proof, to) in usual.repeat(2).into_iter().map(mail).chain(spam) {
                let to = &to;
                let is_spam = false;
                let refusals = [Refused { to, reply, is_spam }];
                history.refused(&from, proof, &refusals);
                history.await_mail_like(&from, proof, &refusals, hour(0));
            }
            // An outage.
            history.end_streak();
            for (hours, text) in accepted {
                let (from, proof, to) = mail(text);
                history.accepted(&from, proof, &to, hour(*hours));
            }
            assert_eq!(history.refuses_all(), is_doubted, "{reply}: {accepted:?}");
            assert_eq!(history.0.refused_mail.is_empty(), !is_doubted);
        }
    }
}
