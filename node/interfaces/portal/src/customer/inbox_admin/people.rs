//! The page with a domain's private addresses, aliases and groups. An uploaded file only fills the form.

use std::collections::BTreeSet;
use std::sync::Arc;

use askama::Template;
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_decoder::lists;
use holdfast_ledger::customers::inbox::{CATCH_ALL, Inbox, NEW_KEYS_MAX};
use holdfast_ledger::{Command, KvRead, query};
use holdfast_mail::Domain;

use super::links::check_listed;
use super::people_text::{Domains, Names, People};
use crate::Portal;
use crate::customer::session::{Posted, SignedIn};
use crate::page::{Frame, Problem, for_customers, grouped, render};
use crate::web::Reservation;

/// Bounds the size of a `SetInboxNames`, since each inbox can have a hundred aliases.
const INBOXES_PER_COMMAND: usize = 50;

/// How many incomplete rows of a file the page names.
const NAMED_MAX: usize = 20;

#[derive(Template)]
#[template(path = "customer/inbox_admin/people.html")]
struct Page {
    frame: Frame,
    private: String,
    aliases: String,
    /// A hash of the stored lists when the page was opened. It detects a concurrent change.
    version: String,
    /// What a file has added.
    proposal: String,
    problem: String,
}

fn version(people: &People) -> String {
    blake3::hash((people.private_text() + &people.aliases_text()).as_bytes()).to_string()
}

/// The domain's inboxes. `None`: the account is not allowed to read its mail now. The tab "Inboxes" says why.
fn inboxes(
    portal: &Portal,
    who: &SignedIn,
    domain: &Domain,
) -> Result<Option<Vec<Inbox>>, Problem> {
    let view = portal.cluster.view();
    let may = query::reading_refusal(&view, domain, &who.session.account)?.is_none();
    Ok(may.then(|| query::inboxes(&view, domain)).transpose()?)
}

pub(super) async fn show(
    State(portal): State<Arc<Portal>>,
    who: SignedIn,
    Path(name): Path<String>,
) -> Result<Response, Problem> {
    let domain = who.domain(&portal, &name)?.name;
    let Some(inboxes) = inboxes(&portal, &who, &domain)? else {
        return Ok(Redirect::to(&format!("/d/{domain}/inboxes")).into_response());
    };
    let people = People::of(&inboxes);
    render(&Page {
        frame: Frame::of(&who, domain.as_str(), "inboxes"),
        private: people.private_text(),
        aliases: people.aliases_text(),
        version: version(&people),
        proposal: String::new(),
        problem: String::new(),
    })
}

pub(super) async fn change(
    State(portal): State<Arc<Portal>>,
    Path(name): Path<String>,
    memory: Reservation,
    posted: Posted,
) -> Result<Response, Problem> {
    let Posted { who, fields } = &posted;
    let domain = who.domain(&portal, &name)?.name;
    let others = Vec::from_iter(
        who.session
            .account
            .domains
            .iter()
            .filter(|it| **it != domain)
            .cloned(),
    );
    let mut page = Page {
        frame: Frame::of(who, domain.as_str(), "inboxes"),
        private: fields.get("private").to_owned(),
        aliases: fields.get("aliases").to_owned(),
        version: fields.get("version").to_owned(),
        proposal: String::new(),
        problem: String::new(),
    };
    let domains = Domains {
        own: &domain,
        others: &others,
    };
    let done = async {
        let inboxes = inboxes(&portal, who, &domain)?.ok_or_else(|| {
            Problem::Wrong("inboxes are off, or you have no right to them".to_owned())
        })?;
        let people = People::read(&domains, &page.private, &page.aliases)?;
        // A chosen file is never saved unseen, whichever button is pressed.
        if fields.get("do") == "propose" || !fields.file("file").is_empty() {
            propose(&mut page, people, &domains, &fields.file("file"), &memory).await?;
            return render(&page);
        }
        let stored = version(&People::of(&inboxes));
        if std::mem::replace(&mut page.version, stored.clone()) != stored {
            return Err(Problem::Wrong("the lists have changed since you opened this page. Reload it to see them, or save again to replace them with yours".to_owned()));
        }
        for command in changes(&portal.cluster.view(), who, &domains, &inboxes, &people)? {
            portal.change(&who.person(), command).await?;
        }
        Ok(Redirect::to(&format!("/d/{domain}/inboxes?done=people")).into_response())
    };
    match done.await {
        Err(problem @ (Problem::Wrong(_) | Problem::Unable(_))) => Ok((
            problem.status(),
            render(&Page {
                problem: for_customers(&problem.text()),
                ..page
            })?,
        )
            .into_response()),
        done => done,
    }
}

