//! RCPT: rejects the clients and senders that an operator has blocked.
//!
//! This happens at RCPT, because an entry may be for one domain only, and a trace for the recipient should find the
//! rejection. It comes before every check that asks another host. A blocked sender can still write to the node's own
//! postmaster, to ask why.

use holdfast_ledger::members::drill::DRILL_DOMAIN;
use holdfast_ledger::query;
use holdfast_mail::Domain;
use holdfast_smtp::reply::Reply;

use super::Transaction;

impl Transaction<'_> {
    /// The rejection of a recipient in this configured domain. The history records it, and so names the entry.
    pub(super) fn blocked(&mut self, domain: &Domain) -> Option<Reply> {
        // A customer who has logged in is stopped through its account. A drill must measure only the cluster.
        if self.account.is_some() || domain.as_str() == DRILL_DOMAIN {
            return None;
        }
        let from = &self.mail.as_ref()?.reverse_path;
        let cluster = &self.shared.cluster;
        let now = cluster.ledger_now();
        match query::deciding_sender_entry(&cluster.view(), domain, self.client, from, now) {
            Ok(Some(entry)) if !entry.is_allowed => {
                let text = format!(
                    "mail from {} is blocked for {} by this server's sender list",
                    entry.sender,
                    entry.scope()
                );
                Some(self.reject("blocked", Reply::new(550, 7, 1, text)))
            }
            Ok(_) => None,
            Err(error) => Some(self.unreadable_domains(&error)),
        }
    }
}
