//! A domain's people. Each has an *inbox*: the person reads the mail of one mailbox and its aliases, and answers it.
//!
//! An account makes a key for the mailbox, and hands out its code. The first browser that uses the code is signed in
//! until the key expires or is revoked. The state has only the hash of a code.

mod addresses;
pub(crate) mod apply;
pub(crate) mod binding;
pub(crate) mod confirmation;
pub(crate) mod entry;
pub(crate) mod guesses;
pub(crate) mod keys;
pub(crate) mod leavers;
pub(crate) mod link_state;
mod private_addresses;
pub(crate) mod queries;
mod readers;
mod rename;
pub(crate) mod rows;
pub(crate) mod settle;
pub(crate) mod upload;

use std::collections::BTreeSet;
use std::sync::OnceLock;
use std::time::Duration;

use holdfast_mail::{Address, Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::customers::account::Account;
use crate::customers::issuer::IssuerId;
use crate::wire::exactly;
use crate::{Seq, Undecodable, query};

pub use confirmation::AddressConsent;
pub use entry::{DISPLAY_NAME_BYTES_MAX, Entry, is_sound, parts};
pub use guesses::GUESSES_MAX;
pub use link_state::{LinkState, PeopleCounts, PeoplePage};
pub use private_addresses::{AddressCounts, AddressOrigins};

/// Inboxes of one domain. A page reads them all to count their states.
pub const INBOXES_MAX: usize = 10_000;

/// Inboxes that one command changes.
pub const NEW_KEYS_MAX: usize = 200;

/// Bytes of the entries that one command stages or settles. The largest entry is smaller.
const STEP_BYTES_MAX: usize = 128 * 1024;

/// Keys of one inbox. For one more, the oldest unused key is evicted, or else the oldest.
pub const KEYS_MAX: usize = 10;

pub const ALIASES_MAX: usize = 100;

/// Aliases of all inboxes of a domain.
pub const ALL_ALIASES_MAX: u64 = 50_000;

/// Bytes of a new name (RFC 5321 section 4.5.3.1.1).
pub const NAME_BYTES_MAX: usize = 64;

/// The longest life of a key.
pub const KEY_TIME_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// A special `expires_at`: the key lasts for [`KEY_TIME_USUAL`], and is prolonged while the primary is down or paused.
pub const USUAL_END: Timestamp = Timestamp(0);
pub const KEY_TIME_USUAL: Duration = Duration::from_secs(3 * 24 * 3600);

/// How long keys stay valid after an outage. The primary may fail again, and SMTP is often back before users can sign
/// in there.
pub const AWAY_LINGERS: Duration = Duration::from_secs(24 * 3600);

/// Requesting a link by mail needs no authentication. So an inbox has few unused ones, they expire soon, and they never
/// evict another key.
pub const UNUSED_REQUESTS_MAX: usize = 3;
pub const REQUEST_TIME: Duration = Duration::from_secs(24 * 3600);

/// How long delivered mail stays readable.
pub const READABLE_FOR: Duration = Duration::from_secs(3 * 24 * 3600);

/// The newest marks of each kind that an inbox keeps.
pub const MARKS_MAX: usize = 1_000;

/// The alias for all names that are neither listed nor an inbox's.
pub const CATCH_ALL: &str = "*";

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
    /// A local part, in lower case.
    pub name: String,
    /// May be empty.
    pub display_name: String,
    /// See [`is_alias`].
    pub aliases: Vec<String>,
    /// The aliases that are known to be groups.
    pub groups: Vec<String>,
    /// The aliases that the user may send as.
    pub writes_as: Vec<String>,
    pub private: Option<PrivateAddress>,
    /// No key is mailed until an account makes one.
    pub is_revoked: bool,
    /// The person has no keys, and gets none.
    pub is_disabled: bool,
    /// The domain's source has given the private address.
    pub is_from_source: bool,
    /// When an upload added or renamed the person. Earlier, the name may have been another person's.
    pub joined_at: Option<Timestamp>,
    /// Earlier mail was for another person who had this mailbox.
    pub mail_since: Option<Timestamp>,
    /// A digest of the id that a directory has for the person. Empty: none is known.
    pub directory_id: Vec<u8>,
    /// A digest of the private address of the person who had this mailbox before. Empty: none is known.
    pub former_private: Vec<u8>,
    /// The oldest first. Some may have ended.
    pub keys: Vec<Key>,
    link_mail: Option<proto::LinkMail>,
    binding: Option<proto::PersonBinding>,
    /// The domain whose list has the person.
    home: Option<Domain>,
    /// The aliases that any person has in the domain. Read when first needed.
    pub(crate) all_aliases: OnceLock<BTreeSet<String>>,
}

