//! A domain's people read and write mail through the cluster.

mod a_year_later;
mod access;
mod colleagues;
mod customers_mail;
mod decoders;
mod drafts;
pub(crate) mod inbox;
mod letters;
mod link_limits;
pub(crate) mod outcomes;
mod signing;
mod single_sign_on;
mod successor;
mod two_days;
