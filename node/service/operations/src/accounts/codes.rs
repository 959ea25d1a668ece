//! The second factor: TOTP codes (RFC 6238).

use std::time::{SystemTime, UNIX_EPOCH};

use totp_rs::{Builder, Secret, Totp};

use crate::Error;

/// Bytes of a secret: 160 bits, as RFC 4226 section 4 recommends.
pub(super) const SECRET_BYTES: usize = 20;

/// A new secret for an authenticator. It takes effect only when the person has entered a first code.
pub struct Enrolment {
    pub secret: Vec<u8>,
    /// The secret in base32, for typing.
    pub text: String,
    /// An `otpauth:` URI, for a QR code.
    pub uri: String,
}

impl Enrolment {
    pub fn new(account: &str, issuer: &str) -> Result<Self, Error> {
        let mut secret = vec![0; SECRET_BYTES];
        getrandom::fill(&mut secret).map_err(Error::broken)?;
        Ok(Self::from_secret(secret, account, issuer))
    }

    /// The enrolment for a secret that exists already.
    pub fn from_secret(secret: Vec<u8>, account: &str, issuer: &str) -> Self {
        let text = Secret::new(secret.clone().into()).to_base32();
        // Account names have no other characters to escape (see `is_account_name`).
        let account = account.replace('+', "%2B").replace('@', "%40");
        let issuer: String = url::form_urlencoded::byte_serialize(issuer.as_bytes()).collect();
        let issuer = issuer.replace('+', "%20");
        let uri = format!("otpauth://totp/{issuer}:{account}?secret={text}&issuer={issuer}");
        Self { secret, text, uri }
    }
}

/// The time step of the code, if that is the current one or the one before or after it.
pub fn code_fits(secret: &[u8], code: &str) -> Option<u64> {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
    fits_at(secret, code, since.as_secs())
}

fn fits_at(secret: &[u8], code: &str, seconds: u64) -> Option<u64> {
    let code: String = code.chars().filter(|c| !c.is_whitespace()).collect();
    if code.len() != 6 || !code.bytes().all(|b| b.is_ascii_digit()) {
        return None;
    }
    totp(secret)?.check(&code, seconds)
}

fn totp(secret: &[u8]) -> Option<Totp> {
    Builder::new()
        .with_secret(Secret::new(secret.into()))
        .build()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// RFC 6238 appendix B, SHA-1, the last six of eight digits.
    #[test]
    fn codes_are_those_of_the_rfc() {
        let secret = b"12345678901234567890";
        for (seconds, code) in [
            (59, "287082"),
            (1_111_111_109, "081804"),
            (1_234_567_890, "005924"),
            (20_000_000_000, "353130"),
        ] {
            assert_eq!(fits_at(secret, code, seconds), Some(seconds / 30));
            // RFC 6238 section 5.2: one step back for the delay of the network and of typing.
            assert_eq!(fits_at(secret, code, seconds + 30), Some(seconds / 30));
            assert_eq!(fits_at(secret, code, seconds + 90), None);
        }
        assert_eq!(fits_at(secret, "287 082", 59), Some(1), "as it is shown");
        for code in ["", "28708", "2870821", "28708a", "ⅡⅧⅦ082"] {
            assert_eq!(fits_at(secret, code, 59), None, "{code}");
        }
        assert_eq!(fits_at(b"short", "287082", 59), None);
    }

    #[test]
    fn an_authenticator_gets_the_account_and_the_issuer() {
        let offered = Enrolment::from_secret(vec![0; 20], "ann+mx@example.org", "Holdfast");
        assert_eq!(
            offered.uri,
            "otpauth://totp/Holdfast:ann%2Bmx%40example.org\
             ?secret=AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA&issuer=Holdfast"
        );
        let drawn = Enrolment::new("ann", "Holdfast").unwrap();
        assert_ne!(
            drawn.secret,
            Enrolment::new("ann", "Holdfast").unwrap().secret
        );
    }
}