/// An outside address at which a user gets links during an outage, and the account that has set it.
pub use proto::PrivateAddress;

/// Which messages an inbox has read and answered, by their positions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Marks(pub(crate) proto::MarksRow);

impl Marks {
    /// If the list of marks is full, mail that is older than all of them counts as read.
    pub fn is_read(&self, at: Seq) -> bool {
        let found = self.0.read.binary_search(&at.0);
        found.is_ok() || found == Err(0) && self.0.read.len() >= MARKS_MAX
    }

    pub fn is_answered(&self, at: Seq) -> bool {
        self.0.answered.binary_search(&at.0).is_ok()
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    pub hash: [u8; 32],
    /// The account that made the key. The user's mail counts against this account's limits.
    pub account: String,
    pub made_at: Timestamp,
    /// The expiry without any extension for an outage. `query::key_end` has the effective one.
    pub expires_at: Timestamp,
    pub is_prolonged: bool,
    pub is_requested: bool,
    /// The server of the private address has accepted the mail with this link.
    pub is_delivered: bool,
    pub used_at: Option<Timestamp>,
    /// The issuer at which the person has signed in. `None`: the key is that of a link.
    pub issuer: Option<IssuerId>,
    /// The account that entered the private address to which the link was mailed. Empty: none did.
    address_by: String,
    /// The link was mailed automatically or on request, so `account` has not seen it.
    outlives_account: bool,
    /// How often a work address was tried with the link. `None`: there is no limit (`guesses.rs`).
    pub guesses: Option<u32>,
}

impl Inbox {
    pub fn new(name: &str, aliases: Vec<String>) -> Self {
        Self {
            name: name.to_owned(),
            aliases,
            writes_as: Vec::new(),
            private: None,
            is_revoked: false,
            display_name: String::new(),
            groups: Vec::new(),
            is_disabled: false,
            is_from_source: false,
            joined_at: None,
            mail_since: None,
            directory_id: Vec::new(),
            former_private: Vec::new(),
            keys: Vec::new(),
            link_mail: None,
            binding: None,
            home: None,
            all_aliases: OnceLock::new(),
        }
    }

    fn from_row(domain: &Domain, name: &str, row: proto::InboxRow) -> Result<Self, Undecodable> {
        let keys = row
            .keys
            .iter()
            .map(Key::from_row)
            .collect::<Result<_, _>>()?;
        Ok(Self {
            keys,
            writes_as: row.writes_as,
            private: row.private,
            is_revoked: row.is_revoked,
            display_name: row.display_name,
            groups: row.groups,
            is_disabled: row.is_disabled,
            is_from_source: row.is_from_source,
            joined_at: query::time(row.joined_ms),
            mail_since: query::time(row.mail_since_ms),
            directory_id: row.directory_id.to_vec(),
            former_private: row.former_private.to_vec(),
            link_mail: row.link_mail,
            binding: row.binding,
            home: Some(domain.clone()),
            ..Self::new(name, row.aliases)
        })
    }

    pub fn entry(&self) -> Entry {
        let private = self.private.as_ref().map(|it| it.address.clone());
        Entry {
            name: self.name.clone(),
            display_name: self.display_name.clone(),
            aliases: self.aliases.clone(),
            groups: self.groups.clone(),
            writes_as: self.writes_as.clone(),
            private: private.unwrap_or_default(),
            is_disabled: self.is_disabled,
            is_from_source: self.is_from_source,
            directory_id: self.directory_id.clone().into(),
            former_private: self.former_private.clone().into(),
            ..Entry::default()
        }
    }

