//! Mails inbox links to people's *private addresses*, which are outside the domain and so work during an outage.
//!
//! `ledger/src/customers/allowance/mailing.rs` has the limits. Links beyond them are skipped, and the others are sent.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::customers::allowance::mailing::{Mailbox, Mailing, Purpose};
use holdfast_ledger::customers::inbox::{Inbox, LinkState, NEW_KEYS_MAX, USUAL_END};
use holdfast_ledger::{Command, KvError, KvRead, Refusal, query};
use holdfast_mail::{Address, Domain, Timestamp};
use holdfast_system::spawn;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::LinkLifetime;
use super::message::{Mailer, Occasion, Prepared};
use crate::{Error, Person};

/// A lock for each domain whose links this node is mailing. A double click then mails no link twice.
#[derive(Default)]
struct Locks(Mutex<BTreeMap<Domain, Arc<tokio::sync::Mutex<()>>>>);

impl Locks {
    fn for_domain(&self, domain: &Domain) -> Arc<tokio::sync::Mutex<()>> {
        let mut locks = self.0.lock();
        locks.retain(|_, lock| Arc::strong_count(lock) > 1);
        locks.entry(domain.clone()).or_default().clone()
    }
}

/// Who gets a link from an administrator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Whom {
    /// The people without a valid link by mail. An address that has bounced is left out.
    NotMailed,
    /// Also the people who have not used their link.
    NotInUse,
    /// The people who have not confirmed their private address. The administrator has seen this version of the people.
    Unconfirmed { version: u64 },
    /// The person with this mailbox, even if a link has bounced or is in use, or `query::link_reservation` advises
    /// against it.
    Only(String),
}

/// The result of [`mail`].
#[derive(Default)]
pub struct Mailed {
    pub sent: u64,
    /// The mailboxes that got no link, grouped by the reason.
    pub left_out: BTreeMap<String, Vec<String>>,
}

impl Mailed {
    pub(super) fn leave_out(&mut self, name: &str, why: &str) {
        let names = self.left_out.entry(why.to_owned()).or_default();
        names.push(name.to_owned());
    }
}

/// Mails links in the name of the account `person`. The work continues if the caller stops waiting.
pub fn mail<'a>(
    cluster: &'a Cluster,
    portal_url: &'a str,
    person: &'a Person,
    domain: &'a Domain,
    whom: Whom,
    lifetime: LinkLifetime,
) -> BoxFuture<'a, Result<Mailed, Error>> {
    Box::pin(async move {
        let (portal_url, person, of) = (portal_url.to_owned(), person.clone(), domain.clone());
        let mailing = in_turn(cluster, domain, move |cluster| async move {
            if let Whom::Unconfirmed { version } = whom
                && version != query::people_version(&cluster.view(), &of)?
            {
                return Err(Refusal::PeopleChanged.into());
            }
            let mailer = Mailer {
                cluster: &cluster,
                portal_url: &portal_url,
                domain: &of,
                account: &person.who,
                person: &person,
                occasion: Occasion::Administrator,
            };
            let (reader, domain) = (cluster.clone(), of.clone());
            let selecting = cluster.read_long(move |view| select(&reader, view, &domain, &whom));
            let (allowed, mailed) = selecting.await?;
            let command =
                |prepared| add_keys(&mailer, mailer.account, prepared, lifetime.expires_at());
            mail_in_parts(&mailer, &allowed, mailed, command).await
        });
        mailing.await.map_err(Error::broken)?
    })
}

/// Starts a task that runs when the domain's earlier mailings at this node have ended.
pub(super) fn in_turn<F: Future<Output = Result<Mailed, Error>> + Send>(
    cluster: &Cluster,
    domain: &Domain,
    mailing: impl FnOnce(Cluster) -> F + Send + 'static,
) -> JoinHandle<Result<Mailed, Error>> {
    let lock = cluster.cache::<Locks>().for_domain(domain);
    let cluster = cluster.clone();
    spawn(async move {
        let _turn = lock.lock_owned().await;
        cluster.read_barrier().await;
        mailing(cluster).await
    })
}

/// `command` allows the mails of one part. `mailed` has the people who are left out already.
pub(super) async fn mail_in_parts(
    mailer: &Mailer<'_>,
    allowed: &[(String, Address)],
    mut mailed: Mailed,
    command: impl Fn(Prepared) -> Command,
) -> Result<Mailed, Error> {
    for (at, part) in allowed.chunks(NEW_KEYS_MAX).enumerate() {
        let audited = |prepared| mailer.person.gives(command(prepared));
        let results = match mailer.send(part, audited).await {
            Ok(results) => results,
            Err(error) if at == 0 => return Err(error),
            Err(error) => {
                for (name, _) in &allowed[at * NEW_KEYS_MAX..] {
                    mailed.leave_out(name, error.for_customers());
                }
                break;
            }
        };
        for ((name, _), result) in part.iter().zip(results) {
            match result {
                Ok(()) => mailed.sent += 1,
                Err(error) => mailed.leave_out(name, error.for_customers()),
            }
        }
    }
    Ok(mailed)
}

