//! Clamps the TCP maximum segment size (MSS) between nodes, against path MTU black holes.
//!
//! A tunnel may drop large packets without the ICMP message that TCP waits for (RFC 2923 section 2.1). Then heartbeats
//! arrive, and mail does not. A limit that one end sets before the TCP handshake holds in both directions.

use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;

use socket2::SockRef;
use tokio::net::{TcpSocket, TcpStream};

/// With its headers, such a segment fits into 1,280 bytes, the smallest MTU of IPv6.
const SEGMENT_BYTES_MAX: u32 = 1200;

/// Limits the segments of a socket that is not connected yet, or of all later connections to a listener.
pub(crate) fn limit(socket: &impl AsFd) {
    if let Err(error) = SockRef::from(socket).set_tcp_mss(SEGMENT_BYTES_MAX) {
        tracing::warn!(
            "cannot limit the size of packets between nodes, so a tunnel may lose them: {error}"
        );
    }
}

pub(super) async fn connect(address: SocketAddr) -> io::Result<TcpStream> {
    let socket = match address {
        SocketAddr::V4(_) => TcpSocket::new_v4()?,
        SocketAddr::V6(_) => TcpSocket::new_v6()?,
    };
    limit(&socket);
    socket.connect(address).await
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use holdfast_mail::NodeId;
    use tokio::time::timeout;

    use super::*;
    use crate::authority::{self, Authority};
    use crate::listen::Listener;
    use crate::{grpc, tls};

    fn listener() -> (Listener, SocketAddr) {
        let listener = Listener::bind("127.0.0.1:0".parse().unwrap()).unwrap();
        let address = listener.address().unwrap();
        (listener, address)
    }

    fn is_limited(stream: &TcpStream) -> bool {
        SockRef::from(stream).tcp_mss().unwrap() <= 1200
    }

    #[tokio::test]
    async fn a_caller_limits_both_directions() {
        let (listener, address) = listener();
        let stream = connect(address).await.unwrap();
        assert!(is_limited(&stream) && is_limited(&listener.accept_always().await.0));
        assert!(!is_limited(&TcpStream::connect(address).await.unwrap()));
    }

    #[tokio::test]
    async fn a_channel_gets_small_packets_from_an_older_node() {
        let (listener, address) = listener();
        let client = tls::pinned_client(Vec::new()).unwrap();
        let mut channel = grpc::channel(
            &address.to_string(),
            "node.example",
            &client,
            &Default::default(),
        );
        tower::ServiceExt::ready(&mut channel).await.unwrap();
        let _request = tower::Service::call(&mut channel, Default::default());
        let accepted = timeout(Duration::from_secs(60), listener.accept_always()).await;
        assert!(is_limited(&accepted.unwrap().0));
    }

    #[tokio::test]
    async fn a_listener_gets_small_packets_from_an_older_node() {
        let ca = Authority::create([7; 16]).unwrap();
        let (key, request) = authority::request().unwrap();
        let credentials = tls::Credentials {
            certificate: ca.sign_node(&request, NodeId(1), [7; 16]).unwrap(),
            key,
            above: Vec::new(),
            authorities: vec![ca.certificate],
        };
        let server = tls::ClusterServer::for_nodes(&credentials).unwrap();
        let router = tonic::transport::Server::builder().add_routes(Default::default());
        let (listener, address) = listener();
        tokio::select! {
            biased;
            ended = grpc::serve(router, listener, server) => panic!("{ended:?}"),
            stream = TcpStream::connect(address) => assert!(is_limited(&stream.unwrap())),
        }
    }
}
