//! The provider, as customers see it.

pub(crate) mod apply;
pub(crate) mod queries;

pub use holdfast_proto::ledger::Brand;

/// Bytes of each text of a brand.
pub const BRAND_BYTES_MAX: usize = 200;

/// Bytes of the logo. Every mail to a customer carries it.
pub const LOGO_BYTES_MAX: usize = 100_000;
