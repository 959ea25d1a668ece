//! The customer's mail servers. They refuse unknown users, check SPF and DMARC, and greylist, with Postfix's replies.

use std::collections::{BTreeMap, HashMap};

use holdfast_ledger::AttemptStatus;

use super::script::{Author, Post, Script};

pub(super) const OLD_SERVER: &str = "mail.example";
pub(super) const NEW_SERVER: &str = "mx.cloud.example";

const OK: &str = "250 2.0.0 Ok";
pub(super) const NO_USER: &str =
    "550 5.1.1 <x@example.org>: Recipient address rejected: User unknown in virtual mailbox table";
const SPF_FAILS: &str = "550 5.7.23 <u@example.org>: Recipient address rejected: Message rejected due to: SPF fail - not authorized";
const GREYLISTED: &str = "450 4.2.0 <u@example.org>: Recipient address rejected: Greylisted";

#[derive(Default)]
pub(super) struct Site {
    /// The nodes are exempt from SPF, DMARC and greylisting.
    pub(super) trusts_nodes: bool,
    pub(super) names: Vec<String>,
    pub(super) has_moved: bool,
    /// Whether the first MX is down.
    pub(super) is_down: bool,
    step: u32,
    /// When each client first tried a sender and a recipient. `None` is the sender's own server.
    greylist: HashMap<(Option<usize>, String, String), u32>,
    /// The messages in the mailboxes that people read, with the step at which they came.
    pub(super) arrived: BTreeMap<usize, u32>,
}

impl Site {
    pub(super) fn new(trusts_nodes: bool) -> Self {
        Self {
            trusts_nodes,
            ..Self::default()
        }
    }

    pub(super) fn follow(&mut self, script: &Script, step: u32) {
        // Mailboxes change on the hour.
        if step.is_multiple_of(12) {
            self.names = Script::names(step);
        }
        (self.step, self.is_down) = (step, script.is_down(step));
        self.has_moved = step >= script.move_step;
    }

    pub(super) fn first_mx(&self) -> &'static str {
        if self.has_moved {
            NEW_SERVER
        } else {
            OLD_SERVER
        }
    }

    pub(super) fn is_up(&self, server: &str) -> bool {
        server != self.first_mx() || !self.is_down
    }

    /// The first digit of the first MX's reply.
    pub(super) fn take_from_sender(&mut self, number: usize, post: &Post) -> char {
        if self.is_down {
            return '4';
        }
        let passes_spf = !matches!(post.author, Author::Forger { .. });
        let reply = self.reply(None, &post.from, &post.local, passes_spf);
        if reply == OK {
            self.arrived.insert(number, self.step);
        }
        reply.chars().next().unwrap()
    }

    pub(super) fn take_from_node(
        &mut self,
        server: &str,
        node: usize,
        number: usize,
        post: &Post,
    ) -> (AttemptStatus, &'static str) {
        let passes_spf = matches!(post.author, Author::Spammer | Author::Daemon);
        let reply = self.reply(Some(node), &post.from, &post.local, passes_spf);
        if reply == OK && server == self.first_mx() {
            self.arrived.insert(number, self.step);
        }
        let status = match reply {
            OK => AttemptStatus::Delivered,
            NO_USER => AttemptStatus::RefusedForAll,
            // The delivery takes that as a refusal of the message if it knows that the sender is forged.
            SPF_FAILS if matches!(post.author, Author::Forger { .. }) => AttemptStatus::Refused,
            SPF_FAILS => AttemptStatus::Blocked,
            _ => AttemptStatus::Deferred,
        };
        (status, reply)
    }

    pub(super) fn answer_callout(&mut self, local: &str) -> &'static str {
        self.reply(Some(0), "postmaster@n1.example", local, true)
    }

    fn reply(
        &mut self,
        node: Option<usize>,
        from: &str,
        local: &str,
        passes_spf: bool,
    ) -> &'static str {
        if !self.names.iter().any(|name| name == local) {
            return NO_USER;
        }
        if node.is_some() && self.trusts_nodes {
            return OK;
        }
        if !passes_spf {
            return SPF_FAILS;
        }
        let triplet = (node, from.to_owned(), local.to_owned());
        if *self.greylist.entry(triplet).or_insert(self.step) == self.step {
            GREYLISTED
        } else {
            OK
        }
    }
}
