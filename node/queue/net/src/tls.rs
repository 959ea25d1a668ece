//! TLS with other mail servers and with the web. `tls/cluster.rs` has the mutual TLS between nodes.

mod cluster;
mod dane;
mod former_callers;
mod key_exchange;
mod own_authority;
mod reasons;
mod verifier;

use std::fs::File;
use std::io::{self, BufReader};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use holdfast_system::last_copy::REPLACE;
use rustls::client::danger::ServerCertVerifier as _;
use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, UnixTime};
use tokio_rustls::{TlsConnector, client, server};

use crate::TcpConnection;
use crate::{authority, dns};
pub use cluster::{ClusterClient, ClusterServer, Credentials, person_client, pinned_client};
pub(crate) use cluster::{peer_certificate, peer_node};
pub use dane::{Dane, Tlsa};
use key_exchange::PublicAcceptor;
use verifier::{Accepted, Verifier};

/// The TLS settings of the SMTP listener, for STARTTLS.
#[derive(Clone)]
pub struct SmtpServer(PublicAcceptor);

/// The TLS settings of the portal's listener.
#[derive(Clone)]
pub struct WebServer {
    acceptor: PublicAcceptor,
    expires: Option<i64>,
}

#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("{0}")]
    Rustls(#[from] rustls::Error),
    #[error("{0}")]
    Verifier(String),
    #[error("cannot read {path}: {why}")]
    File { path: String, why: String },
    #[error("cannot make or read a certificate: {0}")]
    Certificate(String),
    #[error(
        "this node's certificate in the folder `identity` of its data directory is damaged: {0}. \
         The mail is not affected. If you have a copy of that folder, restore it. {REPLACE}"
    )]
    Damaged(String),
}

pub(crate) fn provider() -> Arc<CryptoProvider> {
    Arc::new(aws_lc_rs::default_provider())
}

fn key(pkcs8: &[u8]) -> PrivateKeyDer<'static> {
    PrivatePkcs8KeyDer::from(pkcs8.to_vec()).into()
}

fn accepting(accepted: Accepted) -> Arc<Verifier> {
    Arc::new(Verifier {
        accepted,
        provider: provider(),
        has_certificate: AtomicBool::new(false),
    })
}

/// A certificate with its chain and its key.
pub struct Identity {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
}

/// The output leaves the private key out.
impl std::fmt::Debug for Identity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identity").finish_non_exhaustive()
    }
}

impl Identity {
    /// The certificates in DER, the leaf first.
    pub fn chain(&self) -> impl Iterator<Item = &[u8]> {
        self.chain.iter().map(|it| &it[..])
    }

    /// Reads PEM files.
    pub fn read(cert: &Path, pkey: &Path) -> Result<Self, TlsError> {
        let unreadable = |path: &Path, why: &dyn std::fmt::Display| TlsError::File {
            path: path.display().to_string(),
            why: why.to_string(),
        };
        let open = |path: &Path| {
            File::open(path)
                .map(BufReader::new)
                .map_err(|e| unreadable(path, &e))
        };
        let chain: Vec<CertificateDer<'static>> = CertificateDer::pem_reader_iter(open(cert)?)
            .collect::<Result<_, _>>()
            .map_err(|e| unreadable(cert, &e))?;
        if chain.is_empty() {
            return Err(unreadable(cert, &"there is no certificate in it"));
        }
        let key = PrivateKeyDer::from_pem_reader(open(pkey)?).map_err(|e| unreadable(pkey, &e))?;
        Ok(Self { chain, key })
    }

    /// Reads the texts of PEM files.
    pub fn parse(chain: &str, key: &str) -> Result<Self, TlsError> {
        let unreadable = |error: rustls_pki_types::pem::Error| {
            TlsError::Certificate(format!("it is not PEM: {error}"))
        };
        let chain: Vec<_> = CertificateDer::pem_slice_iter(chain.as_bytes())
            .collect::<Result<_, _>>()
            .map_err(unreadable)?;
        if chain.is_empty() {
            return Err(TlsError::Certificate("it contains no certificate".into()));
        }
        let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(unreadable)?;
        Ok(Self { chain, key })
    }

