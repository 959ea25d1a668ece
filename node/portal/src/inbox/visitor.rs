//! The way into an inbox. A link, or an address with its code, counts once, and only a POST uses it up.
//!
//! The browser's session names the key. Each request asks the state whether that key is still valid.

use std::sync::Arc;

use askama::Template;
use axum::extract::{FromRequestParts, Query, State};
use axum::http::request::Parts;
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use holdfast_cluster::now;
use holdfast_ledger::account::Account;
use holdfast_ledger::inbox::{Inbox, Key};
use holdfast_ledger::{Command, Refusal, names, query};
use holdfast_mail::{Address, Domain};
use holdfast_member::history;
use holdfast_operations::Person;

use super::code;
use crate::Portal;
use crate::inboxes::note_link;
use crate::page::{Frame, Problem, render};
use crate::request::Fields;
use crate::web::{Client, cookie};

const COOKIE: &str = "__Host-holdfast-inbox";

/// A person with a valid key.
pub(crate) struct Visitor {
    pub(crate) domain: Domain,
    pub(crate) inbox: Inbox,
    pub(crate) address: Address,
    /// The account that made the key.
    pub(crate) maker: Account,
    pub(crate) client: Client,
    key: Key,
    form_key: String,
}

impl FromRequestParts<Arc<Portal>> for Visitor {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, portal: &Arc<Portal>) -> Result<Self, Response> {
        match Self::of_session(portal, parts) {
            Ok(Some(visitor)) => Ok(visitor),
            Ok(None) if cookie(&parts.headers, COOKIE).is_some() => {
                Err(Redirect::to("/inbox/enter?ended=true").into_response())
            }
            Ok(None) => Err(Redirect::to("/inbox/enter").into_response()),
            Err(problem) => Err(problem.into_response()),
        }
    }
}

impl Visitor {
    pub(crate) fn of_session(portal: &Portal, parts: &Parts) -> Result<Option<Self>, Problem> {
        let sessions = portal.session_key()?;
        let session = cookie(&parts.headers, COOKIE).and_then(|it| sessions.read_inbox(it));
        let Some((text, form_key)) = session else {
            return Ok(None);
        };
        let (hash, address) = text.split_once('/').unwrap_or_default();
        let Ok(hash) = blake3::Hash::from_hex(hash) else {
            return Ok(None);
        };
        let visitor = Self::with_key(portal, address, hash.as_bytes(), Client::of(parts)?)?;
        Ok(visitor.map(|visitor| Self {
            form_key,
            ..visitor
        }))
    }

    /// `None`: the inbox has no such key, or it has ended.
    fn with_key(
        portal: &Portal,
        typed: &str,
        hash: &[u8; 32],
        client: Client,
    ) -> Result<Option<Self>, Problem> {
        let view = portal.cluster.view();
        let Ok(address) = Address::parse(&typed.to_lowercase(), true) else {
            return Ok(None);
        };
        let Some(domain) = address.domain() else {
            return Ok(None);
        };
        let domain = names::stored(&view, domain)?;
        let Some(inbox) = query::inbox(&view, &domain, address.local())? else {
            return Ok(None);
        };
        let Some(key) = inbox.key(hash).cloned() else {
            return Ok(None);
        };
        let maker = query::key_maker(&view, &domain, &key, now())?;
        Ok(maker.map(|maker| Self {
            domain,
            inbox,
            address,
            maker,
            client,
            key,
            form_key: String::new(),
        }))
    }

    pub(crate) fn person(&self) -> Person {
        Person {
            who: format!("inbox of {}", self.address),
            from: self.client.0.to_string(),
        }
    }

    pub(crate) fn frame(&self) -> Frame {
        Frame {
            who: self.address.to_unicode().into_owned(),
            key: self.form_key.clone(),
            is_inbox: true,
            ..Frame::anonymous()
        }
    }

    /// Fails unless the form is from a page of this session.
    pub(super) fn check_form(&self, fields: &Fields) -> Result<(), Problem> {
        if blake3::hash(self.form_key.as_bytes()) != blake3::hash(fields.get("key").as_bytes()) {
            return Err(Problem::ForeignForm);
        }
        Ok(())
    }

