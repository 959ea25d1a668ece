//! The parameter `state`, which carries a sign-in from the node that begins it to the node that finishes it.
//!
//! Its key derives from the cluster's secret, the domain, and a secret in the browser's cookie. So it opens in no other
//! browser, and at no other domain's redirect URI. The PKCE verifier and the nonce derive from key and state.

use std::time::Duration;

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use holdfast_mail::{Domain, Timestamp};
use oauth2::PkceCodeVerifier;

use super::{Failure, Registration};

/// How long a person may take at the issuer.
pub const SIGN_IN_TIME: Duration = Duration::from_secs(10 * 60);

const SECRET_BYTES: usize = 32;

/// A sign-in that this browser has begun.
pub struct Pending {
    pub intent: String,
    pub begun_at: Timestamp,
    registration: [u8; 32],
    seed: [u8; 32],
}

pub(super) struct StateKey([u8; 32]);

/// The value for the browser's cookie. An existing one stays, because another tab may have begun a sign-in with it.
pub fn browser_secret(cookie: Option<&str>) -> Result<String, Failure> {
    if let Some(known) = cookie.filter(|it| is_secret(it)) {
        return Ok(known.to_owned());
    }
    let mut secret = [0; SECRET_BYTES];
    getrandom::fill(&mut secret).map_err(Failure::internal)?;
    Ok(URL_SAFE_NO_PAD.encode(secret))
}

fn is_secret(cookie: &str) -> bool {
    URL_SAFE_NO_PAD
        .decode(cookie)
        .is_ok_and(|it| it.len() == SECRET_BYTES)
}

impl StateKey {
    pub(super) fn new(
        ca_key: &[u8],
        domain: Option<&Domain>,
        browser: &str,
    ) -> Result<Self, Failure> {
        if !is_secret(browser) {
            return Err(Failure::ForeignState);
        }
        let domain = domain.map_or("", Domain::as_str);
        let parts = [ca_key, domain.as_bytes(), browser.as_bytes()];
        Ok(Self(derive("holdfast 2027 sign-in state", &parts)))
    }

    pub(super) fn seal(
        &self,
        at: &Registration,
        intent: &str,
        now: Timestamp,
    ) -> Result<(String, Pending), Failure> {
        let mut text = [&now.0.to_be_bytes()[..], &digest(at)[..], intent.as_bytes()].concat();
        let cipher = RandomizedNonceKey::new(&AES_256_GCM, &self.0).map_err(Failure::internal)?;
        let nonce = cipher
            .seal_in_place_append_tag(Aad::empty(), &mut text)
            .map_err(Failure::internal)?;
        let nonce: &[u8; NONCE_LEN] = nonce.as_ref();
        let state = URL_SAFE_NO_PAD.encode([&nonce[..], &text[..]].concat());
        let pending = self.open(&state, now)?;
        Ok((state, pending))
    }

    pub(super) fn open(&self, state: &str, now: Timestamp) -> Result<Pending, Failure> {
        let pending = self.decrypt(state).ok_or(Failure::ForeignState)?;
        if now.since(pending.begun_at) >= SIGN_IN_TIME {
            return Err(Failure::Late);
        }
        Ok(pending)
    }

    fn decrypt(&self, state: &str) -> Option<Pending> {
        let mut sealed = URL_SAFE_NO_PAD.decode(state).ok()?;
        let seed = derive("holdfast 2027 sign-in seed", &[&self.0[..], &sealed[..]]);
        let (nonce, text) = sealed.split_first_chunk_mut::<NONCE_LEN>()?;
        let cipher = RandomizedNonceKey::new(&AES_256_GCM, &self.0).ok()?;
        let text = cipher
            .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), text)
            .ok()?;
        let (begun_at, text) = text.split_first_chunk::<8>()?;
        let (registration, intent) = text.split_first_chunk::<32>()?;
        Some(Pending {
            intent: String::from_utf8(intent.to_vec()).ok()?,
            begun_at: Timestamp(u64::from_be_bytes(*begun_at)),
            registration: *registration,
            seed,
        })
    }
}

impl Pending {
    pub(super) fn is_for(&self, at: &Registration) -> bool {
        self.registration == digest(at)
    }

    pub(super) fn verifier(&self) -> PkceCodeVerifier {
        let verifier = blake3::derive_key("holdfast 2027 sign-in verifier", &self.seed);
        PkceCodeVerifier::new(URL_SAFE_NO_PAD.encode(verifier))
    }

    pub(super) fn nonce(&self) -> String {
        URL_SAFE_NO_PAD.encode(blake3::derive_key(
            "holdfast 2027 sign-in nonce",
            &self.seed,
        ))
    }
}

/// Leaves out the client secret, which may be renewed during a sign-in.
fn digest(at: &Registration) -> [u8; 32] {
    let parts = [
        at.domain.as_ref().map_or("", Domain::as_str).as_bytes(),
        at.id.as_slice(),
        at.url.as_bytes(),
        at.client_id.as_bytes(),
        at.redirect_uri.as_bytes(),
    ];
    derive("holdfast 2027 sign-in registration", &parts)
}

fn derive(purpose: &str, parts: &[&[u8]]) -> [u8; 32] {
    let mut hasher = blake3::Hasher::new_derive_key(purpose);
    for part in parts {
        hasher.update(&(part.len() as u64).to_be_bytes());
        hasher.update(part);
    }
    *hasher.finalize().as_bytes()
}
