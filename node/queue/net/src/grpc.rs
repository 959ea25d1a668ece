//! gRPC over the cluster's TLS and over a Unix socket.

use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{DirBuilderExt, FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::Stream;
use futures::future::BoxFuture;
use holdfast_mail::NodeId;
use holdfast_system::spawn;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::Instant;
use tokio_rustls::{TlsConnector, client, server};
use tonic::transport::server::Connected;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::between_nodes::race::{self, CONNECT_TIME_MAX};
use crate::between_nodes::{Counted, Statistics, use_bbr};
use crate::handshake_limits::FailedHandshakes;
use crate::listen::{DELAY_WHEN_EXHAUSTED, Listener};
use crate::node_finder::NodeFinder;
use crate::tls::{ClusterClient, ClusterServer};
use crate::{authority, tls};

/// A client that does not complete its handshake in this time is disconnected.
const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);

/// Handshakes at a time. Each costs about a millisecond of CPU, and any client may start one.
const HANDSHAKES_MAX: usize = 64;

/// Connections to the cluster's port from clients without a certificate. Only a node that is about to join needs
/// one.
const UNAUTHENTICATED_MAX: usize = 8;

/// The time in which a client without a certificate must have joined.
const UNAUTHENTICATED_TIME_MAX: Duration = Duration::from_secs(90);

/// HTTP/2 pings. A peer that does not answer for this time is gone, even if TCP still reports a connection.
const KEEPALIVE_EVERY: Duration = Duration::from_secs(10);
const KEEPALIVE_TIME_MAX: Duration = Duration::from_secs(20);

/// Flow-control windows of both ends, bytes. A stream's window is renewed when a third of it is used. The rest is as
/// much as Linux lets a socket have in transit, 4 MiB.
pub const STREAM_WINDOW: u32 = 6 << 20;
pub const CONNECTION_WINDOW: u32 = 16 << 20;

/// The largest HTTP/2 frame that either end receives, bytes. With its header it fills rustls's send buffer of 64 KiB,
/// so it takes one system call. A larger frame would save none, and pings and requests wait behind it on a slow link.
pub const FRAME_BYTES_MAX: u32 = (64 << 10) - FRAME_HEADER_BYTES;
const FRAME_HEADER_BYTES: u32 = 9;

/// The other end of a connection.
#[derive(Clone, Debug)]
pub struct ConnectInfo {
    /// The node and the cluster in its certificate. `None` for a client without one.
    pub peer: Option<(NodeId, [u8; 16])>,
    /// The client's certificate (DER), if the listener requires one.
    pub certificate: Option<Arc<[u8]>>,
    pub address: SocketAddr,
}

/// An accepted connection of the cluster's listener.
pub struct Conn<S = server::TlsStream<Counted>> {
    stream: S,
    info: ConnectInfo,
    outdated: Arc<AtomicBool>,
    unauthenticated: Option<Unauthenticated>,
}

/// The connection slot of a client without a certificate, and when the connection is closed.
struct Unauthenticated {
    until: Instant,
    _slot: OwnedSemaphorePermit,
}

#[cfg(any(test, feature = "simulation"))]
impl<S> Conn<S> {
    fn new(stream: S, info: ConnectInfo) -> Self {
        Self {
            stream,
            info,
            outdated: Arc::default(),
            unauthenticated: None,
        }
    }
}

impl<S> Connected for Conn<S> {
    type ConnectInfo = ConnectInfo;

