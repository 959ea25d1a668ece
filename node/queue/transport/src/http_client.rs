//! The node's HTTP client. It opens one connection for each request, and does not follow redirects.
//!
//! The connection goes to exactly the address that was checked, because a second look-up could return another one.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderValue, Request, Response, Uri, header};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use holdfast_mail::ip::ip_scope::is_public;
use holdfast_net::TcpConnection;
use holdfast_net::dns::Resolver;
use holdfast_net::tls::{Authorities, Identity, Trust};
use holdfast_net::{connect, tls};
use holdfast_system::spawn;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::task::AbortOnDropHandle;
use url::Url;

use crate::primary::own_nodes::OwnNodes;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

pub const REDIRECTS_MAX: usize = 3;

/// Addresses of a host that are tried.
const ADDRESSES_MAX: usize = 4;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the URL must begin with https:// or http://, and have a host and no login")]
    Url,
    #[error("no address of {0} is known: {1}")]
    NoAddress(String, std::io::Error),
    /// A name without any address gets this error too. A customer must not learn which names the nodes' own network
    /// has.
    #[error("{0} has no public address: it is unknown, or private")]
    NotPublic(String),
    #[error("{1}, an address of {0}, is one of our own servers")]
    Node(String, IpAddr),
    #[error("{0}: {1}")]
    Connection(SocketAddr, std::io::Error),
    #[error(transparent)]
    Http(#[from] hyper::Error),
    #[error("the answer is too long, or was cut off")]
    Answer,
    #[error("no answer in time")]
    Late,
}

/// The addresses that a request may go to.
#[derive(Clone, Copy)]
pub enum Scope<'a> {
    /// An operator has chosen the host.
    Any,
    Public,
    PublicExcept(&'a OwnNodes),
}

#[derive(Clone)]
pub enum Certificates {
    Trusted(Trust),
    SignedBy(Authorities),
    /// Mutual TLS: the client presents a certificate too.
    Mutual(Trust, Arc<Identity>),
}

pub struct Client<'a> {
    pub resolver: &'a Resolver,
    pub scope: Scope<'a>,
    pub certificates: Certificates,
    /// The time limit for the whole request, including the DNS look-up.
    pub time_max: Duration,
    /// The size limit of the response body, bytes. 0: the body is not read.
    pub answer_max: usize,
}

pub struct UrlOrigin<'a> {
    pub is_secure: bool,
    /// An IPv6 address has no brackets.
    pub host: &'a str,
    pub port: u16,
}

impl<'a> UrlOrigin<'a> {
    pub fn from_url(url: &'a Uri) -> Result<Self, Error> {
        let (is_secure, usual_port) = match url.scheme_str() {
            Some("https") => (true, 443),
            Some("http") => (false, 80),
            _ => return Err(Error::Url),
        };
        let authority = url
            .authority()
            .filter(|it| !it.host().is_empty() && !it.as_str().contains('@'));
        let authority = authority.ok_or(Error::Url)?;
        let has_port = authority.as_str().len() > authority.host().len();
        Ok(Self {
            is_secure,
            host: authority.host().trim_matches(['[', ']']),
            port: if has_port {
                authority.port_u16().ok_or(Error::Url)?
            } else {
                usual_port
            },
        })
    }
}

impl Scope<'_> {
    fn no_address(self, host: &str, error: std::io::Error) -> Error {
        match self {
            Self::Any => Error::NoAddress(host.to_owned(), error),
            Self::Public | Self::PublicExcept(_) => Error::NotPublic(host.to_owned()),
        }
    }

    pub fn check(self, host: &str, address: IpAddr) -> Result<(), Error> {
        match self {
            Self::Any => Ok(()),
            _ if !is_public(address) => Err(Error::NotPublic(host.to_owned())),
            Self::PublicExcept(nodes) if nodes.has_address(address, host) => {
                Err(Error::Node(host.to_owned(), address))
            }
            Self::Public | Self::PublicExcept(_) => Ok(()),
        }
    }
}

