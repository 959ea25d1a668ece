//! The customer's server, and the mail that comes for it.

use std::time::Duration;

use holdfast_fixtures::ledger::envelope;
use holdfast_ledger::AttemptStatus;
use holdfast_mail::{Address, Authentication, Envelope, MessageId, Proof, ReversePath, Timestamp};

use super::NAME;

const MAILBOXES: u64 = 6;

/// What the filter says to spam, and to all mail of a node that it shuts out.
const SPAM: &str = "554 5.7.1 Spam message rejected";

/// Each begins with some hours in which the server takes no mail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Trouble {
    Down,
    /// The server is down, and no real mail comes meanwhile.
    OnlySpamWaits,
    /// The server greets, and defers everything.
    DiskFull,
    /// The server returns without its users, for more than a day.
    LostUsers,
    /// The server returns without one mailbox, for less than a day.
    LostMailbox,
    /// The server returns, and refuses the first node.
    ShutsOutNode,
}

pub(super) const TROUBLES: [Trouble; 6] = [
    Trouble::Down,
    Trouble::OnlySpamWaits,
    Trouble::DiskFull,
    Trouble::LostUsers,
    Trouble::LostMailbox,
    Trouble::ShutsOutNode,
];

impl Trouble {
    /// For how many steps the server is not well after its return.
    pub(super) fn aftermath(self, dice: &mut Dice) -> u32 {
        match self {
            Self::Down | Self::OnlySpamWaits | Self::DiskFull => 0,
            Self::LostUsers => 12 * (30 + dice.below(30) as u32),
            Self::LostMailbox | Self::ShutsOutNode => 12 * (2 + dice.below(21) as u32),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Real,
    Typo,
    Spam,
    /// Spam that the filter does not notice.
    UnnoticedSpam,
}

#[derive(Clone, Debug)]
pub(super) struct Letter {
    pub(super) kind: Kind,
    pub(super) proof: Proof,
    from: String,
    /// `None`: a name that does not exist.
    pub(super) mailbox: Option<u64>,
}

impl Letter {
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
            }),
            ..envelope(
                MessageId::new(now, random.into()),
                &format!("{local}@{NAME}"),
            )
        }
    }
}

pub(super) struct Dice(pub(super) u64);

impl Dice {
    pub(super) fn below(&mut self, end: u64) -> u64 {
        self.0 = holdfast_system::simulated::mix(self.0.wrapping_add(1));
        self.0 % end
    }

    pub(super) fn real(&mut self) -> Letter {
        Letter {
            kind: Kind::Real,
            proof: [Proof::Proven, Proof::Unknown][self.below(2) as usize],
            from: format!("info@firm{}.example", self.below(20)),
            mailbox: Some(self.below(MAILBOXES)),
        }
    }

    pub(super) fn typo(&mut self) -> Letter {
        Letter {
            kind: Kind::Typo,
            proof: Proof::Proven,
            mailbox: None,
            ..self.real()
        }
    }

    /// A refused backlog with a proven sender is an alarm, even if that is a spammer. So the month has none such.
    pub(super) fn spam(&mut self, may_look_real: bool) -> Letter {
        let proofs = [Proof::Forged, Proof::Unknown, Proof::Proven];
        let mailbox = (self.below(2) == 0).then(|| self.below(MAILBOXES));
        let is_unnoticed = may_look_real && mailbox.is_some() && self.below(20) == 0;
        Letter {
            kind: if is_unnoticed {
                Kind::UnnoticedSpam
            } else {
                Kind::Spam
            },
            proof: proofs[self.below(2 + u64::from(may_look_real)) as usize],
            from: format!("offer@spam{}.example", self.below(1_000_000)),
            mailbox,
        }
    }
}

pub(super) struct Server {
    pub(super) is_down: bool,
    /// What is wrong with the server while it answers.
    fault: Option<Trouble>,
    /// It says "Access denied" for an unknown mailbox, as Microsoft 365 does.
    is_vague: bool,
}

impl Server {
    /// How long a server that is back needs at most to get the mail that was kept for it.
    pub(super) const RETRY_MAX: Duration = Duration::from_secs(24 * 3600);

    pub(super) fn new(seed: u64) -> Self {
        Self {
            is_down: false,
            fault: None,
            is_vague: seed % 4 >= 2,
        }
    }

    pub(super) fn set(&mut self, trouble: Trouble, is_away: bool, is_unwell: bool) {
        self.is_down = is_away && trouble != Trouble::DiskFull;
        self.fault = (is_away || is_unwell).then_some(trouble);
    }

    /// `node` counts from 0.
    pub(super) fn answer(&self, node: usize, letter: &Letter) -> (AttemptStatus, &'static str) {
        let is_known = match self.fault {
            Some(Trouble::DiskFull) => {
                return (
                    AttemptStatus::Deferred,
                    "452 4.3.1 Insufficient system storage",
                );
            }
            Some(Trouble::LostUsers) => false,
            Some(Trouble::LostMailbox) => letter.mailbox > Some(0),
            _ => letter.mailbox.is_some(),
        };
        let is_shut_out = self.fault == Some(Trouble::ShutsOutNode) && node == 0;
        match is_known {
            false if self.is_vague => (
                AttemptStatus::RefusedRecipient,
                "550 5.4.1 Recipient address rejected: Access denied",
            ),
            false => (AttemptStatus::RefusedForAll, "550 5.1.1 User unknown"),
            true if letter.kind == Kind::Spam || is_shut_out => {
                (AttemptStatus::RefusedAsSpam, SPAM)
            }
            true => (AttemptStatus::Delivered, "250 2.0.0 Ok"),
        }
    }
}
