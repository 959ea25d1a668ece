//! The file that an operator needs for remote access to the admin API: a certificate, its key, and the authority
//! that a node's certificate must come from. The format is PEM, so that other programs can read it too.

use std::fs;
use std::path::Path;

use pem::{EncodeConfig, LineEnding, Pem};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivatePkcs8KeyDer};

use crate::authority;
use crate::tls;
use crate::tls::{ClusterClient, TlsError};

/// An operator's certificate, its key and the cluster's authority. DER.
pub struct OperatorIdentity {
    pub certificate: Vec<u8>,
    /// PKCS #8.
    pub key: Vec<u8>,
    pub authority: Vec<u8>,
}

impl OperatorIdentity {
    /// Reads a file that `holdfast access grant` wrote.
    pub fn read(path: &Path) -> Result<Self, TlsError> {
        let unreadable = |why: String| TlsError::File {
            path: path.display().to_string(),
            why,
        };
        let bytes = fs::read(path).map_err(|e| unreadable(e.to_string()))?;
        Self::parse(&bytes)
            .ok_or_else(|| unreadable("`holdfast access grant` did not write this file".into()))
    }

    fn parse(pem: &[u8]) -> Option<Self> {
        let certificates: Vec<_> = CertificateDer::pem_slice_iter(pem)
            .collect::<Result<_, _>>()
            .ok()?;
        let [certificate, authority] = &certificates[..] else {
            return None;
        };
        let key = PrivatePkcs8KeyDer::from_pem_slice(pem).ok()?;
        Some(Self {
            certificate: certificate.to_vec(),
            key: key.secret_pkcs8_der().to_vec(),
            authority: authority.to_vec(),
        })
    }

    /// The operator's certificate first, then the authority.
    pub fn to_pem(&self) -> String {
        [
            ("CERTIFICATE", &self.certificate),
            ("PRIVATE KEY", &self.key),
            ("CERTIFICATE", &self.authority),
        ]
        .into_iter()
        .map(|(label, der)| block(label, der))
        .collect()
    }

    /// The end of the certificate's validity, in seconds of Unix time.
    pub fn expires(&self) -> Option<i64> {
        authority::expires(&self.certificate).ok()
    }

    /// A client that connects only to nodes of the cluster that issued the certificate.
    pub fn client(&self) -> Result<ClusterClient, TlsError> {
        let authority = authority::fingerprint(&self.authority)
            .map_err(|error| TlsError::Certificate(error.to_string()))?;
        tls::person_client(authority, &self.certificate, &self.key)
    }
}

/// A PEM block (RFC 7468).
pub fn block(label: &str, der: &[u8]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    pem::encode_config(&Pem::new(label, der), config)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_is_read_as_it_was_written_and_anything_else_is_not() {
        let cluster = [1; 16];
        let ca = authority::Authority::create(cluster).unwrap();
        let (key, request) = authority::request().unwrap();
        let life = std::time::Duration::from_secs(60);
        let pass = OperatorIdentity {
            certificate: ca.sign_person(&request, "ann", cluster, life).unwrap(),
            key,
            authority: ca.certificate,
        };
        let text = pass.to_pem();
        let read = OperatorIdentity::parse(text.as_bytes()).unwrap();
        assert_eq!(read.to_pem(), text);
        assert_eq!(read.key, pass.key);
        assert!(read.client().is_ok() && read.expires().is_some());

        let (half, _) = text.split_at(text.len() / 2);
        assert!(OperatorIdentity::parse(half.as_bytes()).is_none());
        assert!(OperatorIdentity::parse(b"").is_none());
    }
}
