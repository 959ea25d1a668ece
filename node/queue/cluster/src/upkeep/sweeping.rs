//! Removes what has expired. The leader sweeps the state, and the ledger decides what goes
//! (`ledger/src/apply/sweep.rs`).

use std::time::Duration;

use holdfast_ledger::{Command, Reply, migration, query};
use holdfast_system::ticker::Ticker;
use tokio::time::{Instant, MissedTickBehavior};

use crate::Replica;

const CHECK_EVERY: Duration = Duration::from_secs(2);

/// The longest delay between two sweeps.
const SWEEP_EVERY: Duration = Duration::from_secs(3600);

const STEP_TIME_MAX: Duration = Duration::from_secs(30);

pub(crate) async fn run(replica: Replica) {
    let replica = &replica;
    let mut last = Instant::now();
    let mut every = tokio::time::interval(CHECK_EVERY);
    every.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut ticker = Ticker::for_task("sweep");
    loop {
        ticker.after(every.tick()).await;
        if last.elapsed() >= SWEEP_EVERY {
            if sweep(replica, is_sweeping_verify_cache).await {
                last = Instant::now();
            }
        } else if is_urgent(replica) {
            sweep(replica, |_| false).await;
        }
    }
}

fn is_urgent(replica: &Replica) -> bool {
    // Nodes get the cluster's time only from the log. If the clocks were set forward and nothing is logged, no node
    // would notice that mail is due.
    if replica.0.peers.clock.is_ahead_of_the_log() {
        return true;
    }
    let (view, now) = (replica.view(), replica.time());
    let is_due = query::has_finished_mail_to_sweep(&view, now)
        .and_then(|has_mail| Ok(has_mail || query::has_people_to_sweep(&view, now)?))
        .and_then(|is_due| Ok(is_due || migration::is_rewriting(&view)?));
    is_due.unwrap_or_else(|error| {
        tracing::error!("cannot read what has expired: {error}");
        false
    })
}

/// The cached results of recipient verification are not in the order of their age, so a complete sweep reads all of
/// them.
fn is_sweeping_verify_cache(replica: &Replica) -> bool {
    query::is_sweeping_answers(&replica.view()).unwrap_or_else(|error| {
        tracing::error!("cannot read the verify cache: {error}");
        false
    })
}

/// Removes all that has expired, step by step, while this node is the leader. Returns whether nothing is left.
async fn sweep(replica: &Replica, has_more: fn(&Replica) -> bool) -> bool {
    while replica.is_leader() {
        let deadline = Instant::now() + STEP_TIME_MAX;
        match replica.propose(Command::Sweep, deadline).await {
            Ok(Reply::Swept { more }) if more || has_more(replica) => {}
            Ok(_) => return true,
            Err(error) => {
                tracing::info!("cannot remove expired rows now; trying again later: {error}");
                break;
            }
        }
    }
    false
}
