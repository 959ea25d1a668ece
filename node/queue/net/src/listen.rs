//! Listening sockets.

use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::Poll;
use std::time::Duration;

use futures::future::select_all;
use holdfast_mail::Network;
use holdfast_system::open_files;
use rustix::io::Errno;
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::net::{TcpListener, TcpStream};

use crate::TcpConnection;
use crate::between_nodes::small_packets;

/// Connections that the kernel queues while the node is busy. After an outage, about as many senders connect within
/// a second.
const BACKLOG: i32 = 1024;

/// The delay after running out of file descriptors: long enough for a connection to end, and too short to notice.
pub(crate) const DELAY_WHEN_EXHAUSTED: Duration = Duration::from_millis(50);

/// One or more bound TCP sockets, used like one. Only one task may wait for connections at a time.
#[derive(Debug)]
pub struct Listener {
    sockets: Vec<TcpListener>,
    /// Which socket is checked first. It changes each time, so that many clients on one socket do not block the
    /// others.
    first: AtomicUsize,
    /// Load balancers, whose connections begin with a header of the PROXY protocol.
    proxies: Vec<Network>,
    /// In a simulation, this stands in place of the sockets.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) simulated: Option<std::sync::Arc<crate::simulated::ListeningPort>>,
}

impl Listener {
    /// Binds `address`. Port 0 means any free port.
    pub fn bind(address: SocketAddr) -> io::Result<Self> {
        #[cfg(any(test, feature = "simulation"))]
        if let Some(switch) = crate::simulated::switch() {
            let simulated = Some(switch.listen(address)?.into());
            return Ok(Self {
                simulated,
                ..Self::with_sockets(Vec::new())
            });
        }
        let socket = bound(address)?;
        socket.listen(BACKLOG)?;
        Self::from_std(socket.into())
    }

    /// Uses a socket that already listens.
    pub(crate) fn from_std(socket: std::net::TcpListener) -> io::Result<Self> {
        socket.set_nonblocking(true)?;
        Ok(Self::with_sockets(vec![TcpListener::from_std(socket)?]))
    }

    fn with_sockets(sockets: Vec<TcpListener>) -> Self {
        Self {
            sockets,
            first: AtomicUsize::new(0),
            proxies: Vec::new(),
            #[cfg(any(test, feature = "simulation"))]
            simulated: None,
        }
    }

    /// Another listener with the same sockets. They stay open until both are dropped.
    pub fn try_clone(&self) -> io::Result<Self> {
        let clone = |socket| TcpListener::from_std(SockRef::from(socket).try_clone()?.into());
        let sockets = self.sockets.iter().map(clone).collect::<io::Result<_>>()?;
        Ok(Self {
            proxies: self.proxies.clone(),
            #[cfg(any(test, feature = "simulation"))]
            simulated: self.simulated.clone(),
            ..Self::with_sockets(sockets)
        })
    }

    /// Combines listeners into one. `None` if there are none.
    pub fn together(listeners: impl IntoIterator<Item = Self>) -> Option<Self> {
        let mut listeners = listeners.into_iter();
        let mut all = listeners.next()?;
        all.sockets
            .extend(listeners.flat_map(|listener| listener.sockets));
        Some(all)
    }

    /// Connections from these networks name their client by the PROXY protocol. Others cannot.
    #[must_use]
    pub fn behind(self, proxies: &[Network]) -> Self {
        let proxies = proxies.to_vec();
        Self { proxies, ..self }
    }

    pub(crate) fn keep_packets_small(&self) {
        self.sockets.iter().for_each(small_packets::limit);
    }

    pub(crate) fn is_proxy(&self, peer: IpAddr) -> bool {
        self.proxies.iter().any(|network| network.contains(peer))
    }

    /// The address of the first socket.
    pub fn address(&self) -> io::Result<SocketAddr> {
        #[cfg(any(test, feature = "simulation"))]
        if let Some(port) = &self.simulated {
            return Ok(port.address);
        }
        let first = self.sockets.first();
        first
            .ok_or_else(|| io::ErrorKind::NotConnected.into())
            .and_then(TcpListener::local_addr)
    }

