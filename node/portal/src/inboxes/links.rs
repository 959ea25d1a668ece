//! Makes links to inboxes, for a page, a file, a program or a mail. Only that one answer ever has their codes.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use holdfast_cluster::now;
use holdfast_ledger::inbox::{Inbox, KEY_TIME_MAX, KEY_TIME_USUAL, NEW_KEYS_MAX, USUAL_END};
use holdfast_ledger::{Command, KvError, KvRead, level, query};
use holdfast_mail::{Address, Domain, Timestamp};
use holdfast_member::history::LINK_MADE;
use holdfast_operations::Person;
use holdfast_operations::notices::link::LinkMail;

use super::note_link;
use crate::Portal;
use crate::inbox::code;
use crate::page::{Problem, with_parameter};
use crate::web::Client;

/// Mails that are queued at the same time, and so share their entries in the log.
const MAILED_AT_ONCE: usize = 32;

pub(crate) struct Link {
    pub(crate) address: String,
    pub(crate) code: String,
    pub(crate) url: String,
}

/// How long new links last.
#[derive(Clone, Copy)]
pub(crate) struct Lasting {
    /// The earliest end.
    pub(crate) until: Timestamp,
    /// While the server is down, or delivery is paused.
    pub(crate) is_prolonged: bool,
}

impl Lasting {
    /// Zero hours: the usual time.
    pub(crate) fn of(portal: &Portal, hours: u64) -> Self {
        let time = if hours == 0 {
            KEY_TIME_USUAL
        } else {
            Duration::from_secs(hours.saturating_mul(3600))
        };
        Self {
            until: now().plus(time.min(KEY_TIME_MAX)),
            is_prolonged: hours == 0 && portal.cluster.level() >= level::PEOPLE,
        }
    }

    fn expires_at(self) -> Timestamp {
        if self.is_prolonged {
            USUAL_END
        } else {
            self.until
        }
    }
}

/// Where a code is typed.
pub(super) fn entrance(portal: &Portal) -> String {
    format!("{}/inbox/enter", portal.url.trim_end_matches('/'))
}

impl Link {
    fn new(portal: &Portal, domain: &Domain, name: &str) -> Result<Self, Problem> {
        let (address, code) = (format!("{name}@{}", domain.to_unicode()), code::new()?);
        let url = with_parameter(
            &with_parameter(&entrance(portal), "address", &address),
            "code",
            &code,
        );
        Ok(Self { address, code, url })
    }

    fn mail(
        self,
        portal: &Portal,
        inbox: &Inbox,
        account: String,
        is_requested: bool,
    ) -> Result<LinkMail, Problem> {
        let to = inbox
            .private
            .as_ref()
            .and_then(|it| Address::from_stored(&it.address).ok());
        let to =
            to.ok_or_else(|| Problem::Wrong(format!("{} has no private address", inbox.name)))?;
        let entrance = with_parameter(&entrance(portal), "address", &self.address);
        Ok(LinkMail {
            account,
            mailbox: self.address,
            to,
            link: self.url,
            entrance,
            is_requested,
        })
    }
}

/// A link for each of `names`. After an error, the earlier ones exist, and nobody has their codes.
pub(crate) async fn make(
    portal: &Portal,
    person: &Person,
    domain: &Domain,
    names: &[String],
    lasting: Lasting,
) -> Result<Vec<Link>, Problem> {
    if names.is_empty() {
        return Err(Problem::Wrong("name at least one mailbox".to_owned()));
    }
    for name in names {
        must_get_mail(&portal.cluster.view(), domain, name)?;
    }
    let mut all = Vec::new();
    for names in names.chunks(NEW_KEYS_MAX) {
        let links = names
            .iter()
            .map(|name| Link::new(portal, domain, name))
            .collect::<Result<Vec<_>, _>>()?;
        let command = Command::AddInboxKeys {
            domain: domain.clone(),
            account: person.who.clone(),
            names: names.to_vec(),
            hashes: links.iter().map(|it| code::hash(&it.code)).collect(),
            expires_at: lasting.expires_at(),
        };
        portal.change(person, command).await?;
        for name in names {
            note_link(portal, LINK_MADE, domain, name, person);
        }
        all.extend(links);
    }
    Ok(all)
}

