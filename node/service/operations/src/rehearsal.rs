//! A rehearsal of a restore sends and fetches nothing, through whichever door a person asks.

use holdfast_context::Cluster;
use holdfast_ledger::query;

use crate::Error;

/// Refuses an operation that would send or fetch something.
pub fn is_no_rehearsal(cluster: &Cluster) -> Result<(), Error> {
    if query::is_rehearsal(&cluster.view())? {
        return Err(Error::conflict(
            "this cluster is a rehearsal of a restore, and sends and fetches nothing\n\
             fix: for a cluster that works, restore the backup again without --rehearsal",
        ));
    }
    Ok(())
}
