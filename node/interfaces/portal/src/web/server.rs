//! The HTTPS server, with its connection limits and the security headers of every response.

use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use axum::Router;
use axum::body::Body;
use axum::http::{HeaderName, HeaderValue, Request, header};
use axum::response::{IntoResponse, Response};
use holdfast_net::TcpConnection;
use holdfast_net::accept;
use holdfast_net::accept::ConnectionHandler;
use holdfast_net::connection_limits::{ConnectionCounter, ConnectionLimits, ConnectionSlot};
use holdfast_net::listen::Listener;
use holdfast_net::tls::WebServer;
use holdfast_system::compute::Pool;
use holdfast_system::open_files;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

use super::connections::{Connection, Connections};
use super::silence::SilenceLimit;
use super::transfer::keep_until_sent;
use super::unread::Unread;
use super::{Client, Problem};

/// Connections at a time, of all browsers and programs. One address can have half of them.
const OPEN_MAX: usize = 2_000;

/// Evicted connections that are not closed yet. One address can have half of them.
const CLOSING_MAX: usize = 400;

pub(crate) const CONNECTIONS_MAX: usize = OPEN_MAX + CLOSING_MAX;

/// How long an evicted connection may take to send the end of its last response.
const CLOSING_TIME_MAX: Duration = Duration::from_secs(2);

/// The timeout for a TLS handshake, and for the head of a request. A slower client would block a connection slot.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(10);

/// Bytes of a request's head, with its cookies. The node keeps them in memory for any client.
const HEAD_BYTES_MAX: usize = 32 * 1024;

/// The headers of every response. They allow only the site's own scripts, styles and forms, and no framing. A response
/// with untrusted content sets its own.
const HEADERS: [(HeaderName, &str); 6] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; style-src 'self'; script-src 'self'; img-src 'self' data:; \
         connect-src 'self'; frame-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::X_FRAME_OPTIONS, "DENY"),
    (header::REFERRER_POLICY, "same-origin"),
    (
        header::STRICT_TRANSPORT_SECURITY,
        "max-age=31536000; includeSubDomains",
    ),
    (
        HeaderName::from_static("cross-origin-opener-policy"),
        "same-origin",
    ),
];

/// What answers the requests at one address.
#[derive(Clone)]
pub(crate) struct Site {
    pub router: Router,
    /// Each site has its own threads, so that the clients of one site cannot keep out those of another.
    pub requests: &'static Pool,
    /// Renders the error when `requests` is too busy for another request.
    pub refusal: fn(Problem) -> Response,
}

/// Serves until `stop` is cancelled, and then finishes what is in progress.
pub(crate) async fn serve(
    listener: Listener,
    tls: Arc<ArcSwap<WebServer>>,
    site: Site,
    stop: CancellationToken,
) {
    // Each connection can have a temporary file. Half of the descriptors stay for mail.
    let open_max = OPEN_MAX.min(open_files::for_clients() / 4);
    if open_max < OPEN_MAX {
        tracing::info!(
            "the limit of open files allows only {open_max} connections of browsers; raise it (ulimit -Hn)"
        );
    }
    let port = Port {
        tls,
        site,
        stop: stop.clone(),
        sockets: ConnectionCounter::default(),
        socket_limits: limits(open_max + CLOSING_MAX),
        connections: Connections::new(limits(open_max)),
    };
    let open = accept::serve(listener, Arc::new(port), stop.cancelled()).await;
    // The open connections watch `stop` too, and close after their current request.
    if accept::finish(open, WAIT_MAX).await > 0 {
        tracing::debug!("connections of browsers were closed before they had finished");
    }
}

fn limits(all_max: usize) -> ConnectionLimits {
    let each_max = all_max / 2;
    ConnectionLimits { all_max, each_max }
}

/// The listener, and what its connections need.
struct Port {
    tls: Arc<ArcSwap<WebServer>>,
    site: Site,
    stop: CancellationToken,
    /// Counts the evicted connections too.
    sockets: ConnectionCounter,
    socket_limits: ConnectionLimits,
    connections: Connections,
}

impl ConnectionHandler for Port {
    const SERVED_MAX: usize = CONNECTIONS_MAX;

    fn admit(&self, client: IpAddr) -> Result<ConnectionSlot, Vec<u8>> {
        self.sockets
            .enter(client, self.socket_limits)
            .map_err(|why| {
                tracing::debug!(%client, "a browser's connection was refused: {why}");
                Vec::new()
            })
    }

