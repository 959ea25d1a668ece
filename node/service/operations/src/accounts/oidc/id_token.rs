//! Verifies an ID token (OpenID Connect Core 1.0, section 3.1.3.7). A claim that is missing fails like a wrong one.

use holdfast_mail::Timestamp;
use jsonwebtoken::{Algorithm, AlgorithmFamily, DecodingKey, Validation};
use serde_json::Value;

use super::identity::Vendor;
use super::{Failure, Registration, TokenFault};

const KEYS_MAX: usize = 32;

/// The keys that are tried for one token. More than one fits if the token names none.
const TRIED_MAX: usize = 4;

/// The longest member of a key: an RSA modulus of 8192 bits.
const MEMBER_BYTES_MAX: usize = 1400;

/// How far the issuer's clock may be behind ours, and ahead of it.
const BEHIND_SECONDS_MAX: f64 = 60.0;
const AHEAD_SECONDS_MAX: f64 = 300.0;

/// An issuer's public keys for signatures.
pub(super) struct Keys(Vec<Key>);

struct Key {
    id: Option<String>,
    /// `None`: any algorithm for this type of key.
    algorithm: Option<Algorithm>,
    public: DecodingKey,
}

impl Keys {
    /// Skips the keys of other types and uses, as RFC 7517 section 5 asks.
    pub(super) fn read(set: &Value) -> Result<Self, Failure> {
        let all = set["keys"].as_array().into_iter().flatten();
        let keys = Vec::from_iter(all.filter_map(Key::read).take(KEYS_MAX));
        if keys.is_empty() {
            return Err(Failure::setup(
                "the service publishes no usable key for signatures: choose RS256 there",
            ));
        }
        Ok(Self(keys))
    }

    /// The claims of a token that one of the keys has signed. A key or a URL in the token's own header is ignored.
    pub(super) fn verify(&self, token: &str) -> Result<Value, TokenFault> {
        let header = jsonwebtoken::decode_header(token).map_err(|_| TokenFault::Unsigned)?;
        if header.alg.family() == AlgorithmFamily::Hmac {
            return Err(TokenFault::Unsigned);
        }
        // `check` judges all claims, in one place and with a given time.
        let mut only_signature = Validation::new(header.alg);
        only_signature.required_spec_claims.clear();
        only_signature.validate_exp = false;
        only_signature.validate_aud = false;
        let fitting = self.0.iter().filter(|key| {
            key.public.family() == header.alg.family()
                && key.algorithm.is_none_or(|it| it == header.alg)
                && (header.kid.is_none() || header.kid == key.id)
        });
        let verified = fitting.take(TRIED_MAX).find_map(|key| {
            jsonwebtoken::decode::<Value>(token, &key.public, &only_signature).ok()
        });
        verified
            .map(|token| token.claims)
            .ok_or(TokenFault::UnknownKey)
    }
}

impl Key {
    fn read(jwk: &Value) -> Option<Self> {
        let member = |name: &str| jwk[name].as_str().filter(|it| it.len() <= MEMBER_BYTES_MAX);
        if jwk.get("use").is_some_and(|it| it != "sig") {
            return None;
        }
        let public = match member("kty")? {
            "RSA" => DecodingKey::from_rsa_components(member("n")?, member("e")?),
            "EC" => DecodingKey::from_ec_components(member("x")?, member("y")?),
            "OKP" if jwk["crv"] == "Ed25519" => DecodingKey::from_ed_components(member("x")?),
            _ => return None,
        };
        Some(Self {
            id: member("kid").map(str::to_owned),
            algorithm: member("alg")
                .map(str::parse::<Algorithm>)
                .transpose()
                .ok()?,
            public: public.ok()?,
        })
    }
}

/// Whether the token is from this issuer, for this client and this sign-in, and valid now.
pub(super) fn check(
    claims: &Value,
    at: &Registration,
    nonce: &str,
    now: Timestamp,
) -> Result<(), TokenFault> {
    let require = |holds: bool, fault: TokenFault| holds.then_some(()).ok_or(fault);
    // Google may leave out the scheme.
    let is_googles =
        Vendor::at(&at.url) == Vendor::Google && claims["iss"] == "accounts.google.com";
    require(claims["iss"] == at.url || is_googles, TokenFault::Issuer)?;
    require(is_for_client(claims, &at.client_id), TokenFault::Audience)?;
    let now = now.0 as f64 / 1000.0;
    let is_current = claims["exp"]
        .as_f64()
        .is_some_and(|end| now < end + BEHIND_SECONDS_MAX);
    require(is_current, TokenFault::Expired)?;
    let is_past = |time: &Value| {
        time.as_f64()
            .is_some_and(|it| it <= now + AHEAD_SECONDS_MAX)
    };
    require(
        is_past(&claims["iat"]) && claims.get("nbf").is_none_or(is_past),
        TokenFault::Early,
    )?;
    require(claims["nonce"] == nonce, TokenFault::Nonce)
}

/// A token with several audiences must say that it was issued to this client.
fn is_for_client(claims: &Value, client_id: &str) -> bool {
    let audiences = match &claims["aud"] {
        Value::Array(all) => all.as_slice(),
        one => std::slice::from_ref(one),
    };
    let is_holder = claims
        .get("azp")
        .map_or(audiences.len() == 1, |it| it == client_id);
    is_holder && audiences.iter().any(|it| it == client_id)
}
