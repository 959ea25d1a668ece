//! TLS as most senders of mail use it: any certificate will do. No session is resumed, so each is a new sender.

use std::io;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::{Arc, LazyLock};

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::aws_lc_rs::{default_provider, kx_group};
use rustls::{
    ClientConfig, ClientConnection, DigitallySignedStruct, Error, ServerConfig, SignatureScheme,
};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};

use crate::child::run;

static CONFIG: LazyLock<Result<Arc<ClientConfig>, Error>> = LazyLock::new(|| {
    let mut provider = default_provider();
    // As OpenSSL 3.0 does: the client sends a key for the first group, and names the others.
    provider.kx_groups = vec![kx_group::X25519, kx_group::SECP256R1, kx_group::SECP384R1];
    let mut config = ClientConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(&[&rustls::version::TLS13])?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(AnyCertificate))
        .with_no_client_auth();
    config.resumption = Resumption::disabled();
    Ok(Arc::new(config))
});

pub(crate) fn client(server: SocketAddr) -> io::Result<ClientConnection> {
    let connect = |config| ClientConnection::new(config, server.ip().into());
    CONFIG.clone().and_then(connect).map_err(io::Error::other)
}

/// The kind of key that a node makes for itself, and its certificate, as PEM.
pub(crate) fn new_identity() -> io::Result<Vec<u8>> {
    let arguments = "req -x509 -noenc -subj /CN=server.holdfast.test \
                     -newkey ec -pkeyopt ec_paramgen_curve:P-256 -keyout -";
    run(Command::new("openssl").args(arguments.split(' ')))
}

pub(crate) fn server() -> io::Result<Arc<ServerConfig>> {
    let pem = new_identity()?;
    let certificate = CertificateDer::from_pem_slice(&pem).map_err(io::Error::other)?;
    let key = PrivateKeyDer::from_pem_slice(&pem).map_err(io::Error::other)?;
    let mut provider = default_provider();
    // No client is asked to begin again with another group.
    provider.kx_groups = vec![kx_group::X25519];
    let config = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_safe_default_protocol_versions()
        .and_then(|it| {
            it.with_no_client_auth()
                .with_single_cert(vec![certificate], key)
        });
    config.map(Arc::new).map_err(io::Error::other)
}

/// It checks no signature either, so that the client takes little of the CPU that it shares with the servers.
#[derive(Debug)]
struct AnyCertificate;

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        vec![SignatureScheme::ECDSA_NISTP256_SHA256]
    }
}
