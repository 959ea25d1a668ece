//! One certificate for the names of all nodes, their further MX names and the portal's name, ordered by ACME (RFC 8555)
//! and renewed.
//!
//! ```text
//!   leader ── Try ─► ledger               only one of two leaders orders, and a crash counts as a failure
//!     │ order.rs ── Account, Answer ─► ledger ─► any node ◄─ the authority asks (challenge.rs)
//!     ▼ certificate, key ── Issued ─► ledger ─► every node shows it
//! ```
//!
//! The leader first enters the attempt in the log (`AcmeChange::Try`, with the number of attempts before). So only one
//! of two leaders orders, and an order that a crash ends counts as a failure. After each failure the next attempt
//! waits longer, on every node: authorities count failures, and lock accounts with too many.
//!
//! Any node answers the authority for any name (http-01), if necessary after a short wait for the log entry with the
//! answer. A node that joins or returns has the certificate at once.
//!
//! `plan.rs` decides when to order, and when a name is left out. `portal.rs` finds the portal's name.
//!
//! A renewed certificate keeps its private key, unless an operator has announced another one (`key.rs`).
//!
//! **The private keys of the certificate and of the account are in the replicated ledger**, like the key of the
//! cluster's own authority: in every node's database, log and snapshot, and in every copy. A thief who has one can
//! impersonate the nodes until the certificate is revoked or expires. `Stop` deletes the rows. Log entries go with the
//! next compaction, and copies keep them. Logs, API and command line never show a key.

mod challenge;
mod http;
mod key;
mod order;
mod plan;
mod portal;

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_cluster::now;
use holdfast_context::Cluster;
use holdfast_ledger::members::acme::{ACME_WHY_BYTES_MAX, AcmeChange};
use holdfast_ledger::{Command, KvError, Reply};
use holdfast_net::dns::Resolver;
use holdfast_system::ticker::Ticker;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};
use tokio_util::sync::CancellationToken;

pub(crate) use challenge::PROBE_PATH;
pub use challenge::run as answer;
pub use key::{TlsaRecords, tlsa_record};
use order::{Failure, Session};
use plan::backoff;
pub use plan::{Plan, ends_at};

/// `doctor` warns of a certificate with less time left, as the alert HoldfastCertificateEnds does.
pub const EXPIRY_WARNING_TIME: Duration = Duration::from_secs(14 * 86_400);

const CHECK_EVERY: Duration = Duration::from_secs(5);

/// The time for an attempt. It is shorter than the shortest [`backoff`], so that the order of a new leader does not
/// overlap with the order of a leader that was lost. Authorities need seconds.
const ORDER_TIME_MAX: Duration = Duration::from_secs(240);

const PROPOSAL_TIME_MAX: Duration = Duration::from_secs(20);

/// Orders a certificate when it is due and this node leads. Returns when `stop` is cancelled.
pub fn run(
    cluster: Cluster,
    resolver: Arc<Resolver>,
    stop: CancellationToken,
) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut ticks = interval(CHECK_EVERY);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut ticker = Ticker::for_task("certificate");
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = ticker.after(ticks.tick()) => {}
            }
            if !cluster.is_acting_leader() {
                continue;
            }
            tokio::select! {
                () = stop.cancelled() => return,
                checked = order_if_due(&cluster, &resolver) => if let Err(error) = checked {
                    tracing::error!("cannot check whether a certificate must be ordered: {error}");
                },
            }
        }
    })
}

async fn order_if_due(cluster: &Cluster, resolver: &Arc<Resolver>) -> Result<(), KvError> {
    let current_plan = || Plan::read(&cluster.view(), now());
    let Some(plan) = current_plan()? else {
        return Ok(());
    };
    portal::record_names(cluster, &plan).await;
    let due = current_plan()?.filter(|it| it.due_at() <= now());
    if let Some(plan) = due {
        try_to_order(cluster, resolver, &plan).await;
    }
    Ok(())
}

async fn try_to_order(cluster: &Cluster, resolver: &Arc<Resolver>, plan: &Plan) {
    let tries = plan.acme.tries;
    if let Err(why) = enter(cluster, AcmeChange::Try { tries }).await {
        tracing::info!("no certificate is ordered now: {why}");
        return;
    }
    let directory = plan.acme.directory.url.as_str();
    let change = match attempt(cluster, resolver, plan).await {
        Ok(None) => return,
        Ok(Some(why)) => {
            tracing::warn!(directory, "a name is left out of the certificate: {why}");
            let why = shorten_reason(why);
            AcmeChange::LeftOut { why }
        }
        Err(why) => {
            let wait = backoff(tries.saturating_add(1)).as_secs();
            tracing::warn!(
                directory,
                "no certificate was issued; next attempt in {wait} s: {why}"
            );
            let why = shorten_reason(why);
            AcmeChange::Failed { why }
        }
    };
    if let Err(why) = enter(cluster, change).await {
        tracing::warn!("the reason could not be stored for `cluster acme show`: {why}");
    }
}

/// Orders all names, and then fewer, as far as the plan allows. Returns why a name was left out, if one was.
async fn attempt(
    cluster: &Cluster,
    resolver: &Arc<Resolver>,
    plan: &Plan,
) -> Result<Option<String>, String> {
    const LATE: &str = "the authority did not finish the order in time";
    let directory = plan.acme.directory.url.as_str();
    let end = Instant::now() + ORDER_TIME_MAX;
    let opened = timeout_at(end, Session::open(cluster, resolver, plan)).await;
    let mut session = opened.map_err(|_| LATE)??;
    let mut names = plan.all_names();
    let mut left_out = None;
    loop {
        tracing::info!(directory, names = names.join(" "), "ordering a certificate");
        // An optional name whose check never ends leaves half of the time to the next order.
        let until = if names == plan.names {
            end
        } else {
            end - (end - Instant::now()) / 2
        };
        let ordered = timeout_at(until, session.order(&names)).await;
        let failure = match ordered {
            Ok(Ok(issued)) => {
                enter(cluster, AcmeChange::Issued(issued)).await?;
                tracing::info!(
                    directory,
                    "the certificate was issued; every node shows it within seconds"
                );
                return Ok(left_out);
            }
            Ok(Err(failure)) => failure,
            Err(_) => Failure::from(LATE.to_owned()),
        };
        let dropped = plan.to_leave_out(&names, &failure.blamed, now());
        if dropped.is_empty() {
            return Err(failure.why);
        }
        names.retain(|it| !dropped.contains(it));
        left_out = Some(failure.why);
        // The largest authority issues only five certificates a week for the same names.
        if plan.due_for(&names) > now() {
            return Ok(left_out);
        }
    }
}

/// Shortens a reason to one line that fits into the ledger.
fn shorten_reason(why: String) -> String {
    let mut why = holdfast_mail::printable::plain(&why);
    why.truncate(why.floor_char_boundary(ACME_WHY_BYTES_MAX));
    why
}

async fn enter(cluster: &Cluster, change: AcmeChange) -> Result<(), String> {
    let until = Instant::now() + PROPOSAL_TIME_MAX;
    match cluster.propose(Command::Acme { change }, until).await {
        Ok(Reply::Refused(refusal)) => Err(refusal.to_string()),
        Ok(_) => Ok(()),
        Err(error) => Err(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn why_it_failed_is_one_line_that_fits() {
        assert_eq!(shorten_reason("a\nb\u{7}".to_owned()), "a b ");
        let long = shorten_reason("ü".repeat(ACME_WHY_BYTES_MAX));
        assert_eq!(long.len(), ACME_WHY_BYTES_MAX);
    }
}
