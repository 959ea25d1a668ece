//! Finds the people that an administrator means by an alias or a whole name.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_ledger::customers::inbox::INBOXES_MAX;
use holdfast_mail::Domain;
use holdfast_message::shown;

use super::roster::Roster;
use super::typed;
use crate::Error;

impl Roster {
    /// Replaces each person's own alias by that person's mailbox. Keeps the order, and each mailbox once.
    pub fn mailboxes_of(&self, names: &[String]) -> Vec<String> {
        let holders = self.holders();
        let mut seen = BTreeSet::new();
        let mut mailboxes = Vec::new();
        for name in names {
            let mut holders = holders.get(name.as_str()).into_iter().flatten();
            let owner = holders.find(|(_, access)| !access.is_group);
            let mailbox: &str = owner.map_or(name.as_str(), |(mailbox, _)| *mailbox);
            if seen.insert(mailbox) {
                mailboxes.push(mailbox.to_owned());
            }
        }
        mailboxes
    }

    /// Those of `mailboxes` that the list of people lacks. Without any name or private address, there is no such list.
    pub fn strangers(&self, mailboxes: &[String]) -> Vec<String> {
        let mut members = self.0.values();
        let is_kept = members.any(|it| !it.name.is_empty() || !it.private.address.is_empty());
        let mut strangers = mailboxes.to_vec();
        strangers.retain(|mailbox| is_kept && !self.0.contains_key(mailbox));
        strangers
    }

    /// The mailboxes in a typed list of mailboxes, aliases and whole names. An address goes before a name.
    pub(super) fn members(&self, domain: &Domain, text: &str) -> Result<BTreeSet<String>, Error> {
        let holders = self.holders();
        let mut by_name = BTreeMap::<String, Vec<&str>>::new();
        for (mailbox, member) in &self.0 {
            let name = member.name.to_lowercase();
            if !name.is_empty()
                && !self.0.contains_key(&name)
                && !holders.contains_key(name.as_str())
            {
                by_name.entry(name).or_default().push(mailbox.as_str());
            }
        }
        let mut addresses = String::new();
        for entry in text.split(typed::SEPARATORS) {
            let name = typed::display_name(entry).to_lowercase();
            match by_name.get(&name).map(Vec::as_slice) {
                None => addresses.push_str(entry),
                Some([mailbox]) => addresses.push_str(mailbox),
                Some(_) => {
                    return Err(Error::wrong(format!(
                        "several people are called {:.80}. Enter the address instead",
                        shown(entry)
                    )));
                }
            }
            addresses.push(',');
        }
        let names = typed::list(&addresses, INBOXES_MAX, |it| typed::mailbox(domain, it))?;
        Ok(BTreeSet::from_iter(
            self.mailboxes_of(&Vec::from_iter(names)),
        ))
    }
}
