//! Makes links that an account or a program hands out, and ends links.

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_context::history::{LINK_MADE, LINK_REVOKED};
use holdfast_ledger::customers::inbox::NEW_KEYS_MAX;
use holdfast_ledger::query::Audited;
use holdfast_ledger::{Act, Command, KvError, KvRead, query};
use holdfast_mail::{Domain, Timestamp};

use super::{Link, LinkLifetime, note_link};
use crate::{Error, Person};

/// What [`make`] does with a user whose mailbox is not on the list of recipients.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum UnlistedUsers {
    Refuse,
    /// An administrator has seen their names.
    Allow,
}

/// The users among `names` whose mailbox is not on the list of recipients.
pub fn unlisted_users(
    view: &dyn KvRead,
    domain: &Domain,
    names: &[String],
) -> Result<Vec<String>, KvError> {
    let mut unlisted = Vec::new();
    for name in names {
        if !query::takes_mail_for(view, domain, name)?
            && query::inbox(view, domain, name)?.is_some()
        {
            unlisted.push(name.clone());
        }
    }
    Ok(unlisted)
}

/// Whether `account` has made any change in the domain after this logged time that may have made links.
///
/// This reads the audit, because a revoked link leaves no trace in its inbox.
pub fn may_have_made_links(
    view: &dyn KvRead,
    domain: &Domain,
    account: &str,
    after: Timestamp,
) -> Result<bool, KvError> {
    const ENTRIES_AT_ONCE: usize = 500;
    let is_match = |entry: &Audited| {
        entry.at > after
            && entry.by == account
            && entry.domain == domain.as_str()
            && entry.act == Act::Other
    };
    let mut position = None;
    loop {
        let entries = query::audit_after(view, position, ENTRIES_AT_ONCE)?;
        let Some((last, _)) = entries.last() else {
            return Ok(false);
        };
        if entries.iter().any(|(_, entry)| is_match(entry)) {
            return Ok(true);
        }
        position = Some(*last);
    }
}

/// Makes a link for each of `names`. An error can leave hashes in the ledger, but their codes were never shown.
pub fn make<'a>(
    cluster: &'a Cluster,
    portal_url: &'a str,
    person: &'a Person,
    domain: &'a Domain,
    names: &'a [String],
    lifetime: LinkLifetime,
    unlisted: UnlistedUsers,
) -> BoxFuture<'a, Result<Vec<Link>, Error>> {
    Box::pin(async move {
        if names.is_empty() {
            return Err(Error::wrong("name at least one mailbox"));
        }
        for name in names {
            check_mailbox(&cluster.view(), domain, name, unlisted)?;
        }
        let mut all = Vec::new();
        for names in names.chunks(NEW_KEYS_MAX) {
            let links = names
                .iter()
                .map(|name| Link::new(portal_url, domain, name))
                .collect::<Result<Vec<_>, _>>()?;
            let command = Command::AddInboxKeys {
                domain: domain.clone(),
                account: person.who.clone(),
                names: names.to_vec(),
                hashes: links.iter().map(Link::hash).collect(),
                expires_at: lifetime.expires_at(),
            };
            person.execute(cluster, command).await?;
            for name in names {
                note_link(cluster, LINK_MADE, domain, name, person);
            }
            all.extend(links);
        }
        Ok(all)
    })
}

fn check_mailbox(
    view: &dyn KvRead,
    domain: &Domain,
    name: &str,
    unlisted: UnlistedUsers,
) -> Result<(), Error> {
    let inbox = query::inbox(view, domain, name)?;
    let is_allowed = unlisted == UnlistedUsers::Allow && inbox.is_some();
    if !is_allowed && !query::takes_mail_for(view, domain, name)? {
        return Err(Error::wrong(format!(
            "{name} is not in your list of recipients, so it gets no mail here"
        )));
    }
    if inbox.is_some_and(|inbox| inbox.is_disabled) {
        return Err(Error::wrong(format!(
            "{name} is disabled, and gets no link"
        )));
    }
    Ok(())
}

/// Commits `command`, and records the links that it ends in the node's history.
pub async fn change(
    cluster: &Cluster,
    person: &Person,
    domain: &Domain,
    command: Command,
) -> Result<(), Error> {
    let ended = match &command {
        Command::RevokeInboxKeys { name, .. } => vec![name.clone()],
        Command::SwitchInboxes { on: false, .. } | Command::EndInboxKeys { .. } => {
            let domain = domain.clone();
            let names = cluster.read_long(move |view| with_links(view, &domain));
            names.await?
        }
        _ => Vec::new(),
    };
    person.execute(cluster, command).await?;
    for name in ended {
        note_link(cluster, LINK_REVOKED, domain, &name, person);
    }
    Ok(())
}

fn with_links(view: &dyn KvRead, domain: &Domain) -> Result<Vec<String>, KvError> {
    let mut names = Vec::new();
    for inbox in query::each_inbox(view, domain) {
        let inbox = inbox?;
        if !inbox.keys.is_empty() {
            names.push(inbox.name);
        }
    }
    Ok(names)
}
