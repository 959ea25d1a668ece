//! Inboxes: a person reads the mail of one mailbox and its aliases while it is queued.
//!
//! An account makes a key for the mailbox, and hands out its code. The first browser that uses the code is signed in
//! until the key expires or is revoked. The state has only the hash of a code.

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::time::Duration;

use holdfast_mail::Timestamp;
use holdfast_proto::ledger as proto;

use crate::Undecodable;
use crate::wire::exactly;

/// Inboxes of one domain. One command reads or removes them all.
pub const INBOXES_MAX: usize = 10_000;

/// Keys that one command adds.
pub const NEW_KEYS_MAX: usize = 200;

/// Keys of one inbox. For one more, the oldest unused key goes, or else the oldest.
pub const KEYS_MAX: usize = 10;

pub const ALIASES_MAX: usize = 100;

/// Aliases of all inboxes of a domain.
pub const ALL_ALIASES_MAX: u64 = 50_000;

/// Octets of a new name (RFC 5321 section 4.5.3.1.1).
pub const NAME_OCTETS_MAX: usize = 64;

/// The longest life of a key.
pub const KEY_TIME_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// Whether a domain's people may read its mail.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Reading {
    #[default]
    Off,
    On,
    /// By the domain's plan.
    Forbidden,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Inbox {
    /// A local part, in lower case. So are the aliases.
    pub name: String,
    pub aliases: Vec<String>,
    /// The oldest first. Some may have ended.
    pub keys: Vec<Key>,
    /// The sub-addresses of its names that other inboxes have as aliases. Read when first needed.
    pub(crate) given_away: OnceLock<BTreeSet<String>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    pub hash: [u8; 32],
    /// Who made it. The person writes within the limits of this account.
    pub account: String,
    pub made_at: Timestamp,
    pub expires_at: Timestamp,
    pub used_at: Option<Timestamp>,
}

impl Inbox {
    /// One without keys.
    #[must_use]
    pub fn new(name: &str, aliases: Vec<String>) -> Self {
        Self {
            name: name.to_owned(),
            aliases,
            keys: Vec::new(),
            given_away: OnceLock::new(),
        }
    }

    pub(crate) fn from_row(name: &str, row: proto::InboxRow) -> Result<Self, Undecodable> {
        let keys = row
            .keys
            .iter()
            .map(Key::from_row)
            .collect::<Result<_, _>>()?;
        Ok(Self {
            keys,
            ..Self::new(name, row.aliases)
        })
    }

    #[must_use]
    pub fn key(&self, hash: &[u8; 32]) -> Option<&Key> {
        self.keys.iter().find(|key| key.hash == *hash)
    }

    /// The mailbox and its aliases.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.name)
            .chain(&self.aliases)
            .map(String::as_str)
    }
}

impl Key {
    pub(crate) fn from_row(row: &proto::InboxKey) -> Result<Self, Undecodable> {
        Ok(Self {
            hash: exactly("key hash", &row.hash)?,
            account: row.account.clone(),
            made_at: Timestamp(row.made_at_ms),
            expires_at: Timestamp(row.expires_at_ms),
            used_at: (row.used_at_ms > 0).then_some(Timestamp(row.used_at_ms)),
        })
    }
}

/// Whether an inbox or an alias can have this name. It is written into headers without quotes.
#[must_use]
pub fn is_name(name: &str) -> bool {
    let address = holdfast_mail::Address::parse(&format!("{name}@a.example"), true);
    address.is_ok_and(|it| it.local() == name)
        && !name.contains(['"', '*'])
        && name == name.to_lowercase()
}
