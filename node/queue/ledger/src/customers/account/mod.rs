//! Accounts of customers, with their passwords and tokens.
//!
//! The node that gets a password checks it, with a hash that is slow on purpose. The result enters the Raft log. So a
//! wrong password counts on every node, and a code of the second factor is valid only once in the whole cluster.

mod access;
pub(crate) mod apply;
pub(crate) mod links;
pub(crate) mod queries;
pub mod reset;
pub(crate) mod sign_in;

use std::net::IpAddr;
use std::time::Duration;

use holdfast_mail::ip::network;
use holdfast_mail::{Address, Domain, Timestamp};
use holdfast_proto::ledger as proto;

use crate::customers::issuer::Link;
use crate::wire::{domain, exactly};
use crate::{KvError, Role, Undecodable, row};

/// Bytes of a name. E-mail addresses fit.
pub const ACCOUNT_NAME_BYTES_MAX: usize = 254;

/// Tokens of one account. They are all in its row.
pub const ACCOUNT_TOKENS_MAX: usize = 50;

/// Bytes of a token's label.
pub const TOKEN_LABEL_BYTES_MAX: usize = 100;

/// Wrong passwords or codes from one network within [`FAILURE_PERIOD`] that lock the account for this network, for
/// [`LOCK_TIME`]. An attacker has about 500 tries a day, and a customer who forgot the password is not locked out
/// for long. Other networks stay unlocked. Otherwise five wrong passwords every quarter of an hour would lock a
/// customer out for ever.
pub const FAILURES_MAX: u32 = 5;
pub const FAILURE_PERIOD: Duration = Duration::from_secs(15 * 60);
pub const LOCK_TIME: Duration = Duration::from_secs(15 * 60);

/// Wrong passwords or codes from all unfamiliar networks together that lock the account for all of these. So an
/// attacker with many addresses has at most 2,400 tries a day.
pub const FAILURES_EVERYWHERE_MAX: u32 = 25;

/// How long a network counts as familiar after a successful sign-in. Failures in other networks do not lock it out.
pub const FAMILIAR_TIME: Duration = Duration::from_secs(30 * 24 * 3600);

/// Networks in an account's row, about 50 bytes each. The account is locked before so many networks have failed.
/// If there are more, unfamiliar networks are dropped first, the oldest ones before the others.
pub const PLACES_MAX: usize = 64;

/// Recipients to which one account may send in an hour, unless an operator sets another limit. This is enough for
/// an office, and low enough that a stolen password does not put the nodes on every blocklist before anyone
/// notices.
pub const SEND_RECIPIENTS_DEFAULT: u64 = 1_000;

/// Bytes of mail that one account may submit in an hour. A stolen password must not fill the nodes' disks with
/// undeliverable mail.
pub const SEND_BYTES_DEFAULT: u64 = 1_000_000_000;

/// The limits of an account per hour.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SendLimits {
    pub recipients: u64,
    pub bytes: u64,
}

impl Default for SendLimits {
    fn default() -> Self {
        Self {
            recipients: SEND_RECIPIENTS_DEFAULT,
            bytes: SEND_BYTES_DEFAULT,
        }
    }
}

impl SendLimits {
    /// Zero means the default.
    pub(crate) fn from_proto(limits: proto::SendLimits) -> Self {
        let or = |value: u64, default| if value == 0 { default } else { value };
        Self {
            recipients: or(limits.recipients, SEND_RECIPIENTS_DEFAULT),
            bytes: or(limits.bytes, SEND_BYTES_DEFAULT),
        }
    }
}

