//! Makes links that an account or a program hands out, and ends links. The ledger stores only hashes, so a link cannot
//! be shown a second time.

use holdfast_context::history::{LINK_MADE, LINK_REVOKED};
use holdfast_ledger::customers::inbox::NEW_KEYS_MAX;
use holdfast_ledger::{Command, KvError, KvRead, query};
use holdfast_mail::Domain;
use holdfast_operations::Person;
use holdfast_operations::inbox_links::{Link, LinkLifetime, note_link};

use crate::Portal;
use crate::page::Problem;

/// Makes a link for each of `names`. An error can leave hashes in the ledger, but their codes were never shown.
pub(crate) async fn make(
    portal: &Portal,
    person: &Person,
    domain: &Domain,
    names: &[String],
    lifetime: LinkLifetime,
) -> Result<Vec<Link>, Problem> {
    if names.is_empty() {
        return Err(Problem::Wrong("name at least one mailbox".to_owned()));
    }
    for name in names {
        check_mailbox(&portal.cluster.view(), domain, name)?;
    }
    let mut all = Vec::new();
    for names in names.chunks(NEW_KEYS_MAX) {
        let links = names
            .iter()
            .map(|name| Link::new(&portal.url, domain, name))
            .collect::<Result<Vec<_>, _>>()?;
        let command = Command::AddInboxKeys {
            domain: domain.clone(),
            account: person.who.clone(),
            names: names.to_vec(),
            hashes: links.iter().map(Link::hash).collect(),
            expires_at: lifetime.expires_at(),
        };
        portal.change(person, command).await?;
        for name in names {
            note_link(&portal.cluster, LINK_MADE, domain, name, person);
        }
        all.extend(links);
    }
    Ok(all)
}

fn check_mailbox(view: &dyn KvRead, domain: &Domain, name: &str) -> Result<(), Problem> {
    if !query::takes_mail_for(view, domain, name)? {
        return Err(Problem::Wrong(format!(
            "{name} is not in your list of recipients, so it gets no mail here"
        )));
    }
    if query::inbox(view, domain, name)?.is_some_and(|inbox| inbox.is_disabled) {
        return Err(Problem::Wrong(format!(
            "{name} is disabled, and gets no link"
        )));
    }
    Ok(())
}

/// Commits `command`, and records the links that it ends in the node's history.
pub(crate) async fn change(
    portal: &Portal,
    person: &Person,
    domain: &Domain,
    command: Command,
) -> Result<(), Problem> {
    let cluster = &portal.cluster;
    let ended = match &command {
        Command::RevokeInboxKeys { name, .. } => vec![name.clone()],
        Command::SetReading { on: false, .. } | Command::EndInboxKeys { .. } => {
            let domain = domain.clone();
            let names = cluster.read_long(move |view| with_links(view, &domain));
            names.await?
        }
        _ => Vec::new(),
    };
    portal.change(person, command).await?;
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
