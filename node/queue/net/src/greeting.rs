//! Finds out which node the other members of a cluster expect at this address.

use std::time::Duration;

use holdfast_mail::NodeId;
use rustls::server::Acceptor;
use tokio_rustls::LazyConfigAcceptor;

use crate::TcpConnection;
use crate::authority;
use crate::listen::Listener;

/// The time for a client to begin its handshake: one round trip, and a delay on a busy machine.
const WAIT_MAX: Duration = Duration::from_secs(2);

/// Waits until a member of a cluster connects, and returns the node id in the TLS server name that it asks for. The
/// client is not authenticated.
pub async fn node_wanted(listener: Option<&Listener>) -> NodeId {
    let Some(listener) = listener else {
        return std::future::pending().await;
    };
    loop {
        let (stream, _) = listener.accept().await;
        if let Ok(Some(node)) = tokio::time::timeout(WAIT_MAX, node_named(stream)).await {
            return node;
        }
    }
}

/// The node whose certificate the client expects, if it is a node of a cluster.
async fn node_named(stream: TcpConnection) -> Option<NodeId> {
    let begun = LazyConfigAcceptor::new(Acceptor::default(), stream);
    let begun = begun.await.ok()?;
    let (node, _cluster) = authority::node_of(begun.client_hello().server_name()?)?;
    Some(node)
}
