//! The finger service (RFC 1288): `finger example.org@mx1…` asks for a domain's queued mail. It is for customers
//! without ETRN.
//!
//! The service reads one line and answers one line. It says nothing about people or machines, and forwards nothing.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_net::TcpConnection;
use holdfast_net::accept;
use holdfast_net::accept::ConnectionHandler;
use holdfast_net::connection_limits::{ConnectionCounter, ConnectionLimits, ConnectionSlot};
use holdfast_net::listen::Listener;
use holdfast_smtp::finger::{QUERY_BYTES_MAX, Query, parse};
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader};
use tokio_util::sync::CancellationToken;

use crate::pickup::request::{NotStarted, Pending, PickupRequests, PickupTarget};

/// Connections at a time. Each is short, so further clients wait for a moment.
const CONNECTIONS_MAX: usize = 64;

/// Connections of one client at a time. Without this limit, one host that sends nothing could take all connections.
const CONNECTIONS_PER_CLIENT_MAX: usize = 4;

/// How long a client may take to send its line, and again to read the answer.
const WAIT_MAX: Duration = Duration::from_secs(10);

/// Serves `listener` until `stop` is cancelled.
pub fn run(
    cluster: Cluster,
    requests: Arc<PickupRequests>,
    listener: Listener,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let port = Port {
            cluster,
            requests,
            connections: ConnectionCounter::default(),
        };
        let mut open = accept::serve(listener, Arc::new(port), stop.cancelled()).await;
        // The open connections end by themselves after their timeouts.
        open.detach_all();
    })
}

struct Port {
    cluster: Cluster,
    requests: Arc<PickupRequests>,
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
        let client = client.ip();
        let answered = serve(stream, WAIT_MAX, async |query| {
            answer(&self.cluster, &self.requests, client, query).await
        });
        if let Err(error) = answered.await {
            tracing::debug!(%client, "a finger query was aborted: {error}");
        }
    }
}

async fn serve(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    wait_max: Duration,
    answer: impl AsyncFnOnce(Query) -> String,
) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let mut line = Vec::new();
    let mut limited = (&mut stream).take(QUERY_BYTES_MAX as u64);
    tokio::time::timeout(wait_max, limited.read_until(b'\n', &mut line)).await??;
    let query = match line.strip_suffix(b"\n") {
        Some(line) => parse(line),
        // An incomplete line, or one that is too long for a domain.
        None => Query::Unknown,
    };
    let text = format!("{}\r\n", answer(query).await);
    let reply = async {
        stream.write_all(text.as_bytes()).await?;
        stream.shutdown().await
    };
    tokio::time::timeout(wait_max, reply).await?
}

async fn answer(
    cluster: &Cluster,
    requests: &PickupRequests,
    client: IpAddr,
    query: Query,
) -> String {
    let domain = match query {
        Query::Domain(domain) => domain,
        // The texts of RFC 1288 sections 3.2.1 and 3.2.2.
        Query::Forward => return "Finger forwarding service denied".into(),
        Query::Everybody => return "Finger online user list denied".into(),
        Query::Unknown => return "Ask for a domain: finger example.org@this-host".into(),
    };
    if cluster.is_drained() {
        return format!(
            "{domain}: this node is under maintenance. Ask another one; the mail is safe."
        );
    }
    let wanted = PickupTarget::Domain(domain.clone());
    match requests.ask(cluster, client, wanted, "finger").await {
        Ok(Pending::Known(0)) => format!("{domain}: no messages are waiting."),
        Ok(Pending::Known(1)) => format!("{domain}: 1 message is waiting; delivery was started."),
        Ok(Pending::Known(count)) => {
            format!("{domain}: {count} messages are waiting; delivery was started.")
        }
        Ok(Pending::Started) => format!("{domain}: delivery was started a moment ago."),
        Ok(Pending::Uncounted) => format!("{domain}: delivery was started."),
        Err(
            why @ (NotStarted::TooOften
            | NotStarted::NotAllowed
            | NotStarted::Paused
            | NotStarted::Moved),
        ) => {
            format!("{domain}: {why}.")
        }
        Err(why @ NotStarted::Unable(_)) => {
            format!("{domain}: cannot start delivery now: {why}. The mail is safe.")
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::duplex;

    use super::*;

    async fn talk(sent: &[u8]) -> (Option<Query>, String) {
        let (mut client, server) = duplex(4096);
        client.write_all(sent).await.unwrap();
        client.shutdown().await.unwrap();
        let mut asked = None;
        let reported = serve(server, WAIT_MAX, async |query| {
            asked = Some(query);
            "told".to_owned()
        });
        reported.await.unwrap();
        let mut text = String::new();
        client.read_to_string(&mut text).await.unwrap();
        (asked, text)
    }

    #[tokio::test]
    async fn one_line_is_answered_with_one_line() {
        let (asked, text) = talk(b"/W\r\nexample.org\r\n").await;
        assert_eq!((asked, &*text), (Some(Query::Everybody), "told\r\n"));
    }

    #[tokio::test]
    async fn a_line_without_an_end_is_cut_and_is_no_domain() {
        assert_eq!(talk(b"example.org").await.0, Some(Query::Unknown));
        let long = vec![b'a'; QUERY_BYTES_MAX + 1];
        assert_eq!(talk(&long).await.0, Some(Query::Unknown));
    }

    #[tokio::test]
    async fn a_client_that_sends_nothing_is_disconnected() {
        let (_client, server) = duplex(64);
        let reported = serve(server, Duration::from_millis(10), async |_| {
            unreachable!("nothing was asked")
        });
        assert_eq!(
            reported.await.unwrap_err().kind(),
            std::io::ErrorKind::TimedOut
        );
    }
}
