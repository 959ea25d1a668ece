//! How a node starts the customers' portal, which is a crate of its own.

use std::sync::Arc;

use arc_swap::ArcSwap;
use futures::future::BoxFuture;
use holdfast_net::listen::Listener;
use holdfast_net::tls::WebServer;
use tokio_util::sync::CancellationToken;

use crate::accounts::Authenticator;
use crate::cluster::Cluster;
use crate::inbound;
use crate::pickup::request::PickupRequests;

/// Serves the portal until the token is cancelled.
pub type RunPortal = fn(PortalOptions, Cluster, CancellationToken) -> BoxFuture<'static, ()>;

/// What a node needs to serve the portal.
pub struct PortalOptions {
    pub listener: Listener,
    /// Changes when the configuration is read again.
    pub inbound: Arc<ArcSwap<inbound::Options>>,
    /// Changes when the certificate is renewed.
    pub tls: Arc<ArcSwap<WebServer>>,
    pub authenticator: Arc<Authenticator>,
    pub release: Arc<PickupRequests>,
    pub url: String,
}
