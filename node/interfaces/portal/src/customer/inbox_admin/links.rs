//! Makes links to inboxes, for a page, a file, a program or a mail. The ledger stores only hashes, so a link cannot be
//! shown a second time.

use std::time::Duration;

use holdfast_context::history::LINK_MADE;
use holdfast_ledger::customers::inbox::{
    Inbox, KEY_TIME_MAX, KEY_TIME_USUAL, NEW_KEYS_MAX, USUAL_END,
};
use holdfast_ledger::{Command, KvError, KvRead, level, query};
use holdfast_mail::{Domain, Timestamp};
use holdfast_operations::{Error, Person};

use super::note_link;
use crate::Portal;
use crate::inbox::code;
use crate::page::{Problem, with_parameter};

pub(crate) struct Link {
    pub(crate) address: String,
    pub(crate) code: String,
    pub(crate) url: String,
}

/// How long new links last.
#[derive(Clone, Copy)]
pub(crate) struct LinkLifetime {
    /// The links expire at this time, unless they are prolonged.
    pub(crate) until: Timestamp,
    /// The links stay valid beyond `until` while the primary is down or delivery is paused.
    pub(crate) is_prolonged: bool,
}

impl LinkLifetime {
    /// A lifetime of exactly `hours`. Zero selects the default, which an outage prolongs.
    pub(crate) async fn of(portal: &Portal, hours: u64) -> Result<Self, Problem> {
        let time = if hours == 0 {
            KEY_TIME_USUAL
        } else {
            Duration::from_secs(hours.saturating_mul(3600))
        };
        let now = portal.cluster.time_for_tokens().await;
        Ok(Self {
            until: now.map_err(Error::from)?.plus(time.min(KEY_TIME_MAX)),
            is_prolonged: hours == 0 && portal.cluster.level() >= level::PEOPLE,
        })
    }

    pub(super) fn expires_at(self) -> Timestamp {
        if self.is_prolonged {
            USUAL_END
        } else {
            self.until
        }
    }
}

pub(super) fn sign_in_url(portal: &Portal) -> String {
    format!("{}/inbox/enter", portal.url.trim_end_matches('/'))
}

impl Link {
    pub(super) fn new(portal: &Portal, domain: &Domain, name: &str) -> Result<Self, Problem> {
        let address = format!("{name}@{}", domain.to_unicode());
        let code = code::new()?;
        let url = with_parameter(
            &with_parameter(&sign_in_url(portal), "address", &address),
            "code",
            &code,
        );
        Ok(Self { address, code, url })
    }
}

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
        check_listed(&portal.cluster.view(), domain, name)?;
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
            expires_at: lifetime.expires_at(),
        };
        portal.change(person, command).await?;
        for name in names {
            note_link(portal, LINK_MADE, domain, name, person);
        }
        all.extend(links);
    }
    Ok(all)
}

pub(super) fn check_listed(view: &dyn KvRead, domain: &Domain, name: &str) -> Result<(), Problem> {
    if !query::takes_mail_for(view, domain, name)? {
        return Err(Problem::Wrong(format!(
            "{name} is not in your list of recipients, so it gets no mail here"
        )));
    }
    Ok(())
}

/// Whether the inbox has a link that was used and is still valid.
pub(super) fn is_in_use(
    view: &dyn KvRead,
    domain: &Domain,
    inbox: &Inbox,
    now: Timestamp,
) -> Result<bool, KvError> {
    for key in inbox.keys.iter().filter(|it| it.used_at.is_some()) {
        if query::key_maker(view, domain, key, now)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}
