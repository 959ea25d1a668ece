//! Prepares the data of a stopped node for the previous release, which has another body store.

use holdfast_ledger::{level, query};
pub use holdfast_storage::Downgraded;

use super::offline::OfflineError;
use crate::Options;
use crate::stores::{DamagedBodies, reopen_with};

/// Writes all bodies in the previous release's format. `progress` gets the number of bodies so far.
///
/// # Errors
/// The upgrade is finalized, the node runs, or too little disk space is free. No error loses a body, and the next call
/// goes on where this one has stopped.
pub fn prepare(options: &Options, progress: impl FnMut(u64)) -> Result<Downgraded, OfflineError> {
    let stores = reopen_with(options, DamagedBodies::Refuse)?
        .ok_or_else(|| OfflineError::NoMember(options.data_dir.clone()))?;
    if query::recorded_level(&stores.ledger.view())? > Some(level::PREVIOUS) {
        return Err(OfflineError::Finalized);
    }
    Ok(stores.bodies.downgrade(progress)?)
}
