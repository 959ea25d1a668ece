//! Reads advice for operators from error texts and ledger rows, which have it only as text.

use crate::advised::FIX_SEPARATOR;
use crate::{Advised, Domain};

/// Splits the error text of a peer or of a gRPC status into reason and fix.
pub fn advised(text: &str) -> Advised {
    match text.split_once(FIX_SEPARATOR) {
        Some((why, fix)) => Advised::new(why, fix),
        None => text.into(),
    }
}

/// Completes the commands in a fix, which the row of a zone stores without the program's name and the domain.
pub fn for_operators(fix: &str, domain: &Domain) -> String {
    let name = domain.to_unicode();
    fix.replace("`domain dns`", &format!("`holdfast domain dns {name}`"))
}
