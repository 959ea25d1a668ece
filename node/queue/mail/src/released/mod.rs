//! The parsers that the ledger needs for the sentences in its rows.

pub mod audit;

pub use crate::own_sentences::down_reason;