#[derive(Clone, PartialEq, Eq)]
pub struct Account {
    pub name: String,
    /// The hash of the password, as a PHC string.
    pub password: String,
    /// The TOTP secret (RFC 6238), if the account has a second factor.
    pub second_factor: Option<Vec<u8>>,
    pub domains: Vec<Domain>,
    /// Domains that are ordered, and whose ownership is not proven yet. They give the account no rights.
    pub ordered: Vec<Domain>,
    /// The billing references of the domains and orders that the account has lost most recently.
    pub former_references: Vec<String>,
    /// An operator's role at the console. `None`: the account is a customer's.
    pub role: Option<Role>,
    pub created_at: Timestamp,
    /// Sessions with another epoch have ended.
    pub epoch: u64,
    /// Until when the account is locked for unfamiliar networks.
    pub locked_until: Option<Timestamp>,
    /// The same, if only wrong codes count.
    pub codes_locked_until: Option<Timestamp>,
    pub places: Vec<SignInNetwork>,
    pub signed_in_at: Option<Timestamp>,
    pub signed_in_from: String,
    pub tokens: Vec<AccessToken>,
    pub send_limits: SendLimits,
    /// The account may read the mail of its domains, and make links to their inboxes.
    pub may_read: bool,
    /// See [`Self::reader_since`].
    pub rights_given: Vec<proto::ReaderSince>,
    /// The operator may change more than drills at the console.
    pub may_act: bool,
    /// Some may name an issuer that has ended: `query::is_linked` decides.
    pub links: Vec<Link>,
    /// The confirmed address that gets a link when the password is forgotten.
    pub reset_address: Option<String>,
    pub unconfirmed_reset_address: Option<String>,
    /// When the account last got a password without the old one. The links that it had made until then have ended.
    pub reset_at: Option<Timestamp>,
    /// The label and the scopes of each token that has ended at that time.
    pub ended_tokens: Vec<(String, Scopes)>,
}

/// A network from which a client tried to sign in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SignInNetwork {
    pub network: String,
    pub locked_until: Option<Timestamp>,
    pub codes_locked_until: Option<Timestamp>,
    pub signed_in_at: Option<Timestamp>,
}

/// An API token of a customer's account.
#[derive(Clone, PartialEq, Eq)]
pub struct AccessToken {
    pub id: [u8; 16],
    /// The BLAKE3 hash of the secret. The secret has 256 random bits, so no slow hash is needed.
    pub secret_hash: [u8; 32],
    pub scopes: Scopes,
    pub label: String,
    /// `None`: no end.
    pub expires_at: Option<Timestamp>,
    /// The key for checking CRAM-MD5 (RFC 2195), if the token may fetch mail.
    pub cram_key: Option<[u8; 16]>,
}

/// What a token allows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Scopes {
    /// Read the domains' state and lists of mail.
    pub read: bool,
    /// Request delivery.
    pub deliver: bool,
    /// Put mail on hold, release it and delete it.
    pub mail: bool,
    /// Change policies and recipient lists.
    pub settings: bool,
    /// Send mail with the domains' sender addresses.
    pub send: bool,
    /// Fetch the domains' mail (ATRN), and read it.
    pub fetch: bool,
    /// Make and revoke links to inboxes. Only this and `fetch` give access to the content.
    pub links: bool,
}

#[derive(Clone, PartialEq, Eq)]
pub enum AccountChange {
    Add {
        password: String,
        domains: Vec<Domain>,
    },
    Remove,
    /// A reset by the provider. `access.rs` says what it ends.
    Password(String),
    /// Ends all sessions.
    SecondFactor(Option<Vec<u8>>),
    Domains(Vec<Domain>),
    /// Ends all sessions.
    SignOut,
    Unlock,
    /// The result of an attempt to sign in.
    SignIn {
        good: bool,
        /// The time step of the code (RFC 6238). 0: the account has no second factor.
        step: u64,
        from: String,
    },
    /// The result of a code from a person who has passed the first factor.
    Code {
        /// The time step of the code. 0: it is wrong.
        step: u64,
        from: String,
        /// The first factor is a link for a new password, so wrong passwords do not lock this attempt out.
        has_link: bool,
    },
    AddToken(AccessToken),
    RemoveToken([u8; 16]),
    /// Recipients and bytes per hour. 0: the default.
    SendLimits {
        recipients: u64,
        bytes: u64,
    },
    /// Whether the account may read mail. Without the right, its links to inboxes end.
    MayRead(bool),
}

