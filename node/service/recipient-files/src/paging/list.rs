//! The result of a fetch, from a URL or a directory.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct List {
    pub names: BTreeSet<String>,
    /// `None`: the list is whole. Otherwise a name that the list lacks may still be a recipient.
    pub gap: Option<Gap>,
    /// In a fetch of people, the entries of all pages. Only a decoder reads them.
    pub entries: Vec<u8>,
}

impl List {
    /// The list of a source whose answers an operator has declared whole.
    #[must_use]
    pub fn declared_whole(mut self) -> Self {
        // A list is never replaced by nothing.
        let is_empty = self.names.is_empty() && self.entries.is_empty();
        self.gap = self.gap.filter(|gap| gap.is_failure() || is_empty);
        self
    }
}

/// Why a list may lack names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Gap {
    #[error("\"{field}\" says {total}, but the number of records that came is {records}")]
    Total {
        field: String,
        total: usize,
        records: usize,
    },
    #[error("\"{field}\" can mean further pages, and the way to them is not known")]
    More { field: String },
    #[error("\"{field}\" shows that a page was skipped; the URL must name the first page")]
    Skipped { field: String },
    #[error(
        "the answer does not show that it is complete; if it is, the provider can declare it whole"
    )]
    UnknownPaging,
    #[error("its next page is not on the same server")]
    OtherServer,
    #[error("its pages lead in a circle")]
    Circle,
    #[error("the answer has JSON that is not valid")]
    InvalidJson,
    #[error("left out: {lines}")]
    LeftOut { lines: String },
    #[error(
        "the directory refers to {url}; ask the global catalog, or name a base without that part"
    )]
    Referral { url: String },
    #[error(
        "Microsoft Graph lists no dynamic distribution groups or public folders; if the domain has none, the provider can declare the list whole"
    )]
    NotInGraph,
    #[error("page {page} has failed: {why}")]
    PageFailed { page: usize, why: String },
    #[error("it has more than {pages} pages, {records} records or {mebibytes} MiB")]
    TooLong {
        pages: usize,
        records: usize,
        mebibytes: usize,
    },
    #[error("the source did not finish in {minutes} minutes")]
    TooSlow { minutes: u64 },
}

impl Gap {
    /// Whether the fetch was aborted. The other gaps come from the content of the responses.
    pub fn is_failure(&self) -> bool {
        matches!(
            self,
            Self::PageFailed { .. } | Self::TooLong { .. } | Self::TooSlow { .. }
        )
    }

    /// Whether the source works as it should, and only cannot show that it has listed everyone.
    pub fn is_normal(&self) -> bool {
        matches!(self, Self::UnknownPaging | Self::NotInGraph)
    }
}
