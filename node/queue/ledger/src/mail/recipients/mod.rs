//! The recipients that a domain accepts: its list, and the primary's cached answers.

pub(crate) mod apply;
pub(crate) mod import;
pub(crate) mod lost_names;
pub(crate) mod queries;
