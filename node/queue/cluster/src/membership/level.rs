//! The feature level that this process supports. One binary can act as the previous release, to test how two
//! versions run together.

use std::sync::atomic::{AtomicU32, Ordering};

use holdfast_ledger::{Batch, KvError, level, query};
use holdfast_storage::View;

/// The pretended level. Zero: the real one.
static PRETENDED: AtomicU32 = AtomicU32::new(0);

/// Makes this process act like a version that supports only `level`. Only test clusters use this.
pub fn pretend(level: u32) {
    with_pretended(|pretended| pretended.store(level, Ordering::Relaxed));
}

fn with_pretended<T>(work: impl FnOnce(&AtomicU32) -> T) -> T {
    #[cfg(any(test, feature = "simulation"))]
    if let Some(machine) = holdfast_system::simulated::here() {
        return work(&machine.pretended_level);
    }
    work(&PRETENDED)
}

/// The highest level whose commands this process supports.
pub(crate) fn known() -> u32 {
    match with_pretended(|pretended| pretended.load(Ordering::Relaxed)) {
        0 => level::NEWEST,
        pretended => pretended,
    }
}

pub(crate) fn understands(batch: &Batch) -> bool {
    let known = known();
    known == level::NEWEST
        || batch
            .commands
            .iter()
            .all(|command| command.level() <= known)
}

/// Why this process must not use the data on its disk, if there is a reason.
pub(crate) fn obstacle(view: &View) -> Result<Option<String>, KvError> {
    // Empty state has no level. Its first entry sets it.
    if query::cluster(view)?.is_none() {
        return Ok(None);
    }
    let level = query::level(view)?;
    Ok((level > known()).then(|| too_old(level)))
}

/// The message of a node that is too old for a cluster of this level.
pub(crate) fn too_old(level: u32) -> String {
    format!(
        "this version of Holdfast supports feature levels up to {}, and the cluster uses level {level}; its data \
         is untouched; install the version that the other nodes run",
        known()
    )
}
