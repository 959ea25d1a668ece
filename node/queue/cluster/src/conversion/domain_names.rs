//! Renames domains to their normalised names. Versions up to feature level 4 stored a domain under the name that an
//! operator typed.
//!
//! A cluster that an older release has finalized may still have such domains. The leader looks for such domains and proposes `MergeDomain`, which has both names. `apply` does
//! not use Unicode, because its tables change between versions. The node that delivers for the domain releases its
//! lease first.

use std::time::Duration;

use holdfast_ledger::migration::mail::names;
use holdfast_ledger::{Command, Reply, query};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::handle::Replica;

/// The delay before the first search after an upgrade, and before the next attempt at a domain whose mail is being
/// delivered.
const TRY_EVERY: Duration = Duration::from_secs(2);

/// The delay between two searches if no domain had to be renamed.
const CHECK_EVERY: Duration = Duration::from_secs(3600);

const PROPOSAL_TIME_MAX: Duration = Duration::from_secs(30);

pub(crate) async fn run(replica: Replica) {
    let mut ticks = interval(TRY_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut done: Option<Instant> = None;
    loop {
        ticks.tick().await;
        if !replica.is_leader() {
            done = None;
        } else if done.is_none_or(|at| at.elapsed() >= CHECK_EVERY) {
            done = merge(&replica).await.then(Instant::now);
        }
    }
}

/// Returns whether there was nothing to do.
async fn merge(replica: &Replica) -> bool {
    let view = replica.view();
    let search = move || match query::cluster(&view)? {
        Some(_) => names::to_merge(&view).map(Some),
        None => Ok(None),
    };
    let found = match holdfast_system::blocking(search).await {
        Ok(Ok(Some(found))) => found,
        // The first entry is not applied yet. It says whether there may be old names.
        Ok(Ok(None)) => return false,
        Ok(Err(error)) => {
            tracing::error!("the names of domains cannot be read: {error}");
            return false;
        }
        Err(error) => {
            tracing::error!("the search for old domain names failed: {error}");
            return false;
        }
    };
    for (from, into) in &found {
        let command = Command::MergeDomain {
            from: from.clone(),
            into: into.clone(),
        };
        match replica
            .propose(command, Instant::now() + PROPOSAL_TIME_MAX)
            .await
        {
            Ok(Reply::Swept { more: false }) => {
                tracing::info!(domain = %into, "the domain was stored as {from}, and now has its normalised name");
            }
            Ok(Reply::Swept { more: true }) => {
                tracing::debug!(domain = %from, "a domain is renamed after its current deliveries");
            }
            Ok(other) => tracing::debug!(domain = %from, "not renamed yet: {other:?}"),
            Err(error) => tracing::info!(domain = %from, "not renamed yet: {error}"),
        }
    }
    found.is_empty()
}