impl Account {
    pub(crate) fn from_row(
        name: &str,
        key: &[u8],
        row: proto::AccountRow,
    ) -> Result<Self, KvError> {
        let unreadable = |error| row::unreadable(key, error);
        let time = |ms| (ms > 0).then_some(Timestamp(ms));
        let code_lock = |wrong: Option<proto::Failures>| time(wrong?.locked_until_ms);
        let reset = row.reset.unwrap_or_default();
        let last_reset = row.last_reset.unwrap_or_default();
        let ended_tokens = last_reset.tokens.into_iter();
        let links = row.links.into_iter().map(Link::from_row);
        Ok(Self {
            name: name.to_owned(),
            password: row.password,
            second_factor: (!row.second_factor.is_empty()).then(|| row.second_factor.to_vec()),
            domains: domains_from(row.domains).map_err(unreadable)?,
            ordered: domains_from(row.ordered).map_err(unreadable)?,
            former_references: row.former_references,
            role: (row.role != 0)
                .then(|| Role::from_proto(row.role))
                .transpose()
                .map_err(unreadable)?,
            created_at: Timestamp(row.created_at_ms),
            epoch: row.epoch,
            locked_until: time(row.locked_until_ms).max(code_lock(row.wrong_codes)),
            codes_locked_until: code_lock(row.wrong_codes),
            places: row
                .places
                .into_iter()
                .map(|place| SignInNetwork {
                    network: place.network,
                    locked_until: time(place.locked_until_ms).max(code_lock(place.wrong_codes)),
                    codes_locked_until: code_lock(place.wrong_codes),
                    signed_in_at: time(place.signed_in_at_ms),
                })
                .collect(),
            signed_in_at: time(row.signed_in_at_ms),
            signed_in_from: row.signed_in_from,
            tokens: row
                .tokens
                .into_iter()
                .map(AccessToken::from_proto)
                .collect::<Result<_, _>>()
                .map_err(unreadable)?,
            send_limits: SendLimits::from_proto(row.send_limits.unwrap_or_default()),
            may_read: !row.may_not_read,
            rights_given: row.reader_since,
            may_act: row.may_act,
            links: links.collect::<Result<_, _>>().map_err(unreadable)?,
            reset_address: reset.address,
            unconfirmed_reset_address: reset.unconfirmed_address,
            reset_at: time(last_reset.at_ms),
            ended_tokens: (ended_tokens.map(|it| (it.label, Scopes::from_bits(it.scopes))))
                .collect(),
        })
    }

    /// Whether the account is locked for unfamiliar networks.
    pub fn is_locked(&self, now: Timestamp) -> bool {
        self.locked_until.is_some_and(|until| now < until)
    }

    pub fn is_locked_for(&self, from: &str, now: Timestamp) -> bool {
        self.has_lock(from, now, self.locked_until, |place| place.locked_until)
    }

    /// Like [`Self::is_locked_for`], for a person who has a link for a new password.
    pub fn are_codes_locked_for(&self, from: &str, now: Timestamp) -> bool {
        self.has_lock(from, now, self.codes_locked_until, |place| {
            place.codes_locked_until
        })
    }

    fn has_lock(
        &self,
        from: &str,
        now: Timestamp,
        of_unfamiliar: Option<Timestamp>,
        of_place: fn(&SignInNetwork) -> Option<Timestamp>,
    ) -> bool {
        let network = network_of(from);
        let place = self.places.iter().find(|place| place.network == network);
        let is_familiar = place.is_some_and(|place| place.is_familiar(now));
        let until = place
            .and_then(of_place)
            .max(of_unfamiliar.filter(|_| !is_familiar));
        until.is_some_and(|until| now < until)
    }

    /// When the account last got the right to read this domain's mail. What it did earlier does not count any more.
    pub fn reader_since(&self, domain: &Domain) -> Timestamp {
        let given = self.rights_given.iter();
        let given = given.filter(|it| it.domain.is_empty() || it.domain == domain.as_str());
        given
            .map(|it| Timestamp(it.since_ms))
            .fold(self.created_at, Timestamp::max)
    }
}

impl SignInNetwork {
    /// Whether there was a successful sign-in from this network recently.
    pub fn is_familiar(&self, now: Timestamp) -> bool {
        let until = self.signed_in_at.map(|at| at.plus(FAMILIAR_TIME));
        until.is_some_and(|until| now < until)
    }
}

/// The network that counts as one client for sign-ins. A text that is not an address counts as a network of its
/// own.
pub(crate) fn network_of(from: &str) -> String {
    match from.parse::<IpAddr>() {
        Ok(address) => network::client(address).to_string(),
        Err(_) => from.to_owned(),
    }
}

/// The account name in what a user typed: in lower case, and for an e-mail address with the normalised domain.
pub fn account_name(text: &str) -> String {
    let text = text.trim();
    match Address::parse(text, true) {
        Ok(address) if !text.is_ascii() => address.as_str().to_lowercase(),
        _ => text.to_lowercase(),
    }
}

