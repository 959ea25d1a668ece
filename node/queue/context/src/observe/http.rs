//! The HTTP listener for metrics and health checks. Idle connections end soon, so that they do not use up file
//! descriptors.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use holdfast_net::TcpConnection;
use holdfast_net::accept;
use holdfast_net::accept::ConnectionHandler;
use holdfast_net::connection_limits::{ConnectionCounter, ConnectionLimits, ConnectionSlot};
use holdfast_net::listen::Listener;
use hyper::server::conn::http1;
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio_util::sync::CancellationToken;

/// Connections at a time: collectors, load balancers and the probes of an orchestrator.
const LIMITS: ConnectionLimits = ConnectionLimits {
    all_max: 256,
    each_max: 64,
};

/// How long a client may take to send the head of a request, and to begin the next request.
const HEAD_TIME_MAX: Duration = Duration::from_secs(10);

pub(super) async fn serve(listener: Listener, router: Router, stop: CancellationToken) {
    let port = Port {
        router,
        connections: ConnectionCounter::default(),
    };
    accept::serve(listener, Arc::new(port), stop.cancelled()).await;
}

struct Port {
    router: Router,
    connections: ConnectionCounter,
}

impl ConnectionHandler for Port {
    fn admit(&self, client: IpAddr) -> Result<ConnectionSlot, Vec<u8>> {
        self.connections.enter(client, LIMITS).map_err(|why| {
            tracing::debug!(%client, "a client of the metrics was refused: {why}");
            Vec::new()
        })
    }

    async fn serve(&self, stream: TcpConnection, client: SocketAddr) {
        let service = TowerToHyperService::new(self.router.clone());
        let connection = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEAD_TIME_MAX)
            .serve_connection(TokioIo::new(stream), service);
        if let Err(error) = connection.await {
            tracing::debug!(%client, "a connection for metrics failed: {error}");
        }
    }
}
