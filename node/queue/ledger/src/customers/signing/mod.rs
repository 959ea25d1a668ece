//! A domain's keys for DKIM. A key waits until the DNS has it, then signs, and is retired by the next one.

pub(crate) mod apply;
pub(crate) mod queries;

use std::time::Duration;

use holdfast_mail::{Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::query::time;

/// How long the DNS must have a key before it replaces another. Other name servers of the zone, and caches, need time.
pub const SPREAD_TIME: Duration = Duration::from_secs(3600);

/// How long signed mail may be on its way. The record of a retired key is needed for so long.
pub const IN_TRANSIT_TIME: Duration = Duration::from_secs(30 * 24 * 3600);

/// Retired keys that are remembered.
pub const RETIRED_MAX: usize = 5;

/// Bytes of a public or a private key.
pub(crate) const KEY_BYTES_MAX: usize = 4096;

/// The public part of a key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    pub selector: String,
    /// The tag `p` of its DNS record.
    pub public_key: String,
    pub made_at: Timestamp,
    /// Since when the DNS has it. This is not kept up to date once the key signs.
    pub published_at: Option<Timestamp>,
    /// From when the record of a retired key is not needed any more.
    pub needed_until: Option<Timestamp>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Keys {
    pub active: Option<Key>,
    pub waiting: Option<Key>,
    /// The newest first.
    pub retired: Vec<Key>,
}

/// The key that signs. It has no `Debug`, so that it gets into no log.
pub struct PrivateKey {
    pub selector: String,
    pub pkcs8: Vec<u8>,
}

/// An entry in the list of all keys that wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitingKey {
    pub domain: Domain,
    pub selector: String,
    pub made_at: Timestamp,
}

impl Keys {
    pub(crate) fn from_row(row: &proto::SigningRow) -> Self {
        let key = |row: &proto::SigningKeyRow| Key {
            selector: row.selector.clone(),
            public_key: row.public_key.clone(),
            made_at: Timestamp(row.made_at_ms),
            published_at: time(row.published_at_ms),
            needed_until: time(row.retired_at_ms).map(|at| at.plus(IN_TRANSIT_TIME)),
        };
        Self {
            active: row.active.as_ref().map(key),
            waiting: row.waiting.as_ref().map(key),
            retired: row.retired.iter().map(key).collect(),
        }
    }

    /// From when the waiting key may sign. A first key replaces no working one, and may sign at once.
    pub fn ready_at(&self) -> Option<Timestamp> {
        let published_at = self.waiting.as_ref()?.published_at?;
        Some(match self.active {
            Some(_) => published_at.plus(SPREAD_TIME),
            None => published_at,
        })
    }
}

/// One label of a DNS name.
pub(crate) fn is_selector(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    (1..=63).contains(&text.len()) && text.bytes().all(is_allowed)
}
