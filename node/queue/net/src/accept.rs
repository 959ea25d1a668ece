//! The accept loop of every service that clients connect to.
//!
//! A service says which clients it admits and how it serves them ([`ConnectionHandler`]). [`serve`] does the rest: it
//! survives errors of the listener, refuses clients in the service's own protocol, and ends when `stop` resolves.
//! Behind a load balancer, a service sees only the client that the balancer names.

use std::io::ErrorKind::{ConnectionReset, UnexpectedEof};
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::{JoinError, JoinSet};
use tokio::time::timeout;

use crate::TcpConnection;
use crate::connection_limits::ConnectionSlot;
use crate::listen::Listener;
use crate::proxy_protocol;

/// How long a load balancer may take to send the PROXY header. The protocol asks for three seconds at least.
const PROXY_HEADER_TIME_MAX: Duration = Duration::from_secs(5);

/// What a service does with its clients.
pub trait ConnectionHandler: Send + Sync + 'static {
    /// Connections that are served at a time. Other clients wait in the listen backlog. That is good where
    /// connections are short. A service with long sessions has no such limit: it refuses clients, so that they can
    /// go to another node.
    const SERVED_MAX: usize = usize::MAX;

    /// Admits a client.
    ///
    /// # Errors
    /// The client is refused. It gets these bytes, if there are any, and its connection is closed.
    fn admit(&self, client: IpAddr) -> Result<ConnectionSlot, Vec<u8>>;

    fn serve(&self, stream: TcpConnection, client: SocketAddr) -> impl Future<Output = ()> + Send;
}

/// Accepts connections until `stop` resolves, and serves each in a task of its own. Returns the connections that are
/// still open. They end when the set is dropped.
pub async fn serve<H: ConnectionHandler>(
    listener: Listener,
    handler: Arc<H>,
    stop: impl Future<Output = ()>,
) -> JoinSet<()> {
    let mut open = JoinSet::new();
    let mut stop = pin!(stop);
    loop {
        tokio::select! {
            () = &mut stop => return open,
            Some(ended) = open.join_next() => report(ended),
            (stream, client) = listener.accept(), if open.len() < H::SERVED_MAX => {
                if listener.is_proxy(client.ip()) {
                    open.spawn(serve_proxied(handler.clone(), stream, client));
                    continue;
                }
                match handler.admit(client.ip()) {
                    Ok(slot) => {
                        let handler = handler.clone();
                        open.spawn(async move {
                            // The state of a session is large, and `spawn` would copy it several times.
                            Box::pin(handler.serve(stream, client)).await;
                            drop(slot);
                        });
                    }
                    Err(answer) => refuse(&stream, &answer),
                }
            }
        }
    }
}

async fn serve_proxied<H: ConnectionHandler>(
    handler: Arc<H>,
    mut stream: TcpConnection,
    proxy: SocketAddr,
) {
    let header = timeout(PROXY_HEADER_TIME_MAX, proxy_protocol::read(&mut stream)).await;
    let client = match header.unwrap_or_else(|late| Err(late.into())) {
        Ok(client) => client.unwrap_or(proxy),
        // A health check may only connect.
        Err(error) if matches!(error.kind(), UnexpectedEof | ConnectionReset) => return,
        Err(error) => {
            return tracing::warn!(%proxy, "a connection from smtp.proxies has no PROXY header, and is closed: {error}");
        }
    };
    match handler.admit(client.ip()) {
        Ok(_slot) => Box::pin(handler.serve(stream, client)).await,
        Err(answer) => refuse(&stream, &answer),
    }
}

/// Waits up to `time_max` for all connections to end. Aborts the remaining ones, and returns their number.
pub async fn finish(mut open: JoinSet<()>, time_max: Duration) -> usize {
    let all_ended = async {
        while let Some(ended) = open.join_next().await {
            report(ended);
        }
    };
    let _is_late = timeout(time_max, all_ended).await;
    open.len()
}

/// Tells a new client that it is not served. The answer fits into the empty send buffer of the connection, so nothing
/// waits here. A client that cannot take the answer is gone.
pub fn refuse(stream: &TcpConnection, answer: &[u8]) {
    let _is_gone = stream.try_write(answer);
}