    /// Makes a new self-signed certificate. Most senders encrypt without checking names, so it protects against
    /// eavesdropping. A sender that checks names, and a browser, need a real certificate.
    pub fn self_signed(name: &str) -> Result<Self, TlsError> {
        let make = || {
            let pair = authority::new_key()?;
            let certificate =
                rcgen::CertificateParams::new([name.to_owned()])?.self_signed(&pair)?;
            Ok(Self {
                chain: vec![certificate.der().clone()],
                key: key(&pair.serialize_der()),
            })
        };
        make().map_err(|e: rcgen::Error| TlsError::Certificate(e.to_string()))
    }

    /// The earliest expiry of any certificate in the chain, in seconds of Unix time.
    pub fn expires(&self) -> Option<i64> {
        let ends = self.chain().filter_map(|it| authority::expires(it).ok());
        ends.min()
    }

    /// When the leaf certificate expires, in seconds of Unix time. Certificates above it may expire earlier, but
    /// only old clients check that.
    pub fn ends(&self) -> Option<i64> {
        authority::expires(self.chain.first()?).ok()
    }

    /// The fingerprint of the public key.
    pub fn key(&self) -> Option<[u8; 32]> {
        authority::fingerprint(self.chain.first()?).ok()
    }
}

pub fn smtp_server(identity: Identity) -> Result<SmtpServer, TlsError> {
    PublicAcceptor::new(identity, &[]).map(SmtpServer)
}

pub fn web_server(identity: Identity) -> Result<WebServer, TlsError> {
    Ok(WebServer {
        expires: identity.expires(),
        acceptor: PublicAcceptor::new(identity, &[b"http/1.1"])?,
    })
}

impl WebServer {
    /// When the certificate expires, in seconds of Unix time.
    pub fn expires(&self) -> Option<i64> {
        self.expires
    }

    pub async fn accept(
        &self,
        stream: TcpConnection,
    ) -> io::Result<server::TlsStream<TcpConnection>> {
        self.acceptor.accept(stream).await
    }
}

impl SmtpServer {
    pub async fn accept(
        &self,
        stream: TcpConnection,
    ) -> io::Result<server::TlsStream<TcpConnection>> {
        self.0.accept(stream).await
    }
}

/// Which certificates of a primary are accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trust {
    /// Any certificate (RFC 7435): encryption without authentication still protects against eavesdropping.
    Anyone,
    /// A certificate that is valid for the host's name, from an authority that this machine trusts.
    Roots,
    /// A certificate that is valid for the host's name, from an authority in this PEM text.
    SignedBy(String),
    /// Any certificate whose public key has this fingerprint.
    Key([u8; 32]),
    Dane(Dane),
    /// A certificate that each of these accepts.
    All(Vec<Self>),
}

impl Trust {
    /// Whether a client would accept this chain of certificates (DER) from `host` now.
    pub fn accepts(self, host: &str, chain: &[impl AsRef<[u8]>]) -> bool {
        let chain: Vec<_> = chain
            .iter()
            .map(|it| CertificateDer::from(it.as_ref()))
            .collect();
        let (Some((own, above)), Ok(name)) = (chain.split_first(), server_name(host)) else {
            return false;
        };
        let verifier = accepting(Accepted::Server(self, host.to_owned()));
        let now = UnixTime::now();
        verifier
            .verify_server_cert(own, above, &name, &[], now)
            .is_ok()
    }

    /// The name for SNI, if it is not the host's (RFC 7672 section 8.1).
    fn indicated_name(&self) -> Option<&str> {
        match self {
            Self::Dane(dane) => dane.names.first().map(String::as_str),
            Self::All(all) => all.iter().find_map(Self::indicated_name),
            Self::Anyone | Self::Roots | Self::SignedBy(_) | Self::Key(_) => None,
        }
    }
}

/// Whether a certificate (DER) has the name `host`, or a wildcard for it.
pub fn has_name(certificate: &[u8], host: &str) -> bool {
    let der = CertificateDer::from(certificate);
    let (Ok(parsed), Ok(name)) = (ParsedCertificate::try_from(&der), server_name(host)) else {
        return false;
    };
    verify_server_name(&parsed, &name).is_ok()
}