/// Merges an uploaded file into the form, and saves nothing.
async fn propose(
    page: &mut Page,
    mut people: People,
    domains: &Domains<'_>,
    file: &[u8],
    memory: &Reservation,
) -> Result<(), Problem> {
    if file.is_empty() {
        return Err(Problem::Wrong("choose a file first".to_owned()));
    }
    let job = lists::People {
        domain: domains.own.to_string(),
        others: domains.others.iter().map(Domain::to_string).collect(),
    };
    let holdfast_recipient_files::people::People {
        private,
        aliases,
        incomplete,
    } = holdfast_decoder::run(memory.customer(), job, &[file])
        .await?
        .answer
        .map_err(Problem::Wrong)?;
    let shared = aliases
        .iter()
        .filter(|(_, receivers)| receivers.len() > 1)
        .count();
    let [addresses, own, shared] =
        [private.len(), aliases.len() - shared, shared].map(|it| grouped(it as u64));
    people.private.extend(private);
    for (alias, receivers) in aliases {
        people.aliases.entry(alias).or_default().mailboxes = receivers;
    }
    page.proposal = format!(
        "Found in the file: private addresses {addresses}, aliases {own}, groups {shared}."
    );
    if !incomplete.is_empty() {
        page.proposal += &format!(
            " Left out: members that are not named by an address of yours, and private addresses that are not outside ones. Rows with these: {} ({}{}).",
            grouped(incomplete.len() as u64),
            Vec::from_iter(incomplete.iter().take(NAMED_MAX).cloned()).join(", "),
            if incomplete.len() > NAMED_MAX {
                ", …"
            } else {
                ""
            }
        );
    }
    (page.private, page.aliases) = (people.private_text(), people.aliases_text());
    Ok(())
}

/// The commands that turn the stored `inboxes` into `new`.
fn changes(
    view: &dyn KvRead,
    who: &SignedIn,
    domains: &Domains<'_>,
    inboxes: &[Inbox],
    new: &People,
) -> Result<Vec<Command>, Problem> {
    let domain = domains.own;
    let old = People::of(inboxes);
    for alias in new
        .aliases
        .keys()
        .filter(|it| !old.aliases.contains_key(*it))
    {
        check_alias(view, who, domain, alias)?;
    }
    let mut names = new.by_inbox(inboxes)?;
    for inbox in inboxes {
        let stored: Names = (
            inbox.aliases.iter().cloned().collect(),
            inbox.writes_as.iter().cloned().collect(),
        );
        if *names.entry(inbox.name.clone()).or_default() == stored {
            names.remove(&inbox.name);
        }
    }
    let mut private = Vec::new();
    for inbox in inboxes
        .iter()
        .filter(|it| it.private.is_some() && !new.private.contains_key(&it.name))
    {
        private.push((inbox.name.clone(), String::new()));
    }
    for (name, address) in &new.private {
        // An unchanged address is stored again under this account if the account that gave it has lost its right.
        let stored =
            query::inbox(view, domain, name)?.filter(|_| old.private.get(name) == Some(address));
        if !stored.map_or(Ok(false), |inbox| {
            query::link_sender(view, domain, &inbox).map(|by| by.is_some() || inbox.is_revoked)
        })? {
            check_listed(view, domain, name)?;
            private.push((name.clone(), address.clone()));
        }
    }
    let joined =
        |list: &BTreeSet<String>| Vec::from_iter(list.iter().map(String::as_str)).join(" ");
    let of_names = |part: &[(String, Names)]| Command::SetInboxNames {
        domain: domain.clone(),
        names: part.iter().map(|(name, _)| name.clone()).collect(),
        aliases: part
            .iter()
            .map(|(_, (aliases, _))| joined(aliases))
            .collect(),
        writes_as: part
            .iter()
            .map(|(_, (_, writes_as))| joined(writes_as))
            .collect(),
    };
    let of_addresses = |part: &[(String, String)]| {
        let (names, addresses) = part.iter().cloned().unzip();
        Command::SetPrivateAddresses {
            domain: domain.clone(),
            account: who.session.account.name.clone(),
            names,
            addresses,
        }
    };
    let names = Vec::from_iter(names);
    Ok(names
        .chunks(INBOXES_PER_COMMAND)
        .map(of_names)
        .chain(private.chunks(NEW_KEYS_MAX).map(of_addresses))
        .collect())
}

/// Fails if an inbox would silently show no mail for this alias.
fn check_alias(
    view: &dyn KvRead,
    who: &SignedIn,
    own: &Domain,
    alias: &str,
) -> Result<(), Problem> {
    let (name, domain) = alias.split_once('@').unwrap_or((alias, own.as_str()));
    let domain = who
        .session
        .account
        .domains
        .iter()
        .find(|it| it.as_str() == domain)
        .ok_or(Problem::NotFound)?;
    let shown = domain.to_unicode();
    if query::reading_refusal(view, domain, &who.session.account)?.is_some() {
        return Err(Problem::Wrong(format!(
            "{alias} needs inboxes to be on for {shown} too. Turn them on there, or remove its lines"
        )));
    }
    if name == CATCH_ALL && !query::has_named_recipients(view, domain)? {
        return Err(Problem::Wrong(format!(
            "* needs a list of the recipients of {shown}. Without one, it would have everybody's mail"
        )));
    }
    Ok(())
}
