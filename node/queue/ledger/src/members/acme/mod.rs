//! A certificate for all SMTP names of the cluster and the portal's name, ordered from an authority by ACME
//! (RFC 8555) once for all nodes.
//!
//! Account, challenge responses and certificate are replicated. So any node can continue the order of another one,
//! answer the authority, and present the certificate. The certificate's private key is a normal row. It stays the same
//! over renewals, because TLSA records and pins name it, until an operator announces another one.

pub(crate) mod apply;
pub(crate) mod queries;

use holdfast_mail::Timestamp;
use holdfast_proto::ledger as proto;

use crate::Undecodable;

pub use proto::{AcmeDirectory, AcmeLeftOut};

/// Bytes of the directory's URL. HTTP servers accept request lines of at least 8,000 bytes (RFC 9110 section
/// 4.1), and directory URLs are short.
pub const ACME_URL_BYTES_MAX: usize = 2_000;

/// Contact addresses of an account (RFC 8555 section 7.1.2). Few authorities accept more than one.
pub const ACME_CONTACTS_MAX: usize = 8;

/// Bytes of one contact: `mailto:` and an address (RFC 5321 section 4.5.3.1).
pub const ACME_CONTACT_BYTES_MAX: usize = 330;

/// Bytes of the authorities that may have signed the directory's own certificate, as PEM. About thirty fit.
pub const ACME_AUTHORITIES_BYTES_MAX: usize = 64 << 10;

/// Bytes of an account's URL and its signing key. The usual size is a few hundred.
pub const ACME_ACCOUNT_BYTES_MAX: usize = 16 << 10;

/// Names in one certificate. This is the limit of the largest public authority, and more than a cluster has nodes.
pub const ACME_NAMES_MAX: usize = 100;

/// Bytes of a name (RFC 1035 section 2.3.4).
pub const ACME_NAME_BYTES_MAX: usize = 255;

/// Bytes of a token. 128 bits in base64url are 22 bytes (RFC 8555 section 8.3), and authorities use twice as
/// many.
pub const ACME_TOKEN_BYTES_MAX: usize = 200;

/// Bytes of a key authorization: a token, a dot and 43 bytes of a hash (RFC 8555 section 8.1).
pub const ACME_ANSWER_BYTES_MAX: usize = 300;

/// Bytes of a certificate with its chain, as PEM. A hundred names and a chain of three need about fifteen
/// thousand.
pub const ACME_CHAIN_BYTES_MAX: usize = 64 << 10;

/// Bytes of the certificate's private key, as PEM. RSA with 4096 bits needs 3,300.
pub const ACME_KEY_BYTES_MAX: usize = 16 << 10;

/// Bytes of the reason why an order failed. People read it in one line.
pub const ACME_WHY_BYTES_MAX: usize = 1_000;

#[derive(Clone, PartialEq, Eq)]
pub enum AcmeChange {
    /// Order from this directory. Another directory or other contacts need a new account. After a failed order, a
    /// new attempt starts at once.
    Use(AcmeDirectory),
    /// Stop the orders, and delete the account and the certificate with its key.
    Stop,
    /// The leader is about to order. The challenge responses of earlier orders are deleted.
    Try {
        /// The number of attempts since the last certificate. Refused if another node has made an attempt in
        /// between.
        tries: u32,
    },
    /// Why the attempt gave no certificate.
    Failed {
        why: String,
    },
    /// The account from the directory.
    Account {
        directory: String,
        /// The account's URL and key, in the format of the client library.
        credentials: Vec<u8>,
    },
    /// The response that every node gives to an HTTP-01 challenge (RFC 8555 section 8.3).
    Answer {
        token: String,
        key_authorization: String,
    },
    Issued(AcmeIssued),
    /// Replace the certificate's private key at this time. A key that was announced before stays, because its TLSA
    /// records may be published already, and only the time changes.
    NextKey(AcmeNextKey),
    /// The further names under which the nodes' files have the portal. Usually there is one.
    PortalNames(Vec<String>),
    /// The attempt has ended, and only a name of the portal or a further MX name has failed. It does not count, so
    /// that the next order for the nodes' names does not wait.
    LeftOut {
        why: String,
    },
}

#[derive(Clone, PartialEq, Eq)]
pub struct AcmeIssued {
    pub directory: String,
    /// The chain as PEM, the certificate first.
    pub chain: String,
    /// PEM.
    pub key: String,
    pub names: Vec<String>,
}

/// The private key of a later certificate.
#[derive(Clone, PartialEq, Eq)]
pub struct AcmeNextKey {
    /// PEM.
    pub key: String,
    /// From this time on, certificates are ordered for this key.
    pub use_at: Timestamp,
}

impl AcmeChange {
    /// Whether the values are valid and small enough.
    pub(crate) fn is_sound(&self) -> bool {
        match self {
            Self::Use(directory) => is_sound_directory(directory),
            Self::Stop | Self::Try { .. } => true,
            Self::Failed { why } | Self::LeftOut { why } => why.len() <= ACME_WHY_BYTES_MAX,
            Self::PortalNames(names) => are_sound_names(names),
            Self::Account { credentials, .. } => {
                (1..=ACME_ACCOUNT_BYTES_MAX).contains(&credentials.len())
            }
            Self::Answer {
                token,
                key_authorization,
            } => {
                is_acme_token(token)
                    && (1..=ACME_ANSWER_BYTES_MAX).contains(&key_authorization.len())
            }
            Self::Issued(issued) => issued.is_sound(),
            Self::NextKey(next) => (1..=ACME_KEY_BYTES_MAX).contains(&next.key.len()),
        }
    }

