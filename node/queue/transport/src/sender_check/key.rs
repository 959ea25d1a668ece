//! The public key of a DKIM signature.
//!
//! The resolver of `mail-auth` does not ask name servers in their order. So the node looks the key up itself, and
//! passes it to the library as a cache that always hits.

use std::borrow::Borrow;
use std::hash::Hash;
use std::time::Instant;

use holdfast_mail::auth::dns::Dns;
use holdfast_net::dns::{Resolver, ascii};
use mail_auth::dkim::{self, DomainKey, VerifySignature};
use mail_auth::dns::{DnsCache, NoCache, ResolverCache, TxtRecord, TxtRecordParser};
use mail_auth::{DnsError, Error};
use tokio::time::timeout;

use super::TIME_MAX;

/// A key, or why there is none.
pub(super) struct Key(TxtRecord);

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
        Self(TxtRecord::Error(Error::Dns(why)))
    }
}

impl DnsCache for Key {
    type Txt = Self;
    type Mx = NoCache;
    type Ipv4 = NoCache;
    type Ipv6 = NoCache;
    type Ptr = NoCache;

    fn txt(&self) -> Option<&Self> {
        Some(self)
    }

    fn mx(&self) -> Option<&NoCache> {
        None
    }

    fn ipv4(&self) -> Option<&NoCache> {
        None
    }

    fn ipv6(&self) -> Option<&NoCache> {
        None
    }

    fn ptr(&self) -> Option<&NoCache> {
        None
    }
}

impl ResolverCache<Box<str>, TxtRecord> for Key {
    fn get<Q>(&self, _name: &Q) -> Option<TxtRecord>
    where
        Box<str>: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        Some(self.0.clone())
    }

    fn remove<Q>(&self, _name: &Q) -> Option<TxtRecord>
    where
        Box<str>: Borrow<Q>,
        Q: Hash + Eq + ?Sized,
    {
        None
    }

    fn insert(&self, _name: Box<str>, _value: TxtRecord, _valid_until: Instant) {}
}
