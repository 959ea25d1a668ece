//! The forms for one person and for one group.

use std::collections::BTreeSet;

use holdfast_ledger::customers::inbox::{ALIASES_MAX, CATCH_ALL};
use holdfast_ledger::{KvRead, Refusal, query};
use holdfast_mail::address::to_unicode;

use super::roster::{Access, Roster};
use super::store::Draft;
use super::typed::{self, Domains};
use super::{Editor, LeaverAccounts};
use crate::Error;

/// Attempts to save a form while others change the same domain's people.
const ATTEMPTS_MAX: usize = 3;

/// A person as typed. Commas, spaces or lines separate the addresses in a list.
#[derive(Clone, Debug, Default)]
pub struct PersonForm {
    pub is_new: bool,
    pub mailbox: String,
    pub name: String,
    pub private: String,
    pub aliases: String,
    pub groups: String,
    pub is_disabled: bool,
}

/// A group or the catch-all as typed. Without members, it is removed.
#[derive(Clone, Debug, Default)]
pub struct GroupForm {
    pub address: String,
    pub members: String,
    pub may_answer: bool,
}

#[derive(Clone, Debug)]
pub struct Group {
    pub address: String,
    pub members: Vec<String>,
    /// The members may write under the group's address.
    pub may_answer: bool,
}

impl Editor<'_> {
    /// Returns the person's mailbox.
    pub async fn set_person(self, form: PersonForm) -> Result<String, Error> {
        let mailbox = typed::mailbox(self.domain, &form.mailbox)?;
        let saving = self.edit(move |view, draft| {
            draft.after.set_person(&form, &draft.domains)?;
            admit_new_names(view, draft)
        });
        saving.await?;
        Ok(mailbox)
    }

    /// What the removal of a person would do to the domain's accounts. Disabling the person does the same.
    pub async fn accounts_at_stake(self, mailbox: &str) -> Result<LeaverAccounts, Error> {
        let mailbox = mailbox.to_owned();
        let found = self.draft(move |view, mut draft| {
            draft.after.0.remove(&mailbox);
            Ok(draft.leaver_accounts(view)?)
        });
        found.await
    }

    pub async fn remove_person(self, mailbox: &str, removes_recipients: bool) -> Result<(), Error> {
        let mailbox = typed::mailbox(self.domain, mailbox)?;
        let saving = self.edit(move |view, draft| {
            draft.after.0.remove(&mailbox).ok_or_else(|| unknown(&mailbox))?;
            if removes_recipients {
                if query::source(view, &draft.domains.own)?.is_some() {
                    return Err(Error::wrong("your recipients come from your directory. Remove only the person here, and the addresses there"));
                }
                let left = draft.after.names_left_from(&draft.before);
                draft.change_recipients(view, &BTreeSet::new(), &left)?;
            }
            Ok(())
        });
        saving.await
    }

    pub async fn set_group(self, form: GroupForm) -> Result<(), Error> {
        let saving = self.edit(move |view, draft| {
            draft.after.set_group(&form, &draft.domains)?;
            admit_new_names(view, draft)
        });
        saving.await
    }

    pub(super) async fn edit(
        self,
        change: impl Fn(&dyn KvRead, &mut Draft) -> Result<(), Error> + Clone + Send + 'static,
    ) -> Result<(), Error> {
        for _ in 0..ATTEMPTS_MAX {
            let change = change.clone();
            let drafted = self.draft(move |view, mut draft| {
                change(view, &mut draft)?;
                draft.finish(view)
            });
            match self.store(drafted.await?).await {
                Err(error) if error.reason == Some(Refusal::PeopleChanged) => {}
                outcome => return outcome,
            }
        }
        Err(Refusal::PeopleChanged.into())
    }
}

fn unknown(mailbox: &str) -> Error {
    Error::wrong(format!("{mailbox} is not in your list of people"))
}

/// Makes recipients of the new addresses. Fails if an inbox would silently show no mail for one of them.
fn admit_new_names(view: &dyn KvRead, draft: &mut Draft) -> Result<(), Error> {
    let own = &draft.domains.own;
    let mut names = BTreeSet::new();
    for (mailbox, member) in &draft.after.0 {
        let old = draft.before.0.get(mailbox);
        names.extend(old.is_none().then(|| mailbox.clone()));
        let is_new = |alias: &&String| old.is_none_or(|it| !it.addresses.contains_key(*alias));
        names.extend(member.addresses.keys().filter(is_new).cloned());
    }
    for name in &names {
        let Some(domain) = draft.domains.of_alias(name) else {
            return Err(Error::wrong(format!(
                "{} needs inboxes to be on for its domain too",
                to_unicode(name)
            )));
        };
        if name.starts_with(CATCH_ALL) && !query::has_named_recipients(view, domain)? {
            return Err(Error::wrong(format!(
                "* needs a list of the recipients of {}. Without one, it would have the mail of all people",
                domain.to_unicode()
            )));
        }
    }
    names.retain(|it| !it.contains('@') && it != CATCH_ALL);
    if query::source(view, own)?.is_some() {
        for name in &names {
            if !query::takes_mail_for(view, own, name)? {
                return Err(Error::wrong(format!(
                    "{name} is not in your list of recipients, so it gets no mail here. Add it to your directory first"
                )));
            }
        }
    } else if query::has_named_recipients(view, own)? {
        draft.change_recipients(view, &names, &BTreeSet::new())?;
    }
    Ok(())
}

