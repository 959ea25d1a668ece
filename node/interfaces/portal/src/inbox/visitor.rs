//! Authenticates the requests of an inbox. A *visitor* is a person who has signed in with a link.
//!
//! One cookie has a session for each of the browser's inboxes. A session names the key of its link, and each request
//! checks in the ledger that the key is still valid. The parameter `as` selects the inbox, so that two tabs can show
//! different ones. Without it, a request means the first inbox.

use std::collections::btree_map::{BTreeMap, Entry};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_ledger::customers::account::Account;
use holdfast_ledger::customers::inbox::{CATCH_ALL, Inbox, KEY_TIME_MAX, Key};
use holdfast_ledger::migration::mail::names;
use holdfast_ledger::{Command, KvError, KvRead, Seq, query};
use holdfast_mail::{Address, Domain};
use holdfast_message::{Header, ReplyTo, reply_to};
use holdfast_operations::Person;
use holdfast_operations::audit::{commit, deadline};
use holdfast_system::spawn;
use tokio::task::JoinHandle;

use crate::Portal;
use crate::customer::session::Fields;
use crate::page::{Frame, Problem, with_parameter};
use crate::web::{Client, SetCookie, cookie, set_cookie};

const COOKIE: &str = "__Host-holdfast-inbox";

/// Separates the sessions in the cookie. No session contains this character.
const SEPARATOR: &str = ".";

/// A browser stores at most 4,096 bytes of a cookie. Beyond these limits the oldest session is dropped.
const SESSIONS_MAX: usize = 12;
const COOKIE_BYTES_MAX: usize = 3_900;

/// One inbox's part of the cookie. Its key may have expired or been revoked.
pub(crate) struct Session {
    pub(crate) address: String,
    pub(super) hash: [u8; 32],
    pub(super) form_key: String,
    pub(super) sealed: String,
}

/// A person whose link is still valid. `key` is the ledger's record of that link.
#[derive(Clone)]
pub(crate) struct Visitor {
    pub(crate) domain: Domain,
    pub(crate) inbox: Inbox,
    pub(crate) address: Address,
    /// The account in whose name the link acts, or that chose the issuer.
    pub(crate) maker: Account,
    pub(crate) client: Client,
    pub(super) key: Key,
    /// The inbox's aliases in the other domains whose mail `maker` may read.
    elsewhere: Vec<(Domain, Inbox)>,
    form_key: String,
    /// The valid sessions of the browser, each with the address of its inbox.
    browser_sessions: Vec<(String, String)>,
}

/// The sessions in the request's cookie, the oldest first.
pub(crate) fn sessions(portal: &Portal, parts: &Parts) -> Result<Vec<Session>, Problem> {
    let key = portal.session_key()?;
    let read = |sealed: &str| {
        let (text, form_key) = key.read_inbox(sealed)?;
        let (hash, address) = text.split_once('/')?;
        let hash = blake3::Hash::from_hex(hash).ok()?.into();
        Some(Session {
            address: address.to_owned(),
            hash,
            form_key,
            sealed: sealed.to_owned(),
        })
    };
    let all = cookie(&parts.headers, COOKIE)
        .unwrap_or_default()
        .split(SEPARATOR);
    Ok(all.take(SESSIONS_MAX).filter_map(read).collect())
}

/// The cookie with these sealed sessions. The ledger decides when a key expires, so the cookie only has to outlive the
/// key, even a prolonged one.
pub(super) fn cookie_of<'a>(sessions: impl Iterator<Item = &'a str>) -> SetCookie {
    let sessions = Vec::from_iter(sessions).join(SEPARATOR);
    let life = if sessions.is_empty() {
        Duration::ZERO
    } else {
        3 * KEY_TIME_MAX
    };
    set_cookie(COOKIE, &sessions, life)
}

/// Checks that a form has a session's CSRF token.
pub(super) fn check_form_key(form_key: &str, fields: &Fields) -> Result<(), Problem> {
    if blake3::hash(form_key.as_bytes()) != blake3::hash(fields.get("key").as_bytes()) {
        return Err(Problem::ForeignForm);
    }
    Ok(())
}

