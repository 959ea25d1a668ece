//! Up to level 8, an outage and a failed check of a primary had only the text of their cause, and not its type.

use holdfast_mail::Unreached;
use holdfast_proto::ledger as proto;
use prost::Message;

use crate::mail::outage::how;
use crate::{KvError, row};

/// The type in a row, or else what its text says.
pub(crate) fn cause(stored: i32, why: &str) -> Unreached {
    how::from_proto(stored).unwrap_or_else(|| Unreached::from_text(why))
}

/// Stores the type if it is missing. Returns whether it was.
fn add_type(stored: &mut i32, why: &str) -> bool {
    let is_missing = *stored == 0;
    if is_missing {
        *stored = how::to_proto(Some(Unreached::from_text(why)));
    }
    is_missing
}

pub(super) fn rewritten_reach(key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
    let mut reach: proto::ReachRow = row::decode(key, value)?;
    let is_changed = !reach.up && add_type(&mut reach.how, &reach.why);
    Ok(is_changed.then(|| reach.encode_to_vec()))
}

pub(super) fn rewritten_outages(key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, KvError> {
    let mut all: proto::OutagesRow = row::decode(key, value)?;
    let mut is_changed = false;
    for outage in &mut all.outages {
        is_changed |= add_type(&mut outage.how, &outage.why);
    }
    Ok(is_changed.then(|| all.encode_to_vec()))
}
