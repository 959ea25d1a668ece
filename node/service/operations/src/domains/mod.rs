//! Operations on customers' domains: settings, recipients, blocked and allowed senders, state,
//! DNS checks, and the set-up of their servers.

pub(crate) mod awaited;
pub mod by_primary;
pub mod change;
pub mod check;
pub mod consequences;
pub mod contract;
pub mod explain;
pub mod feeds;
pub mod lifetime;
pub mod moved;
pub mod mx_coverage;
pub mod names;
pub mod recipient_source;
pub mod recipients;
pub mod route;
pub mod sender_list;
pub mod settings;
pub mod setup;
pub mod state;
pub mod summary;
pub mod test_message;