/// The parameter `as`, if it has a value.
pub(super) fn wanted_inbox(parts: &Parts) -> Option<String> {
    let mut parameters = url::form_urlencoded::parse(parts.uri.query()?.as_bytes());
    parameters
        .find(|(name, value)| name == "as" && !value.is_empty())
        .map(|(_, value)| value.into_owned())
}

impl FromRequestParts<Arc<Portal>> for Visitor {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, portal: &Arc<Portal>) -> Result<Self, Response> {
        let to_sign_in = || {
            let former = sessions(portal, parts)?.into_iter().next();
            let path = if former.is_some() {
                "/inbox/enter?ended=true"
            } else {
                "/inbox/enter"
            };
            let address = wanted_inbox(parts)
                .or(former.map(|it| it.address))
                .unwrap_or_default();
            Ok::<_, Problem>(Redirect::to(&with_parameter(path, "address", &address)))
        };
        match Self::of_session(portal, parts) {
            Ok(Some(visitor)) => Ok(visitor),
            Ok(None) => Err(to_sign_in().into_response()),
            Err(problem) => Err(problem.into_response()),
        }
    }
}

impl Visitor {
    pub(crate) fn of_session(portal: &Portal, parts: &Parts) -> Result<Option<Self>, Problem> {
        let wanted = wanted_inbox(parts);
        Ok(Self::all(portal, parts)?
            .into_iter()
            .find(|it| wanted.as_ref().is_none_or(|name| *name == it.name())))
    }

    /// A visitor for each valid session of the browser.
    pub(super) fn all(portal: &Portal, parts: &Parts) -> Result<Vec<Self>, Problem> {
        let mut all = Vec::new();
        let mut browser_sessions = Vec::new();
        for session in sessions(portal, parts)? {
            if let Some(visitor) = Self::with_key(
                portal,
                &session.address,
                &session.hash,
                Client::from_parts(parts)?,
            )? {
                browser_sessions.push((visitor.name(), session.sealed));
                all.push(Self {
                    form_key: session.form_key,
                    ..visitor
                });
            }
        }
        Ok(all
            .into_iter()
            .map(|visitor| Self {
                browser_sessions: browser_sessions.clone(),
                ..visitor
            })
            .collect())
    }

    /// Authenticates by address and the hash of a link's code. `None`: the link is unknown, expired or revoked.
    pub(super) fn with_key(
        portal: &Portal,
        typed: &str,
        hash: &[u8; 32],
        client: Client,
    ) -> Result<Option<Self>, Problem> {
        let view = portal.cluster.view();
        let Some((address, domain, inbox)) = inbox_with_key(&view, typed, hash)? else {
            return Ok(None);
        };
        let Some(key) = inbox.key(hash).cloned() else {
            return Ok(None);
        };
        // Reading adds no Raft entry, so the ledger's time can lag in an idle cluster. A link expires by either clock.
        let now = portal.cluster.time().max(holdfast_cluster::now());
        let Some(maker) = query::key_maker(&view, &domain, &key, now)? else {
            return Ok(None);
        };
        let mut elsewhere = Vec::new();
        for (other, names) in inbox.elsewhere() {
            // An issuer speaks only for its own domain.
            if key.issuer.is_none() && query::reading_refusal(&view, &other, &maker)?.is_none() {
                elsewhere.push((other, names));
            }
        }
        Ok(Some(Self {
            domain,
            inbox,
            address,
            maker,
            client,
            key,
            elsewhere,
            form_key: String::new(),
            browser_sessions: Vec::new(),
        }))
    }

    pub(super) fn name(&self) -> String {
        self.address.to_unicode().into_owned()
    }

    pub(crate) fn person(&self) -> Person {
        Person {
            who: format!("inbox of {}", self.address),
            from: self.client.0.to_string(),
        }
    }

    pub(crate) fn frame(&self) -> Frame {
        let who = self.name();
        let first = self.browser_sessions.first().map(|(name, _)| name);
        let linked =
            |(name, _): &(String, String)| (name.clone(), with_parameter("/inbox", "as", name));
        Frame {
            as_inbox: if first.is_none_or(|it| *it == who) {
                String::new()
            } else {
                who.clone()
            },
            inboxes: self
                .browser_sessions
                .iter()
                .filter(|_| self.browser_sessions.len() > 1)
                .map(linked)
                .collect(),
            who,
            key: self.form_key.clone(),
            is_inbox: true,
            ..Frame::anonymous()
        }
    }

