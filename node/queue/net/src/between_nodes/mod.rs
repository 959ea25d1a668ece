//! TCP between nodes. Their lines are long, lose packets, and may pass a tunnel.

mod bbr_restart;
pub(crate) mod race;
pub(crate) mod small_packets;
mod statistics;

use socket2::SockRef;
use tokio::net::TcpStream;

pub use race::{NoConnection, connect};
pub use statistics::{Counted, Segments, Statistics};

/// Asks for the congestion control BBR on this connection alone. Returns false if the kernel does not offer it.
///
/// CUBIC, the usual default, takes each lost packet for congestion, and begins slowly after each pause. At 100 ms and
/// 2 % loss it sends about 100 kB a second. The connection must be open, because a route can name another algorithm,
/// which replaces an earlier choice.
pub(crate) fn use_bbr(stream: &TcpStream) -> bool {
    let chosen = SockRef::from(stream).set_tcp_congestion(b"bbr");
    let chosen = chosen.inspect_err(|error| tracing::debug!("a connection has no BBR: {error}"));
    chosen.is_ok()
}

fn has_bbr(stream: &TcpStream) -> bool {
    let name = SockRef::from(stream).tcp_congestion();
    name.is_ok_and(|name| name.split(|byte| *byte == 0).next() == Some(b"bbr"))
}

/// Returns BBR to its start-up phase. The kernel does that only when the algorithm changes. Every kernel has Reno, and
/// lets a process without privileges choose it, unless `net.ipv4.tcp_allowed_congestion_control` was set without it.
fn restart_bbr(stream: &TcpStream) {
    let socket = SockRef::from(stream);
    let left = socket.set_tcp_congestion(b"reno");
    match left.and_then(|()| socket.set_tcp_congestion(b"bbr")) {
        Ok(()) => tracing::debug!("BBR was restarted on a connection that had become slow"),
        Err(error) => tracing::warn!(
            "a slow connection cannot restart BBR: {error}; add reno and bbr to net.ipv4.tcp_allowed_congestion_control"
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::listen::Listener;

    #[tokio::test]
    async fn a_connection_gets_bbr_where_the_kernel_offers_it_and_its_peer_keeps_what_it_has() {
        let algorithm = |stream: &TcpStream| SockRef::from(stream).tcp_congestion().unwrap();
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let ours = TcpStream::connect(listener.address().unwrap());
        let (ours, (theirs, _)) = (ours.await.unwrap(), listener.accept_always().await);
        for stream in [&ours, &theirs] {
            SockRef::from(stream).set_tcp_congestion(b"reno").unwrap();
        }
        let expected: &[u8] = if use_bbr(&ours) { b"bbr" } else { b"reno" };
        assert!(algorithm(&ours).starts_with(expected));
        assert!(algorithm(&theirs).starts_with(b"reno"));
        assert_eq!(has_bbr(&ours), expected == b"bbr");
        assert!(!has_bbr(&theirs));
        if has_bbr(&ours) {
            restart_bbr(&ours);
            assert!(has_bbr(&ours));
        }
    }
}
