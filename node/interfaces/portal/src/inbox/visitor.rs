//! The person in an inbox.
//!
//! A browser has a session for each of its inboxes, which names the key. Each request asks the state whether that key is
//! still valid. A request means the inbox in its parameter `as`, or else the first one. So two tabs never mix them up.

use std::sync::Arc;

use axum::extract::FromRequestParts;
use axum::http::header;
use axum::http::request::Parts;
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_ledger::customers::account::Account;
use holdfast_ledger::customers::inbox::{Inbox, KEY_TIME_MAX, Key};
use holdfast_ledger::mail::domain::names;
use holdfast_ledger::{Command, KvError, KvRead, Seq, level, query};
use holdfast_mail::{Address, Domain};
use holdfast_message::{Header, ReplyTo, reply_to};
use holdfast_operations::Person;
use holdfast_operations::audit::{commit, deadline};
use tokio::task::JoinHandle;

use crate::Portal;
use crate::customer::session::Fields;
use crate::page::{Frame, Problem, with_parameter};
use crate::web::{Client, cookie};

const COOKIE: &str = "__Host-holdfast-inbox";

/// No session has it.
const BETWEEN: &str = ".";

/// A browser keeps 4,096 octets of a cookie. For one more inbox, the oldest goes.
const SESSIONS_MAX: usize = 12;
const COOKIE_OCTETS_MAX: usize = 3_900;

/// What the cookie says of one inbox. Its key may have ended.
pub(crate) struct Session {
    pub(crate) address: String,
    pub(super) hash: [u8; 32],
    form_key: String,
    sealed: String,
}

/// A person with a valid key.
#[derive(Clone)]
pub(crate) struct Visitor {
    pub(crate) domain: Domain,
    pub(crate) inbox: Inbox,
    pub(crate) address: Address,
    /// The account that made the key.
    pub(crate) maker: Account,
    pub(crate) client: Client,
    pub(super) key: Key,
    /// Its aliases in the other domains that the maker may read.
    elsewhere: Vec<(Domain, Inbox)>,
    form_key: String,
    /// The valid sessions of the browser, each with the address of its inbox.
    beside: Vec<(String, String)>,
}

/// The oldest first.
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
        .split(BETWEEN);
    Ok(all.take(SESSIONS_MAX).filter_map(read).collect())
}

/// The parameter `as`, if it has a value.
fn wanted(parts: &Parts) -> Option<String> {
    let mut parameters = url::form_urlencoded::parse(parts.uri.query()?.as_bytes());
    parameters
        .find(|(name, value)| name == "as" && !value.is_empty())
        .map(|(_, value)| value.into_owned())
}

impl FromRequestParts<Arc<Portal>> for Visitor {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, portal: &Arc<Portal>) -> Result<Self, Response> {
        let entrance = || {
            let former = sessions(portal, parts)?.into_iter().next();
            let path = if former.is_some() {
                "/inbox/enter?ended=true"
            } else {
                "/inbox/enter"
            };
            let address = wanted(parts)
                .or(former.map(|it| it.address))
                .unwrap_or_default();
            Ok::<_, Problem>(Redirect::to(&with_parameter(path, "address", &address)))
        };
        match Self::of_session(portal, parts) {
            Ok(Some(visitor)) => Ok(visitor),
            Ok(None) => Err(entrance().into_response()),
            Err(problem) => Err(problem.into_response()),
        }
    }
}

impl Visitor {
    pub(crate) fn of_session(portal: &Portal, parts: &Parts) -> Result<Option<Self>, Problem> {
        let wanted = wanted(parts);
        Ok(Self::all(portal, parts)?
            .into_iter()
            .find(|it| wanted.as_ref().is_none_or(|name| *name == it.name())))
    }

