//! Outgoing connections.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_system::open_files;
use rustix::io::Errno;
use tokio::net::TcpStream;

use crate::TcpConnection;

pub fn tcp(address: SocketAddr, limit: Duration) -> BoxFuture<'static, io::Result<TcpConnection>> {
    Box::pin(async move {
        tokio::time::timeout(limit, open(address))
            .await
            .map_err(|_| {
                io::Error::new(
                    io::ErrorKind::TimedOut,
                    format!("no answer from {address} within {limit:?}"),
                )
            })?
    })
}

async fn open(address: SocketAddr) -> io::Result<TcpConnection> {
    #[cfg(any(test, feature = "simulation"))]
    if let Some(switch) = crate::simulated::switch() {
        let pipe = switch.connect(address, None).await;
        return pipe.map(TcpConnection::Simulated);
    }
    let stream = TcpStream::connect(address).await?;
    if !open_files::leave_room(&stream) {
        return Err(Errno::MFILE.into());
    }
    stream.set_nodelay(true)?;
    Ok(TcpConnection::Socket(stream))
}

/// The address that a connection to `destination` would come from. `None`: there is no route. No packet is sent.
pub fn source_address(destination: IpAddr) -> Option<IpAddr> {
    #[cfg(any(test, feature = "simulation"))]
    if crate::simulated::switch().is_some() {
        return crate::simulated::source_address(destination);
    }
    let any: IpAddr = match destination {
        IpAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        IpAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    let socket = UdpSocket::bind((any, 0)).ok()?;
    socket.connect((destination, 25)).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// This machine's addresses on its default routes, one for each family that has a route.
pub fn source_addresses() -> Vec<IpAddr> {
    // No host has these addresses (RFC 5737, RFC 3849).
    let far: [IpAddr; 2] = [
        Ipv4Addr::new(203, 0, 113, 251).into(),
        Ipv6Addr::new(0x2001, 0xdb8, 0xffff, 0, 0, 0, 0, 0xfb).into(),
    ];
    let source = |far| source_address(far).filter(|source| *source != far);
    far.into_iter().filter_map(source).collect()
}

/// Resolves `host:port` with this machine's own resolver.
///
/// # Errors
/// The host has no address, or no answer comes within `limit`.
pub fn found(address: &str, limit: Duration) -> BoxFuture<'_, io::Result<Vec<SocketAddr>>> {
    Box::pin(async move {
        #[cfg(any(test, feature = "simulation"))]
        if let Some(switch) = crate::simulated::switch() {
            return switch.zone().find(address);
        }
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
