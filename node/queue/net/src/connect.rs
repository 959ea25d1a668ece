//! Outgoing connections.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_system::open_files;
use rustix::io::Errno;
use tokio::net::TcpStream;

pub fn tcp(address: SocketAddr, limit: Duration) -> BoxFuture<'static, io::Result<TcpStream>> {
    Box::pin(async move {
        let stream = tokio::time::timeout(limit, TcpStream::connect(address))
            .await
            .map_err(|_| {
                io::Error::new(
                    io::ErrorKind::TimedOut,
                    format!("no answer from {address} within {limit:?}"),
                )
            })??;
        if !open_files::leave_room(&stream) {
            return Err(Errno::MFILE.into());
        }
        stream.set_nodelay(true)?;
        Ok(stream)
    })
}

/// This machine's addresses on its default routes, one for each family that has a route. No packet is sent.
pub fn source_addresses() -> Vec<IpAddr> {
    let source = |(any, far): (&str, &str)| {
        let socket = UdpSocket::bind(any).ok()?;
        socket.connect(far).ok()?;
        let source = socket.local_addr().ok()?.ip();
        (source != socket.peer_addr().ok()?.ip()).then_some(source)
    };
    // No host has these addresses (RFC 5737, RFC 3849).
    let families = [
        ("0.0.0.0:0", "203.0.113.251:25"),
        ("[::]:0", "[2001:db8:ffff::fb]:25"),
    ];
    families.into_iter().filter_map(source).collect()
}

/// Resolves `host:port` with this machine's own resolver.
///
/// # Errors
/// The host has no address, or no answer comes within `limit`.
pub fn found(address: &str, limit: Duration) -> BoxFuture<'_, io::Result<Vec<SocketAddr>>> {
    Box::pin(async move {
        let looking = tokio::time::timeout(limit, tokio::net::lookup_host(address));
        let found: Vec<SocketAddr> = looking
            .await
            .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "no name server answers"))??
            .collect();
        if found.is_empty() {
            Err(io::Error::new(io::ErrorKind::NotFound, "it has no address"))
        } else {
            Ok(found)
        }
    })
}