impl Roster {
    pub fn form(&self, mailbox: &str) -> Option<PersonForm> {
        let member = self.0.get(mailbox)?;
        let [aliases, groups] = [false, true].map(|is_group| {
            let names = member.addresses_with(|it| it.is_group == is_group);
            Vec::from_iter(names.iter().map(|it| to_unicode(it).into_owned())).join(", ")
        });
        Some(PersonForm {
            is_new: false,
            mailbox: mailbox.to_owned(),
            name: member.name.clone(),
            private: to_unicode(&member.private.address).into_owned(),
            aliases,
            groups,
            is_disabled: member.is_disabled,
        })
    }

    /// The groups by address, with the catch-all.
    pub fn groups(&self) -> Vec<Group> {
        let groups = self
            .holders()
            .into_iter()
            .filter(|(_, all)| all.values().any(|it| it.is_group));
        let groups = groups.map(|(address, all)| Group {
            address: address.to_owned(),
            may_answer: all.values().any(|it| it.may_write),
            members: all.into_keys().map(str::to_owned).collect(),
        });
        groups.collect()
    }

    pub(super) fn set_person(&mut self, form: &PersonForm, domains: &Domains) -> Result<(), Error> {
        let mailbox = typed::mailbox(&domains.own, &form.mailbox)?;
        let mut member = match (self.0.remove(&mailbox), form.is_new) {
            (Some(_), true) => {
                return Err(Error::wrong(format!(
                    "{mailbox} is in your list of people already"
                )));
            }
            (None, false) => return Err(unknown(&mailbox)),
            (member, _) => member.unwrap_or_default(),
        };
        let others = self.holders();
        let check_unowned = |alias: &str| {
            let mut holders = others.get(alias).into_iter().flatten();
            match holders.find(|(_, access)| !access.is_group) {
                Some((owner, _)) => Err(Error::wrong(format!(
                    "{alias} is an alias of {owner}. Remove it there first"
                ))),
                None => Ok(()),
            }
        };
        check_unowned(&mailbox)?;
        let had = std::mem::take(&mut member.addresses);
        // A person may keep an address in a domain that this account lacks.
        let parse = |text: &str| match had.keys().find(|it| to_unicode(it) == text) {
            Some(alias) => Ok(alias.clone()),
            None => domains.alias(text),
        };
        for alias in typed::list(&form.aliases, ALIASES_MAX, parse)? {
            check_unowned(&alias)?;
            if others.contains_key(alias.as_str())
                || self.0.contains_key(&alias)
                || alias.starts_with(CATCH_ALL)
            {
                return Err(Error::wrong(format!(
                    "{alias} has the mail of other people too, so it belongs under groups"
                )));
            }
            let old = had.get(&alias).filter(|it| !it.is_group).copied();
            member.addresses.insert(alias, old.unwrap_or(Access::OWN));
        }
        for group in typed::list(&form.groups, ALIASES_MAX, parse)? {
            check_unowned(&group)?;
            let colleague = others.get(group.as_str()).and_then(|it| it.values().next());
            let may_write = had.get(&group).or(colleague).is_some_and(|it| it.may_write);
            member.addresses.insert(group, Access::group(may_write));
        }
        member.addresses.remove(&mailbox);
        member.name = typed::display_name(&form.name);
        member.is_disabled = form.is_disabled;
        member.set_private(domains.private(&form.private)?, false);
        if member.is_disabled && member.id.is_empty() {
            member.drop_typed_private();
        }
        self.0.insert(mailbox, member);
        Ok(())
    }

    pub(super) fn set_group(&mut self, form: &GroupForm, domains: &Domains) -> Result<(), Error> {
        let address = domains.alias(&form.address)?;
        if form.may_answer && address.starts_with(CATCH_ALL) {
            return Err(Error::wrong(
                "people cannot answer as a name that is not listed",
            ));
        }
        let mut members = self.members(&domains.own, &form.members)?;
        members.remove(&address);
        for (mailbox, member) in &mut self.0 {
            let had = member.addresses.remove(&address);
            if had == Some(Access::OWN) && !members.contains(mailbox) {
                return Err(Error::wrong(format!(
                    "{address} is an alias of {mailbox}. Remove it there first"
                )));
            }
        }
        for mailbox in members {
            let member = self.0.get_mut(&mailbox).ok_or_else(|| unknown(&mailbox))?;
            member
                .addresses
                .insert(address.clone(), Access::group(form.may_answer));
        }
        Ok(())
    }
}
