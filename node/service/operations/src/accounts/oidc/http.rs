//! Requests to an issuer. They use TLS, follow no redirect, and are bounded in time and size.

use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderValue, Request, StatusCode, header};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_net::tls::Trust;
use holdfast_transport::http_client::{Certificates, Client, Scope};
use holdfast_transport::primary::own_nodes::OwnNodes;
use oauth2::{AsyncHttpClient, HttpRequest, HttpResponse};
use serde_json::Value;
use url::Url;

use super::{Failure, Registration};

const REQUEST_TIME_MAX: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: usize = 128 << 10;
const URL_BYTES_MAX: usize = 500;

pub(super) type Sending<'a> = BoxFuture<'a, Result<HttpResponse, Failure>>;

pub(super) trait Http: Sync {
    fn request(&self, request: HttpRequest) -> Sending<'_>;
}

/// Reaches only the addresses that the owner of a registration may reach.
pub(super) struct Guarded {
    cluster: Cluster,
    is_operators: bool,
}

/// The client for the crate `oauth2`.
pub(super) struct OauthHttp<'a>(pub(super) &'a dyn Http);

impl Guarded {
    pub(super) fn new(cluster: &Cluster, at: &Registration) -> Self {
        Self {
            cluster: cluster.clone(),
            is_operators: at.domain.is_none(),
        }
    }
}

impl Http for Guarded {
    fn request(&self, request: HttpRequest) -> Sending<'_> {
        Box::pin(async move {
            if !self.is_operators && !matches!(request.uri().port_u16(), None | Some(443 | 1024..))
            {
                return Err(Failure::setup(
                    "the service must use port 443, or a port from 1024",
                ));
            }
            let resolver = self.cluster.resolver();
            let nodes = OwnNodes::at(&self.cluster, resolver, holdfast_smtp::PORT).await;
            let client = Client {
                resolver,
                scope: if self.is_operators {
                    Scope::Any
                } else {
                    Scope::PublicExcept(&nodes)
                },
                certificates: Certificates::Trusted(Trust::Roots),
                time_max: REQUEST_TIME_MAX,
                answer_max: ANSWER_BYTES_MAX,
            };
            client.request(request).await
        })
    }
}

impl Http for Client<'_> {
    fn request(&self, request: HttpRequest) -> Sending<'_> {
        Box::pin(async move {
            // The path of a source's token URL is not shown.
            let host = request.uri().host().unwrap_or_default().to_owned();
            let answer = self.send(request.map(Body::from)).await;
            let answer =
                answer.map_err(|error| Failure::Unreachable(format!("{host}: {error}")))?;
            let status = answer.status();
            if status.is_server_error() || status == StatusCode::TOO_MANY_REQUESTS {
                return Err(Failure::Unreachable(format!("{host} answers {status}")));
            }
            Ok(answer.map(|body| body.to_vec()))
        })
    }
}

impl<'c> AsyncHttpClient<'c> for OauthHttp<'_> {
    type Error = Failure;
    type Future = Sending<'c>;

    fn call(&'c self, mut request: HttpRequest) -> Self::Future {
        let login = request.headers().get(header::AUTHORIZATION);
        if let Some(login) = login.and_then(with_plain_tildes) {
            request.headers_mut().insert(header::AUTHORIZATION, login);
        }
        self.0.request(request)
    }
}

/// Some servers do not undo the escapes in a Basic login (RFC 6749 section 2.3.1). All of them read a plain `~`.
fn with_plain_tildes(login: &HeaderValue) -> Option<HeaderValue> {
    let ("Basic", encoded) = login.to_str().ok()?.split_once(' ')? else {
        return None;
    };
    let text = String::from_utf8(STANDARD.decode(encoded).ok()?).ok()?;
    let encoded = STANDARD.encode(text.replace("%7E", "~"));
    HeaderValue::from_str(&format!("Basic {encoded}")).ok()
}

/// Each URL passes here before a request or a browser goes to it. `name` begins the error's text.
pub(super) fn secure_url(name: &str, text: &str) -> Result<Url, Failure> {
    let is_plain =
        text.len() <= URL_BYTES_MAX && text.bytes().all(|it| it.is_ascii_graphic() && it != b'\\');
    if is_plain
        && text.starts_with("https://")
        && let Ok(url) = Url::parse(text)
        && url.username().is_empty()
        && url.password().is_none()
        && url.fragment().is_none()
    {
        return Ok(url);
    }
    Err(Failure::Setup(format!(
        "{name} must begin with https://, and have at most {URL_BYTES_MAX} ASCII characters, without a login, a space or a #"
    )))
}

pub(super) async fn get_json(
    http: &dyn Http,
    url: &str,
    bearer: Option<&str>,
) -> Result<Value, Failure> {
    let mut request = Request::get(url).header(header::ACCEPT, "application/json");
    if let Some(token) = bearer {
        request = request.header(header::AUTHORIZATION, format!("Bearer {token}"));
    }
    let request = request.body(Vec::new()).map_err(Failure::setup)?;
    let answer = http.request(request).await?;
    if answer.status() != StatusCode::OK {
        return Err(Failure::Setup(format!("{url} answers {}", answer.status())));
    }
    serde_json::from_slice(answer.body())
        .map_err(|_| Failure::Setup(format!("{url} does not answer with JSON")))
}
