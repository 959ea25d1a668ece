//! Messages that are signed before the load begins (RFC 6376).

use std::io;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use mail_auth::crypto::{RsaKey, Sha256};
use mail_auth::dkim::DkimSigner;
use mail_auth::headers::HeaderWriter;
use rustls_pki_types::PrivateKeyDer;
use rustls_pki_types::pem::PemObject;

use crate::child::run;
use crate::{MESSAGE_BYTES, session};

pub(crate) struct Signed {
    pub(crate) sender: String,
    /// The message with its final dot.
    pub(crate) data: String,
}

/// Signs `count` messages. Each comes from a domain of its own, so that its DNS records are in no cache. Returns the
/// record for the key too.
pub(crate) fn messages(count: usize) -> io::Result<(Vec<Signed>, String)> {
    let (key, public) = new_key()?;
    let record = format!("v=DKIM1; k=rsa; p={}", BASE64.encode(public));
    let sign = |number: usize| -> io::Result<Signed> {
        let domain = format!("sender{number}.example");
        let sender = format!("ann@{domain}");
        let message = session::message(
            &format!("From: <{sender}>\r\nSubject: load\r\n"),
            MESSAGE_BYTES,
        );
        let key = RsaKey::<Sha256>::from_key_der(key.clone_key()).map_err(failed)?;
        let signer = DkimSigner::from_key(key)
            .domain(domain)
            .selector("s1")
            .headers(["From", "Subject"]);
        let signature = signer.sign(message.as_bytes()).map_err(failed)?;
        let data = signature.to_header() + &message + ".\r\n";
        Ok(Signed { sender, data })
    };
    let messages: io::Result<Vec<Signed>> = (0..count).map(sign).collect();
    Ok((messages?, record))
}

/// A key of the usual length, and its public part in the form that OpenDKIM reads.
fn new_key() -> io::Result<(PrivateKeyDer<'static>, Vec<u8>)> {
    let file = tempfile::NamedTempFile::new()?;
    let openssl = |arguments: &str| {
        run(Command::new("openssl")
            .args(arguments.split(' '))
            .arg(file.path()))
    };
    openssl("genpkey -algorithm RSA -pkeyopt rsa_keygen_bits:2048 -out")?;
    let public = openssl("pkey -pubout -outform DER -in")?;
    let secret = PrivateKeyDer::from_pem_file(file.path()).map_err(io::Error::other)?;
    Ok((secret, public))
}

fn failed(error: mail_auth::Error) -> io::Error {
    io::Error::other(format!("no message could be signed: {error}"))
}
