//! Holdfast's package, and other people's servers, most of them as Debian ships them.

pub(crate) mod debian;
pub(crate) mod directory;
pub(crate) mod exim;
pub(crate) mod haproxy;
pub(crate) mod issuers;
pub(crate) mod nginx;
pub mod package;
pub(crate) mod pebble;
pub(crate) mod postfix;
pub(crate) mod prometheus;
pub(crate) mod rspamd;
pub(crate) mod signed_zone;
