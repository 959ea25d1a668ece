//! Reads paginated HTTP responses, and decides whether the list is *whole* (complete). A whole list removes the names
//! that it lacks, without review. So only these answers are whole, and any other one only adds names:
//!
//! - plain text or a bare array, unless a header names a next page or a higher total;
//! - links, `nextPageToken`, SCIM or numbered pages, followed to their end.
//!
//! `signs.rs` has the fields and headers that say so, `page.rs` reads one answer, and `joining.rs` finds the next one.

mod joining;
mod list;
mod page;
pub(crate) mod signs;
pub(crate) mod tally;

pub use joining::{Pages, Step};
pub use list::{Gap, List};
pub use page::{Form, NoList, Page};
pub use signs::{Field, Next};
