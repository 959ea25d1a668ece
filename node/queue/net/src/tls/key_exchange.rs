//! Accepts TLS from any client, with a key exchange that needs no second hello.
//!
//! A client sends a key share for the first group in its list. rustls ignores that, and prefers P-384 to X25519 and
//! P-256. Most clients would then have to send their hello again, which costs a round trip. So P-384 is offered only
//! to a client that lists it before these two. The post-quantum key exchange is preferred for every client that has it.

use std::io;
use std::sync::Arc;

use rustls::crypto::{CryptoProvider, aws_lc_rs};
use rustls::server::Acceptor;
use rustls::{NamedGroup, ServerConfig};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_rustls::LazyConfigAcceptor;
use tokio_rustls::server::TlsStream;

use super::{Identity, TlsError};

#[derive(Clone)]
pub(super) struct PublicAcceptor {
    with_p384: Arc<ServerConfig>,
    without_p384: Arc<ServerConfig>,
}

impl PublicAcceptor {
    /// TLS 1.2 and 1.3. Without TLS 1.2, old senders would use plain text, which is worse.
    pub(super) fn new(identity: Identity, alpn: &[&[u8]]) -> Result<Self, TlsError> {
        let builder = |provider: CryptoProvider| {
            ServerConfig::builder_with_provider(Arc::new(provider))
                .with_safe_default_protocol_versions()
                .map(|builder| builder.with_no_client_auth())
        };
        let mut provider = aws_lc_rs::default_provider();
        let mut with_p384 =
            builder(provider.clone())?.with_single_cert(identity.chain, identity.key)?;
        with_p384.alpn_protocols = alpn.iter().map(|name| name.to_vec()).collect();
        (provider.kx_groups).retain(|group| group.name() != NamedGroup::secp384r1);
        let mut without_p384 =
            builder(provider)?.with_cert_resolver(with_p384.cert_resolver.clone());
        without_p384.alpn_protocols = with_p384.alpn_protocols.clone();
        without_p384.session_storage = with_p384.session_storage.clone();
        Ok(Self {
            with_p384: Arc::new(with_p384),
            without_p384: Arc::new(without_p384),
        })
    }

    pub(super) async fn accept<S: AsyncRead + AsyncWrite + Unpin>(
        &self,
        stream: S,
    ) -> io::Result<TlsStream<S>> {
        let handshake = {
            let begun = LazyConfigAcceptor::new(Acceptor::default(), stream).await;
            let begun = begun.map_err(explain_end)?;
            let config = if prefers_p384(begun.client_hello().named_groups().unwrap_or_default()) {
                &self.with_p384
            } else {
                &self.without_p384
            };
            begun.into_stream(config.clone())
        };
        handshake.await
    }
}

fn prefers_p384(groups: &[NamedGroup]) -> bool {
    let mut before_cheaper_ones =
        (groups.iter()).take_while(|it| !matches!(it, NamedGroup::X25519 | NamedGroup::secp256r1));
    before_cheaper_ones.any(|it| *it == NamedGroup::secp384r1)
}

fn explain_end(error: io::Error) -> io::Error {
    match error.kind() {
        kind @ io::ErrorKind::UnexpectedEof => {
            io::Error::new(kind, "the client left before its TLS handshake")
        }
        _ => error,
    }
}
