//! Says why a handshake with a server has failed, where the words of rustls would mislead.

use std::io;

use rustls::{AlertDescription, Error, PeerIncompatible};
use x509_parser::public_key::PublicKey;

/// rustls verifies no signature of a shorter RSA key.
const RSA_BITS_MIN: usize = 2048;

/// `has_certificate`: the server had sent its certificate, so both sides had agreed on a cipher.
pub(super) fn explained(error: io::Error, has_certificate: bool) -> io::Error {
    let refused = || {
        format!(
            "the server ended the handshake; it may want a client certificate that it trusts ({error})"
        )
    };
    let text = match error.get_ref().and_then(|it| it.downcast_ref::<Error>()) {
        Some(Error::General(text)) => text.clone(),
        Some(
            cause @ (Error::AlertReceived(
                AlertDescription::HandshakeFailure
                | AlertDescription::InsufficientSecurity
                | AlertDescription::ProtocolVersion,
            )
            | Error::PeerIncompatible(PeerIncompatible::ServerDoesNotSupportTls12Or13)),
        ) if !has_certificate => format!(
            "the server and this node have no cipher or version of TLS in common. This node needs TLS 1.3, or TLS 1.2 \
             with ECDHE and AES-GCM or ChaCha20 ({cause})"
        ),
        Some(Error::AlertReceived(
            AlertDescription::HandshakeFailure
            | AlertDescription::BadCertificate
            | AlertDescription::UnknownCA,
        )) if has_certificate => refused(),
        None if has_certificate && error.kind() == io::ErrorKind::UnexpectedEof => refused(),
        _ => return error,
    };
    io::Error::new(error.kind(), text)
}

/// The reason for a refusal, if the key of the certificate is too short. rustls calls the signatures of such a key bad.
pub(super) fn short_key(certificate: &[u8]) -> Option<String> {
    let (_, certificate) = x509_parser::parse_x509_certificate(certificate).ok()?;
    let PublicKey::RSA(key) = certificate.public_key().parsed().ok()? else {
        return None;
    };
    let bits = 8 * key.modulus.iter().skip_while(|byte| **byte == 0).count();
    (bits < RSA_BITS_MIN).then(|| {
        format!("a certificate of the server has an RSA key of {bits} bits, and this node needs {RSA_BITS_MIN}")
    })
}
