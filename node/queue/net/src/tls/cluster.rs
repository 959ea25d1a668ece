//! Mutual TLS 1.3 with the cluster's own certificate authority, for nodes and for remote operators.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use arc_swap::ArcSwap;
use holdfast_mail::NodeId;
use parking_lot::Mutex;
use rustls::client::{Resumption, WantsClientCert, verify_server_cert_signed_by_trust_anchor};
use rustls::server::{Acceptor, ParsedCertificate, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, ServerConfig};
use rustls_pki_types::{CertificateDer, UnixTime};
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::{LazyConfigAcceptor, server};

use super::former_callers::FormerCallers;
use super::{Accepted, TlsError, accepting, key, provider};
use crate::authority;
use crate::between_nodes::{Counted, Statistics};

/// The certificate and key that a node presents, and the authorities that it trusts. DER.
#[derive(Clone, PartialEq, Eq)]
pub struct Credentials {
    pub certificate: Vec<u8>,
    /// PKCS #8.
    pub key: Vec<u8>,
    /// The certificates between the node's own and an authority. A joining node needs them, because it knows the
    /// authority only by the fingerprint of its key.
    pub above: Vec<Vec<u8>>,
    /// The trusted authorities, the oldest first. During a rotation there are two.
    pub authorities: Vec<Vec<u8>>,
}

impl Credentials {
    fn chain(&self) -> Vec<CertificateDer<'static>> {
        std::iter::once(&self.certificate)
            .chain(&self.above)
            .map(|certificate| CertificateDer::from(certificate.clone()))
            .collect()
    }

    /// Checks that the certificate is undamaged and signed by one of the authorities. Otherwise peers would refuse
    /// it. Does not check the dates.
    pub fn check(&self) -> Result<(), TlsError> {
        let (from, _) = authority::life(&self.certificate).map_err(damaged)?;
        let begun = Duration::from_secs(u64::try_from(from).unwrap_or(0));
        let chain = self.chain();
        verify_server_cert_signed_by_trust_anchor(
            &ParsedCertificate::try_from(&chain[0])?,
            &*self.roots()?,
            &chain[1..],
            UnixTime::since_unix_epoch(begun),
            provider().signature_verification_algorithms.all,
        )
        .map_err(damaged)
    }

    fn roots(&self) -> Result<Arc<RootCertStore>, TlsError> {
        let mut roots = RootCertStore::empty();
        for authority in &self.authorities {
            roots.add(CertificateDer::from(authority.clone()))?;
        }
        Ok(Arc::new(roots))
    }
}

/// Which clients may connect to a listener of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Callers {
    /// Clients with a certificate of the cluster, and clients without any. A joining node has a token instead.
    NodesAndJoiners,
    /// Only clients with a certificate of the cluster.
    Certified,
}

/// The TLS settings of a node's listener. Clones share them, and they can be changed while the listener runs.
#[derive(Clone)]
pub struct ClusterServer {
    callers: Callers,
    pub(super) shown: Arc<ArcSwap<ServerIdentity>>,
    former: Arc<Mutex<FormerCallers>>,
}

pub(super) struct ServerIdentity {
    config: Arc<ServerConfig>,
    authorities: Vec<Vec<u8>>,
    /// Set when an authority is no longer trusted. The connections that were accepted before then end.
    pub(super) outdated: Arc<AtomicBool>,
}

impl ClusterServer {
    pub fn for_nodes(credentials: &Credentials) -> Result<Self, TlsError> {
        Self::new(Callers::NodesAndJoiners, credentials)
    }

    /// For remote operators.
    pub fn for_people(credentials: &Credentials) -> Result<Self, TlsError> {
        Self::new(Callers::Certified, credentials)
    }

    fn new(callers: Callers, credentials: &Credentials) -> Result<Self, TlsError> {
        let shown = ServerIdentity {
            config: Arc::new(cluster_server(callers, credentials)?),
            authorities: credentials.authorities.clone(),
            outdated: Arc::default(),
        };
        Ok(Self {
            callers,
            shown: Arc::new(ArcSwap::from_pointee(shown)),
            former: Arc::default(),
        })
    }

    /// Uses `credentials` for new connections.
    pub fn show(&self, credentials: &Credentials) -> Result<(), TlsError> {
        let config = Arc::new(cluster_server(self.callers, credentials)?);
        let before = self.shown.load();
        let still = |authority| credentials.authorities.contains(authority);
        let outdated = if before.authorities.iter().all(still) {
            before.outdated.clone()
        } else {
            before.outdated.store(true, Ordering::Relaxed);
            Arc::default()
        };
        self.shown.store(Arc::new(ServerIdentity {
            config,
            authorities: credentials.authorities.clone(),
            outdated,
        }));
        Ok(())
    }