pub(super) fn must_get_mail(view: &dyn KvRead, domain: &Domain, name: &str) -> Result<(), Problem> {
    if !query::takes_mail_for(view, domain, name)? {
        return Err(Problem::Wrong(format!(
            "{name} is not in your list of recipients, so it gets no mail here"
        )));
    }
    Ok(())
}

/// Whether a person has used a link to the inbox that is still valid.
pub(super) fn is_in_use(
    view: &dyn KvRead,
    domain: &Domain,
    inbox: &Inbox,
) -> Result<bool, KvError> {
    for key in inbox.keys.iter().filter(|it| it.used_at.is_some()) {
        if query::key_maker(view, domain, key, now())?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The inboxes that can get a link by mail, and whose people are not in yet.
pub(super) fn to_be_mailed(
    view: &dyn KvRead,
    domain: &Domain,
    all: &[Inbox],
) -> Result<Vec<Inbox>, KvError> {
    let mut found = Vec::new();
    for inbox in all {
        if query::link_sender(view, domain, inbox)?.is_some() && !is_in_use(view, domain, inbox)? {
            found.push(inbox.clone());
        }
    }
    Ok(found)
}

/// Mails a link to each of [`to_be_mailed`], also if the person does not wait. Returns their number.
pub(super) async fn mail_all(
    portal: Arc<Portal>,
    person: Person,
    domain: Domain,
    lasting: Lasting,
) -> Result<usize, Problem> {
    let mailing = tokio::spawn(async move {
        let inboxes = to_be_mailed(
            &portal.cluster.view(),
            &domain,
            &query::inboxes(&portal.cluster.view(), &domain)?,
        )?;
        for (at, part) in inboxes.chunks(NEW_KEYS_MAX).enumerate() {
            mail(&portal, &person, &domain, part, lasting)
                .await
                .map_err(|problem| match problem {
                    Problem::Wrong(why) | Problem::Unable(why) if at > 0 => Problem::BadQuery(
                        format!("Only the links before {} were mailed: {why}", part[0].name)
                            .replace("; nothing was changed", ""),
                    ),
                    other => other,
                })?;
        }
        Ok(inboxes.len())
    });
    mailing
        .await
        .map_err(|error| Problem::Unable(error.to_string()))?
}

async fn mail(
    portal: &Portal,
    person: &Person,
    domain: &Domain,
    inboxes: &[Inbox],
    lasting: Lasting,
) -> Result<(), Problem> {
    let links = inboxes
        .iter()
        .map(|it| Link::new(portal, domain, &it.name))
        .collect::<Result<Vec<_>, _>>()?;
    let command = Command::AddMailedKeys {
        domain: domain.clone(),
        account: person.who.clone(),
        names: inboxes.iter().map(|it| it.name.clone()).collect(),
        hashes: links.iter().map(|it| code::hash(&it.code)).collect(),
        expires_at: lasting.expires_at(),
    };
    portal.change(person, command).await?;
    let mut sending = Vec::new();
    for (inbox, link) in inboxes.iter().zip(links) {
        note_link(portal, LINK_MADE, domain, &inbox.name, person);
        sending.push(
            link.mail(portal, inbox, person.who.clone(), false)?
                .send(&portal.cluster),
        );
    }
    let results: Vec<_> = stream::iter(sending)
        .buffer_unordered(MAILED_AT_ONCE)
        .collect()
        .await;
    Ok(results.into_iter().collect::<Result<(), _>>()?)
}

/// Somebody at the entrance has asked for it. `account` has given the private address.
pub(crate) async fn mail_on_request(
    portal: &Portal,
    domain: &Domain,
    inbox: &Inbox,
    account: String,
    client: Client,
) -> Result<(), Problem> {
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
        who: "somebody at the entrance".to_owned(),
        from: client.0.to_string(),
    };
    note_link(portal, LINK_MADE, domain, &inbox.name, &person);
    Ok(link
        .mail(portal, inbox, account, true)?
        .send(&portal.cluster)
        .await?)
}
