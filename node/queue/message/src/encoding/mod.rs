//! Decodes the forms in which MIME carries text and files.

pub(crate) mod charset;
pub(crate) mod encoded_words;
pub(crate) mod flowed;
pub(crate) mod parameters;
pub(crate) mod tnef;
pub(crate) mod transfer;