/// Whether a handshake failed because the server does not speak TLS there.
pub fn is_other_protocol(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|it| it.downcast_ref());
    matches!(cause, Some(rustls::Error::InvalidMessage(_)))
}

/// Does the TLS handshake on a connection to a primary.
pub async fn client(
    stream: TcpConnection,
    name: &str,
    trust: Trust,
) -> io::Result<client::TlsStream<TcpConnection>> {
    client_as(None, stream, name, trust).await
}

/// Does what [`client()`] does, and presents the certificate of `identity` if the primary asks for one.
pub fn client_as<'a>(
    identity: Option<&'a Identity>,
    stream: TcpConnection,
    name: &'a str,
    trust: Trust,
) -> BoxFuture<'a, io::Result<client::TlsStream<TcpConnection>>> {
    Box::pin(async move {
        let indicated = server_name(trust.indicated_name().unwrap_or(name))?;
        let verifier = accepting(Accepted::Server(trust, name.to_owned()));
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(io::Error::other)?
            .dangerous()
            .with_custom_certificate_verifier(verifier.clone());
        let config = match identity {
            Some(own) => {
                // `with_client_auth_cert` would read the certificate, and refuse one of X.509 version 1.
                let key = provider()
                    .key_provider
                    .load_private_key(own.key.clone_key())
                    .map_err(io::Error::other)?;
                config.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(
                    CertifiedKey::new(own.chain.clone(), key),
                )))
            }
            None => config.with_no_client_auth(),
        };
        TlsConnector::from(Arc::new(config))
            .connect(indicated, stream)
            .await
            .map_err(|error| {
                reasons::explained(error, verifier.has_certificate.load(Ordering::Relaxed))
            })
    })
}

/// An address or a host name, which may have international letters.
fn server_name(host: &str) -> io::Result<ServerName<'static>> {
    let name = ServerName::try_from(dns::ascii(host));
    name.map_err(|e| io::Error::new(io::ErrorKind::InvalidInput, e))
}

/// The authorities that a server's certificate may come from.
#[derive(Clone)]
pub struct Authorities(Arc<RootCertStore>);

impl Authorities {
    /// The authorities that this machine trusts.
    ///
    /// # Errors
    /// The machine trusts none.
    pub fn of_machine() -> io::Result<Self> {
        machine_roots().map(Self)
    }

    /// Only the authorities in the text of a PEM file.
    pub fn parse(pem: &str) -> Result<Self, TlsError> {
        let mut roots = RootCertStore::empty();
        for certificate in CertificateDer::pem_slice_iter(pem.as_bytes()) {
            let certificate = certificate
                .map_err(|error| TlsError::Certificate(format!("it is not PEM: {error}")))?;
            roots.add(certificate)?;
        }
        if roots.is_empty() {
            return Err(TlsError::Certificate("it contains no certificate".into()));
        }
        Ok(Self(Arc::new(roots)))
    }
}

/// Connects as a client to a server. Its certificate must be from one of `authorities` and valid for `name`, a host
/// name or an address.
pub async fn client_of(
    stream: TcpConnection,
    name: &str,
    authorities: &Authorities,
) -> io::Result<client::TlsStream<TcpConnection>> {
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .with_root_certificates(authorities.0.clone())
        .with_no_client_auth();
    let connector = TlsConnector::from(Arc::new(config));
    connector.connect(server_name(name)?, stream).await
}

/// The authorities that the machine trusts (in `/etc/ssl/certs`, or where `SSL_CERT_FILE` points). They are read
/// once, because system updates change them, and restart the programs that use them.
fn machine_roots() -> io::Result<Arc<RootCertStore>> {
    static ROOTS: OnceLock<Arc<RootCertStore>> = OnceLock::new();
    let roots = ROOTS.get_or_init(|| {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        Arc::new(roots)
    });
    if roots.is_empty() {
        let text = "this machine trusts no certificate authority; install ca-certificates";
        return Err(io::Error::new(io::ErrorKind::NotFound, text));
    }
    Ok(roots.clone())
}

#[cfg(test)]
mod tests;
