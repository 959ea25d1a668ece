//! Reads paginated HTTP responses, and decides whether the list is *whole* (complete). Mail for a name that a whole
//! list lacks is rejected permanently, without review. So any possible sign of further pages makes it incomplete.
//!
//! | question | file |
//! |---|---|
//! | What does the name of a field mean? | `meaning.rs` |
//! | What is outside the records? | `signs.rs`; `../json/outline.rs`, `text.rs` and `xml.rs` find the fields |
//! | Is an answer a page of the list, or an error? | `page.rs` |
//! | Which page is next, and is the list whole? | `joining.rs` |
//! | Why is it not? | `list.rs` |

mod joining;
mod list;
pub(crate) mod meaning;
mod page;
pub(crate) mod signs;
pub(crate) mod tally;
mod text;
mod xml;

pub use joining::{Pages, Step};
pub use list::{Gap, List};
pub use page::{Form, NoList, Page};
pub use signs::{Field, Next};
