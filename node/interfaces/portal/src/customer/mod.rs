//! The pages of a customer's account and domains.

pub(crate) mod account;
pub(crate) mod deliver_now;
pub(crate) mod inbox_admin;
pub(crate) mod log;
pub(crate) mod mail;
pub(crate) mod navigation;
pub(crate) mod orders;
pub(crate) mod outages;
pub(crate) mod overview;
pub(crate) mod question;
pub(crate) mod receive;
pub(crate) mod session;
pub(crate) mod settings;
