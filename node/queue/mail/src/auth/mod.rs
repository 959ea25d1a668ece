//! Authentication of senders: SPF, DKIM, DMARC, and the header field with their results.

pub mod authentication_results;
pub mod canonical_body;
pub mod dkim_record;
pub mod dmarc;
pub mod dns;
pub mod spf;