    /// The URL of the form for a `mailto:` link, which is given without its scheme.
    pub(crate) fn form_for(&self, mailto: &str) -> String {
        with_parameter(&self.frame().link("/inbox/write"), "mailto", mailto)
    }

    /// The recipients of a reply, for both the message's page and the form. The person's groups are among them.
    pub(crate) fn reply_to(&self, view: &dyn KvRead, header: &Header, is_sent: bool) -> ReplyTo {
        let mut known = BTreeMap::new();
        // If the state cannot be read, the person sees one recipient too many in the form.
        reply_to(header, is_sent, |text| {
            Address::parse(text, true)
                .is_ok_and(|it| self.is_personal(view, &it, &mut known).unwrap_or(false))
        })
    }

    /// Whether mail for the address is for this person alone. `known` has the aliases that were looked up before,
    /// because each costs a pass over the people.
    fn is_personal(
        &self,
        view: &dyn KvRead,
        address: &Address,
        known: &mut BTreeMap<String, bool>,
    ) -> Result<bool, KvError> {
        let Some((domain, inbox)) = self.domain_of(address) else {
            return Ok(false);
        };
        if !query::is_in_inbox(view, domain, inbox, address.local())? {
            return Ok(false);
        }
        let whole = address.local().to_lowercase();
        let shorter = whole.rmatch_indices('+').map(|(at, _)| &whole[..at]);
        let mut names = [whole.as_str()].into_iter().chain(shorter);
        let name = names.find(|name| inbox.names().any(|it| it == *name));
        let name = name.unwrap_or(CATCH_ALL);
        let alias = if *domain == self.domain {
            name.to_owned()
        } else {
            format!("{name}@{}", domain.as_str())
        };
        Ok(match known.entry(alias) {
            Entry::Occupied(entry) => *entry.get(),
            Entry::Vacant(entry) if *entry.key() == self.inbox.name => true,
            Entry::Vacant(entry) if self.inbox.groups.contains(entry.key()) => false,
            Entry::Vacant(entry) => {
                *entry.insert(!query::has_other_readers(view, domain, name, &self.inbox)?)
            }
        })
    }

    /// Checks the form's CSRF token.
    pub(super) fn check_form(&self, fields: &Fields) -> Result<(), Problem> {
        check_form_key(&self.form_key, fields)
    }

    /// The domains in which the inbox has mail, each with its names there.
    pub(crate) fn domains(&self) -> impl Iterator<Item = (&Domain, &Inbox)> {
        [(&self.domain, &self.inbox)]
            .into_iter()
            .chain(self.elsewhere.iter().map(|(domain, inbox)| (domain, inbox)))
    }

    fn domain_of(&self, address: &Address) -> Option<(&Domain, &Inbox)> {
        let domain = address.domain()?.own_name();
        self.domains().find(|(it, _)| it.own_name() == domain)
    }

    /// Whether mail for this address comes into the inbox.
    pub(crate) fn gets(&self, view: &dyn KvRead, address: &Address) -> Result<bool, KvError> {
        self.domain_of(address)
            .map_or(Ok(false), |(domain, inbox)| {
                query::is_in_inbox(view, domain, inbox, address.local())
            })
    }

    /// Whether `address` is the mailbox or a named alias. A match by catch-all does not count.
    pub(super) fn is_named(&self, address: &Address) -> bool {
        let name = address.local().to_lowercase();
        self.domain_of(address)
            .is_some_and(|(_, inbox)| inbox.names().any(|it| it == name))
    }

    /// Whether another inbox reads the mail for one of this inbox's addresses.
    pub(super) fn shares(&self, view: &dyn KvRead, address: &Address) -> Result<bool, KvError> {
        self.domain_of(address).map_or(Ok(true), |(domain, _)| {
            query::has_other_readers(view, domain, address.local(), &self.inbox)
        })
    }