    /// The next connection to any of the sockets.
    async fn next(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let count = self.sockets.len();
        let first = self.first.fetch_add(1, Ordering::Relaxed) % count.max(1);
        poll_fn(|context| {
            let sockets = self.sockets.iter().cycle().skip(first).take(count);
            let mut accepted = sockets.map(|socket| socket.poll_accept(context));
            accepted.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await
    }

    /// The next connection that leaves enough file descriptors for the databases. Other connections are closed.
    pub async fn accept(&self) -> (TcpConnection, SocketAddr) {
        #[cfg(any(test, feature = "simulation"))]
        if let Some(port) = &self.simulated {
            let (pipe, client) = port.accept().await;
            return (TcpConnection::Simulated(pipe), client.address);
        }
        loop {
            let (stream, peer) = self.accept_always().await;
            if open_files::leave_room(&stream) {
                return (TcpConnection::Socket(stream), peer);
            }
            tracing::info!(%peer, "a connection was closed: this process has too many files and connections open");
        }
    }

    /// The next connection. After an error of one connection or a lack of descriptors it waits and tries again, because
    /// a listener that stopped accepting would look like a dead server.
    pub(crate) async fn accept_always(&self) -> (TcpStream, SocketAddr) {
        loop {
            match self.next().await {
                Ok((stream, peer)) => {
                    // Replies are short, and the client waits for them. Nagle's algorithm would delay them.
                    if let Err(error) = stream.set_nodelay(true) {
                        tracing::debug!(%peer, "the client closed the connection at once: {error}");
                        continue;
                    }
                    return (stream, peer);
                }
                Err(error) => {
                    if !matches!(
                        error.kind(),
                        io::ErrorKind::ConnectionAborted | io::ErrorKind::ConnectionReset
                    ) {
                        tracing::warn!("cannot accept a connection; trying again: {error}");
                        tokio::time::sleep(DELAY_WHEN_EXHAUSTED).await;
                    }
                }
            }
        }
    }
}

fn bound(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(
        Domain::for_address(address),
        Type::STREAM,
        Some(Protocol::TCP),
    )?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&address.into())?;
    Ok(socket)
}

/// Checks that a [`Listener`] could have this address now.
pub fn try_bind(address: SocketAddr) -> io::Result<()> {
    bound(address).map(drop)
}

/// Whether `address` is the wildcard `[::]`, and the error of its socket says that the machine has no IPv6.
pub fn lacks_ipv6(address: SocketAddr, error: &io::Error) -> bool {
    let errno = Errno::from_io_error(error);
    address.is_ipv6()
        && address.ip().is_unspecified()
        && matches!(errno, Some(Errno::AFNOSUPPORT | Errno::ADDRNOTAVAIL))
}

/// The next connection to any of these listeners. Without listeners, it waits for ever.
pub async fn accept_any<'a>(listeners: impl Iterator<Item = &'a Listener>) -> TcpConnection {
    let listeners: Vec<_> = listeners
        .map(|listener| Box::pin(listener.accept()))
        .collect();
    if listeners.is_empty() {
        return std::future::pending().await;
    }
    let ((stream, _), ..) = select_all(listeners).await;
    stream
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn connections_to_several_addresses_come_to_one_listener() {
        let loopback = ["127.0.0.1:0", "127.0.0.2:0"];
        let listeners = loopback.map(|at| Listener::bind(at.parse().unwrap()).unwrap());
        let addresses = listeners.each_ref().map(|one| one.address().unwrap());
        let listener = Listener::together(listeners).unwrap();
        assert_eq!(listener.address().unwrap(), addresses[0]);
        // One connection after another, with many on one socket.
        for at in [0, 1, 1, 0] {
            let client = std::net::TcpStream::connect(addresses[at]).unwrap();
            let (_, peer) = listener.accept().await;
            assert_eq!(peer, client.local_addr().unwrap());
        }
        let crowd = [(); 5].map(|()| std::net::TcpStream::connect(addresses[0]).unwrap());
        let other = std::net::TcpStream::connect(addresses[1]).unwrap();
        // The runtime learns of all of them.
        tokio::time::sleep(Duration::from_millis(50)).await;
        let mut turns = 0;
        while listener.accept().await.1 != other.local_addr().unwrap() {
            turns += 1;
        }
        assert!(turns < crowd.len(), "{turns} went first");
        assert!(Listener::together([]).is_none());
    }
}
