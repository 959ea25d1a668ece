//! Verifies a server's certificate: by the system's roots, a given CA, a pinned key or DANE, or not at all.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{
    CryptoProvider, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use rustls_pki_types::{CertificateDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use webpki::RawPublicKeyEntity;

use super::dane::{Dane, END_ENTITY};
use super::reasons::short_key;
use super::{Authorities, Trust, machine_roots, own_authority, server_name};
use crate::authority;

/// Which certificates are accepted.
#[derive(Debug)]
pub(super) enum Accepted {
    /// The certificates of the mail server or web server with this name.
    Server(Trust, String),
    /// The certificates of any node, with a chain to an authority whose key has one of these fingerprints.
    NodeBelow(Vec<[u8; 32]>),
}

#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) accepted: Accepted,
    pub(super) provider: Arc<CryptoProvider>,
    /// A server has sent its certificate.
    pub(super) has_certificate: AtomicBool,
}

/// The certificates that a server has sent.
pub(super) struct Chain<'a> {
    pub(super) end_entity: &'a CertificateDer<'a>,
    pub(super) intermediates: &'a [CertificateDer<'a>],
    pub(super) now: UnixTime,
}

impl Verifier {
    fn check_server(&self, trust: &Trust, host: &str, chain: &Chain<'_>) -> Result<(), Error> {
        match trust {
            Trust::Anyone => Ok(()),
            Trust::Roots => {
                let roots = machine_roots().map_err(|error| Error::General(error.to_string()))?;
                self.check_below(&roots, host, chain)
            }
            Trust::SignedBy(pem) => {
                let authorities =
                    Authorities::parse(pem).map_err(|error| Error::General(error.to_string()))?;
                self.check_below(&authorities.0, host, chain)
            }
            Trust::Key(key) if authority::fingerprint(chain.end_entity).ok() == Some(*key) => {
                Ok(())
            }
            Trust::Key(_) => Err(CertificateError::ApplicationVerificationFailure.into()),
            Trust::Dane(dane) => self.check_dane(dane, chain),
            Trust::All(all) => all
                .iter()
                .try_for_each(|it| self.check_server(it, host, chain)),
        }
    }

    /// RFC 7672 section 3: with DANE-EE, names and dates are not checked.
    fn check_dane(&self, dane: &Dane, chain: &Chain<'_>) -> Result<(), Error> {
        if !dane.is_usable() || dane.has(END_ENTITY, chain.end_entity) {
            return Ok(());
        }
        let algorithms = self.provider.signature_verification_algorithms.all;
        own_authority::check(dane, chain, algorithms).map_err(Error::General)
    }

    fn check_below(
        &self,
        roots: &RootCertStore,
        host: &str,
        chain: &Chain<'_>,
    ) -> Result<(), Error> {
        let certificate = ParsedCertificate::try_from(chain.end_entity)?;
        verify_server_cert_signed_by_trust_anchor(
            &certificate,
            roots,
            chain.intermediates,
            chain.now,
            self.provider.signature_verification_algorithms.all,
        )?;
        let name = server_name(host).map_err(|_| Error::UnsupportedNameType)?;
        verify_server_name(&certificate, &name)
    }

    fn check_node(&self, authorities: &[[u8; 32]], chain: &Chain<'_>) -> Result<(), Error> {
        let not_ours = || Error::InvalidCertificate(CertificateError::UnknownIssuer);
        let is_pinned = |certificate: &&CertificateDer<'_>| {
            authority::fingerprint(certificate).is_ok_and(|it| authorities.contains(&it))
        };
        let ca = chain
            .intermediates
            .iter()
            .find(is_pinned)
            .ok_or_else(not_ours)?;
        let mut roots = RootCertStore::empty();
        roots.add(ca.clone().into_owned())?;
        // Any node of the cluster may answer. The name in its certificate must be a node's.
        let (node, cluster) = authority::named_node(chain.end_entity).ok_or_else(not_ours)?;
        self.check_below(&roots, &authority::node_name(node, cluster), chain)
    }
}

/// The key of a certificate that rustls does not read, such as one of X.509 version 1. Mail servers sign those
/// themselves. The machine's authorities do not vouch for them, but a pinned key or a TLSA record can.
fn key_of_old_certificate<'a>(
    certificate: &'a CertificateDer<'a>,
) -> Option<SubjectPublicKeyInfoDer<'a>> {
    ParsedCertificate::try_from(certificate).err()?;
    let (_, parsed) = x509_parser::parse_x509_certificate(certificate).ok()?;
    Some(parsed.tbs_certificate.subject_pki.raw.into())
}

fn check_key_length(certificate: &[u8]) -> Result<(), Error> {
    short_key(certificate).map_or(Ok(()), |why| Err(Error::General(why)))
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        self.has_certificate.store(true, Ordering::Relaxed);
        let chain = Chain {
            end_entity,
            intermediates,
            now,
        };
        match &self.accepted {
            Accepted::Server(trust, host) => self.check_server(trust, host, &chain)?,
            Accepted::NodeBelow(authorities) => self.check_node(authorities, &chain)?,
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        check_key_length(cert)?;
        let algorithms = &self.provider.signature_verification_algorithms;
        let Some(key) = key_of_old_certificate(cert) else {
            return verify_tls12_signature(message, cert, dss, algorithms);
        };
        let key = RawPublicKeyEntity::try_from(&key).map_err(|_| CertificateError::BadEncoding)?;
        let of_scheme = algorithms.mapping.iter().filter(|it| it.0 == dss.scheme);
        of_scheme
            .flat_map(|(_, possible)| *possible)
            .any(|it| key.verify_signature(*it, message, dss.signature()).is_ok())
            .then(HandshakeSignatureValid::assertion)
            .ok_or_else(|| CertificateError::BadSignature.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        check_key_length(cert)?;
        let algorithms = &self.provider.signature_verification_algorithms;
        match key_of_old_certificate(cert) {
            Some(key) => verify_tls13_signature_with_raw_key(message, &key, dss, algorithms),
            None => verify_tls13_signature(message, cert, dss, algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}
