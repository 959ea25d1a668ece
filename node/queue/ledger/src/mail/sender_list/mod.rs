//! The sender list: the senders and clients that operators have blocked or allowed, for all domains or for one.
//!
//! The entries for one domain, or those for all, are a *scope*. Each scope has a row with its size and with the prefix
//! lengths of its networks. So a look-up needs one read for an empty scope, and a few point reads for any other.

pub(crate) mod apply;
pub(crate) mod queries;

use std::fmt;

use holdfast_mail::readable::{count, some_of};
use holdfast_mail::{Address, Domain, Network, Timestamp};
use holdfast_proto::ledger as proto;

use crate::{KvError, query, row, tables};

/// The entries for one domain, and those for all domains. RemoveDomain deletes a domain's entries in one step.
pub const SENDER_ENTRIES_MAX: u64 = 50_000;

/// The entries that one command adds or removes, so that it does not delay the commands after it.
pub const SENDERS_PER_COMMAND_MAX: usize = 2_000;

/// The senders that an entry of the audit names.
const AUDITED_SENDERS_MAX: usize = 20;

/// Whose mail an entry is about. Its text is a part of the row's key, and no two senders have the same text.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ListedSender {
    /// An envelope sender, as [`Self::of_address`] writes it.
    Address(Address),
    /// The envelope senders in this domain and in its subdomains.
    Domain(Domain),
    /// The clients in this network.
    Network(Network),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SenderEntry {
    pub sender: ListedSender,
    /// The recipients' domain. `None`: all domains.
    pub domain: Option<Domain>,
    /// If not, the sender is blocked.
    pub is_allowed: bool,
    pub added_at: Timestamp,
    pub until: Option<Timestamp>,
}

impl ListedSender {
    /// Ignores case and needless quotes, so that a blocked sender gains nothing by another spelling.
    pub fn of_address(address: &Address) -> Self {
        let Some(domain) = address.domain() else {
            return Self::Address(address.clone());
        };
        let local = address.local().to_ascii_lowercase();
        let spellings = [local.replace(['"', '\\'], ""), local];
        let plain = spellings
            .iter()
            .find_map(|local| Address::from_stored(&format!("{local}@{domain}")).ok());
        Self::Address(plain.unwrap_or_else(|| address.clone()))
    }

    /// Reads the text that `Display` writes, and no other spelling.
    pub fn from_stored(text: &str) -> Option<Self> {
        let sender = if text.contains('@') {
            Self::of_address(&Address::from_stored(text).ok()?)
        } else if let Ok(network) = Network::parse(text) {
            Self::Network(network)
        } else {
            Self::Domain(Domain::from_stored(text).ok()?)
        };
        (sender.to_string() == text).then_some(sender)
    }

    /// The word for this kind of entry, in JSON and in tables.
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Address(_) => "address",
            Self::Domain(_) => "domain",
            Self::Network(_) => "network",
        }
    }
}

impl fmt::Display for ListedSender {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Address(address) => address.fmt(f),
            Self::Domain(domain) => domain.fmt(f),
            Self::Network(network) if Network::from(network.address()) == *network => {
                network.address().fmt(f)
            }
            Self::Network(network) => network.fmt(f),
        }
    }
}

impl SenderEntry {
    fn from_row(key: &[u8], value: &[u8]) -> Result<Option<Self>, KvError> {
        let (domain, text) = tables::owner_and_name(key)?;
        if text.is_empty() {
            return Ok(None);
        }
        let stored: proto::SenderEntryRow = row::decode(key, value)?;
        let sender = ListedSender::from_stored(text);
        Ok(Some(Self {
            sender: sender.ok_or_else(|| row::unreadable(key, "it names no sender"))?,
            domain,
            is_allowed: stored.is_allowed,
            added_at: Timestamp(stored.added_at_ms),
            until: query::time(stored.until_ms),
        }))
    }

    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.until.is_some_and(|until| until <= now)
    }

    /// `example.org`, or `all domains`.
    pub fn scope(&self) -> &str {
        self.domain.as_ref().map_or("all domains", Domain::as_str)
    }
}

/// What the audit says of a change. `verb` is a past participle.
pub(crate) fn sentence(verb: &str, senders: &[String], until_ms: u64) -> String {
    let until = query::time(until_ms).map(|until| format!(" until {}", until.minute()));
    format!(
        "sender list: {} {verb}{}: {}",
        count(senders.len() as u64, "sender"),
        until.unwrap_or_default(),
        some_of(senders, AUDITED_SENDERS_MAX)
    )
}