/// The people whose links may be mailed, and those who are left out.
fn select(
    cluster: &Cluster,
    view: &dyn KvRead,
    domain: &Domain,
    whom: &Whom,
) -> Result<(Vec<(String, Address)>, Mailed), KvError> {
    let now = cluster.time();
    let mut limits = Mailing::new(view, domain, Purpose::Link, now)?;
    let mut allowed = Vec::new();
    let mut mailed = Mailed::default();
    for name in mailboxes(view, domain, whom, now)? {
        match check(view, domain, &name, &mut limits)? {
            Ok(address) => allowed.push((name, address)),
            Err(Refusal::NoLinkByMail) => {
                mailed.leave_out(&name, "the page of each person says what is needed first")
            }
            Err(refusal) => mailed.leave_out(&name, refusal.what()),
        }
    }
    Ok((allowed, mailed))
}

/// The people who have waited longest come first, so that a daily limit does not always leave out the same ones.
fn mailboxes(
    view: &dyn KvRead,
    domain: &Domain,
    whom: &Whom,
    now: Timestamp,
) -> Result<Vec<String>, KvError> {
    let states: &[LinkState] = match whom {
        Whom::NotMailed => &[LinkState::NotMailed],
        Whom::NotInUse => &[LinkState::NotMailed, LinkState::Mailed],
        Whom::Unconfirmed { .. } => &[LinkState::Unconfirmed],
        Whom::Only(name) => return Ok(vec![name.clone()]),
    };
    let mut found = Vec::new();
    for inbox in query::each_inbox(view, domain) {
        let inbox = inbox?;
        let state = match query::link_state(view, domain, &inbox, now)? {
            // An administrator may have insisted on a link for an unlisted user or an unconfirmed address. That does
            // not allow further links.
            LinkState::Mailed if *whom == Whom::NotInUse => {
                query::link_reservation(view, domain, &inbox)?.unwrap_or(LinkState::Mailed)
            }
            state => state,
        };
        if states.contains(&state) {
            found.push((inbox.keys.last().map(|key| key.made_at), inbox.name));
        }
    }
    found.sort();
    Ok(found.into_iter().map(|(_, name)| name).collect())
}

/// Counts a link for the mailbox `name`, and returns the private address, or why no link may be mailed.
fn check(
    view: &dyn KvRead,
    domain: &Domain,
    name: &str,
    limits: &mut Mailing,
) -> Result<Result<Address, Refusal>, KvError> {
    let private = match query::inbox(view, domain, name)? {
        Some(inbox) if query::link_sender(view, domain, &inbox)?.is_some() => inbox.private,
        _ => None,
    };
    let Some(address) = private.and_then(|it| Address::from_stored(&it.address).ok()) else {
        return Ok(Err(Refusal::NoLinkByMail));
    };
    let counted = limits.add(view, Mailbox::from_address(&address))?;
    Ok(counted.map(|()| address))
}

fn add_keys(
    mailer: &Mailer<'_>,
    account: &str,
    prepared: Prepared,
    expires_at: Timestamp,
) -> Command {
    Command::AddMailedKeys {
        domain: mailer.domain.clone(),
        account: account.to_owned(),
        names: prepared.names,
        hashes: prepared.hashes,
        expires_at,
        messages: prepared.messages,
        addresses: prepared.addresses,
    }
}

/// Mails the link that a person has asked for at the inbox sign-in. `account` has given the private address.
pub fn mail_on_request<'a>(
    cluster: &'a Cluster,
    portal_url: &'a str,
    domain: &'a Domain,
    inbox: &'a Inbox,
    account: &'a str,
    client: IpAddr,
) -> BoxFuture<'a, Result<(), Error>> {
    Box::pin(async move {
        let address = {
            let view = cluster.view();
            let mut limits = Mailing::new(&view, domain, Purpose::RequestedLink, cluster.time())?;
            check(&view, domain, &inbox.name, &mut limits)??
        };
        let person = Person {
            who: super::VISITOR.to_owned(),
            from: client.to_string(),
        };
        let mailer = Mailer {
            cluster,
            portal_url,
            domain,
            account,
            person: &person,
            occasion: Occasion::Request,
        };
        let to = [(inbox.name.clone(), address)];
        let command = |prepared| add_keys(&mailer, "", prepared, USUAL_END);
        let results = mailer.send(&to, command).await?;
        results.into_iter().collect()
    })
}