    /// The browser's inboxes.
    pub(super) fn all(portal: &Portal, parts: &Parts) -> Result<Vec<Self>, Problem> {
        let (mut all, mut beside) = (Vec::new(), Vec::new());
        for session in sessions(portal, parts)? {
            if let Some(visitor) =
                Self::with_key(portal, &session.address, &session.hash, Client::of(parts)?)?
            {
                beside.push((visitor.name(), session.sealed));
                all.push(Self {
                    form_key: session.form_key,
                    ..visitor
                });
            }
        }
        Ok(all
            .into_iter()
            .map(|it| Self {
                beside: beside.clone(),
                ..it
            })
            .collect())
    }

    /// `None`: the inbox has no such key, or it has ended.
    pub(super) fn with_key(
        portal: &Portal,
        typed: &str,
        hash: &[u8; 32],
        client: Client,
    ) -> Result<Option<Self>, Problem> {
        let view = portal.cluster.view();
        let Some((address, domain, inbox)) = inbox_of(&view, typed)? else {
            return Ok(None);
        };
        let Some(key) = inbox.key(hash).cloned() else {
            return Ok(None);
        };
        // Reading logs no entry, and the logged time can be behind in a quiet cluster. So either clock ends a key.
        let now = portal.cluster.time().max(holdfast_cluster::now());
        let Some(maker) = query::key_maker(&view, &domain, &key, now)? else {
            return Ok(None);
        };
        let mut elsewhere = Vec::new();
        for (other, names) in inbox.elsewhere() {
            if query::reading_refusal(&view, &other, &maker)?.is_none() {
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
            beside: Vec::new(),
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
        let (who, first) = (self.name(), self.beside.first().map(|(name, _)| name));
        let linked =
            |(name, _): &(String, String)| (name.clone(), with_parameter("/inbox", "as", name));
        Frame {
            whose: if first.is_none_or(|it| *it == who) {
                String::new()
            } else {
                who.clone()
            },
            inboxes: self
                .beside
                .iter()
                .filter(|_| self.beside.len() > 1)
                .map(linked)
                .collect(),
            who,
            key: self.form_key.clone(),
            is_inbox: true,
            ..Frame::anonymous()
        }
    }

    /// The address of the form for a new message. What follows `mailto:` in a link comes last in it.
    pub(crate) fn form_for(&self, mailto: &str) -> String {
        let form = self.frame().link("/inbox/write");
        let mailto = String::from_iter(url::form_urlencoded::byte_serialize(mailto.as_bytes()));
        format!(
            "{form}{}mailto={mailto}",
            if form.contains('?') { '&' } else { '?' }
        )
    }

    /// Who gets an answer to the message. The page and the form both ask here.
    pub(crate) fn reply_to(&self, view: &dyn KvRead, header: &Header, is_sent: bool) -> ReplyTo {
        // If the state cannot be read, the person sees one recipient too many in the form.
        let is_own = |text: &str| {
            Address::parse(text, true).is_ok_and(|it| self.gets(view, &it).unwrap_or(false))
        };
        reply_to(header, is_sent, is_own)
    }

    /// Fails unless the form is from a page of this session.
    pub(super) fn check_form(&self, fields: &Fields) -> Result<(), Problem> {
        if blake3::hash(self.form_key.as_bytes()) != blake3::hash(fields.get("key").as_bytes()) {
            return Err(Problem::ForeignForm);
        }
        Ok(())
    }

    /// The domains in which the inbox has mail, each with its names there.
    pub(crate) fn places(&self) -> impl Iterator<Item = (&Domain, &Inbox)> {
        [(&self.domain, &self.inbox)]
            .into_iter()
            .chain(self.elsewhere.iter().map(|(domain, inbox)| (domain, inbox)))
    }

    fn place_of(&self, address: &Address) -> Option<(&Domain, &Inbox)> {
        let domain = address.domain()?.own_name();
        self.places().find(|(it, _)| it.own_name() == domain)
    }

    /// Whether mail for this address comes into the inbox.
    pub(crate) fn gets(&self, view: &dyn KvRead, address: &Address) -> Result<bool, KvError> {
        self.place_of(address).map_or(Ok(false), |(domain, inbox)| {
            query::is_in_inbox(view, domain, inbox, address.local())
        })
    }

    /// Whether this is the mailbox or an alias, and not only caught by one.
    pub(super) fn is_named(&self, address: &Address) -> bool {
        let name = address.local().to_lowercase();
        self.place_of(address)
            .is_some_and(|(_, inbox)| inbox.names().any(|it| it == name))
    }

    /// The addresses under which the person may write, each with its alias. The mailbox is first.
    pub(super) fn senders(&self) -> Vec<(Address, &str)> {
        let of = |alias: &str| {
            let (name, domain) = alias
                .split_once('@')
                .unwrap_or((alias, self.domain.as_str()));
            let (domain, _) = self.places().find(|(it, _)| it.as_str() == domain)?;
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

    /// Marks a message in these inboxes of the domain. Reading goes on without a quorum, and then leaves no mark.
    pub(crate) fn mark(
        &self,
        portal: &Portal,
        names: Vec<String>,
        position: Seq,
        is_answered: bool,
    ) -> JoinHandle<()> {
        let (cluster, domain) = (portal.cluster.clone(), self.domain.clone());
        tokio::spawn(async move {
            if cluster.level() >= level::PEOPLE && cluster.has_quorum() {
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

    /// Adds this inbox to the browser's, and opens it.
    pub(super) fn move_in(
        mut self,
        portal: &Portal,
        others: Option<Self>,
    ) -> Result<Response, Problem> {
        let text = format!("{}/{}", blake3::Hash::from(self.key.hash), self.address);
        let session = (self.name(), portal.session_key()?.begin_inbox(&text));
        self.beside = others.map(|it| it.beside).unwrap_or_default();
        match self.beside.iter_mut().find(|(name, _)| *name == session.0) {
            Some(former) => *former = session,
            None => self.beside.push(session),
        }
        let octets =
            |all: &[(String, String)]| all.iter().map(|(_, it)| it.len() + 1).sum::<usize>();
        while self.beside.len() > SESSIONS_MAX || octets(&self.beside) > COOKIE_OCTETS_MAX {
            self.beside.remove(0);
        }
        Ok(self.with_cookie(&self.frame().link("/inbox")))
    }

    /// Takes this inbox from the browser's.
    pub(super) fn move_out(mut self) -> Response {
        let own = self.name();
        self.beside.retain(|(name, _)| *name != own);
        self.with_cookie(if self.beside.is_empty() {
            "/inbox/enter?ended=true"
        } else {
            "/inbox"
        })
    }

    /// The state says when a key ends, so the cookie only has to last longer. A prolonged key may outlive its first month.
    fn with_cookie(&self, next: &str) -> Response {
        let sessions =
            Vec::from_iter(self.beside.iter().map(|(_, sealed)| sealed.as_str())).join(BETWEEN);
        let seconds = if sessions.is_empty() {
            0
        } else {
            3 * KEY_TIME_MAX.as_secs()
        };
        let cookie = format!(
            "{COOKIE}={sessions}; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age={seconds}"
        );
        ([(header::SET_COOKIE, cookie)], Redirect::to(next)).into_response()
    }
}

/// The inbox of an address, as a person has typed that.
pub(super) fn inbox_of(
    view: &dyn KvRead,
    typed: &str,
) -> Result<Option<(Address, Domain, Inbox)>, KvError> {
    let address = Address::parse(&typed.to_lowercase(), true).ok();
    let Some((address, domain)) = address.as_ref().and_then(|it| Some((it, it.domain()?))) else {
        return Ok(None);
    };
    let domain = names::stored(view, domain)?;
    Ok(query::inbox(view, &domain, address.local())?.map(|inbox| (address.clone(), domain, inbox)))
}
