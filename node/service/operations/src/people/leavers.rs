//! A person who is removed, disabled or replaced also loses the portal account that is named by their address.

use std::collections::BTreeSet;

use holdfast_ledger::customers::account::{Account, AccountChange, is_account_name};
use holdfast_ledger::customers::colleague;
use holdfast_ledger::{Command, KvError, KvRead, query};
use holdfast_mail::{Domain, Timestamp};

use super::roster::{Lineage, Roster};

/// What a change of people does to the domain's accounts.
#[derive(Debug, Default)]
pub struct LeaverAccounts {
    pub(super) commands: Vec<Command>,
    /// The accounts that lose the domain, and the invitations that are withdrawn.
    pub ended: Vec<String>,
    /// The accounts that keep the domain: the last one, the one that makes the change, and those that only the provider
    /// or an account of the provider can remove.
    pub kept: Vec<String>,
}

impl Roster {
    /// The mailboxes and own aliases of the people of `before` who have no access in this roster. They are local parts.
    pub(super) fn leavers_from(&self, before: &Self) -> BTreeSet<String> {
        let staying = self.0.iter().filter(|(_, it)| !it.is_disabled);
        let staying =
            BTreeSet::from_iter(staying.filter_map(|(mailbox, new)| match &new.lineage {
                Lineage::Same => Some(mailbox),
                Lineage::RenamedFrom(old) => Some(old),
                Lineage::Successor => None,
            }));
        let mut names = BTreeSet::new();
        for (mailbox, old) in &before.0 {
            let was_disabled = old.is_disabled
                && self
                    .0
                    .get(mailbox)
                    .is_some_and(|it| it.lineage == Lineage::Same);
            if !staying.contains(mailbox) && !was_disabled {
                names.insert(mailbox.clone());
                names.extend(old.addresses_with(|it| !it.is_group));
            }
        }
        names
    }
}

impl LeaverAccounts {
    /// `editor` is the account that is responsible for the change. `is_present`: its holder makes the change, and so
    /// has not left.
    pub(super) fn read(
        view: &dyn KvRead,
        domain: &Domain,
        leavers: &BTreeSet<String>,
        editor: &str,
        is_present: bool,
        now: Timestamp,
    ) -> Result<Self, KvError> {
        let names = leavers.iter().map(|it| format!("{it}@{domain}"));
        let names = BTreeSet::from_iter(names.filter(|it| is_account_name(it)));
        let mut found = Self::default();
        for invitation in colleague::invitations(view, domain, now)? {
            if names.contains(&invitation.name) {
                found.ended.push(invitation.name.clone());
                found.commands.push(Command::RemoveColleague {
                    domain: domain.clone(),
                    by: invitation.by,
                    name: invitation.name,
                });
            }
        }
        let mut accounts = Vec::new();
        for name in &names {
            accounts.extend(query::account(view, name)?.filter(|it| it.domains.contains(domain)));
        }
        if accounts.is_empty() {
            return Ok(found);
        }
        let colleagues = colleague::colleagues(view, domain)?;
        let is_colleague = |name: &str| colleagues.iter().any(|it| it.name == name);
        let mut others = query::accounts(view, None, usize::MAX)?;
        others.retain(|it| it.domains.contains(domain));
        let mut left = others.len();
        // The provider's accounts come last, so one of them is the one that stays.
        accounts.sort_by_key(|it| !is_colleague(&it.name));
        for account in accounts {
            let is_editor = is_present && account.name == editor;
            let is_above_editor = is_colleague(editor) && !is_colleague(&account.name);
            if left == 1 || is_editor || is_above_editor {
                found.kept.push(account.name);
                continue;
            }
            left -= 1;
            let change = if is_colleague(&account.name) {
                AccountChange::Remove
            } else {
                without_domain(&account, domain)
            };
            found.ended.push(account.name.clone());
            found.commands.push(Command::OfAccount {
                name: account.name,
                change,
            });
        }
        Ok(found)
    }

    pub fn sentences(&self) -> Vec<String> {
        let ended = self
            .ended
            .iter()
            .map(|name| format!("The portal account {name} loses its access to this domain."));
        let kept = self.kept.iter().map(|name| {
            format!(
                "The portal account {name} keeps its access, because the domain needs its administrator. If that \
                 person has left, ask your provider to replace the account."
            )
        });
        ended.chain(kept).collect()
    }
}

fn without_domain(account: &Account, domain: &Domain) -> AccountChange {
    let all = account.domains.iter().chain(&account.ordered);
    AccountChange::Domains(all.filter(|it| *it != domain).cloned().collect())
}
