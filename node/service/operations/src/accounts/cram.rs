//! CRAM-MD5 (RFC 2195), only for tokens that fetch mail (RFC 2645), because fetching programs know no other method.
//!
//! The key that verifies a response can also forge one. So the ledger stores no such key for passwords, and a token's
//! key only allows fetching mail.

use hmac::{Hmac, KeyInit, Mac};
use md5::{Digest, Md5};

/// The HMAC key for a token. HMAC hashes keys that are longer than its block (RFC 2104 section 2), as every token is.
pub(super) fn key(secret: &str) -> [u8; 16] {
    Md5::digest(secret).into()
}

/// Whether `digest`, in hexadecimal, is the right answer to the challenge.
pub(super) fn is_right(key: &[u8; 16], challenge: &str, digest: &str) -> bool {
    let digest = data_encoding::HEXLOWER_PERMISSIVE
        .decode(digest.as_bytes())
        .ok();
    let Ok(mac) = Hmac::<Md5>::new_from_slice(key) else {
        return false;
    };
    // `verify_slice` compares in constant time.
    let mac = mac.chain_update(challenge);
    digest.is_some_and(|digest| mac.verify_slice(&digest).is_ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_rfc_2195_is_right() {
        let challenge = "<1896.697170952@postoffice.reston.mci.net>";
        let digest = "b913a602c7eda7a495b4e6e7334d3890";
        assert!(is_right(b"tanstaaftanstaaf", challenge, digest));
        assert!(!is_right(b"tanstaaftanstaag", challenge, digest));
        for wrong in ["", "b9", "xx", &digest[1..], &digest.replace('b', "+")] {
            assert!(!is_right(b"tanstaaftanstaaf", challenge, wrong), "{wrong}");
        }
    }
}
