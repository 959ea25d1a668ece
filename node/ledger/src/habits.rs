//! Tells a primary that has begun to refuse everything from one that gets a run of spam and unknown names.
//!
//! Both refuse many messages in a row. But only the first one refuses *familiar* mail:
//!
//! - it does not know a mailbox that it has accepted mail for, or
//! - it refuses the content of a sender that it has accepted mail from. A proven sender counts with its whole domain.
//!
//! One closed mailbox, or one sender who has begun to send spam, does not make it refuse everything.
//!
//! Replicas must agree on all of this. So a change of a number, of the hash or of a rule needs a new feature level.

use holdfast_mail::{Address, Proof, ReversePath};
use holdfast_proto::ledger as proto;

/// So many refused messages without an accepted one in between are not ordinary.
pub const REFUSED_IN_A_ROW: u32 = 5;

/// How many mailboxes are remembered, and how many senders.
const NAMES_MAX: usize = 128;

/// The mail that a primary usually accepts, and what it has refused since it last accepted any.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Habits(pub(crate) proto::Habits);

/// The refusal of a message for one recipient.
#[derive(Clone, Copy, Debug)]
pub struct Refused<'a> {
    pub to: &'a Address,
    pub reply: &'a str,
    pub is_spam: bool,
}

impl Habits {
    /// The primary has accepted a message for this recipient.
    pub fn accepted(&mut self, from: &ReversePath, proof: Proof, to: &Address) {
        self.end_row();
        remember(&mut self.0.mailboxes, hash(to.local()));
        if let Some(sender) = sender(from, proof) {
            remember(&mut self.0.senders, sender);
        }
    }

    /// The primary has refused a message for the first time, for these recipients.
    pub fn refused(&mut self, from: &ReversePath, proof: Proof, refusals: &[Refused<'_>]) {
        let habits = &mut self.0;
        habits.refused = habits.refused.saturating_add(1);
        let is_known_sender = sender(from, proof).is_some_and(|it| habits.senders.contains(&it));
        let mut is_familiar = false;
        for refusal in refusals {
            let mailbox = hash(refusal.to.local());
            let (is_known, name, known) = if refusal.is_about_content() {
                (is_known_sender, hash(from.as_str()), &habits.senders)
            } else {
                (
                    habits.mailboxes.contains(&mailbox),
                    mailbox,
                    &habits.mailboxes,
                )
            };
            if !is_known {
                continue;
            }
            if habits.familiar == 0 && !is_familiar {
                habits.first_name = name;
            }
            habits.is_general |= name != habits.first_name || known.len() == 1;
            is_familiar = true;
        }
        habits.familiar = habits.familiar.saturating_add(is_familiar.into());
    }

    /// Whether the primary refuses everything, also mail like that which it used to accept.
    #[must_use]
    pub fn refuses_all(&self) -> bool {
        self.0.familiar >= REFUSED_IN_A_ROW && self.0.is_general
    }

    /// Forgets the refusals, but not what the primary usually accepts.
    pub fn end_row(&mut self) {
        self.0 = proto::Habits {
            mailboxes: std::mem::take(&mut self.0.mailboxes),
            senders: std::mem::take(&mut self.0.senders),
            ..proto::Habits::default()
        };
    }
}

impl Refused<'_> {
    /// The statuses are those for content and for policy (RFC 3463). `mail::answer` knows more, but it changes from
    /// version to version.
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
        Proof::Proven => address.domain().map(|domain| hash(domain.as_str())),
        Proof::Unknown | Proof::DnsFailed => Some(hash(address.as_str())),
        Proof::Forged => None,
    }
}

fn remember(names: &mut Vec<u32>, name: u32) {
    names.retain(|it| *it != name);
    names.push(name);
    names.drain(..names.len().saturating_sub(NAMES_MAX));
}

/// FNV-1a. A name that matches by chance can only keep mail longer.
fn hash(name: &str) -> u32 {
    name.bytes().fold(0x811c_9dc5, |hash, byte| {
        (hash ^ u32::from(byte.to_ascii_lowercase())).wrapping_mul(0x0100_0193)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const UNKNOWN: &str = "550 5.1.1 no such user";
    const POLICY: &str = "554 5.7.1 rejected";

    /// `FROM TO`. A sender with `!` is proven.
    fn mail(text: &str) -> (ReversePath, Proof, Address) {
        let (from, to) = text.split_once(' ').unwrap();
        let address = |text: &str| Address::parse(text, false).unwrap();
        let proof = if from.starts_with('!') {
            Proof::Proven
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
            // Unknown names, and spam of strangers, proven or not.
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
            let mut habits = Habits::default();
            for (from, proof, to) in accepted.iter().copied().map(mail) {
                habits.accepted(&from, proof, &to);
            }
            for (count, text) in (1..20).zip(refused.iter().cycle()) {
                let (from, proof, to) = mail(text);
                let (to, is_spam) = (&to, false);
                habits.refused(&from, proof, &[Refused { to, reply, is_spam }]);
                let expected = expected && count >= REFUSED_IN_A_ROW;
                assert_eq!(
                    habits.refuses_all(),
                    expected,
                    "{count} of {refused:?}: {reply}"
                );
            }
            let (from, proof, to) = mail(usual[0]);
            habits.accepted(&from, proof, &to);
            assert!(!habits.refuses_all());
        }
    }

    #[test]
    fn only_the_last_names_are_remembered() {
        let mut habits = Habits::default();
        for number in 0..1_000 {
            let (from, proof, to) = mail(&format!("s{number}@x.test u{number}"));
            habits.accepted(&from, proof, &to);
        }
        assert_eq!(
            (habits.0.mailboxes.len(), habits.0.senders.len()),
            (NAMES_MAX, NAMES_MAX)
        );
        assert_eq!(habits.0.mailboxes.last(), Some(&hash("U999")));
    }
}
