//! Checks that a change of people and recipients fits, and commits it.

use std::collections::BTreeSet;

use holdfast_cluster::ProposeError;
use holdfast_ledger::customers::account::Account;
use holdfast_ledger::customers::inbox::{self, Entry};
use holdfast_ledger::{Command, KvError, KvRead, RECIPIENTS_MAX, Reply, query};
use holdfast_mail::readable::grouped;
use holdfast_mail::{Domain, Timestamp};
use holdfast_recipient_files::{Difference, EVERYONE};

use super::Editor;
use super::leavers::LeaverAccounts;
use super::roster::Roster;
use super::typed::Domains;
use crate::Error;
use crate::audit::{deadline, done};
use crate::domains::recipients;

/// The stored people, and what they become.
pub(super) struct Draft {
    pub(super) domains: Domains,
    pub(super) before: Roster,
    pub(super) after: Roster,
    pub(super) recipients: recipients::Change,
    editor: String,
    now: Timestamp,
    /// The version of the source that asks for the change. It is 0 if a person makes the change.
    pub(super) source: u64,
}

/// A change that fits. Only [`Draft::finish`] makes one.
pub(super) struct Change {
    pub(super) entries: Vec<Entry>,
    recipients: recipients::Change,
    /// The version of the people that the change rests on.
    version: u64,
    source: u64,
    pub(super) accounts: LeaverAccounts,
}

impl Draft {
    pub(super) fn read(
        view: &dyn KvRead,
        domain: &Domain,
        account: &Account,
        now: Timestamp,
    ) -> Result<Self, KvError> {
        let mut readable = Vec::new();
        for other in &account.domains {
            if query::reading_refusal(view, other, account)?.is_none() {
                readable.push(other.clone());
            }
        }
        let before = Roster::read(view, domain)?;
        Ok(Self {
            domains: Domains {
                own: domain.clone(),
                all: account.domains.clone(),
                readable,
            },
            after: before.clone(),
            before,
            recipients: recipients::Change::default(),
            editor: account.name.clone(),
            now,
            source: 0,
        })
    }

    /// Changes no list that has a source. Mail for the names outside `remove` is accepted as before.
    pub(super) fn change_recipients(
        &mut self,
        view: &dyn KvRead,
        add: &BTreeSet<String>,
        remove: &BTreeSet<String>,
    ) -> Result<(), KvError> {
        let domain = &self.domains.own;
        if query::source(view, domain)?.is_some() {
            return Ok(());
        }
        let listed = BTreeSet::from_iter(query::recipients(view, domain, None, usize::MAX)?);
        let Difference {
            mut added, removed, ..
        } = Difference::between(&listed, add, remove, false);
        // An empty list accepts all names, and recipients are more than people.
        if listed.is_empty() && !added.is_empty() && query::policy(view, domain)?.listed_only {
            added.insert(0, EVERYONE.to_owned());
        }
        (self.recipients.add, self.recipients.remove) = (added, removed);
        Ok(())
    }

    pub(super) fn misfit(&self, view: &dyn KvRead) -> Result<Option<String>, KvError> {
        let added = self.recipients.add.len() as u64;
        let names = query::recipients_count(view, &self.domains.own)? + added;
        let of_recipients = (added > 0 && names > RECIPIENTS_MAX as u64).then(|| {
            let [names, most] = [names, RECIPIENTS_MAX as u64].map(grouped);
            format!("the domain would have {names} recipients, and at most {most} fit")
        });
        Ok(self.after.misfit().or(of_recipients))
    }

    pub(super) fn leaver_accounts(&self, view: &dyn KvRead) -> Result<LeaverAccounts, KvError> {
        let leavers = self.after.leavers_from(&self.before);
        let (domain, is_present) = (&self.domains.own, self.source == 0);
        LeaverAccounts::read(view, domain, &leavers, &self.editor, is_present, self.now)
    }