    /// What the audit says of the change.
    pub(crate) fn sentence(&self) -> String {
        match self {
            Self::Use(directory) if directory.mx_names.is_empty() => {
                format!("certificates for SMTP are ordered at {}", directory.url)
            }
            Self::Use(directory) => format!(
                "certificates for SMTP are ordered at {}, also for {}",
                directory.url,
                directory.mx_names.join(", ")
            ),
            Self::Stop => {
                "orders of certificates for SMTP stopped; account and key deleted".to_owned()
            }
            Self::NextKey(next) => format!(
                "another key for the certificate announced, in use from {}",
                next.use_at.rfc3339()
            ),
            // From the leader, not from a person.
            Self::Try { .. }
            | Self::Failed { .. }
            | Self::Account { .. }
            | Self::Answer { .. }
            | Self::PortalNames(_)
            | Self::LeftOut { .. }
            | Self::Issued(_) => "a certificate for SMTP ordered".to_owned(),
        }
    }

    pub(crate) fn to_proto(&self) -> proto::acme::Change {
        use proto::acme::Change;
        match self {
            Self::Use(directory) => Change::Use(directory.clone()),
            Self::Stop => Change::Stop(true),
            Self::Try { tries } => Change::Try(*tries),
            Self::Failed { why } => Change::Failed(why.clone()),
            Self::Account {
                directory,
                credentials,
            } => Change::Account(proto::AcmeAccount {
                directory: directory.clone(),
                credentials: credentials.clone().into(),
            }),
            Self::Answer {
                token,
                key_authorization,
            } => Change::Answer(proto::AcmeAnswer {
                token: token.clone(),
                key_authorization: key_authorization.clone(),
            }),
            Self::Issued(issued) => Change::Issued(proto::AcmeIssued {
                directory: issued.directory.clone(),
                chain: issued.chain.clone(),
                key: issued.key.clone(),
                names: issued.names.clone(),
            }),
            Self::NextKey(next) => Change::NextKey(next.to_proto()),
            Self::PortalNames(names) => Change::PortalNames(proto::AcmePortalNames {
                names: names.clone(),
            }),
            Self::LeftOut { why } => Change::LeftOut(why.clone()),
        }
    }

    pub(crate) fn from_proto(change: proto::acme::Change) -> Result<Self, Undecodable> {
        use proto::acme::Change;
        Ok(match change {
            Change::Use(directory) => Self::Use(directory),
            Change::Stop(_) => Self::Stop,
            Change::Try(tries) => Self::Try { tries },
            Change::Failed(why) => Self::Failed { why },
            Change::Account(account) => Self::Account {
                directory: account.directory,
                credentials: account.credentials.into(),
            },
            Change::Answer(answer) => Self::Answer {
                token: answer.token,
                key_authorization: answer.key_authorization,
            },
            Change::Issued(issued) => Self::Issued(AcmeIssued {
                directory: issued.directory,
                chain: issued.chain,
                key: issued.key,
                names: issued.names,
            }),
            Change::NextKey(next) => Self::NextKey(AcmeNextKey::from_proto(next)),
            Change::PortalNames(portal) => Self::PortalNames(portal.names),
            Change::LeftOut(why) => Self::LeftOut { why },
        })
    }
}

/// The directory needs an `https:` URL (RFC 8555 section 7.1.1).
fn is_sound_directory(directory: &AcmeDirectory) -> bool {
    let is_contact = |contact: &String| {
        contact.starts_with("mailto:") && contact.len() <= ACME_CONTACT_BYTES_MAX
    };
    directory.url.starts_with("https://")
        && directory.url.len() <= ACME_URL_BYTES_MAX
        && directory.contacts.len() <= ACME_CONTACTS_MAX
        && directory.contacts.iter().all(is_contact)
        && directory.authorities.len() <= ACME_AUTHORITIES_BYTES_MAX
        && are_sound_names(&directory.mx_names)
}

fn are_sound_names(names: &[String]) -> bool {
    let is_name = |name: &String| (1..=ACME_NAME_BYTES_MAX).contains(&name.len());
    names.len() <= ACME_NAMES_MAX && names.iter().all(is_name)
}

impl AcmeIssued {
    fn is_sound(&self) -> bool {
        (1..=ACME_CHAIN_BYTES_MAX).contains(&self.chain.len())
            && (1..=ACME_KEY_BYTES_MAX).contains(&self.key.len())
            && !self.names.is_empty()
            && are_sound_names(&self.names)
    }
}

impl AcmeNextKey {
    pub(crate) fn to_proto(&self) -> proto::AcmeNextKey {
        proto::AcmeNextKey {
            key: self.key.clone(),
            use_at_ms: self.use_at.0,
        }
    }

    pub(crate) fn from_proto(next: proto::AcmeNextKey) -> Self {
        Self {
            key: next.key,
            use_at: Timestamp(next.use_at_ms),
        }
    }
}

/// Whether a text can be a token. Only letters, digits, `-` and `_` are allowed, because the token is part of a
/// path (RFC 8555 section 8.3).
pub fn is_acme_token(text: &str) -> bool {
    let fits = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    (1..=ACME_TOKEN_BYTES_MAX).contains(&text.len()) && text.bytes().all(fits)
}
