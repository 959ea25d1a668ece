//! The mail that comes for the customer.

use holdfast_fixtures::ledger::envelope;
use holdfast_mail::{Address, Authentication, Envelope, MessageId, Proof, ReversePath, Timestamp};

use super::{Dice, NAME};

/// The mailboxes from 0 to here get mail. Those of [`LEAVERS`] are closed after two outages.
const MAILBOXES: u64 = 10;
pub(super) const LEAVERS: [u64; 2] = [8, 9];

/// It gets mail only while it is full.
pub(super) const FULL_MAILBOX: u64 = MAILBOXES;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Real,
    Typo,
    Spam,
    /// Spam that the filter does not notice.
    UnnoticedSpam,
    /// Spam from a domain that does not exist.
    SpamOfNoDomain,
}

#[derive(Clone, Debug)]
pub(super) struct Letter {
    pub(super) kind: Kind,
    pub(super) proof: Proof,
    pub(super) from: String,
    /// `None`: a name that does not exist.
    pub(super) mailbox: Option<u64>,
}

impl Letter {
    pub(super) fn real(dice: &mut Dice, leavers_have_left: bool) -> Self {
        let mailboxes = if leavers_have_left {
            LEAVERS[0]
        } else {
            MAILBOXES
        };
        Self {
            kind: Kind::Real,
            proof: match dice.below(5) {
                0 => Proof::Unknown,
                _ => Proof::Authenticated,
            },
            from: format!("info@firm{}.example", dice.below(100)),
            mailbox: Some(dice.below(mailboxes)),
        }
    }

    pub(super) fn typo(dice: &mut Dice) -> Self {
        Self {
            kind: Kind::Typo,
            proof: Proof::Authenticated,
            mailbox: None,
            ..Self::real(dice, true)
        }
    }

    /// Three of eight have an authenticated sender.
    pub(super) fn spam(dice: &mut Dice) -> Self {
        let mailbox = (dice.below(2) == 0).then(|| dice.below(MAILBOXES));
        let (kind, proof) = match dice.below(8) {
            0..3 => (Kind::Spam, Proof::Authenticated),
            3..5 => (Kind::Spam, Proof::Forged),
            5 => (Kind::SpamOfNoDomain, Proof::Unknown),
            _ => (Kind::Spam, Proof::Unknown),
        };
        let is_unnoticed = kind == Kind::Spam && mailbox.is_some() && dice.below(20) == 0;
        Self {
            kind: if is_unnoticed {
                Kind::UnnoticedSpam
            } else {
                kind
            },
            proof,
            from: format!("offer@spam{}.example", dice.below(1_000_000)),
            mailbox,
        }
    }

    pub(super) fn envelope(&self, now: Timestamp, random: u64) -> Envelope {
        let local = self
            .mailbox
            .map_or_else(|| format!("x{random}"), |it| format!("u{it}"));
        Envelope {
            reverse_path: ReversePath::Mailbox(Address::parse(&self.from, false).unwrap()),
            authentication: Some(Authentication {
                proof: self.proof,
                results: "n1.example; spf=checked".to_owned(),
                spam_status: None,
                relies_on_spf: false,
            }),
            ..envelope(
                MessageId::new(now, random.into()),
                &format!("{local}@{NAME}"),
            )
        }
    }
}