    /// When the person first signed in at this issuer.
    pub fn bound_since(&self, issuer: &IssuerId) -> Option<Timestamp> {
        let binding = self.binding.as_ref()?;
        (binding.issuer[..] == issuer[..]).then_some(Timestamp(binding.since_ms))
    }

    /// When the last link was mailed to the present private address.
    pub fn mailed_at(&self) -> Option<Timestamp> {
        self.link_mail.as_ref().map(|mail| Timestamp(mail.at_ms))
    }

    /// The server's last reply, if the mail with the last link has failed. It may be empty.
    pub fn bounce(&self) -> Option<&str> {
        self.link_mail.as_ref()?.bounce.as_deref()
    }

    pub fn key(&self, hash: &[u8; 32]) -> Option<&Key> {
        self.keys.iter().find(|key| key.hash == *hash)
    }

    /// The mailbox, and its aliases in the same domain.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let all = std::iter::once(&self.name).chain(&self.aliases);
        all.map(String::as_str).filter(|it| !it.contains('@'))
    }

    /// For each other domain in which this inbox has aliases, an inbox with those aliases.
    pub fn elsewhere(&self) -> Vec<(Domain, Self)> {
        let mut all: Vec<(Domain, Self)> = Vec::new();
        for (name, domain) in self.aliases.iter().filter_map(|it| it.split_once('@')) {
            match all.iter_mut().find(|(known, _)| known.as_str() == domain) {
                Some((_, inbox)) => inbox.aliases.push(name.to_owned()),
                None => all.extend(
                    Domain::from_stored(domain).map(|it| (it, Self::new(name, Vec::new()))),
                ),
            }
        }
        for (_, inbox) in &mut all {
            inbox.home.clone_from(&self.home);
            inbox.mail_since = self.mail_since;
        }
        all
    }
}

impl Key {
    pub(crate) fn from_row(row: &proto::InboxKey) -> Result<Self, Undecodable> {
        Ok(Self {
            hash: exactly("key hash", &row.hash)?,
            account: row.account.clone(),
            made_at: Timestamp(row.made_at_ms),
            expires_at: Timestamp(row.expires_at_ms),
            is_prolonged: row.is_prolonged,
            is_requested: row.is_requested,
            is_delivered: row.is_delivered,
            address_by: row.address_by.clone(),
            outlives_account: row.outlives_account,
            guesses: row.guesses,
            issuer: match &row.issuer[..] {
                [] => None,
                id => Some(exactly("issuer", id)?),
            },
            used_at: (row.used_at_ms > 0).then_some(Timestamp(row.used_at_ms)),
        })
    }

    /// Whether `account` has made the link itself before its last password reset. A thief may have it then.
    pub fn is_ended_by_reset_of(&self, account: &Account) -> bool {
        let is_own =
            self.account == account.name && self.issuer.is_none() && !self.outlives_account;
        is_own && Some(self.made_at) <= account.reset_at
    }

    pub(crate) fn ends_at(&self, away: Option<proto::Away>) -> Timestamp {
        // A key that had ended before the outage or pause began is not extended.
        let Some(away) = away.filter(|it| self.is_prolonged && it.since_ms < self.expires_at.0)
        else {
            return self.expires_at;
        };
        let latest = self.made_at.plus(KEY_TIME_MAX);
        let back = query::time(away.until_ms).map_or(latest, |at| at.plus(AWAY_LINGERS));
        self.expires_at.max(back.min(latest))
    }
}

/// A name or [`CATCH_ALL`]. Either may be followed by `@` and another domain of the customer, as that is stored.
pub fn is_alias(alias: &str) -> bool {
    let (name, domain) = alias.split_once('@').unwrap_or((alias, "a.example"));
    (name == CATCH_ALL || is_name(name)) && Domain::from_stored(domain).is_ok()
}

/// Whether an inbox can have this name. It is written into headers without quotes.
pub fn is_name(name: &str) -> bool {
    let address = Address::parse(&format!("{name}@a.example"), true);
    address.is_ok_and(|it| it.local() == name)
        && !name.contains(['"', '*'])
        && name == name.to_lowercase()
}
