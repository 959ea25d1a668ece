//! Delivery that a customer's server asks for: ETRN, ATRN and receive sessions.

pub(crate) mod acl;
pub(crate) mod flush;
pub(crate) mod queries;
pub(crate) mod receive_session;