/// Whether a name is valid: lower-case letters, digits and `._@+-`. Names of people and their e-mail addresses fit.
pub fn is_account_name(name: &str) -> bool {
    let fits = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit() || b"._@+-".contains(&c);
    !name.is_empty() && name.len() <= ACCOUNT_NAME_BYTES_MAX && name.bytes().all(fits)
}

impl Scopes {
    pub const ALL: Self = Self {
        read: true,
        deliver: true,
        mail: true,
        settings: true,
        send: true,
        fetch: true,
        links: true,
    };

    /// Whether these scopes include all of `other`.
    pub fn include(self, other: Self) -> bool {
        self.bits() & other.bits() == other.bits()
    }

    pub fn names(self) -> impl Iterator<Item = &'static str> {
        [
            (self.read, "read"),
            (self.deliver, "deliver"),
            (self.mail, "mail"),
            (self.settings, "settings"),
            (self.send, "send"),
            (self.fetch, "fetch"),
            (self.links, "links"),
        ]
        .into_iter()
        .filter_map(|(is, name)| is.then_some(name))
    }

    /// # Errors
    /// A word that is not a scope.
    pub fn from_names<'a>(names: impl IntoIterator<Item = &'a str>) -> Result<Self, &'a str> {
        let mut scopes = Self::default();
        for name in names {
            match name {
                "read" => scopes.read = true,
                "deliver" => scopes.deliver = true,
                "mail" => scopes.mail = true,
                "settings" => scopes.settings = true,
                "send" => scopes.send = true,
                "fetch" => scopes.fetch = true,
                "links" => scopes.links = true,
                other => return Err(other),
            }
        }
        Ok(scopes)
    }

    pub(crate) fn bits(self) -> u32 {
        u32::from(self.read)
            | u32::from(self.deliver) << 1
            | u32::from(self.mail) << 2
            | u32::from(self.settings) << 3
            | u32::from(self.send) << 4
            | u32::from(self.fetch) << 5
            | u32::from(self.links) << 6
    }

    /// Unknown scopes of a newer version are dropped.
    pub(crate) fn from_bits(bits: u32) -> Self {
        Self {
            read: bits & 1 != 0,
            deliver: bits & 2 != 0,
            mail: bits & 4 != 0,
            settings: bits & 8 != 0,
            send: bits & 16 != 0,
            fetch: bits & 32 != 0,
            links: bits & 64 != 0,
        }
    }
}

impl AccessToken {
    /// The token's id in hexadecimal, for lists.
    pub fn name(&self) -> String {
        self.id.iter().map(|byte| format!("{byte:02x}")).collect()
    }

    pub(crate) fn to_proto(&self) -> proto::AccessToken {
        proto::AccessToken {
            id: self.id.to_vec().into(),
            secret_hash: self.secret_hash.to_vec().into(),
            scopes: self.scopes.bits(),
            label: self.label.clone(),
            expires_at_ms: self.expires_at.map_or(0, |at| at.0),
            cram_key: self.cram_key.map_or(Vec::new(), Vec::from).into(),
        }
    }

    fn from_proto(token: proto::AccessToken) -> Result<Self, Undecodable> {
        Ok(Self {
            id: exactly("token id", &token.id)?,
            secret_hash: exactly("secret hash", &token.secret_hash)?,
            scopes: Scopes::from_bits(token.scopes),
            label: token.label,
            expires_at: (token.expires_at_ms > 0).then_some(Timestamp(token.expires_at_ms)),
            cram_key: match &token.cram_key[..] {
                [] => None,
                key => Some(exactly("CRAM-MD5 key", key)?),
            },
        })
    }
}

/// What the audit says of an attempt to sign in.
pub const SIGNED_IN: &str = "signed in";
pub const NOT_SIGNED_IN: &str = "failed to sign in";