    pub(super) fn finish(self, view: &dyn KvRead) -> Result<Change, Error> {
        if let Some(why) = self.misfit(view)? {
            return Err(Error::wrong(why));
        }
        Ok(Change {
            entries: self.after.changes_from(&self.before),
            accounts: self.leaver_accounts(view)?,
            recipients: self.recipients,
            version: query::people_version(view, &self.domains.own)?,
            source: self.source,
        })
    }
}

impl Editor<'_> {
    /// Stages the change in parts that have no effect. One command then switches to it.
    pub(super) async fn store(self, change: Change) -> Result<(), Error> {
        if change.entries.is_empty() && change.recipients.is_empty() {
            return Ok(());
        }
        let version = change.version;
        self.settle(true).await?;
        let import = self.cluster.new_id();
        let switch = Command::ImportPeople {
            domain: self.domain.clone(),
            import,
            account: self.account.name.clone(),
            version,
            source: change.source,
            people: change.entries.len() as u64,
            clear: false,
            added: change.recipients.add.len() as u64,
            removed: change.recipients.remove.len() as u64,
        };
        let details = details(&change);
        for entries in inbox::parts(change.entries) {
            let domain = self.domain.clone();
            self.prepare(Command::StagePeople {
                domain,
                import,
                version,
                entries,
            })
            .await?;
        }
        recipients::stage(
            self.cluster,
            self.domain,
            import,
            &change.recipients,
            deadline(),
        )
        .await?;
        let says = switch.sentence() + &details;
        // The accounts end in the same entry. Otherwise a failure could leave an account that no list names.
        let ends = change.accounts.commands.into_iter();
        let mut commands = vec![self.person.says(says, switch)];
        commands.extend(ends.map(|it| self.person.gives(it)));
        let replies = self.cluster.propose_together(commands, deadline()).await?;
        self.cluster.read_barrier().await;
        replies.into_iter().try_for_each(|it| done(it).map(drop))?;
        if let Err(error) = self.settle(false).await {
            tracing::debug!(domain = %self.domain, %error, "the sweep will settle the saved people");
        }
        Ok(())
    }

    /// Proposes a command without a visible effect. So its failure leaves no doubt.
    async fn prepare(self, command: Command) -> Result<Reply, Error> {
        let reply = self.cluster.propose(command, deadline()).await;
        done(reply.map_err(|error| ProposeError::NotProposed(error.to_string()))?)
    }

    /// Moves staged people to their rows. `discard` also deletes an unfinished upload.
    async fn settle(self, discard: bool) -> Result<(), Error> {
        let mut has_more = !query::are_people_settled(&self.cluster.view(), self.domain)?;
        while has_more {
            let domain = self.domain.clone();
            let reply = self
                .prepare(Command::SettlePeople { domain, discard })
                .await?;
            has_more = matches!(reply, Reply::Swept { more: true });
        }
        Ok(())
    }
}

/// The mailboxes for the audit, the gravest changes first.
fn details(
    Change {
        entries,
        recipients,
        accounts,
        ..
    }: &Change,
) -> String {
    let kind = |entry: &Entry| match entry {
        _ if entry.is_removed => "removed",
        _ if entry.is_successor => "a new person has",
        _ if !entry.renamed_from.is_empty() => "renamed to",
        _ if entry.confirms_private && !entry.private.is_empty() => "private address set for",
        _ => "saved",
    };
    let lists = [
        "private address set for",
        "a new person has",
        "renamed to",
        "removed",
        "saved",
    ]
    .map(|wanted| {
        let names = entries.iter().filter(|it| kind(it) == wanted);
        let names = Vec::from_iter(names.map(|it| it.name.as_str()));
        (!names.is_empty()).then(|| format!("; {wanted} {}", names.join(", ")))
    });
    let (added, removed) = (recipients.add.len(), recipients.remove.len());
    let counts =
        (added + removed > 0).then(|| format!("; recipients: {added} added, {removed} removed"));
    let kept = accounts.kept.iter();
    kept.map(|name| format!("; the account {name} keeps its access"))
        .chain(counts)
        .chain(lists.into_iter().flatten())
        .collect()
}