    fn connect_info(&self) -> ConnectInfo {
        self.info.clone()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Conn<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // The authority that signed the client's certificate is no longer trusted. A client with a new certificate
        // can connect again at once.
        if self.outdated.load(Ordering::Relaxed) {
            return Poll::Ready(Err(io::ErrorKind::ConnectionAborted.into()));
        }
        // Every answer to a ping comes here too, so an idle client is also disconnected in time.
        if let Some(unauthenticated) = &self.unauthenticated
            && Instant::now() >= unauthenticated.until
        {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Conn<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

/// Serves `router` on `listener`. Returns only after an error. If the future is dropped, each connection closes
/// after its current requests.
pub fn serve(
    router: tonic::transport::server::Router,
    listener: Listener,
    tls: ClusterServer,
) -> BoxFuture<'static, Result<(), tonic::transport::Error>> {
    Box::pin(async move {
        // Without a signal, tonic would let the connections outlive the server.
        let signal = std::future::pending();
        #[cfg(any(test, feature = "simulation"))]
        if let Some(port) = listener.simulated {
            let accepted = futures::stream::unfold(port, async |port| {
                let (pipe, client) = port.accept().await;
                Some((Ok::<_, io::Error>(Conn::new(pipe, client)), port))
            });
            return router.serve_with_incoming_shutdown(accepted, signal).await;
        }
        router
            .serve_with_incoming_shutdown(incoming(listener, tls, Admits::Nodes), signal)
            .await
    })
}

/// Connections of remote operators, after their handshakes. Each client has shown a certificate with an operator's
/// name. The service decides what the operator may do.
pub fn people_incoming(
    listener: Listener,
    tls: ClusterServer,
) -> impl Stream<Item = io::Result<Conn>> + Send {
    incoming(listener, tls, Admits::People(Arc::default()))
}

/// Which clients a listener accepts after the handshake.
#[derive(Clone)]
enum Admits {
    Nodes,
    People(Arc<Mutex<FailedHandshakes>>),
}

impl Admits {
    /// The client of a connection. `None` if this listener does not admit it.
    fn identify(
        &self,
        stream: &server::TlsStream<Counted>,
        address: SocketAddr,
    ) -> Option<ConnectInfo> {
        match self {
            Self::Nodes => Some(ConnectInfo {
                peer: tls::peer_node(stream),
                certificate: None,
                address,
            }),
            Self::People(_) => {
                let certificate = tls::peer_certificate(stream)?;
                authority::named_person(certificate)?;
                Some(ConnectInfo {
                    peer: None,
                    certificate: Some(certificate.into()),
                    address,
                })
            }
        }
    }

    fn is_banned(&self, address: SocketAddr) -> bool {
        match self {
            Self::Nodes => false,
            Self::People(failures) => failures.lock().is_banned(address.ip(), Instant::now()),
        }
    }

    fn refused(&self, address: SocketAddr, why: impl std::fmt::Display) {
        match self {
            Self::Nodes => {
                tracing::warn!(%address, "a connection to the cluster port was refused: {why}");
            }
            Self::People(failures) => {
                tracing::warn!(%address, "a connection to the admin port was refused: {why}");
                failures.lock().failed(address.ip(), Instant::now());
            }
        }
    }
}

/// Accepted connections after their handshakes, which run in parallel.
fn incoming(
    listener: Listener,
    tls: ClusterServer,
    admits: Admits,
) -> impl Stream<Item = io::Result<Conn>> {
    listener.keep_packets_small();
    let (ready, mut accepted) = mpsc::channel(16);
    spawn(async move {
        let slots = Arc::new(Semaphore::new(HANDSHAKES_MAX));
        let unauthenticated = Arc::new(Semaphore::new(UNAUTHENTICATED_MAX));
        loop {
            let Ok(slot) = slots.clone().acquire_owned().await else {
                return;
            };
            let (stream, address) = tokio::select! {
                // Nodes and operators may connect even if other listeners have used up their connections.
                accepted = listener.accept_always() => accepted,
                () = ready.closed() => return,
            };
            if admits.is_banned(address) {
                continue;
            }
            use_bbr(&stream);
            let tls = tls.clone();
            let ready = ready.clone();
            let admits = admits.clone();
            let unauthenticated = unauthenticated.clone();
            spawn(async move {
                match tokio::time::timeout(HANDSHAKE_TIME_MAX, tls.accept(stream)).await {
                    Ok(Ok((stream, outdated))) => {
                        let Some(info) = admits.identify(&stream, address) else {
                            admits.refused(address, "its certificate is not an operator's");
                            return;
                        };
                        let is_known = info.peer.is_some() || info.certificate.is_some();
                        let slot = (!is_known).then(|| unauthenticated.try_acquire_owned());
                        let Ok(slot) = slot.transpose() else {
                            admits.refused(address, "too many clients without a certificate");
                            return;
                        };
                        let conn = Conn {
                            stream,
                            info,
                            outdated,
                            unauthenticated: slot.map(|slot| Unauthenticated {
                                until: Instant::now() + UNAUTHENTICATED_TIME_MAX,
                                _slot: slot,
                            }),
                        };
                        let _stopping = ready.send(Ok(conn)).await;
                    }
                    // A member tries the port of a node that joins in this way, and so do monitors.
                    Ok(Err(error))
                        if error.kind() == io::ErrorKind::UnexpectedEof
                            && matches!(admits, Admits::Nodes) =>
                    {
                        tracing::debug!(%address, "a client has left the cluster port before its handshake");
                    }
                    Ok(Err(error)) => admits.refused(address, error),
                    Err(_) => {
                        admits.refused(address, "it did not complete the TLS handshake in time")
                    }
                }
                drop(slot);
            });
        }
    });
    futures::stream::poll_fn(move |cx| accepted.poll_recv(cx))
}

/// A connection to another node's cluster listener. It opens when it is first used, and again after it breaks.
/// `name` must be in the node's certificate.
pub fn channel(address: &str, name: &str, client: &ClusterClient, finder: &NodeFinder) -> Channel {
    counted_channel(address, name, client, finder, Statistics::default())
}

/// Like [`channel`], and keeps statistics of its connections.
pub fn counted_channel(
    address: &str,
    name: &str,
    client: &ClusterClient,
    finder: &NodeFinder,
    statistics: Statistics,
) -> Channel {
    let target = Arc::new((address.to_owned(), name.to_owned()));
    #[cfg(any(test, feature = "simulation"))]
    let simulated = (client.clone(), finder.clone());
    let (client, finder) = (client.clone(), finder.clone());
    let connect = tower::service_fn(move |_: Uri| {
        let (target, statistics) = (target.clone(), statistics.clone());
        let (client, finder) = (client.clone(), finder.clone());
        async move {
            let (address, name) = &*target;
            let opened = open(address, name, &client, &finder, &statistics).await;
            statistics.note_attempt(opened.as_ref().err());
            opened.map(TokioIo::new)
        }
    });
    // The address in the URI is not used. The connector has the real one, and its own time limit: that of tonic would
    // not say what was tried, nor that no request was sent.
    let endpoint = Endpoint::from_static("http://cluster.holdfast.internal")
        .http2_keep_alive_interval(KEEPALIVE_EVERY)
        .keep_alive_timeout(KEEPALIVE_TIME_MAX)
        .keep_alive_while_idle(true)
        .max_frame_size(FRAME_BYTES_MAX)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW);
    #[cfg(any(test, feature = "simulation"))]
    if let Some(switch) = crate::simulated::switch() {
        let address = address.to_owned();
        let endpoint = endpoint.connect_timeout(CONNECT_TIME_MAX);
        return endpoint.connect_with_connector_lazy(tower::service_fn(move |_: Uri| {
            let (switch, address) = (switch.clone(), address.clone());
            let (client, finder) = simulated.clone();
            async move {
                let found = finder.find(&address).await?;
                let connecting = switch.connect(found[0], client.own_node());
                connecting.await.map(TokioIo::new)
            }
        }));
    }
    endpoint.connect_with_connector_lazy(connect)
}

async fn open(
    address: &str,
    name: &str,
    client: &ClusterClient,
    finder: &NodeFinder,
    statistics: &Statistics,
) -> io::Result<client::TlsStream<Counted>> {
    let name = ServerName::try_from(name.to_owned()).map_err(io::Error::other)?;
    let addresses = finder.find(address).await.map_err(|error| {
        io::Error::new(error.kind(), format!("cannot look up {address}: {error}"))
    })?;
    let connector = TlsConnector::from(client.config());
    let handshake = |stream: TcpStream| {
        let (connector, name, statistics) = (connector.clone(), name.clone(), statistics.clone());
        async move {
            stream.set_nodelay(true)?;
            let has_bbr = use_bbr(&stream);
            let stream = Counted::new(stream, statistics.clone());
            let stream = connector.connect(name, stream).await?;
            if has_bbr {
                statistics.note_new_bbr_connection();
            }
            Ok(stream)
        }
    };
    Ok(race::connect_with(&addresses, handshake).await?)
}

/// Tests a TLS connection to `address`.
pub fn reach<'a>(
    address: &'a str,
    name: &'a str,
    client: &'a ClusterClient,
) -> BoxFuture<'a, io::Result<()>> {
    Box::pin(async move {
        let (finder, statistics) = (NodeFinder::default(), Statistics::default());
        open(address, name, client, &finder, &statistics)
            .await
            .map(drop)
    })
}

