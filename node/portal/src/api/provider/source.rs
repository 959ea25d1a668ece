//! Where a domain's list of recipients comes from.

use std::sync::Arc;

use axum::Json;
use axum::extract::{Path, State};
use holdfast_node::accounts::operator_token::DOMAINS;
use holdfast_proto::admin as wire;
use holdfast_proto::admin::admin_server::Admin as _;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tonic::Request;

use super::domains::Domain;
use super::{Operator, Owner, text, time};
use crate::Portal;
use crate::api::recipients::ListChanged;
use crate::api::{JsonBody, NoBody, Time};
use crate::failure::Failure;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[schemars(example = serde_json::json!({"url": "https://example.org/recipients.csv", "secret": "a token"}))]
pub(super) struct NewSource {
    /// `https://…`, or an LDAP URL such as `ldaps://dc1.example.org/dc=example,dc=org`.
    url: String,
    login: Option<String>,
    secret: Option<String>,
    /// From a minute to a day. The default is an hour.
    every_seconds: Option<u32>,
    /// The SHA-256 of the server's public key, in hexadecimal, for a certificate of no public authority.
    pin: Option<String>,
    /// The server may have a private address. The token needs the scope `private`.
    private: Option<bool>,
    /// LDAP without TLS, in a private network.
    plain: Option<bool>,
}

impl From<NewSource> for wire::Source {
    fn from(new: NewSource) -> Self {
        Self {
            url: new.url,
            user: new.login.unwrap_or_default(),
            secret: new.secret.unwrap_or_default(),
            every_ms: new
                .every_seconds
                .map_or(0, |seconds| u64::from(seconds) * 1000),
            key: new.pin.unwrap_or_default(),
            private: new.private.unwrap_or(false),
            plain: new.plain.unwrap_or(false),
            ..Self::default()
        }
    }
}

#[derive(Serialize, JsonSchema)]
pub(super) struct Source {
    /// An HTTPS URL comes without its path, which may be a password.
    url: String,
    login: Option<String>,
    every_seconds: u64,
    /// The last success.
    fetched_at: Option<Time>,
    /// Why the list is not up to date.
    error: Option<String>,
}

impl From<wire::Source> for Source {
    fn from(source: wire::Source) -> Self {
        Self {
            url: source.url,
            login: text(source.user),
            every_seconds: source.every_ms / 1000,
            fetched_at: time(source.fetched_at_ms),
            error: text(source.error),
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
    who.may_name_private(new.private == Some(true))?;
    let request = wire::SourceSetRequest {
        domain,
        source: Some(new.into()),
    };
    Ok(Json(
        who.call(portal.admin.source_set(Request::new(request)))
            .await?
            .into(),
    ))
}

pub(super) async fn remove(
    State(portal): State<Arc<Portal>>,
    who: Operator<DOMAINS, Owner>,
    Path(domain): Path<String>,
    _: NoBody,
) -> Result<Json<Domain>, Failure> {
    who.query.check(&portal, &domain)?;
    let request = wire::SourceSetRequest {
        domain,
        source: None,
    };
    Ok(Json(
        who.call(portal.admin.source_set(Request::new(request)))
            .await?
            .into(),
    ))
}

pub(super) async fn fetch(
    State(portal): State<Arc<Portal>>,
    who: Operator<DOMAINS, Fetch>,
    Path(domain): Path<String>,
    _: NoBody,
) -> Result<Json<ListChanged>, Failure> {
    let reference = who.query.reference.clone();
    Owner { reference }.check(&portal, &domain)?;
    let request = wire::SourceFetchRequest {
        domain,
        confirm_removal: who.query.confirm_removal,
    };
    let wire::RecipientsSetReply {
        added,
        removed,
        lost,
        ..
    } = who
        .call(portal.admin.source_fetch(Request::new(request)))
        .await?;
    Ok(Json(ListChanged {
        added,
        removed,
        lost,
    }))
}
