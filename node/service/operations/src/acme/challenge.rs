//! Answers ACME http-01 challenges on port 80 (RFC 8555 section 8.3). Any node can answer, because the answers are in
//! the ledger. Nothing else is served here.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::http::{Method, Request, Response, StatusCode, header};
use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::members::acme::is_acme_token;
use holdfast_ledger::{KvError, query};
use holdfast_net::TcpConnection;
use holdfast_net::accept;
use holdfast_net::accept::ConnectionHandler;
use holdfast_net::connection_limits::{ConnectionCounter, ConnectionLimits, ConnectionSlot};
use holdfast_net::listen::Listener;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Connections at a time. Each is one short request, so further clients wait only a moment.
const CONNECTIONS_MAX: usize = 256;

/// Connections at a time of one client. Without this limit, one silent host could keep the authority out until the
/// certificate expires. An authority connects from several places, once for each name.
const CONNECTIONS_PER_CLIENT_MAX: usize = 8;

/// The timeout of a whole connection, so that slow clients cannot occupy all slots.
const CONNECTION_TIME_MAX: Duration = Duration::from_secs(10);

/// Bytes of a request's head. This is the smallest limit that hyper accepts.
const HEAD_BYTES_MAX: usize = 8 << 10;

/// How long to wait for the log entry with the answer. The leader lets the authority ask as soon as a majority has the
/// entry, and this node may not have it yet.
const LEDGER_LAG_MAX: Duration = Duration::from_secs(3);
const CHECK_EVERY: Duration = Duration::from_millis(100);

const PATH: &str = "/.well-known/acme-challenge/";

/// A challenge that a node always answers, with its SMTP name. So `doctor` can try the way that an authority takes.
pub(crate) const PROBE_PATH: &str = "/.well-known/acme-challenge/holdfast-doctor";

/// Serves `listener` until `stop` is cancelled.
pub fn run(
    cluster: Cluster,
    listener: Listener,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let port = Port {
            cluster,
            connections: ConnectionCounter::default(),
        };
        let mut open = accept::serve(listener, Arc::new(port), stop.cancelled()).await;
        // The open connections end by themselves within `CONNECTION_TIME_MAX`.
        open.detach_all();
    })
}

struct Port {
    cluster: Cluster,
    connections: ConnectionCounter,
}

impl ConnectionHandler for Port {
    const SERVED_MAX: usize = CONNECTIONS_MAX;

    fn admit(&self, client: IpAddr) -> Result<ConnectionSlot, Vec<u8>> {
        let limits = ConnectionLimits {
            all_max: CONNECTIONS_MAX,
            each_max: CONNECTIONS_PER_CLIENT_MAX,
        };
        let entered = self.connections.enter(client, limits);
        entered.map_err(|_| Vec::new())
    }

    async fn serve(&self, stream: TcpConnection, client: SocketAddr) {
        serve(stream, client, |token| look_up(self.cluster.clone(), token)).await;
    }
}

