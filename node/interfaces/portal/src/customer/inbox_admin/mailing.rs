//! Mails inbox links to people's *private addresses*, which are outside the domain and so work during an outage.
//!
//! `ledger/src/customers/allowance/mailing.rs` has the limits. Links beyond them are skipped, and the others are sent.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use holdfast_context::history::LINK_MADE;
use holdfast_ledger::customers::allowance::mailing::{
    MAILS_PER_ADDRESS, Mailbox, Mailing, Purpose,
};
use holdfast_ledger::customers::inbox::{Inbox, NEW_KEYS_MAX, USUAL_END};
use holdfast_ledger::{Command, KvError, KvRead, Refusal, level, query};
use holdfast_mail::{Address, Domain, Timestamp};
use holdfast_net::rate_limit::RateLimit;
use holdfast_operations::Person;
use holdfast_operations::notices::link::LinkMail;

use super::links::{Link, LinkLifetime, is_in_use, sign_in_url};
use super::note_link;
use crate::Portal;
use crate::inbox::code;
use crate::page::{Problem, with_parameter};
use crate::web::Client;

/// How many mails are submitted concurrently, so that they share entries in the Raft log.
const MAILED_AT_ONCE: usize = 32;

const DAY: Duration = Duration::from_secs(24 * 3600);

/// An inbox that can get a link by mail.
pub(super) struct Addressee {
    name: String,
    private: Address,
}

impl Addressee {
    fn of(inbox: &Inbox) -> Option<Self> {
        Some(Self {
            name: inbox.name.clone(),
            private: Address::from_stored(&inbox.private.as_ref()?.address).ok()?,
        })
    }

    fn mail(
        &self,
        portal: &Portal,
        domain: &Domain,
        account: &str,
        link: Link,
        purpose: Purpose,
    ) -> LinkMail {
        LinkMail {
            account: account.to_owned(),
            domain: domain.clone(),
            to: self.private.clone(),
            sign_in_url: with_parameter(&sign_in_url(portal), "address", &link.address),
            link: link.url,
            is_requested: purpose == Purpose::RequestedLink,
        }
    }
}

/// The result of [`mail_all`].
#[derive(Default)]
pub(super) struct Mailed {
    pub(super) sent: u64,
    /// The inboxes that got no link, grouped by the reason that the page shows.
    pub(super) left_out: BTreeMap<String, Vec<String>>,
}

impl Mailed {
    fn leave_out(&mut self, addressee: &Addressee, why: String) {
        let names = self.left_out.entry(why).or_default();
        names.push(addressee.name.clone());
    }
}

/// The inboxes that can get a link by mail, and have no link in use. Those that have waited longest come first, so that
/// a daily limit does not always leave out the same ones.
pub(super) fn to_be_mailed(
    view: &dyn KvRead,
    domain: &Domain,
    all: &[Inbox],
    now: Timestamp,
) -> Result<Vec<Addressee>, KvError> {
    let mut found = Vec::new();
    for inbox in all {
        if query::link_sender(view, domain, inbox)?.is_some()
            && !is_in_use(view, domain, inbox, now)?
        {
            found.push(inbox);
        }
    }
    found.sort_by_key(|inbox| inbox.keys.last().map(|key| key.made_at));
    Ok(found.into_iter().filter_map(Addressee::of).collect())
}

/// Says for each of `addressees` whether its link may be mailed.
fn check_limits(
    portal: &Portal,
    domain: &Domain,
    purpose: Purpose,
    addressees: &[Addressee],
) -> Result<Vec<Result<(), Refusal>>, KvError> {
    let view = portal.cluster.view();
    let mut mailing = Mailing::new(&view, domain, purpose, portal.cluster.time())?;
    let ledger_counts = query::level(&view)? >= level::MAILING_LIMITS;
    let check_limits = |addressee: &Addressee| {
        let mailbox = Mailbox::of(&addressee.private);
        Ok(mailing.add(&view, mailbox)?.and_then(|()| {
            // Below `level::MAILING_LIMITS`, each node counts the mails to an address itself.
            let key = (domain.clone(), purpose, mailbox);
            let is_within = ledger_counts
                || RateLimit::within(&portal.mailed_links, key, DAY, MAILS_PER_ADDRESS);
            is_within.then_some(()).ok_or(Refusal::TooMuchForAddress)
        }))
    };
    addressees.iter().map(check_limits).collect()
}

