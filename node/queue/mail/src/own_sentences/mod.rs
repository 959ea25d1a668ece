//! The one place that parses Holdfast's own sentences: those that nodes store or send without a type.
//!
//! Stored rows never change, so neither may the phrases here. A new fact gets a typed field, and no parser.

mod advised;
mod author;
mod reasons;
mod unreached;
mod wording;

pub use advised::{advised, for_operators};
pub use author::is_by;
pub use reasons::{down_reason, is_record_of};
pub use wording::{finding_for_customers, fix_on_dns_page, without_error_numbers};
