//! Asks users, at their work mailboxes, to confirm their private addresses
//! (`ledger/src/customers/inbox/confirmation.rs`).

use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::customers::allowance::mailing::{Mailbox, Mailing, Purpose};
use holdfast_ledger::customers::inbox::{AddressConsent, Inbox};
use holdfast_ledger::{Command, KvError, KvRead, Refusal, level, query};
use holdfast_mail::{Address, Domain, Timestamp};

use super::mailing::{Mailed, in_turn, mail_in_parts};
use super::message::{Mailer, Occasion, Prepared, work_address};
use crate::{Error, Person};

/// How long a page waits for the requests. Thousands take longer, and are sent in the background.
const WAIT_MAX: Duration = Duration::from_secs(5);

/// Who is asked.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Requested {
    /// The people whose address is new.
    New,
    /// All users who have not confirmed their address.
    All,
    Only(String),
}

/// `None`: the requests are still being sent.
pub fn request_confirmations<'a>(
    cluster: &'a Cluster,
    portal_url: &'a str,
    person: &'a Person,
    domain: &'a Domain,
    whom: Requested,
) -> BoxFuture<'a, Result<Option<Mailed>, Error>> {
    Box::pin(async move {
        if cluster.level() < level::CONFIRMED_ADDRESSES {
            return Ok(Some(Mailed::default()));
        }
        let (portal_url, person, of) = (portal_url.to_owned(), person.clone(), domain.clone());
        let mailing = in_turn(cluster, domain, move |cluster| async move {
            // The mail must not be lost when the administrator's account is removed.
            let account =
                query::domain_account(&cluster.view(), &of)?.ok_or(Refusal::UnknownDomain)?;
            let mailer = Mailer {
                cluster: &cluster,
                portal_url: &portal_url,
                domain: &of,
                account: &account.name,
                person: &person,
                occasion: Occasion::AddressRequest,
            };
            let (domain, now) = (of.clone(), cluster.time());
            let selecting = cluster.read_long(move |view| select(view, &domain, &whom, now));
            let (allowed, mailed) = selecting.await?;
            let command = |prepared: Prepared| Command::RequestAddressConfirmations {
                domain: of.clone(),
                account: person.who.clone(),
                names: prepared.names,
                addresses: prepared.addresses,
                hashes: prepared.hashes,
            };
            mail_in_parts(&mailer, &allowed, mailed, command).await
        });
        match tokio::time::timeout(WAIT_MAX, mailing).await {
            Ok(result) => result.map_err(Error::broken)?.map(Some),
            Err(_) => Ok(None),
        }
    })
}

/// Whether a request can be sent to the person now.
///
/// A request stops the links to an inherited address. During an outage, its user could not read the request.
pub fn can_be_asked(view: &dyn KvRead, domain: &Domain, inbox: &Inbox) -> Result<bool, KvError> {
    let needs_request = match inbox.consent() {
        None | Some(AddressConsent::Confirmed) => false,
        Some(AddressConsent::Inherited) => !query::is_away(view, domain)?,
        Some(AddressConsent::NotAsked | AddressConsent::Asked) => true,
    };
    Ok(needs_request
        && !inbox.is_disabled
        && query::level(view)? >= level::CONFIRMED_ADDRESSES
        && query::takes_mail_for(view, domain, &inbox.name)?
        && query::address_account(view, domain, inbox)?.is_some())
}

/// The mailboxes to ask, each with its private address, and those that are left out.
fn select(
    view: &dyn KvRead,
    domain: &Domain,
    whom: &Requested,
    now: Timestamp,
) -> Result<(Vec<(String, Address)>, Mailed), KvError> {
    let mut limits = Mailing::new(view, domain, Purpose::AddressRequest, now)?;
    let (mut allowed, mut mailed) = (Vec::new(), Mailed::default());
    for inbox in query::each_inbox(view, domain) {
        let inbox = inbox?;
        let is_meant = match whom {
            Requested::New => inbox.consent() == Some(AddressConsent::NotAsked),
            Requested::All => true,
            Requested::Only(name) => *name == inbox.name,
        };
        if is_meant
            && can_be_asked(view, domain, &inbox)?
            && let Some(Ok(private)) = inbox.private.map(|it| Address::from_stored(&it.address))
            && let Ok(work) = work_address(domain, &inbox.name)
        {
            match limits.add(view, Mailbox::from_address(&work))? {
                Ok(()) => allowed.push((inbox.name, private)),
                Err(refusal) => mailed.leave_out(&inbox.name, refusal.what()),
            }
        }
    }
    Ok((allowed, mailed))
}
