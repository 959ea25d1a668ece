//! The routes for a domain's *source*: the HTTPS or LDAP server from which its list of recipients is fetched.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use holdfast_operations::accounts::operator_token::DOMAINS;
use holdfast_operations::domains::recipient_source::change::{self, SourceView};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::domains::{self, Domain};
use super::{Operator, Owner, text};
use crate::Portal;
use crate::api::failure::Failure;
use crate::api::recipients::ListChanged;
use crate::api::{JsonBody, NoBody, Time, time};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = serde_json::json!({"url": "https://example.org/recipients.csv", "secret": "a token"}))]
pub(super) struct NewSource {
    /// `https://…`, or an LDAP URL such as `ldaps://dc1.example.org/dc=example,dc=org`.
    url: String,
    login: Option<String>,
    secret: Option<String>,
    /// Each fetch gets a token here, with `login` and `secret` as OAuth 2 client credentials. `url` can then be
    /// `https://graph.microsoft.com/v1.0`.
    token_url: Option<String>,
    /// The scope of that token. Microsoft Graph needs none.
    scope: Option<String>,
    /// From a minute to a day. The default is an hour.
    every_seconds: Option<u32>,
    /// The SHA-256 of the server's public key, in hexadecimal, for a certificate of no public authority.
    pin: Option<String>,
    /// PEM: the authorities to trust instead of the public ones.
    authority: Option<String>,
    /// PEM: a certificate to show to the server, and its key.
    client_certificate: Option<String>,
    /// `host` or `host:port`. They are asked for the same list if the URL's server fails.
    #[schemars(length(max = 3))]
    next_servers: Option<Vec<String>>,
    /// The server may have a private address. The token needs the scope `private`.
    private: Option<bool>,
    /// LDAP without TLS, in a private network.
    plain: Option<bool>,
    /// Its answers count as the whole list, also if something in them can mean more.
    whole: Option<bool>,
}

impl NewSource {
    pub(super) fn is_private(&self) -> bool {
        self.private == Some(true)
    }
}

impl From<NewSource> for change::NewSource {
    fn from(new: NewSource) -> Self {
        let source = holdfast_ledger::Source {
            private: new.is_private(),
            url: new.url,
            user: new.login.unwrap_or_default(),
            secret: new.secret.unwrap_or_default(),
            token_url: new.token_url.unwrap_or_default(),
            scope: new.scope.unwrap_or_default(),
            every_ms: u64::from(new.every_seconds.unwrap_or(0)) * 1000,
            plain: new.plain.unwrap_or(false),
            authority: new.authority.unwrap_or_default(),
            client_certificate: new.client_certificate.unwrap_or_default(),
            next_servers: new.next_servers.unwrap_or_default(),
            whole: new.whole.unwrap_or(false),
            ..Default::default()
        };
        let key = new.pin.unwrap_or_default();
        Self { source, key }
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Source {
    /// An HTTPS URL comes without its path, which may be a password.
    url: String,
    login: Option<String>,
    /// It comes without its path too.
    token_url: Option<String>,
    scope: Option<String>,
    every_seconds: u64,
    next_servers: Vec<String>,
    /// Its answers count as the whole list, also if something in them can mean more.
    whole: bool,
    /// The last success.
    fetched_at: Option<Time>,
    /// Why the list is not up to date.
    error: Option<String>,
}

impl From<SourceView> for Source {
    fn from(shown: SourceView) -> Self {
        Self {
            url: shown.source.url,
            login: text(shown.source.user),
            token_url: text(shown.source.token_url),
            scope: text(shown.source.scope),
            every_seconds: shown.source.every_ms / 1000,
            next_servers: shown.source.next_servers,
            whole: shown.source.whole,
            fetched_at: time(shown.fetched_at),
            error: shown.error,
        }
    }
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Fetch {
    /// The list may lose most of its names.
    #[serde(default)]
    confirm_removal: bool,
    /// That of the order, as on the other routes.
    reference: Option<String>,
}

pub(super) async fn set(
    State(portal): State<Arc<Portal>>,
    who: Operator<DOMAINS, Owner>,
    Path(domain): Path<String>,
    JsonBody(new): JsonBody<NewSource>,
) -> Result<Json<Domain>, Failure> {
    who.query.check(&portal, &domain)?;
    who.check_private(new.is_private())?;
    change::set(&portal.cluster, &who.person, &domain, Some(new.into())).await?;
    domains::read(&portal, &domain).await
}

pub(super) async fn remove(
    State(portal): State<Arc<Portal>>,
    who: Operator<DOMAINS, Owner>,
    Path(domain): Path<String>,
    _: NoBody,
) -> Result<Json<Domain>, Failure> {
    who.query.check(&portal, &domain)?;
    change::set(&portal.cluster, &who.person, &domain, None).await?;
    domains::read(&portal, &domain).await
}

pub(super) async fn fetch(
    State(portal): State<Arc<Portal>>,
    who: Operator<DOMAINS, Fetch>,
    Path(domain): Path<String>,
    _: NoBody,
) -> Result<Json<ListChanged>, Failure> {
    let reference = who.query.reference.clone();
    Owner { reference }.check(&portal, &domain)?;
    let is_confirmed = who.query.confirm_removal;
    let changed = change::fetch(&portal.cluster, &who.person, &domain, is_confirmed).await?;
    Ok(Json(ListChanged {
        added: changed.added,
        removed: changed.removed,
        lost: changed.lost,
    }))
}
