//! Runs the check daily, and stores its faults as *remarks*. They make notices, and every node shows them in `holdfast events`.

use std::time::Duration;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::members::readiness::{self, REMARK_BYTES_MAX, REMARKS_MAX, Remark};
use holdfast_ledger::{Command, KvError};
use holdfast_mail::Timestamp;
use holdfast_system::ticker::Ticker;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use super::{Finding, Subject, Verdict, setup};
use crate::{Error, audit};

const CHECK_EVERY: Duration = Duration::from_secs(86_400);
const POLL_EVERY: Duration = Duration::from_secs(10);

/// The pause after a check whose result was not stored.
const RETRY_AFTER: Duration = Duration::from_secs(3600);

const PROPOSAL_TIME_MAX: Duration = Duration::from_secs(5);

/// The leader checks the cluster a day after the last check, or else a day after its own start.
pub fn run(cluster: Cluster, stop: CancellationToken) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let checking = async {
            let first = (!setup::is_playground(&cluster)).then(|| cluster.time().plus(CHECK_EVERY));
            let mut not_before = Timestamp(0);
            let mut ticker = Ticker::for_task("readiness");
            loop {
                ticker.after(sleep(POLL_EVERY)).await;
                if cluster.time() < not_before {
                    continue;
                }
                let checked = match is_due(&cluster, first) {
                    Ok(false) => continue,
                    Ok(true) => check_and_store(&cluster).await,
                    Err(error) => Err(error.into()),
                };
                if let Err(error) = checked {
                    tracing::warn!(%error, "the daily readiness check has failed");
                }
                not_before = cluster.time().plus(RETRY_AFTER);
            }
        };
        tokio::select! {
            () = stop.cancelled() => {}
            () = checking => {}
        }
    })
}

fn is_due(cluster: &Cluster, first: Option<Timestamp>) -> Result<bool, KvError> {
    if !cluster.is_acting_leader() || !cluster.is_current() {
        return Ok(false);
    }
    let last = readiness::stored(&cluster.view())?.checked_at;
    let due = last.map(|at| at.plus(CHECK_EVERY)).or(first);
    Ok(due.is_some_and(|at| at <= cluster.time()) && cluster.drill_under_way()?.is_none())
}

async fn check_and_store(cluster: &Cluster) -> Result<(), Error> {
    let findings = super::check(cluster, None).await?;
    // The faults that a drill simulates must not outlast it.
    if cluster.drill_under_way()?.is_some() {
        return Ok(());
    }
    let old = readiness::stored(&cluster.view())?.remarks;
    store(cluster, updated(old, &findings, cluster.time())).await
}

/// In a playground, the daily checks begin only a day after a person has run one.
pub(super) async fn begin_in_playground(cluster: &Cluster) -> Result<(), Error> {
    let has_begun = readiness::stored(&cluster.view())?.checked_at.is_some();
    if has_begun || !setup::is_playground(cluster) {
        return Ok(());
    }
    store(cluster, Vec::new()).await
}

async fn store(cluster: &Cluster, remarks: Vec<Remark>) -> Result<(), Error> {
    let until = Instant::now() + PROPOSAL_TIME_MAX;
    audit::commit(cluster, Command::RecordReadiness { remarks }, until).await?;
    Ok(())
}

/// The new faults, and the old ones that could not be tried again.
fn updated(mut old: Vec<Remark>, findings: &[Finding], now: Timestamp) -> Vec<Remark> {
    let cut = |text: &str| text[..text.floor_char_boundary(REMARK_BYTES_MAX)].to_owned();
    let remark = |finding: &Finding| match &finding.verdict {
        // A closed port is a fault of its node, which has its own event and notice.
        Verdict::Fault { fix } if finding.subject != Subject::Inbound => Some(Remark {
            subject: finding.subject.word().to_owned(),
            of: cut(&finding.of),
            found: cut(&finding.found),
            fix: cut(fix),
            at_ms: now.0,
        }),
        _ => None,
    };
    let mut remarks: Vec<Remark> = findings.iter().filter_map(remark).collect();
    old.retain(|old| {
        let is_replaced = remarks
            .iter()
            .any(|it| it.subject == old.subject && it.of == old.of);
        !is_replaced && findings.iter().any(|it| leaves_open(it, old))
    });
    remarks.extend(old);
    remarks.truncate(REMARKS_MAX);
    remarks
}

fn leaves_open(finding: &Finding, remark: &Remark) -> bool {
    // Not every cluster has a relay, a portal or filters, so a check that did not run at all does not mention them.
    let implied = match finding.subject {
        Subject::Port25 => Subject::Relay,
        Subject::Certificate => Subject::Portal,
        Subject::Domains => Subject::Filters,
        same => same,
    };
    let is_about = |subject: Subject| subject.word() == remark.subject;
    let is_covered = if finding.of.is_empty() {
        is_about(finding.subject) || is_about(implied)
    } else {
        is_about(finding.subject) && finding.of == remark.of
    };
    is_covered && matches!(finding.verdict, Verdict::NotTried { .. })
}

#[cfg(test)]
mod tests {
    use super::Subject::{Port25, Ptr, Quota, Relay};
    use super::*;
    use holdfast_ledger::level;

    #[test]
    fn a_remark_stays_until_its_subject_was_tried_again() {
        let old = updated(Vec::new(), &[Relay.fault("n1", "old", "")], Timestamp(1));
        for (finding, left) in [
            (Relay.good("n1", ""), ""),
            (Relay.fault("n1", "new", ""), "new at 2"),
            (Relay.not_tried("n1", ""), "old at 1"),
            (Port25.not_tried("", ""), "old at 1"),
            // The node has left, or has no relay any more.
            (Relay.not_tried("n2", ""), ""),
            (Port25.not_tried("n1", ""), ""),
            (Ptr.not_tried("", ""), ""),
        ] {
            let new = updated(old.clone(), std::slice::from_ref(&finding), Timestamp(2));
            let new = new.iter().map(|it| format!("{} at {}", it.found, it.at_ms));
            assert_eq!(Vec::from_iter(new).join(", "), left, "{finding}");
        }
    }

    #[test]
    fn advice_is_not_stored_and_replaces_a_stored_fault() {
        let old = updated(Vec::new(), &[Quota.fault("", "old", "")], Timestamp(1));
        assert_eq!(updated(old, &[Quota.advice("", "", "")], Timestamp(2)), []);
    }

    #[test]
    fn the_ledger_takes_the_remarks_of_any_check() {
        let long = "€".repeat(REMARK_BYTES_MAX);
        let findings = vec![Ptr.fault(&long, &long, &long); 2 * REMARKS_MAX];
        let remarks = updated(Vec::new(), &findings, Timestamp(1));
        let mut ledger = holdfast_fixtures::ledger::TestState::at_level(level::NEWEST);
        ledger.enter(Command::RecordReadiness { remarks });
        assert_eq!(
            readiness::stored(&ledger.kv).unwrap().remarks.len(),
            REMARKS_MAX
        );
    }
}