impl AccountChange {
    /// What the audit says of the change.
    pub(crate) fn sentence(&self) -> String {
        match self {
            Self::Add { domains, .. } => format!("added for [{}]", names(domains)),
            Self::Remove => "removed".to_owned(),
            Self::Password(_) => "password changed".to_owned(),
            Self::SecondFactor(Some(_)) => "second factor switched on".to_owned(),
            Self::SecondFactor(None) => "second factor switched off".to_owned(),
            Self::Domains(domains) => format!("domains set to [{}]", names(domains)),
            Self::SignOut => "signed out everywhere".to_owned(),
            Self::Unlock => "unlocked".to_owned(),
            Self::MayRead(true) => "may read mail".to_owned(),
            Self::MayRead(false) => "may not read mail".to_owned(),
            Self::SignIn { good: false, .. } | Self::Code { step: 0, .. } => {
                NOT_SIGNED_IN.to_owned()
            }
            Self::SignIn { .. } | Self::Code { .. } => SIGNED_IN.to_owned(),
            Self::AddToken(token) => {
                let expires = match token.expires_at {
                    Some(at) => format!("until {}", at.rfc3339()),
                    None => "for ever".to_owned(),
                };
                format!("token {:?} added {expires}", token.label)
            }
            Self::RemoveToken(_) => "token removed".to_owned(),
            Self::SendLimits { recipients, bytes } => format!(
                "may send to {recipients} recipients and {bytes} octets in an hour (0: the default)"
            ),
        }
    }

    pub(crate) fn to_proto(&self) -> proto::of_account::Change {
        use proto::of_account::Change;
        match self {
            Self::Add { password, domains } => Change::Add(proto::AddAccount {
                password: password.clone(),
                domains: Some(domains_to(domains)),
            }),
            Self::Remove => Change::Remove(true),
            Self::Password(hash) => Change::Password(hash.clone()),
            Self::SecondFactor(secret) => {
                Change::SecondFactor(secret.clone().unwrap_or_default().into())
            }
            Self::Domains(domains) => Change::Domains(domains_to(domains)),
            Self::SignOut => Change::SignOut(true),
            Self::Unlock => Change::Unlock(true),
            Self::MayRead(may) => Change::MayRead(*may),
            Self::SignIn { good, step, from } => Change::SignIn(proto::SignIn {
                good: *good,
                step: *step,
                from: from.clone(),
            }),
            Self::Code {
                step,
                from,
                has_link,
            } => Change::Code(proto::CodeAttempt {
                step: *step,
                from: from.clone(),
                has_link: *has_link,
            }),
            Self::AddToken(token) => Change::AddToken(token.to_proto()),
            Self::RemoveToken(id) => Change::RemoveToken(id.to_vec().into()),
            Self::SendLimits { recipients, bytes } => Change::SendLimits(proto::SendLimits {
                recipients: *recipients,
                bytes: *bytes,
            }),
        }
    }

    pub(crate) fn from_proto(change: proto::of_account::Change) -> Result<Self, Undecodable> {
        use proto::of_account::Change;
        Ok(match change {
            Change::Add(add) => Self::Add {
                password: add.password,
                domains: domains_from(add.domains.unwrap_or_default().names)?,
            },
            Change::Remove(_) => Self::Remove,
            Change::Password(hash) => Self::Password(hash),
            Change::SecondFactor(secret) => {
                Self::SecondFactor((!secret.is_empty()).then(|| secret.to_vec()))
            }
            Change::Domains(domains) => Self::Domains(domains_from(domains.names)?),
            Change::SignOut(_) => Self::SignOut,
            Change::Unlock(_) => Self::Unlock,
            Change::MayRead(may) => Self::MayRead(may),
            Change::SignIn(sign_in) => Self::SignIn {
                good: sign_in.good,
                step: sign_in.step,
                from: sign_in.from,
            },
            Change::Code(attempt) => Self::Code {
                step: attempt.step,
                from: attempt.from,
                has_link: attempt.has_link,
            },
            Change::AddToken(token) => Self::AddToken(AccessToken::from_proto(token)?),
            Change::RemoveToken(id) => Self::RemoveToken(exactly("token id", &id)?),
            Change::SendLimits(limits) => Self::SendLimits {
                recipients: limits.recipients,
                bytes: limits.bytes,
            },
        })
    }
}

fn names(domains: &[Domain]) -> String {
    let names: Vec<_> = domains.iter().map(ToString::to_string).collect();
    names.join(", ")
}

fn domains_to(domains: &[Domain]) -> proto::DomainNames {
    proto::DomainNames {
        names: domains.iter().map(Domain::to_string).collect(),
    }
}

fn domains_from(names: Vec<String>) -> Result<Vec<Domain>, Undecodable> {
    names.iter().map(|name| domain(name)).collect()
}
