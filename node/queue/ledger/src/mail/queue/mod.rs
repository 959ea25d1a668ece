//! The open mail of each domain: queued, refused, on hold or deleted.

pub(crate) mod books;
pub(crate) mod counts;
pub(crate) mod dispose;
pub(crate) mod message_rows;
pub(crate) mod positions;
pub(crate) mod queries;
pub(crate) mod review;