    /// Does the TLS handshake. The returned flag is set when the connection must end.
    pub async fn accept(
        &self,
        stream: TcpStream,
    ) -> io::Result<(server::TlsStream<Counted>, Arc<AtomicBool>)> {
        let caller = stream.peer_addr()?.ip();
        // Fetched bodies travel in this direction, so its BBR needs restarts too. Nobody reads the statistics.
        let stream = Counted::new(stream, Statistics::default());
        let begun = LazyConfigAcceptor::new(Acceptor::default(), stream).await?;
        if let Some(name) = begun.client_hello().server_name() {
            self.former.lock().record(name, caller, Instant::now());
        }
        let shown = self.shown.load_full();
        let stream = begun.into_stream(shown.config.clone()).await?;
        Ok((stream, shown.outdated.clone()))
    }

    /// The machines that have asked for a node of the cluster `former` within the last minute. The listener watches
    /// for them from the first call of this function on.
    pub fn callers_of(&self, former: [u8; 16]) -> Vec<IpAddr> {
        self.former.lock().watch(former, Instant::now())
    }
}

/// The TLS settings for connections to other nodes. Clones share them, and they can be changed.
#[derive(Clone)]
pub struct ClusterClient(Arc<ArcSwap<ClientConfig>>);

impl ClusterClient {
    /// TLS 1.3 only, with the node's own certificate. Trusts only the cluster's CA.
    pub fn new(credentials: &Credentials) -> Result<Self, TlsError> {
        let config = cluster_client(credentials)?;
        Ok(Self(Arc::new(ArcSwap::from_pointee(config))))
    }

    /// Uses `credentials` for new connections.
    pub fn show(&self, credentials: &Credentials) -> Result<(), TlsError> {
        self.0.store(Arc::new(cluster_client(credentials)?));
        Ok(())
    }

    pub fn config(&self) -> Arc<ClientConfig> {
        self.0.load_full()
    }

    /// The node in the certificate that this client presents.
    #[cfg(any(test, feature = "simulation"))]
    pub(crate) fn own_node(&self) -> Option<(NodeId, [u8; 16])> {
        let schemes = [rustls::SignatureScheme::ECDSA_NISTP256_SHA256];
        let own = self
            .config()
            .client_auth_cert_resolver
            .resolve(&[], &schemes)?;
        authority::named_node(own.cert.first()?)
    }

    /// The present settings, for a full handshake as after a restart. A resumed session verifies no certificate.
    #[must_use]
    pub fn without_resumption(&self) -> Self {
        let mut config = ClientConfig::clone(&self.config());
        config.resumption = Resumption::disabled();
        Self(Arc::new(ArcSwap::from_pointee(config)))
    }
}

fn damaged(error: impl std::fmt::Display) -> TlsError {
    TlsError::Damaged(error.to_string())
}

/// TLS 1.3 only. If the client presents a certificate, it must be from the cluster.
fn cluster_server(callers: Callers, credentials: &Credentials) -> Result<ServerConfig, TlsError> {
    let verifier = WebPkiClientVerifier::builder_with_provider(credentials.roots()?, provider());
    let verifier = match callers {
        Callers::NodesAndJoiners => verifier.allow_unauthenticated(),
        Callers::Certified => verifier,
    };
    let verifier = verifier
        .build()
        .map_err(|e| TlsError::Verifier(e.to_string()))?;
    let mut config = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_client_cert_verifier(verifier)
        .with_single_cert(credentials.chain(), key(&credentials.key))?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

fn cluster_client(credentials: &Credentials) -> Result<ClientConfig, TlsError> {
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .with_root_certificates(credentials.roots()?)
        .with_client_auth_cert(credentials.chain(), key(&credentials.key))?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(config)
}

/// For a joining node: trusts any node whose certificate chain leads to a CA with one of these key fingerprints.
pub fn pinned_client(authorities: Vec<[u8; 32]>) -> Result<ClusterClient, TlsError> {
    let config = pinned(authorities)?.with_no_client_auth();
    Ok(speaks_h2(config))
}

/// For remote use of the admin API, with the certificate and key that an operator got.
pub fn person_client(
    authority: [u8; 32],
    certificate: &[u8],
    pkcs8: &[u8],
) -> Result<ClusterClient, TlsError> {
    let chain = vec![CertificateDer::from(certificate.to_vec())];
    let config = pinned(vec![authority])?.with_client_auth_cert(chain, key(pkcs8))?;
    Ok(speaks_h2(config))
}

fn speaks_h2(mut config: ClientConfig) -> ClusterClient {
    config.alpn_protocols = vec![b"h2".to_vec()];
    ClusterClient(Arc::new(ArcSwap::from_pointee(config)))
}

fn pinned(
    authorities: Vec<[u8; 32]>,
) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, TlsError> {
    Ok(ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(&[&TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(accepting(Accepted::NodeBelow(authorities))))
}

/// The certificate that the client of a connection presented.
pub(crate) fn peer_certificate(stream: &server::TlsStream<Counted>) -> Option<&[u8]> {
    Some(stream.get_ref().1.peer_certificates()?.first()?)
}

/// The node in the certificate of a connection's client.
pub(crate) fn peer_node(stream: &server::TlsStream<Counted>) -> Option<(NodeId, [u8; 16])> {
    authority::named_node(peer_certificate(stream)?)
}