    /// The addresses that the person is allowed to send from, each with its alias. The mailbox is first.
    pub(super) fn senders(&self) -> Vec<(Address, &str)> {
        let of = |alias: &str| {
            let (name, domain) = alias
                .split_once('@')
                .unwrap_or((alias, self.domain.as_str()));
            let (domain, _) = self.domains().find(|(it, _)| it.as_str() == domain)?;
            Address::parse(&format!("{name}@{}", domain.own_name()), true).ok()
        };
        let aliases = self
            .inbox
            .writes_as
            .iter()
            .filter_map(|alias| Some((of(alias)?, alias.as_str())));
        [(self.address.clone(), self.inbox.name.as_str())]
            .into_iter()
            .chain(aliases)
            .collect()
    }

    /// Marks a message as read or answered in the inboxes `names`. Without a quorum the mark is skipped, and reading
    /// still works.
    pub(crate) fn mark(
        &self,
        portal: &Portal,
        names: Vec<String>,
        position: Seq,
        is_answered: bool,
    ) -> JoinHandle<()> {
        let cluster = portal.cluster.clone();
        let domain = self.domain.clone();
        spawn(async move {
            if cluster.has_quorum() {
                let mark = Command::MarkMail {
                    domain,
                    names,
                    position,
                    is_answered,
                };
                if let Err(error) = commit(&cluster, mark, deadline()).await {
                    tracing::debug!(%error, "a message was not marked in an inbox");
                }
            }
        })
    }

    /// Adds this inbox's session to the cookie, and redirects to the inbox.
    pub(super) fn sign_in(
        mut self,
        portal: &Portal,
        others: Option<Self>,
    ) -> Result<Response, Problem> {
        let text = format!("{}/{}", blake3::Hash::from(self.key.hash), self.address);
        let session = (self.name(), portal.session_key()?.begin_inbox(&text));
        self.browser_sessions = others.map(|it| it.browser_sessions).unwrap_or_default();
        match self
            .browser_sessions
            .iter_mut()
            .find(|(name, _)| *name == session.0)
        {
            Some(former) => *former = session,
            None => self.browser_sessions.push(session),
        }
        let bytes =
            |all: &[(String, String)]| all.iter().map(|(_, it)| it.len() + 1).sum::<usize>();
        while self.browser_sessions.len() > SESSIONS_MAX
            || bytes(&self.browser_sessions) > COOKIE_BYTES_MAX
        {
            self.browser_sessions.remove(0);
        }
        let cookie = cookie_of(self.browser_sessions.iter().map(|(_, it)| it.as_str()));
        Ok((cookie, Redirect::to(&self.frame().link("/inbox"))).into_response())
    }
}

/// Finds the inbox whose mailbox has this address. An alias can move to another person, so no session names one.
pub(super) fn inbox_of(
    view: &dyn KvRead,
    typed: &str,
) -> Result<Option<(Address, Domain, Inbox)>, KvError> {
    let Some((address, domain)) = typed_address(view, typed)? else {
        return Ok(None);
    };
    let inbox = query::inbox(view, &domain, address.local())?;
    Ok(inbox.map(|inbox| (address, domain, inbox)))
}

/// Like [`inbox_of`], for a link or a session. Its person may have been renamed since.
fn inbox_with_key(
    view: &dyn KvRead,
    typed: &str,
    hash: &[u8; 32],
) -> Result<Option<(Address, Domain, Inbox)>, KvError> {
    let found = inbox_of(view, typed)?.filter(|(_, _, inbox)| inbox.key(hash).is_some());
    if found.is_none()
        && let Some((former, domain)) = typed_address(view, typed)?
        && let Some(inbox) = query::renamed_inbox(view, &domain, former.local(), hash)?
    {
        return inbox_of(view, &format!("{}@{}", inbox.name, domain.own_name()));
    }
    Ok(found)
}

/// The address that a person has typed, and its domain as the ledger stores it.
pub(super) fn typed_address(
    view: &dyn KvRead,
    typed: &str,
) -> Result<Option<(Address, Domain)>, KvError> {
    let address = Address::parse(&typed.to_lowercase(), true).ok();
    let Some((address, domain)) = address.as_ref().and_then(|it| Some((it, it.domain()?))) else {
        return Ok(None);
    };
    Ok(Some((address.clone(), names::stored(view, domain)?)))
}