impl Client<'_> {
    /// The request must have an absolute URL.
    pub fn send(&self, request: Request<Body>) -> BoxFuture<'_, Result<Response<Bytes>, Error>> {
        Box::pin(async move {
            let sending =
                async { read(self.open_without_limit(request).await?, self.answer_max).await };
            let sent = tokio::time::timeout(self.time_max, sending).await;
            sent.unwrap_or(Err(Error::Late))
        })
    }

    /// Returns when the response headers have arrived. The caller limits the time and the size of the body.
    pub fn open(&self, request: Request<Body>) -> BoxFuture<'_, Result<Response<Body>, Error>> {
        Box::pin(async move {
            let opened =
                tokio::time::timeout(self.time_max, self.open_without_limit(request)).await;
            opened.unwrap_or(Err(Error::Late))
        })
    }

    async fn open_without_limit(
        &self,
        mut request: Request<Body>,
    ) -> Result<Response<Body>, Error> {
        let url = request.uri().clone();
        let UrlOrigin {
            is_secure,
            host,
            port,
        } = UrlOrigin::from_url(&url)?;
        let authority = url
            .authority()
            .and_then(|it| HeaderValue::from_str(it.as_str()).ok());
        let headers = request.headers_mut();
        headers.insert(header::HOST, authority.ok_or(Error::Url)?);
        headers
            .entry(header::USER_AGENT)
            .or_insert(HeaderValue::from_static("Holdfast"));
        let path = url.path_and_query().cloned();
        *request.uri_mut() = path.unwrap_or(PathAndQuery::from_static("/")).into();

        let mut addresses = Addresses::resolve(self.resolver, self.scope, host, port).await?;
        loop {
            let (address, stream) = addresses.connect_next().await?;
            let secured = match &self.certificates {
                _ if !is_secure => return begin(stream, request).await,
                Certificates::Trusted(trust) => tls::client(stream, host, trust.clone()).await,
                Certificates::Mutual(trust, own) => {
                    tls::client_as(Some(own), stream, host, trust.clone()).await
                }
                Certificates::SignedBy(theirs) => tls::client_of(stream, host, theirs).await,
            };
            match secured {
                Ok(stream) => return begin(stream, request).await,
                Err(error) => addresses.last_error = Some(Error::Connection(address, error)),
            }
        }
    }
}

/// The addresses of a host that were not tried yet.
pub struct Addresses<'a> {
    scope: Scope<'a>,
    host: &'a str,
    left: std::vec::IntoIter<SocketAddr>,
    last_error: Option<Error>,
}

impl<'a> Addresses<'a> {
    pub async fn resolve(
        resolver: &Resolver,
        scope: Scope<'a>,
        host: &'a str,
        port: u16,
    ) -> Result<Self, Error> {
        let found = resolver.addresses(host).await;
        let found = found.map_err(|error| scope.no_address(host, error))?;
        let first = found
            .into_iter()
            .take(ADDRESSES_MAX)
            .map(|ip| SocketAddr::new(ip, port));
        Ok(Self {
            scope,
            host,
            left: first.collect::<Vec<_>>().into_iter(),
            last_error: None,
        })
    }

    /// Connects to the next address that is within the scope, and answers.
    pub fn connect_next(&mut self) -> BoxFuture<'_, Result<(SocketAddr, TcpConnection), Error>> {
        Box::pin(async move {
            for address in self.left.by_ref() {
                self.last_error = Some(match self.scope.check(self.host, address.ip()) {
                    Err(refusal) => refusal,
                    Ok(()) => match connect::tcp(address, CONNECT_TIMEOUT).await {
                        Ok(stream) => return Ok((address, stream)),
                        Err(error) => Error::Connection(address, error),
                    },
                });
            }
            let none = || {
                self.scope
                    .no_address(self.host, std::io::ErrorKind::NotFound.into())
            };
            Err(self.last_error.take().unwrap_or_else(none))
        })
    }
}

/// Resolves `location` against `from` (RFC 3986 section 5). A downgrade from https to http gives `None`.
pub fn redirected(from: &Uri, location: &str) -> Option<Uri> {
    let mut to = Url::parse(&from.to_string()).ok()?.join(location).ok()?;
    to.set_fragment(None);
    let to: Uri = to.as_str().parse().ok()?;
    (to.scheme_str() == Some("https") || to.scheme() == from.scheme()).then_some(to)
}

/// One request and its answer, on a connection that the caller has made.
pub async fn exchange(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    request: Request<Body>,
    answer_max: usize,
) -> Result<Response<Bytes>, Error> {
    read(begin(stream, request).await?, answer_max).await
}

/// The connection ends when the body of the answer is dropped.
async fn begin(
    stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static,
    request: Request<Body>,
) -> Result<Response<Body>, Error> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let connection_task = AbortOnDropHandle::new(spawn(connection));
    let (parts, body) = sender.send_request(request).await?.into_parts();
    let pieces = Body::new(body).into_data_stream().inspect(move |_| {
        let _kept = (&sender, &connection_task);
    });
    Ok(Response::from_parts(parts, Body::from_stream(pieces)))
}

async fn read(answer: Response<Body>, answer_max: usize) -> Result<Response<Bytes>, Error> {
    let (parts, body) = answer.into_parts();
    let body = match answer_max {
        0 => Bytes::new(),
        _ => to_bytes(body, answer_max)
            .await
            .map_err(|_| Error::Answer)?,
    };
    Ok(Response::from_parts(parts, body))
}