    async fn serve(&self, stream: TcpConnection, client: SocketAddr) {
        let client = client.ip();
        let Some(connection) = self.connections.enter(client) else {
            return tracing::debug!(%client, "a browser's connection was refused: all others are busy");
        };
        let tls = self.tls.load_full();
        let handshake = tokio::select! {
            handshake = tokio::time::timeout(WAIT_MAX, tls.accept(stream)) => handshake,
            () = connection.evicted.cancelled() => return,
        };
        match handshake {
            Ok(Ok(stream)) => {
                let silence = SilenceLimit::default();
                let stream = silence.apply_to(stream, |tls| tls.get_ref().0);
                let browser = Browser {
                    client,
                    connection,
                    silence,
                };
                serve_http(stream, self.site.clone(), browser, self.stop.clone()).await;
            }
            Ok(Err(error)) => tracing::debug!(%client, "no TLS: {error}"),
            Err(_) => tracing::debug!(%client, "a TLS handshake took too long"),
        }
    }
}

/// The client of one connection.
struct Browser {
    client: IpAddr,
    connection: Arc<Connection>,
    silence: SilenceLimit,
}

async fn serve_http<S>(mut stream: S, site: Site, browser: Browser, stop: CancellationToken)
where
    S: AsyncRead + AsyncWrite + Unpin + Send,
{
    let Browser {
        client,
        connection,
        silence,
    } = browser;
    let evicted = connection.evicted.clone();
    // The connection keeps its place, and can be evicted, until it is closed.
    let _open = connection.clone();
    let service = tower::service_fn(move |request: Request<hyper::body::Incoming>| {
        let mut request = request.map(Body::new);
        request.extensions_mut().insert(Client(client));
        let in_use = connection.begin_request();
        let answering = answer(site.clone(), request);
        let silence = silence.clone();
        async move {
            let Ok(response) = answering.await;
            silence.choose_for(&response);
            Ok::<_, Infallible>(keep_until_sent(response, in_use))
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(WAIT_MAX)
        .max_buf_size(HEAD_BYTES_MAX)
        .serve_connection(TokioIo::new(&mut stream), TowerToHyperService::new(service));
    let mut connection = Box::pin(connection);
    let ended = tokio::select! {
        ended = &mut connection => ended,
        () = stop.cancelled() => {
            connection.as_mut().graceful_shutdown();
            (&mut connection).await
        }
        () = evicted.cancelled() => {
            connection.as_mut().graceful_shutdown();
            tokio::time::timeout(CLOSING_TIME_MAX, &mut connection).await.unwrap_or(Ok(()))
        }
    };
    drop(connection);
    if let Err(error) = ended {
        return tracing::debug!(%client, "a browser's connection broke off: {error}");
    }
    tokio::select! {
        _ = tokio::time::timeout(WAIT_MAX, discard_the_rest(&mut stream)) => {}
        () = stop.cancelled() => {}
        () = evicted.cancelled() => {}
    }
}

/// Reads until the client closes the connection. Many clients send their whole body before they read the response. If
/// the socket were closed meanwhile, they would report a broken connection instead of the refusal.
async fn discard_the_rest(stream: &mut (impl AsyncRead + Unpin)) -> std::io::Result<u64> {
    tokio::io::copy(stream, &mut tokio::io::sink()).await
}

async fn answer(site: Site, request: Request<Body>) -> Result<Response, Infallible> {
    let (head, body) = request.into_parts();
    let (body, unread) = Unread::watch(body);
    let request = Request::from_parts(head, body);
    let answering = super::outcome::answer(site.router, request);
    let answered = site.requests.drive(answering).await;
    let mut response = answered.unwrap_or_else(|busy| (site.refusal)(busy.into()));
    unread.finish(&mut response).await;
    Ok(response)
}

pub(crate) async fn with_headers(response: Response) -> Response {
    let mut response = response.into_response();
    let headers = response.headers_mut();
    for (name, value) in HEADERS {
        headers
            .entry(name)
            .or_insert(HeaderValue::from_static(value));
    }
    // A cache must not keep a customer's data.
    headers
        .entry(header::CACHE_CONTROL)
        .or_insert(HeaderValue::from_static("no-store"));
    response
}

#[cfg(test)]
mod tests {

    use axum::routing::get;
    use parking_lot::Mutex;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    fn browser() -> Browser {
        Browser {
            client: [127, 0, 0, 1].into(),
            connection: Arc::default(),
            silence: SilenceLimit::default(),
        }
    }

    fn site(router: Router) -> Site {
        static REQUESTS: Pool = Pool::new(4, CONNECTIONS_MAX);
        Site {
            router,
            requests: &REQUESTS,
            refusal: |problem| problem.status().into_response(),
        }
    }

    #[tokio::test]
    async fn a_request_that_computes_for_long_holds_up_no_other_task() {
        let (finish, finished) = std::sync::mpsc::channel();
        let (begun, begin) = tokio::sync::oneshot::channel();
        let ends = Arc::new(Mutex::new(Some((begun, finished))));
        let slow = get(move || async move {
            let (begun, finished) = ends.lock().take().unwrap();
            begun.send(()).unwrap();
            finished
                .recv_timeout(WAIT_MAX)
                .unwrap_or("no other task ran")
        });
        let request = answer(site(Router::new().route("/", slow)), Request::default());
        let other = async {
            begin.await.unwrap();
            finish.send("done").unwrap();
        };
        let (Ok(response), ()) = tokio::join!(request, other);
        let text = axum::body::to_bytes(response.into_body(), 100).await;
        assert_eq!(text.unwrap(), "done");
    }

    /// The answers to a request for a missing page with a body of this length. A moment after its head, the client sends
    /// `later`.
    async fn answers(length: usize, later: &str) -> String {
        let (mut client, server) = tokio::io::duplex(HEAD_BYTES_MAX);
        let stop = CancellationToken::new();
        let server = serve_http(server, site(Router::new()), browser(), stop);
        let client = async move {
            let head = format!("POST / HTTP/1.1\r\nContent-Length: {length}\r\n\r\n");
            client.write_all(head.as_bytes()).await.unwrap();
            tokio::time::sleep(Duration::from_millis(100)).await;
            client.write_all(later.as_bytes()).await.unwrap();
            let mut answers = String::new();
            client.read_to_string(&mut answers).await.unwrap();
            answers
        };
        tokio::join!(server, client).1
    }

    #[tokio::test]
    async fn a_refusal_before_a_small_body_leaves_the_connection_open() {
        let answers = answers(2, "{}GET / HTTP/1.1\r\nConnection: close\r\n\r\n").await;
        assert_eq!(answers.matches("404 Not Found").count(), 2, "{answers}");
    }

    #[tokio::test]
    async fn a_refusal_says_that_it_closes_if_the_body_is_large_or_does_not_come() {
        for length in [2, 30 << 20] {
            let answer = answers(length, "").await;
            assert!(answer.contains("connection: close"), "{answer}");
        }
    }

    #[tokio::test]
    async fn a_client_that_sends_its_large_body_before_it_reads_gets_the_refusal() {
        let answer = answers(1 << 20, &"x".repeat(1 << 20)).await;
        assert!(answer.contains("404 Not Found"), "{answer}");
    }

    #[tokio::test]
    async fn a_connection_is_evicted_only_after_its_response() {
        let connections = Connections::new(limits(2));
        let address = browser().client;
        let browser = Browser {
            connection: connections.enter(address).unwrap(),
            ..browser()
        };
        let pieces = || {
            futures::stream::iter(
                [Ok::<_, Infallible>("x".repeat(1_000))]
                    .into_iter()
                    .cycle()
                    .take(100),
            )
        };
        let site =
            site(Router::new().route("/", get(move || async move { Body::from_stream(pieces()) })));
        let (mut client, server) = tokio::io::duplex(1_000);
        let server = serve_http(server, site, browser, CancellationToken::new());
        let client = async {
            let request = b"GET / HTTP/1.1\r\n\r\n";
            client.write_all(request).await.unwrap();
            let mut answer = vec![client.read_u8().await.unwrap()];
            assert!(connections.enter(address).is_none());
            while !answer.ends_with(b"\r\n0\r\n\r\n") {
                assert_ne!(client.read_buf(&mut answer).await.unwrap(), 0);
            }
            assert!(connections.enter(address).is_some());
            tokio::time::pause();
            let end = tokio::time::timeout(CLOSING_TIME_MAX, client.read_buf(&mut answer));
            assert_eq!(end.await.unwrap().unwrap(), 0);
        };
        tokio::join!(server, client);
    }
}
