//! Outgoing connections.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use holdfast_system::open_files;
use rustix::io::Errno;
use tokio::net::TcpStream;

pub async fn tcp(address: SocketAddr, limit: Duration) -> io::Result<TcpStream> {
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
}

/// Resolves `host:port` with this machine's own resolver.
///
/// # Errors
/// The host has no address, or no answer comes within `limit`.
pub async fn found(address: &str, limit: Duration) -> io::Result<Vec<SocketAddr>> {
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
}
