//! The one place that parses Holdfast's own sentences: those that a release has stored, or that an older node sends.
//!
//! Stored rows never change, so neither may the phrases here. A new fact gets a typed field, and no parser.

pub mod admin;
mod advised;
pub mod audit;
mod reasons;
mod unreached;
mod wording;

pub use advised::*;
pub use reasons::{down_reason, finding_about, is_record_of};
pub use wording::{finding_for_customers, fix_on_dns_page, without_error_numbers};
