//! The wire formats, generated from the `.proto` files beside this folder.

#![allow(clippy::pedantic)]

/// What the replicated log and the state hold.
pub mod ledger {
    include!(concat!(env!("OUT_DIR"), "/holdfast.ledger.v1.rs"));
}

impl ledger::SenderCheck {
    /// As people type it.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Mark => "mark",
            Self::Refuse => "refuse",
        }
    }
}

impl ledger::Filter {
    /// As people type it.
    #[must_use]
    pub fn word(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::Mark => "mark",
            Self::Refuse => "refuse",
        }
    }
}

/// Node to node.
#[cfg(feature = "services")]
pub mod cluster {
    include!(concat!(env!("OUT_DIR"), "/holdfast.cluster.v1.rs"));
}

/// The operators' API.
#[cfg(feature = "services")]
pub mod admin {
    include!(concat!(env!("OUT_DIR"), "/holdfast.admin.v1.rs"));

    /// Each call, with the [`Role`](crate::ledger::Role) that a remote operator needs for it.
    pub const ROLES: &[(&str, i32)] = &include!(concat!(env!("OUT_DIR"), "/roles.rs"));
}