/// Mails a link to each of [`to_be_mailed`]. The work continues if the browser disconnects.
pub(super) async fn mail_all(
    portal: Arc<Portal>,
    person: Person,
    domain: Domain,
    lifetime: LinkLifetime,
) -> Result<Mailed, Problem> {
    let mailing = tokio::spawn(async move {
        let inboxes = query::inboxes(&portal.cluster.view(), &domain)?;
        let all = to_be_mailed(
            &portal.cluster.view(),
            &domain,
            &inboxes,
            portal.cluster.time(),
        )?;
        let verdicts = check_limits(&portal, &domain, Purpose::Link, &all)?;
        let mut mailed = Mailed::default();
        let mut allowed = Vec::new();
        for (addressee, verdict) in all.into_iter().zip(verdicts) {
            match verdict {
                Ok(()) => allowed.push(addressee),
                Err(refusal) => mailed.leave_out(&addressee, refusal.what().to_owned()),
            }
        }
        for (at, part) in allowed.chunks(NEW_KEYS_MAX).enumerate() {
            match make_mails(&portal, &person, &domain, part, lifetime).await {
                Ok(mails) => send(&portal, part, mails, &mut mailed).await,
                Err(problem) if at == 0 => return Err(problem),
                Err(problem) => {
                    for addressee in &allowed[at * NEW_KEYS_MAX..] {
                        mailed.leave_out(addressee, problem.text());
                    }
                    break;
                }
            }
        }
        Ok(mailed)
    });
    mailing.await.map_err(Problem::unable)?
}

/// Makes a link for each of `addressees`, commits the hashes, and returns the mails to send.
async fn make_mails(
    portal: &Portal,
    person: &Person,
    domain: &Domain,
    addressees: &[Addressee],
    lifetime: LinkLifetime,
) -> Result<Vec<LinkMail>, Problem> {
    let links = addressees
        .iter()
        .map(|it| Link::new(portal, domain, &it.name))
        .collect::<Result<Vec<_>, _>>()?;
    let command = Command::AddMailedKeys {
        domain: domain.clone(),
        account: person.who.clone(),
        names: addressees.iter().map(|it| it.name.clone()).collect(),
        hashes: links.iter().map(|it| code::hash(&it.code)).collect(),
        expires_at: lifetime.expires_at(),
    };
    portal.change(person, command).await?;
    let mut mails = Vec::new();
    for (addressee, link) in addressees.iter().zip(links) {
        note_link(portal, LINK_MADE, domain, &addressee.name, person);
        mails.push(addressee.mail(portal, domain, &person.who, link, Purpose::Link));
    }
    Ok(mails)
}

async fn send(portal: &Portal, to: &[Addressee], mails: Vec<LinkMail>, mailed: &mut Mailed) {
    let sending = Vec::from_iter(mails.into_iter().map(|mail| mail.send(&portal.cluster)));
    let results: Vec<_> = stream::iter(sending)
        .buffered(MAILED_AT_ONCE)
        .collect()
        .await;
    for (addressee, result) in to.iter().zip(results) {
        match result {
            Ok(()) => mailed.sent += 1,
            Err(error) => mailed.leave_out(addressee, Problem::from(error).text()),
        }
    }
}

/// Mails the link that a person has asked for at the inbox sign-in. `account` has given the private address.
pub(crate) async fn mail_on_request(
    portal: &Portal,
    domain: &Domain,
    inbox: &Inbox,
    account: &str,
    client: Client,
) -> Result<(), Problem> {
    let refused = |refusal: Refusal| Problem::Wrong(refusal.brief().to_owned());
    let addressee = Addressee::of(inbox).ok_or_else(|| refused(Refusal::NoLinkByMail))?;
    let purpose = Purpose::RequestedLink;
    for verdict in check_limits(portal, domain, purpose, std::slice::from_ref(&addressee))? {
        verdict.map_err(refused)?;
    }
    let link = Link::new(portal, domain, &inbox.name)?;
    let command = Command::AddMailedKeys {
        domain: domain.clone(),
        account: String::new(),
        names: vec![inbox.name.clone()],
        hashes: vec![code::hash(&link.code)],
        expires_at: USUAL_END,
    };
    portal.change_unaudited(command).await?;
    let person = Person {
        // The node's history stores this name, so it stays as it was released.
        who: "somebody at the entrance".to_owned(),
        from: client.0.to_string(),
    };
    note_link(portal, LINK_MADE, domain, &inbox.name, &person);
    let mail = addressee.mail(portal, domain, account, link, purpose);
    Ok(mail.send(&portal.cluster).await?)
}
