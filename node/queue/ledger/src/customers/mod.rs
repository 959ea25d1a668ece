//! The service around the queue: accounts, plans, inboxes and notices.

pub mod account;
pub mod allowance;
pub(crate) mod audit;
pub(crate) mod brand;
pub(crate) mod cancellation;
pub mod colleague;
pub(crate) mod erasure;
pub mod feed;
pub mod inbox;
pub mod issuer;
pub mod notice;
pub(crate) mod order;
pub mod outage_mail;
pub(crate) mod plan;
pub mod server_change;
pub mod signing;
pub(crate) mod source;
pub(crate) mod submission;
pub(crate) mod suspension;
pub(crate) mod usage;
pub(crate) mod zone;
