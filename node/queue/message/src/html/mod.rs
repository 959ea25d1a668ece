//! Sanitizes the HTML of a message, so that it runs no script and loads nothing, or converts it to text.
//!
//! 1. `tokens.rs` and `page.rs` drop what is not wanted, in linear time. Safety does not rest on them.
//! 2. `cost.rs` refuses what would keep the HTML parser busy.
//! 3. `allowed.rs` has `ammonia` parse the rest as a browser does, and keep only what is listed. `css.rs` does the
//!    same for styles.

mod allowed;
mod cost;
mod css;
mod page;
mod pictures;
mod text;
mod tokens;

pub(crate) use page::Page;
pub(crate) use pictures::{Pictures, format as picture_format};
pub(crate) use text::as_text;

/// How much of a document is searched for its charset. Browsers search as much.
const CHARSET_WITHIN_BYTES: usize = 1024;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Html {
    /// A whole document in UTF-8, for a sandboxed frame.
    pub document: String,
    /// Pictures on other servers were left out.
    pub has_remote_pictures: bool,
}

/// The charset that a document names itself. Empty if it names none.
pub(crate) fn charset(document: &[u8]) -> String {
    let head = &document[..document.len().min(CHARSET_WITHIN_BYTES)];
    let head = String::from_utf8_lossy(head).to_ascii_lowercase();
    let rest = head.split_once("charset=").map_or("", |(_, rest)| rest);
    let label = rest.trim_start_matches(['"', '\'']).chars();
    let label: String = label
        .take_while(|c| c.is_alphanumeric() || "-_".contains(*c))
        .collect();
    // The label was readable as ASCII, so the document cannot be UTF-16.
    if label.starts_with("utf-16") || label == "unicode" {
        String::new()
    } else {
        label
    }
}
