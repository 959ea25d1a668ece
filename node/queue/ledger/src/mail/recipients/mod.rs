//! The list of a domain's valid recipients. `mail/verify_cache/` has the results of address verification.

pub(crate) mod apply;
pub(crate) mod import;
pub(crate) mod lost_names;
pub(crate) mod name_set;
pub(crate) mod queries;
