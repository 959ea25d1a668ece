//! The customer's server. Its replies are those of Postfix 3.7 with `reject_unknown_sender_domain`, a header check and
//! a policy server, in the order in which it makes these checks.

use std::collections::HashMap;

use holdfast_ledger::AttemptStatus::{self, *};
use holdfast_mail::Timestamp;

use super::MINUTE;
use super::mail::{FULL_MAILBOX, Kind, LEAVERS, Letter};
use super::trouble::Trouble;

const NO_SPACE: &str = "452 4.3.1 Insufficient system storage";
const NO_DOMAIN: &str = "450 4.1.8 <a@gone.example>: Sender address rejected: Domain not found";
const NO_USER: &str =
    "550 5.1.1 <x@example.org>: Recipient address rejected: User unknown in virtual mailbox table";
const FULL: &str = "452 4.2.2 <u@example.org>: Recipient address rejected: Mailbox is full";
const GREYLISTED: &str = "450 4.2.0 <u@example.org>: Recipient address rejected: Greylisted, see \
                          http://postgrey.example/help";

/// The reply after the content: to spam, and to all mail of a node that the filter shuts out.
const FILTERED: &str = "550 5.7.1 message content rejected";

/// What Microsoft 365 says for an unknown mailbox.
const DENIED: &str = "550 5.4.1 Recipient address rejected: Access denied";

#[derive(Default)]
pub(super) struct Server {
    /// What is wrong with the server while it answers.
    pub(super) fault: Option<Trouble>,
    pub(super) has_closed_mailboxes: bool,
    is_vague: bool,
    /// When each node first offered mail of a sender for a mailbox. `None`: the server does not greylist.
    greylist: Option<HashMap<(usize, String, u64), Timestamp>>,
}

impl Server {
    pub(super) fn new(is_vague: bool, greylists: bool) -> Self {
        Self {
            is_vague,
            greylist: greylists.then(HashMap::new),
            ..Self::default()
        }
    }

    /// `node` counts from 0.
    pub(super) fn answer(
        &mut self,
        node: usize,
        letter: &Letter,
        now: Timestamp,
    ) -> (AttemptStatus, &'static str) {
        if self.fault == Some(Trouble::DiskFull) {
            return (Deferred, NO_SPACE);
        }
        if letter.kind == Kind::SpamOfNoDomain {
            return (Deferred, NO_DOMAIN);
        }
        let Some(mailbox) = letter.mailbox.filter(|mailbox| self.has(*mailbox)) else {
            return if self.is_vague {
                (RefusedRecipient, DENIED)
            } else {
                (RefusedForAll, NO_USER)
            };
        };
        if self.fault == Some(Trouble::FullMailbox) && mailbox == FULL_MAILBOX {
            return (Deferred, FULL);
        }
        if let Some(greylist) = &mut self.greylist {
            let triplet = (node, letter.from.clone(), mailbox);
            if now.since(*greylist.entry(triplet).or_insert(now)) < MINUTE * 5 {
                return (Deferred, GREYLISTED);
            }
        }
        let refuses_all = match self.fault {
            Some(Trouble::ShutsOutNode) => node == 0,
            fault => fault == Some(Trouble::BrokenFilter),
        };
        if letter.kind == Kind::Spam || refuses_all {
            (Refused, FILTERED)
        } else {
            (Delivered, "250 2.0.0 Ok: queued as ADA9D9A0034")
        }
    }

    fn has(&self, mailbox: u64) -> bool {
        match self.fault {
            Some(Trouble::LostUsers) => false,
            Some(Trouble::OneMailboxLeft | Trouble::UsersVanish) => mailbox == 0,
            Some(Trouble::LostMailbox) if mailbox == 0 => false,
            _ => !(self.has_closed_mailboxes && LEAVERS.contains(&mailbox)),
        }
    }
}