/// Accepted connections of a Unix socket at `path`, for owner and group. A socket that a dead process left there is
/// replaced. A socket that answers, or any other file, is not.
pub fn unix_incoming(
    path: &Path,
) -> io::Result<impl Stream<Item = io::Result<UnixStream>> + Send + use<>> {
    if std::os::unix::net::UnixStream::connect(path).is_ok() {
        return Err(io::Error::new(
            io::ErrorKind::AddrInUse,
            "a running Holdfast node already uses it",
        ));
    }
    match std::fs::symlink_metadata(path) {
        Ok(found) if found.file_type().is_socket() => std::fs::remove_file(path)?,
        Ok(_) => {
            return Err(io::Error::new(
                io::ErrorKind::AlreadyExists,
                "a file with that name exists and is not a socket; it was not changed",
            ));
        }
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }
    if let Some(folder) = path.parent().filter(|folder| !folder.exists()) {
        // `/run` is empty after a reboot.
        let mut maker = std::fs::DirBuilder::new();
        maker.recursive(true).mode(0o750).create(folder)?;
    }
    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o660))?;
    Ok(futures::stream::unfold(listener, |listener| async move {
        loop {
            match listener.accept().await {
                Ok((stream, _)) => return Some((Ok(stream), listener)),
                // As on other listeners: wait before the next try. The missing resources come back, and a loop
                // without a delay would use all CPU.
                Err(error) => {
                    tracing::warn!("cannot accept an operator's connection, trying again: {error}");
                    tokio::time::sleep(DELAY_WHEN_EXHAUSTED).await;
                }
            }
        }
    }))
}

/// A connection to the Unix socket at `path`.
pub fn unix_channel(path: &Path) -> Channel {
    let path: PathBuf = path.to_owned();
    let connect = tower::service_fn(move |_: Uri| {
        let path = path.clone();
        async move { Ok::<_, io::Error>(TokioIo::new(UnixStream::connect(path).await?)) }
    });
    Endpoint::from_static("http://admin.holdfast.internal")
        .connect_timeout(CONNECT_TIME_MAX)
        .connect_with_connector_lazy(connect)
}
