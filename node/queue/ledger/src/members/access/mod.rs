//! The operators with remote access to the API, and their roles.

pub(crate) mod apply;
pub(crate) mod queries;

use holdfast_proto::ledger as proto;

use crate::Undecodable;

pub use proto::OperatorToken;

/// The most API tokens that operators can have. Each request reads all of them.
pub const OPERATOR_TOKENS_MAX: usize = 100;

/// The most operators with access. No operator team is larger, and one answer can list them all.
pub const GRANTS_MAX: usize = 1_000;

/// The longest name. With its prefix, it is a label in a certificate's DNS name.
pub const PERSON_NAME_BYTES_MAX: usize = 32;

/// What an operator may do. Each role includes the ones before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::Display, strum::EnumString)]
#[strum(serialize_all = "snake_case")]
pub enum Role {
    /// Read.
    Viewer,
    /// Change domains and mail, and do maintenance.
    Operator,
    /// Change the members of the cluster and the access list.
    Admin,
}

impl Role {
    pub(crate) fn to_proto(self) -> proto::Role {
        match self {
            Self::Viewer => proto::Role::Viewer,
            Self::Operator => proto::Role::Operator,
            Self::Admin => proto::Role::Admin,
        }
    }

    /// Reads the number of a role in `ledger.proto`.
    pub fn from_proto(value: i32) -> Result<Self, Undecodable> {
        match proto::Role::try_from(value) {
            Ok(proto::Role::Viewer) => Ok(Self::Viewer),
            Ok(proto::Role::Operator) => Ok(Self::Operator),
            Ok(proto::Role::Admin) => Ok(Self::Admin),
            Ok(proto::Role::Unspecified) | Err(_) => Err(Undecodable::unknown("role")),
        }
    }

    /// Reads a role as operators type it.
    pub fn parse(text: &str) -> Option<Self> {
        text.parse().ok()
    }
}

/// Whether a name is valid: lower-case letters, digits and hyphens, beginning with a letter. The name is printed
/// and typed, and is part of a DNS name in a certificate.
pub fn is_person_name(name: &str) -> bool {
    let inner = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    name.len() <= PERSON_NAME_BYTES_MAX
        && name.starts_with(|c: char| c.is_ascii_lowercase())
        && !name.ends_with('-')
        && name.bytes().all(inner)
}
