//! The public key of a DKIM signature.
//!
//! The resolver of `mail-auth` does not ask name servers in their order. So the node looks the key up itself, and
//! passes it to the library as a cache that always hits.

use std::borrow::Borrow;
use std::hash::Hash;
use std::time::Instant;

use holdfast_mail::auth::dns::Dns;
use holdfast_net::dns::{Resolver, ascii};
use mail_auth::common::parse::TxtRecordParser;
use mail_auth::common::verify::{DomainKey, VerifySignature};
use mail_auth::{DnsError, Error, ResolverCache, Txt, dkim};
use tokio::time::timeout;

use super::TIME_MAX;

/// RFC 8301 section 3.2: signatures with a shorter key are not valid.
const RSA_BITS_MIN: usize = 1024;

/// A key, or why there is none.
pub(super) struct Key(Txt);

impl Key {
    pub(super) async fn look_up(resolver: &Resolver, signature: &dkim::Signature) -> Self {
        let name = ascii(signature.domain_key().trim_end_matches('.'));
        let Ok(Ok(texts)) = timeout(TIME_MAX, Dns::texts(resolver, &name)).await else {
            return Self::unknown();
        };
        let mut keys = texts.iter().map(|text| DomainKey::parse(text.as_bytes()));
        let missing = Error::Dns(DnsError::InvalidRecordType);
        Self(keys.find(Result::is_ok).unwrap_or(Err(missing)).into())
    }

    /// A signature that needs this key has the result `temperror`.
    pub(super) fn unknown() -> Self {
        let why = DnsError::Resolver("no answer".to_owned());
        Self(Txt::Error(Error::Dns(why)))
    }

    pub(super) fn is_short(&self) -> bool {
        // A key that cannot be read has no bits.
        matches!(&self.0, Txt::DomainKey(key) if (1..RSA_BITS_MIN).contains(&key.p.public_key_bits()))
    }
}

impl ResolverCache<Box<str>, Txt> for Key {
    fn get<Q>(&self, _name: &Q) -> Option<Txt>
    where
        Box<str>: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        Some(self.0.clone())
    }

    fn remove<Q>(&self, _name: &Q) -> Option<Txt>
    where
        Box<str>: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        None
    }

    fn insert(&self, _name: Box<str>, _value: Txt, _valid_until: Instant) {}
}