fn report(ended: Result<(), JoinError>) {
    if let Err(error) = ended {
        tracing::error!("a connection was closed because its task failed: {error}");
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpStream;
    use tokio::sync::oneshot;
    use tokio::task::JoinHandle;

    use super::*;
    use crate::connection_limits::{ConnectionCounter, ConnectionLimits};

    /// Repeats what the client sends, and panics at a `!`.
    struct Echo<const MAX: usize>(ConnectionCounter);

    impl<const MAX: usize> ConnectionHandler for Echo<MAX> {
        const SERVED_MAX: usize = MAX;

        fn admit(&self, client: IpAddr) -> Result<ConnectionSlot, Vec<u8>> {
            let limits = ConnectionLimits {
                all_max: 2,
                each_max: 2,
            };
            let slot = self.0.enter(client, limits);
            slot.map_err(|why| format!("no: {why}").into_bytes())
        }

        async fn serve(&self, mut stream: TcpConnection, _client: SocketAddr) {
            let mut byte = [0];
            while matches!(stream.read(&mut byte).await, Ok(1)) {
                assert_ne!(byte, *b"!");
                let _is_gone = stream.write_all(&byte).await;
            }
        }
    }

    struct Service {
        address: SocketAddr,
        stop: oneshot::Sender<()>,
        running: JoinHandle<JoinSet<()>>,
    }

    fn start<const MAX: usize>() -> Service {
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.address().unwrap();
        let (stop, stopped) = oneshot::channel();
        let handler = Arc::new(Echo::<MAX>(ConnectionCounter::default()));
        let running = tokio::spawn(serve(listener, handler, async {
            let _is_told = stopped.await;
        }));
        Service {
            address,
            stop,
            running,
        }
    }

    impl Service {
        /// A client that has sent one byte.
        async fn connect(&self) -> TcpStream {
            let mut stream = TcpStream::connect(self.address).await.unwrap();
            stream.write_all(b"a").await.unwrap();
            stream
        }
    }

    async fn hears(stream: &mut TcpStream) -> Option<u8> {
        let mut byte = [0];
        let read = timeout(Duration::from_millis(200), stream.read(&mut byte));
        matches!(read.await, Ok(Ok(1))).then_some(byte[0])
    }

    #[tokio::test]
    async fn a_client_above_the_limit_is_refused_in_words_and_a_slot_is_freed() {
        let service = start::<{ usize::MAX }>();
        let mut first = service.connect().await;
        let mut second = service.connect().await;
        assert_eq!(hears(&mut first).await, Some(b'a'));
        assert_eq!(hears(&mut second).await, Some(b'a'));
        let mut third = TcpStream::connect(service.address).await.unwrap();
        let mut answer = String::new();
        third.read_to_string(&mut answer).await.unwrap();
        assert_eq!(answer, "no: too many connections");
        // The task of this client panics, and the loop goes on.
        first.write_all(b"!").await.unwrap();
        assert_eq!(hears(&mut first).await, None);
        assert_eq!(hears(&mut service.connect().await).await, Some(b'a'));
    }

    #[tokio::test]
    async fn a_client_waits_where_few_are_served_at_a_time() {
        let service = start::<1>();
        let mut first = service.connect().await;
        assert_eq!(hears(&mut first).await, Some(b'a'));
        let mut second = service.connect().await;
        assert_eq!(hears(&mut second).await, None);
        drop(first);
        assert_eq!(hears(&mut second).await, Some(b'a'));
    }

    #[tokio::test]
    async fn at_a_stop_open_connections_may_finish_and_late_ones_are_cut_off() {
        let service = start::<{ usize::MAX }>();
        let mut first = service.connect().await;
        let mut second = service.connect().await;
        assert_eq!(hears(&mut first).await, Some(b'a'));
        assert_eq!(hears(&mut second).await, Some(b'a'));
        service.stop.send(()).unwrap();
        let open = service.running.await.unwrap();
        assert!(TcpStream::connect(service.address).await.is_err());
        first.write_all(b"b").await.unwrap();
        assert_eq!(hears(&mut first).await, Some(b'b'), "it is still served");
        drop(first);
        assert_eq!(finish(open, Duration::from_millis(200)).await, 1);
        assert_eq!(hears(&mut second).await, None);
    }
}