    fn note(&self, portal: &Portal, kind: &str) {
        note_link(portal, kind, &self.domain, &self.inbox.name, &self.person());
    }
}

#[derive(serde::Deserialize)]
pub(super) struct Link {
    #[serde(default)]
    address: String,
    #[serde(default)]
    code: String,
    #[serde(default)]
    ended: bool,
}

#[derive(Template)]
#[template(path = "inbox_enter.html")]
struct Page {
    frame: Frame,
    link: Link,
    /// Tells this browser from all others, so that it can send the form again.
    browser: String,
    problem: Option<Refusal>,
}

pub(super) async fn ask(
    visitor: Result<Visitor, Response>,
    Query(link): Query<Link>,
) -> Result<Response, Problem> {
    // People come back by the link that they were sent.
    if visitor.is_ok_and(|it| link.code.is_empty() || it.key.hash == code::hash(&link.code)) {
        return Ok(Redirect::to("/inbox").into_response());
    }
    page(link, code::nonce()?, None)
}

fn page(link: Link, browser: String, problem: Option<Refusal>) -> Result<Response, Problem> {
    let frame = Frame {
        is_inbox: true,
        ..Frame::anonymous()
    };
    render(&Page {
        frame,
        link,
        browser,
        problem,
    })
}

pub(super) async fn enter(
    State(portal): State<Arc<Portal>>,
    client: Client,
    fields: Fields,
) -> Result<Response, Problem> {
    let (address, hash) = (fields.get("address"), code::hash(fields.get("code")));
    let browser = code::read_nonce(fields.get("browser"))?.to_be_bytes();
    let refused = || {
        let link = Link {
            address: address.to_owned(),
            code: String::new(),
            ended: false,
        };
        let page = page(
            link,
            fields.get("browser").to_owned(),
            Some(Refusal::InboxKeyEnded),
        )?;
        Ok((StatusCode::UNAUTHORIZED, page).into_response())
    };
    let Some(visitor) = Visitor::with_key(&portal, address, &hash, client)? else {
        return refused();
    };
    portal.may_enter(&visitor.person().who)?;
    let (domain, name) = (visitor.domain.clone(), visitor.inbox.name.clone());
    match portal
        .change_unaudited(Command::UseInboxKey {
            domain,
            name,
            hash,
            browser,
        })
        .await
    {
        Err(Problem::Wrong(_)) => return refused(),
        other => other?,
    };
    visitor.note(&portal, history::LINK_USED);
    let session = portal.session_key()?.begin_inbox(&format!(
        "{}/{}",
        blake3::Hash::from(hash),
        visitor.address
    ));
    Ok(with_cookie(
        &session,
        visitor.key.expires_at.since(now()).as_secs(),
        "/inbox",
    ))
}

#[derive(Template)]
#[template(path = "inbox_leave.html")]
struct Leave {
    frame: Frame,
}

pub(super) async fn ask_to_leave(visitor: Visitor) -> Result<Response, Problem> {
    render(&Leave {
        frame: visitor.frame(),
    })
}

/// Ends the key, so that no copy of the session is left on a borrowed machine.
pub(super) async fn leave(
    State(portal): State<Arc<Portal>>,
    visitor: Visitor,
    fields: Fields,
) -> Result<Response, Problem> {
    visitor.check_form(&fields)?;
    let revoke = Command::RevokeInboxKeys {
        domain: visitor.domain.clone(),
        name: visitor.inbox.name.clone(),
        hashes: vec![visitor.key.hash],
    };
    portal.change_unaudited(revoke).await?;
    visitor.note(&portal, history::LINK_REVOKED);
    Ok(with_cookie("", 0, "/inbox/enter?ended=true"))
}

fn with_cookie(session: &str, seconds: u64, next: &str) -> Response {
    let cookie =
        format!("{COOKIE}={session}; Path=/; Secure; HttpOnly; SameSite=Lax; Max-Age={seconds}");
    ([(header::SET_COOKIE, cookie)], Redirect::to(next)).into_response()
}
