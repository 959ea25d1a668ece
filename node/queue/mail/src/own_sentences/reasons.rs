//! Parses the ledger's text of why a primary is down.

use crate::down_reason::{DownReason, MAIL_IS_KEPT};

pub fn down_reason(stored: &str) -> DownReason {
    DownReason {
        cause: stored.trim_end_matches(MAIL_IS_KEPT).to_owned(),
        says_mail_is_kept: stored.ends_with(MAIL_IS_KEPT),
    }
}

/// Whether `stored` is the ledger's record of `reason`. The ledger keeps only the beginning of a long reason.
pub fn is_record_of(stored: &str, reason: &str) -> bool {
    reason.starts_with(stored)
}