async fn serve<F>(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    peer: SocketAddr,
    look_up: impl Fn(String) -> F,
) where
    F: Future<Output = Result<Option<String>, KvError>>,
{
    let service = service_fn(|request: Request<hyper::body::Incoming>| {
        let found = token_of(&request).map(|token| look_up(token.to_owned()));
        async move {
            let found = match found {
                Some(found) => found.await,
                None => Ok(None),
            };
            Ok::<_, Infallible>(answer(found))
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(CONNECTION_TIME_MAX)
        .max_buf_size(HEAD_BYTES_MAX)
        .keep_alive(false)
        .serve_connection(TokioIo::new(stream), service);
    match timeout(CONNECTION_TIME_MAX, connection).await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::debug!(%peer, "connection of an authority failed: {error}"),
        Err(_) => tracing::debug!(%peer, "connection of an authority took too long"),
    }
}

fn token_of<B>(request: &Request<B>) -> Option<&str> {
    let asks = [Method::GET, Method::HEAD].contains(request.method());
    let token = request.uri().path().strip_prefix(PATH)?;
    (asks && is_acme_token(token)).then_some(token)
}

fn answer(found: Result<Option<String>, KvError>) -> Response<String> {
    let (status, text) = match found {
        Ok(Some(text)) => (StatusCode::OK, text),
        Ok(None) => (StatusCode::NOT_FOUND, String::new()),
        Err(error) => {
            tracing::error!("{error}");
            (StatusCode::SERVICE_UNAVAILABLE, String::new())
        }
    };
    let mut response = Response::new(text);
    *response.status_mut() = status;
    let kind = header::HeaderValue::from_static("application/octet-stream");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

/// The key authorization for a token. While an order is running, waits briefly for it to be replicated.
async fn look_up(cluster: Cluster, token: String) -> Result<Option<String>, KvError> {
    if PROBE_PATH.strip_prefix(PATH) == Some(token.as_str()) {
        return Ok(Some(cluster.me().smtp_name.clone()));
    }
    let until = Instant::now() + LEDGER_LAG_MAX;
    loop {
        let view = cluster.view();
        let found = query::acme_answer(&view, &token)?;
        let under_way = query::acme(&view)?.is_some_and(|acme| acme.is_under_way());
        drop(view);
        if found.is_some() || !under_way || Instant::now() >= until {
            return Ok(found);
        }
        sleep(CHECK_EVERY).await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, duplex};

    use super::*;

    /// The answer of a node that knows the token `abc`.
    async fn asked(request: &str) -> String {
        let (mut client, server) = duplex(64 << 10);
        let serving = serve(
            server,
            "192.0.2.1:1024".parse().unwrap(),
            async |token: String| Ok((token == "abc").then(|| "abc.key".to_owned())),
        );
        let asking = async {
            client.write_all(request.as_bytes()).await.unwrap();
            let mut heard = String::new();
            client.read_to_string(&mut heard).await.unwrap();
            heard
        };
        tokio::join!(serving, asking).1
    }

    fn get(path: &str) -> String {
        format!("GET {path} HTTP/1.1\r\nhost: mx1.example\r\n\r\n")
    }

    #[tokio::test]
    async fn a_token_is_answered_and_nothing_else_is_there() {
        let heard = asked(&get("/.well-known/acme-challenge/abc")).await;
        assert!(heard.starts_with("HTTP/1.1 200 OK\r\n"), "{heard}");
        assert!(heard.ends_with("\r\n\r\nabc.key"), "{heard}");
        for path in [
            "/",
            "/metrics",
            "/.well-known/acme-challenge/",
            "/.well-known/acme-challenge/def",
            "/.well-known/acme-challenge/abc/",
            "/.well-known/acme-challenge/../abc",
        ] {
            let heard = asked(&get(path)).await;
            assert!(heard.starts_with("HTTP/1.1 404 "), "{path}: {heard}");
        }
        let posted = asked(
            "POST /.well-known/acme-challenge/abc HTTP/1.1\r\nhost: a\r\ncontent-length: 0\r\n\r\n",
        )
        .await;
        assert!(posted.starts_with("HTTP/1.1 404 "), "{posted}");
    }

    #[tokio::test]
    async fn a_request_without_an_end_is_refused() {
        let long = "a".repeat(2 * HEAD_BYTES_MAX);
        let heard = asked(&get(&format!("/{long}"))).await;
        assert!(
            heard.starts_with("HTTP/1.1 414 ") || heard.starts_with("HTTP/1.1 431 "),
            "{heard}"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn the_connection_of_a_silent_client_is_closed() {
        let (_client, server) = duplex(64);
        let peer = "192.0.2.1:1024".parse().unwrap();
        let begun = Instant::now();
        serve(server, peer, async |_| Ok(None)).await;
        assert!(begun.elapsed() <= CONNECTION_TIME_MAX + Duration::from_secs(1));
    }
}
