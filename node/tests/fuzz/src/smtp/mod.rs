//! The targets for SMTP sessions, as server and as client.

pub(crate) mod bdat;
pub(crate) mod identity;
pub(crate) mod primary;
pub(crate) mod reference;
pub(crate) mod server;
pub(crate) mod session;
pub(crate) mod seven_bit;
pub(crate) mod starttls;
