//! Queries on the state. Lists come in pages: up to `limit` items after `after`.

pub use crate::customers::account::queries::*;
pub use crate::customers::account::reset::queries::*;
pub use crate::customers::audit::queries::*;
pub use crate::customers::brand::queries::*;
pub use crate::customers::cancellation::former_owner::*;
pub use crate::customers::cancellation::queries::*;
pub use crate::customers::erasure::queries::*;
pub use crate::customers::feed::{fed_list, feed, feeds};
pub use crate::customers::inbox::leavers::address_held_since;
pub use crate::customers::inbox::queries::*;
pub use crate::customers::issuer::queries::*;
pub use crate::customers::notice::queries::*;
pub use crate::customers::order::queries::*;
pub use crate::customers::outage_mail::queries::*;
pub use crate::customers::plan::queries::*;
pub use crate::customers::signing::queries::*;
pub use crate::customers::source::queries::*;
pub use crate::customers::submission::queries::*;
pub use crate::customers::usage::queries::*;
pub use crate::customers::usage::since as usage_since;
pub use crate::customers::zone::moved::{moved_to, zone_of_primary};
pub use crate::customers::zone::queries::*;
pub use crate::customers::zone::skipped::is_new_skip;
pub use crate::mail::domain::host::{parent_domain, subdomain_counts};
pub use crate::mail::domain::queries::*;
pub use crate::mail::finished::queries::*;
pub use crate::mail::grace::queries::*;
pub use crate::mail::lease::queries::*;
pub use crate::mail::leaving::*;
pub use crate::mail::message::queries::*;
pub use crate::mail::notification::queries::*;
pub use crate::mail::outage::queries::*;
pub use crate::mail::pickup::queries::*;
pub use crate::mail::probation::queries::*;
pub use crate::mail::queue::positions::*;
pub use crate::mail::queue::queries::*;
pub use crate::mail::recipients::queries::*;
pub use crate::mail::sender_list::queries::*;
pub use crate::mail::verify_cache::queries::*;
pub use crate::members::access::queries::*;
pub use crate::members::acme::queries::*;
pub use crate::members::queries::*;
pub use crate::paging::*;

use holdfast_mail::{Domain, Timestamp};

use crate::tables;

/// Zero means no time.
pub(crate) fn time(ms: u64) -> Option<Timestamp> {
    (ms != 0).then_some(Timestamp(ms))
}

/// The first key of a page after `after`.
pub(crate) fn page_start(table: &[u8], after: Option<&Domain>) -> Vec<u8> {
    after.map_or_else(Vec::new, |domain| {
        tables::after(tables::of_domain(table, domain))
    })
}
