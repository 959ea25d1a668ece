//! Settings that running services look up each time, so that a change takes effect without a restart.

use std::sync::Arc;

use arc_swap::ArcSwap;
use holdfast_config::Config;
use holdfast_context::Cluster;
use holdfast_delivery as delivery;
use holdfast_inbound as inbound;
use holdfast_inbound::filters::Filters;
use holdfast_mail::Address;
use holdfast_net::tls::{self, Identity, SmtpServer, WebServer};
use holdfast_transport::primary::relay::Relay;

use super::certificate::{identity, public_identity, record_of_new_key, unusable};
use super::error::ServeError;

/// The limits for incoming mail, and the TLS certificate.
pub(super) struct ClientSettings {
    inbound: inbound::Options,
    portal_tls: WebServer,
    /// For primaries that ask for a certificate. `None`: there is only a self-signed one.
    public: Option<Identity>,
}

impl ClientSettings {
    pub(super) fn read(config: &Config, cluster: Option<&Cluster>) -> Result<Self, ServeError> {
        let smtp_tls = tls::smtp_server(identity(config, cluster)?).map_err(unusable)?;
        let portal_tls = tls::web_server(identity(config, cluster)?).map_err(unusable)?;
        let inbound = inbound::Options {
            name: config.smtp.name.clone(),
            // The address was checked when the file was read.
            postmaster: config
                .smtp
                .postmaster
                .as_deref()
                .and_then(|text| Address::parse(text, false).ok()),
            message_bytes_max: config.limits.message_bytes_max,
            connections_max: config.limits.connections_max as usize,
            connections_per_client_max: config.limits.connections_per_client_max as usize,
            filters: Arc::new(Filters::new(&config.filters)),
            tls: smtp_tls,
        };
        Ok(Self {
            inbound,
            portal_tls,
            public: public_identity(config, cluster)?,
        })
    }

    /// Reads the settings at the start, and returns the configuration that was used. Unusable certificate files are
    /// ignored, so that mail is still accepted with the ACME certificate or a self-signed one.
    pub(super) fn read_with_fallback(config: &Config) -> Result<(Self, Config), ServeError> {
        let error = match Self::read(config, None) {
            Ok(settings) => return Ok((settings, config.clone())),
            Err(error) => error,
        };
        let fix = error.fix().unwrap_or_default();
        tracing::error!(
            "smtp.tls_cert and smtp.tls_key cannot be used, so senders and browsers get another certificate, which \
             most browsers reject: {error}. To do: {fix}"
        );
        let mut without = config.clone();
        without.smtp.tls_cert = None;
        without.smtp.tls_key = None;
        Ok((Self::read(&without, None)?, without))
    }
}

pub(super) struct LiveSettings {
    pub(super) inbound: Arc<ArcSwap<inbound::Options>>,
    pub(super) atrn_tls: Arc<ArcSwap<SmtpServer>>,
    pub(super) portal_tls: Arc<ArcSwap<WebServer>>,
    pub(super) delivery: delivery::Options,
}

impl LiveSettings {
    pub(super) fn new(config: &Config, cluster: &Cluster, clients: ClientSettings) -> Self {
        cluster.set_certificate(clients.public);
        let mut delivery = delivery::Options::default();
        delivery.relay_via = Relay::from_courier(&config.courier).map(Arc::new);
        delivery.set(&config.courier);
        Self {
            atrn_tls: Arc::new(ArcSwap::from_pointee(clients.inbound.tls.clone())),
            inbound: Arc::new(ArcSwap::from_pointee(clients.inbound)),
            portal_tls: Arc::new(ArcSwap::from_pointee(clients.portal_tls)),
            delivery,
        }
    }

    /// Takes effect with the next connection.
    pub(super) fn set_clients(&self, cluster: &Cluster, clients: ClientSettings) {
        let host = &cluster.me().smtp_name;
        let old = cluster.certificate();
        if let Some(record) = record_of_new_key(host, old.as_deref(), clients.public.as_ref()) {
            tracing::warn!(
                "the new certificate has another key than the old one. If you publish TLSA records for this node, \
                 senders that check them refuse it until this record is published: {record}"
            );
        }
        cluster.set_certificate(clients.public);
        self.atrn_tls.store(Arc::new(clients.inbound.tls.clone()));
        self.inbound.store(Arc::new(clients.inbound));
        self.portal_tls.store(Arc::new(clients.portal_tls));
    }
}
